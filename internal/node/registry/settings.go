package registry

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/schemaformat"
)

// openScope authorizes the request, refreshes the state and returns the scope of settings that the
// path names: a subject, a context (a namespace of subjects), or "" for the whole registry. Reading
// those of a context or of the registry needs no permission, because every subject inherits them.
func (c *call) openScope(changes bool) (string, error) {
	text := ""
	if len(c.args) > 0 { // the path has a subject or a context
		text = c.args[0]
	}
	scope, err := parseScope(c.context, text)
	if err != nil {
		return "", err
	}
	_, name := metadata.SplitSubject(scope)
	switch {
	case name == "" && changes:
		err = c.requireOnCluster(access.AlterConfigs)
	case changes:
		err = c.require(access.AlterConfigs, scope)
	case name != "":
		err = c.require(access.Describe, scope)
	}
	if err != nil {
		return "", err
	}
	return scope, c.refresh()
}

// wantsInherited reports whether a request for settings accepts those of an enclosing scope. One
// without an argument always does, also if its scope is a context from the prefix /contexts/NAME:
// that prefix makes the context look like a whole registry.
func (c *call) wantsInherited(scope string) bool {
	return scope == "" || len(c.args) == 0 || c.flag("defaultToGlobal")
}

func (c *call) getConfig() (any, error) {
	scope, err := c.openScope(false /* changes */)
	if err != nil {
		return nil, err
	}
	if c.wantsInherited(scope) {
		return registry.EffectiveConfig(c.state, scope), nil
	}
	return c.ownConfig(scope, registry.ConfigNotFound)
}

// ownConfig returns the config of exactly this scope, with the level that applies to it.
func (c *call) ownConfig(scope string, ifMissing registry.Code) (registry.Config, error) {
	own, ok := registry.OwnConfig(c.state, scope)
	if !ok && scope != "" {
		return own, registry.Errorf(ifMissing, "subject %q has no config of its own", scope)
	}
	own.Level = registry.EffectiveConfig(c.state, scope).Level
	return own, nil
}

// configRequest is the body of PUT /config, and of its response.
type configRequest struct {
	Compatibility string `json:"compatibility,omitempty"`
	registry.Config
	DefaultRuleSet  ruleSet `json:"defaultRuleSet,omitempty"`
	OverrideRuleSet ruleSet `json:"overrideRuleSet,omitempty"`
	ValidateFields  bool    `json:"validateFields,omitempty"`
	ValidateRules   bool    `json:"validateRules,omitempty"` // either value holds, because there are no rules
}

// decodeConfig returns the config that the request sets. It rejects a field that would have no effect.
func (c *call) decodeConfig(scope string) (*registry.Config, error) {
	var body json.RawMessage
	if err := c.decodeBody(&body); err != nil {
		return nil, err
	}
	var fields map[string]any
	if len(body) > metadataBytesMax || json.Unmarshal(body, &fields) != nil {
		return nil, registry.Errorf(registry.InvalidConfig, "the config must be a JSON object of at most %d bytes",
			metadataBytesMax)
	}
	maps.DeleteFunc(fields, func(_ string, value any) bool { return value == nil }) // null sets nothing
	body, _ = json.Marshal(fields)                                                  // they were decoded from JSON
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	var req configRequest
	if err := decoder.Decode(&req); err != nil {
		return nil, registry.Errorf(registry.InvalidConfig, "invalid config: %.300s",
			strings.TrimPrefix(err.Error(), "json: "))
	}
	return req.validate(scope)
}

// ruleSet holds lists of rules by their kind, such as domainRules.
type ruleSet map[string]json.RawMessage

// check rejects rules. Clients apply them to encrypt or migrate data, so ignoring them would do harm.
func (r ruleSet) check() error {
	for _, encoded := range r {
		var rules []json.RawMessage
		if json.Unmarshal(encoded, &rules) != nil || len(rules) > 0 {
			return registry.Errorf(registry.InvalidRuleSet, "this registry does not support a ruleSet; remove it")
		}
	}
	return nil
}

// validate returns the config that the request sets.
func (r *configRequest) validate(scope string) (*registry.Config, error) {
	if r.ValidateFields {
		return nil, registry.Errorf(registry.InvalidConfig, "this registry does not support validateFields; remove it")
	}
	config := r.Config
	if r.Compatibility != "" {
		config.Level = r.Compatibility
	}
	config.Level = strings.ToUpper(config.Level)
	config.Policy = strings.ToUpper(config.Policy)
	// directionsOf, which returns the checks that a level requires, knows all valid levels.
	if _, ok := directionsOf(config.Level); !ok && config.Level != "" {
		return nil, registry.Errorf(registry.InvalidConfig, "invalid compatibility level %.40q: use NONE, BACKWARD, "+
			"FORWARD or FULL, or one of the last three with _TRANSITIVE", config.Level)
	}
	policies := []schemaformat.Policy{"", schemaformat.Strict, schemaformat.Lenient}
	if !slices.Contains(policies, schemaformat.Policy(config.Policy)) {
		return nil, registry.Errorf(registry.InvalidConfig, "invalid compatibility policy %.40q: use STRICT or LENIENT",
			config.Policy)
	}
	if config.Alias != nil && *config.Alias != "" {
		if _, name := metadata.SplitSubject(scope); name == "" {
			return nil, registry.Errorf(registry.InvalidConfig, "only a subject can have an alias")
		}
		if _, err := parseSubject(metadata.DefaultContext, *config.Alias); err != nil {
			return nil, err
		}
	}
	for _, rules := range []ruleSet{r.DefaultRuleSet, r.OverrideRuleSet} {
		if err := rules.check(); err != nil {
			return nil, err
		}
	}
	return &config, nil
}

func (c *call) putConfig() (any, error) {
	if len(c.args) > 0 {
		subject, err := parseSubject(c.context, c.args[0])
		if err == nil && c.may(access.Write, subject) && !c.may(access.AlterConfigs, subject) {
			return c.putLevelAsWriter(subject)
		}
	}
	scope, err := c.openScope(true /* changes */)
	if err != nil {
		return nil, err
	}
	config, err := c.decodeConfig(scope)
	if err != nil {
		return nil, err
	}
	return c.setConfig(scope, config)
}

// putLevelAsWriter serves a client that may register schemas in a subject, but may not change its config.
func (c *call) putLevelAsWriter(subject string) (any, error) {
	config, err := c.decodeConfig(subject)
	if err != nil {
		return nil, err
	}
	// The request is judged by the state after its body has arrived, which the client could delay.
	if err := c.refresh(); err != nil {
		return nil, err
	}
	setsOnlyLevel := config.Level != "" && *config == registry.Config{Level: config.Level}
	switch {
	case setsOnlyLevel && registry.IsLevelOpen(c.state, subject):
		return c.setConfig(subject, config)
	case setsOnlyLevel && config.Level == registry.EffectiveConfig(c.state, subject).Level:
		// KafkaJS sets the level after it has registered. Nothing is stored, so the subject goes on inheriting.
		return configRequest{Compatibility: config.Level}, nil
	}
	return nil, c.deny(access.AlterConfigs, subject)
}

func (c *call) setConfig(scope string, config *registry.Config) (any, error) {
	encoded, _ := json.Marshal(config) // strings always encode
	if len(encoded) > metadataBytesMax {
		return nil, registry.Errorf(registry.InvalidConfig, "the config has more than %d bytes", metadataBytesMax)
	}
	command := &registry.Command{Subject: scope, SetConfig: &registry.SetConfig{Config: config}}
	_, err := c.execute(command, "set config "+string(encoded))
	response := configRequest{Compatibility: config.Level, Config: *config}
	response.Level = "" // this response has the level only under the name "compatibility"
	return response, err
}

func (c *call) deleteConfig() (any, error) {
	scope, err := c.openScope(true /* changes */)
	if err != nil {
		return nil, err
	}
	previous, err := c.ownConfig(scope, registry.SubjectNotFound)
	if err != nil {
		return nil, err
	}
	_, err = c.execute(&registry.Command{Subject: scope, SetConfig: &registry.SetConfig{}}, "delete config")
	return previous, err
}

type modeJSON struct {
	Mode registry.Mode `json:"mode"`
}

func (c *call) getMode() (any, error) {
	scope, err := c.openScope(false /* changes */)
	if err != nil {
		return nil, err
	}
	if c.wantsInherited(scope) {
		return modeJSON{registry.EffectiveMode(c.state, scope)}, nil
	}
	return c.ownMode(scope, registry.ModeNotFound)
}

// ownMode returns the mode of exactly this scope. ifMissing is the error code if it has none.
func (c *call) ownMode(scope string, ifMissing registry.Code) (modeJSON, error) {
	if scope == "" {
		return modeJSON{registry.EffectiveMode(c.state, scope)}, nil
	}
	mode := registry.Mode(c.state.Settings(scope).Mode)
	if mode == "" {
		return modeJSON{}, registry.Errorf(ifMissing, "subject %q has no mode of its own", scope)
	}
	return modeJSON{mode}, nil
}

func (c *call) putMode() (any, error) {
	scope, err := c.openScope(true /* changes */)
	if err != nil {
		return nil, err
	}
	var req modeJSON
	if err := c.decodeBody(&req); err != nil {
		return nil, err
	}
	mode := registry.Mode(strings.ToUpper(string(req.Mode)))
	switch mode {
	case registry.ReadWrite, registry.ReadOnly, registry.ReadOnlyOverride, registry.Import:
	default:
		return nil, registry.Errorf(registry.InvalidMode,
			"invalid mode %.40q: use READWRITE, READONLY, READONLY_OVERRIDE or IMPORT", req.Mode)
	}
	command := &registry.Command{Subject: scope, SetMode: &registry.SetMode{Mode: mode, Force: c.flag("force")}}
	_, err = c.execute(command, "set mode "+string(mode))
	return modeJSON{mode}, err
}

func (c *call) deleteMode() (any, error) {
	scope, err := c.openScope(true /* changes */)
	if err != nil {
		return nil, err
	}
	previous, err := c.ownMode(scope, registry.SubjectNotFound)
	if err != nil {
		return nil, err
	}
	_, err = c.execute(&registry.Command{Subject: scope, SetMode: &registry.SetMode{}}, "delete mode")
	return previous, err
}
