package apply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/units"
)

func (s setting) String() string { return s.key + ": " + formatConfig(s.key, s.value) }

func formatConfig(key, value string) string {
	if value == "" {
		return `""`
	}
	return units.FormatValue(key, value)
}

// A configUpdate sets and deletes configs of one resource, atomically. change is its entry in the
// plan.
type configUpdate struct {
	change   *Change
	resource resource
	set      []setting
	deleted  []string
}

// A riskFinder returns the risk of giving a key a value, or nil. A Risk is a consequence that a
// later change cannot undo. A nil value deletes the key.
type riskFinder func(key string, value *string) *Risk

func findNoRisk(string, *string) *Risk { return nil }

// compareConfigs returns the update that gives a resource the declared configs. A declared config
// is set even if it equals the inherited value, which may change. current.own has the configs that
// are set on the resource itself. An undeclared one is deleted only if the options ask to prune
// configs.
func (p *planner) compareConfigs(
	c *Change, r resource, declared []setting, current describedConfigs, findRisk riskFinder,
) configUpdate {
	update := configUpdate{change: c, resource: r}
	// A risk is shown for the user to confirm. A starting node that applies a file has nobody to
	// ask, so it leaves a risky config unchanged, with a note.
	isAccepted := func(key string, value *string) bool {
		risk := findRisk(key, value)
		return risk == nil || p.acceptRisk(c, *risk)
	}
	for _, s := range declared {
		if own, isSet := current.own[s.key]; isSet && isSameValue(r, s, own) {
			continue
		}
		if isAccepted(s.key, &s.value) {
			update.set = append(update.set, s)
			c.Details = append(c.Details, describeUpdate(s, current))
		}
	}
	for _, key := range sortedKeys(current.own) {
		isDeclared := slices.ContainsFunc(declared, func(s setting) bool { return s.key == key })
		if isDeclared || admin.IsTemporaryConfig(key) {
			continue
		}
		undeclared := setting{key: key, value: current.own[key]}
		isProtection := key == config.ProtectedKey && config.Protected(current.own) // only "false" ends it
		if isProtection || !p.mayPrune(pruneConfigs, r.name) {
			p.noteAtf(c.at, "%s %s keeps %s, which is not declared", c.Kind, c.Name, undeclared)
		} else if isAccepted(key, nil /* value */) {
			update.deleted = append(update.deleted, key)
			c.Details = append(c.Details, fmt.Sprintf("%s -> inherited", undeclared))
			c.isPruned = true
		}
	}
	return update
}

// isSameValue compares a setting with a value that a broker may return as it was once written.
func isSameValue(r resource, s setting, current string) bool {
	if s.value == current {
		return true
	}
	key, isKnown := config.Lookup(admin.ConfigScopes[r.kind], s.key)
	if !isKnown {
		return false
	}
	canonical, err := parseConfig(key, current)
	return err == nil && canonical == s.value
}

func describeUpdate(s setting, current describedConfigs) string {
	old, isKnown := current.effective(s.key)
	if !isKnown {
		return s.String()
	}
	old = formatConfig(s.key, old)
	if _, isSet := current.own[s.key]; !isSet {
		old += " (inherited)"
	}
	return fmt.Sprintf("%s: %s -> %s", s.key, old, formatConfig(s.key, s.value))
}

func (p *planner) compareTopicConfigs(ctx context.Context, t topic, current describedConfigs) configUpdate {
	c := &Change{Action: Update, Kind: "topic", Name: t.name, at: t.at}
	maps.DeleteFunc(current.own, func(key, _ string) bool { return slices.Contains(t.derivedKeys, key) })
	update := p.compareConfigs(c, topicResource(t.name), t.configs, current, func(key string, value *string) *Risk {
		old, _ := current.effective(key)
		if !admin.LosesData(key, old, value) || !p.hasRecords(ctx, t.name) {
			return nil
		}
		return &Risk{Text: admin.DescribeDataLoss(key, value) + " of the topic", DataLoss: []string{t.name}}
	})
	// The topic no longer inherits these keys, so a change of the cluster's defaults is no risk to
	// it.
	for _, s := range update.set {
		p.overrides[t.name] = append(p.overrides[t.name], s.key)
	}
	return update
}

func (p *planner) planClusterConfigs(ctx context.Context) error {
	if !p.manifest.sections["clusterConfigs"] {
		return nil
	}
	described, err := p.cluster.readConfigs(ctx, []resource{clusterResource})
	if err != nil {
		return err
	}
	c := &Change{Action: Update, Kind: "cluster", Name: "configs"}
	if len(p.manifest.clusterConfigs) > 0 {
		c.at = p.manifest.clusterConfigs[0].at
	}
	current := described[clusterResource]
	if current.err != nil {
		p.mistakes.add(c.at, current.err)
		return nil
	}
	// A cluster config, such as the default retention, is a risk to the topics that inherit it.
	findRisk := func(key string, value *string) *Risk {
		if value != nil {
			warnings := p.cluster.Admin.FindLockout([]admin.ConfigChange{{Key: key, Value: *value}})
			if warnings != nil {
				return &Risk{Text: warnings[0]}
			}
		}
		return p.findInheritedRisk(ctx, key, value)
	}
	update := p.compareConfigs(c, clusterResource, p.manifest.clusterConfigs, current, findRisk)
	p.addConfigUpdates([]configUpdate{update})
	return nil
}

// addConfigUpdates adds steps for the updates that are not empty.
func (p *planner) addConfigUpdates(updates []configUpdate) {
	updates = slices.DeleteFunc(updates, func(u configUpdate) bool { return len(u.set)+len(u.deleted) == 0 })
	for batch := range slices.Chunk(updates, topicsPerRequest) {
		var changes []*Change
		for _, u := range batch {
			changes = append(changes, u.change)
		}
		p.addStep(changes, func(ctx context.Context, validateOnly bool) []error {
			return p.cluster.updateConfigs(ctx, batch, validateOnly)
		})
	}
}

func (c Cluster) updateConfigs(ctx context.Context, updates []configUpdate, validateOnly bool) []error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = validateOnly
	var resources []resource
	for _, u := range updates {
		r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: u.resource.kind, ResourceName: u.resource.name}
		for _, s := range u.set {
			r.Configs = append(r.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{
				Name:  s.key,
				Op:    kmsg.IncrementalAlterConfigOpSet,
				Value: &s.value,
			})
		}
		for _, key := range u.deleted {
			r.Configs = append(r.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{
				Name: key,
				Op:   kmsg.IncrementalAlterConfigOpDelete,
			})
		}
		req.Resources = append(req.Resources, r)
		resources = append(resources, u.resource)
	}
	resp, err := req.RequestWith(ctx, c.Admin)
	results := map[resource]error{}
	for _, r := range orZero(resp).Resources {
		result := admin.TranslateConfigError(r.ErrorCode, r.ErrorMessage, r.ResourceType, r.ResourceName)
		results[resource{r.ResourceType, r.ResourceName}] = result
	}
	// Each resource gets its own result, or err if the whole request has failed.
	all := outcomes(resources, results, err)
	for i, u := range updates {
		all[i] = locateInvalidConfigs(all[i], admin.ConfigScopes[u.resource.kind], u.set)
	}
	return all
}

// locateInvalidConfigs turns a broker's rejection of configs into mistakes at their own lines. The broker
// names only the first, so Moldau's rules find the others. Other errors are returned unchanged.
func locateInvalidConfigs(rejection error, scope config.Scope, settings []setting) error {
	if !errors.Is(rejection, kerr.InvalidConfig) {
		return rejection
	}
	var found mistakes
	for _, s := range settings {
		switch key, isKnown := config.Lookup(scope, s.key); {
		case isKnown && key.Check(s.value) != nil:
			found.add(s.at, key.Check(s.value))
		case namesKey(rejection.Error(), s.key):
			found.add(s.at, rejection)
		// A broker key may have a listener prefix, with which Lookup does not find it.
		case !isKnown && scope != config.ScopeBroker:
			found.add(s.at, unknownKeyError(scope, s.key))
		}
	}
	if len(found) == 0 {
		return rejection
	}
	return found.join()
}

// namesKey reports whether a message has a config key other than as a part of a longer one.
func namesKey(message, key string) bool {
	return regexp.MustCompile(`(^|[^\w.])` + regexp.QuoteMeta(key) + `\.?($|[^\w.])`).MatchString(message)
}
