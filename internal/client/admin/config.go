package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// ConfigEntry is one config entry of a resource such as a topic or a broker.
type ConfigEntry struct {
	Key       string  `json:"key"`
	Value     *string `json:"value"`
	Source    string  `json:"source"`
	ReadOnly  bool    `json:"readOnly"`
	Sensitive bool    `json:"sensitive"`
}

// DescribeConfigs returns the configs of one resource, sorted by key. A nil keys selects every key.
// Configs that have their default value are omitted unless withDefaults is set. A caller that names
// keys must set it, because a named key that is not in the result is an error.
func (cl *Client) DescribeConfigs(
	ctx context.Context, kind kmsg.ConfigResourceType, name string, keys []string, withDefaults bool,
) ([]ConfigEntry, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	resource := kmsg.NewDescribeConfigsRequestResource()
	resource.ResourceType = kind
	resource.ResourceName = name
	resource.ConfigNames = keys
	req.Resources = append(req.Resources, resource)
	resp, err := req.RequestWith(ctx, cl.Kafka)
	if err != nil {
		return nil, TranslateFor(err, name)
	}
	configs := []ConfigEntry{}
	for _, r := range resp.Resources {
		if err := TranslateConfigError(r.ErrorCode, r.ErrorMessage, kind, name); err != nil {
			return nil, err
		}
		for _, entry := range r.Configs {
			if entry.Source == kmsg.ConfigSourceDefaultConfig && !withDefaults {
				continue
			}
			source, ok := sourceNames[entry.Source]
			if !ok {
				source = strconv.Itoa(int(entry.Source))
			}
			configs = append(configs, ConfigEntry{
				Key:       entry.Name,
				Value:     entry.Value,
				Source:    source,
				ReadOnly:  entry.ReadOnly,
				Sensitive: entry.IsSensitive,
			})
		}
	}
	slices.SortFunc(configs, func(a, b ConfigEntry) int { return strings.Compare(a.Key, b.Key) })
	for _, key := range keys {
		if !slices.ContainsFunc(configs, func(c ConfigEntry) bool { return c.Key == key }) {
			return nil, &Error{
				Message: fmt.Sprintf("unknown config key %q for this resource type", key),
				Hint:    unknownKeyHint(kind, key),
			}
		}
	}
	return configs, nil
}

// TopicConfigs returns the values of some keys, by topic and key. It omits topics that have been
// deleted. If other topics cannot be read, it omits them too and returns the first error.
func (cl *Client) TopicConfigs(
	ctx context.Context, topics []string, keys ...string,
) (map[string]map[string]string, error) {
	if len(topics) == 0 {
		return nil, nil
	}
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, topic := range topics {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic,
			ResourceName: topic,
			ConfigNames:  keys,
		})
	}
	// The seed is the first bootstrap broker, which is known to have responded.
	resp, err := req.RequestWith(ctx, cl.seed())
	if err != nil { // the seed may have stopped during a long operation
		if resp, err = req.RequestWith(ctx, cl.Kafka); err != nil {
			return nil, Translate(err)
		}
	}
	configs := map[string]map[string]string{}
	for _, r := range resp.Resources {
		if r.ErrorCode != 0 {
			// Only the first error is kept.
			if err == nil && r.ErrorCode != kerr.UnknownTopicOrPartition.Code {
				err = TranslateConfigError(r.ErrorCode, r.ErrorMessage, r.ResourceType, r.ResourceName)
			}
			continue
		}
		configs[r.ResourceName] = map[string]string{}
		for _, c := range r.Configs {
			if c.Value != nil {
				configs[r.ResourceName][c.Name] = *c.Value
			}
		}
	}
	return configs, err
}

// SourceGroup is the ConfigEntry.Source of a config that is set on a group itself.
const SourceGroup = "group"

// SourceDefault is the ConfigEntry.Source of a config that nobody has set.
const SourceDefault = "default"

// sourceNames maps a config source to the name that ConfigEntry.Source shows to users.
var sourceNames = map[kmsg.ConfigSource]string{
	kmsg.ConfigSourceDynamicTopicConfig:         "topic",
	kmsg.ConfigSourceDynamicBrokerConfig:        "broker",
	kmsg.ConfigSourceDynamicDefaultBrokerConfig: "cluster",
	kmsg.ConfigSourceStaticBrokerConfig:         "static",
	kmsg.ConfigSourceDefaultConfig:              SourceDefault,
	kmsg.ConfigSourceDynamicBrokerLoggerConfig:  "logger",
	kmsg.ConfigSourceClientMetricsConfig:        "client-metrics",
	kmsg.ConfigSourceGroupConfig:                SourceGroup,
}

// ConfigScopes maps a resource type to the scope under which Moldau documents its keys.
var ConfigScopes = map[kmsg.ConfigResourceType]config.Scope{
	kmsg.ConfigResourceTypeTopic:         config.ScopeTopic,
	kmsg.ConfigResourceTypeBroker:        config.ScopeBroker,
	kmsg.ConfigResourceTypeClientMetrics: config.ScopeClientMetrics,
	kmsg.ConfigResourceTypeGroupConfig:   config.ScopeGroup,
}

// unknownKeyHint returns the hint for an unknown config key, suggesting a similar key if there is
// one.
func unknownKeyHint(kind kmsg.ConfigResourceType, key string) string {
	if scope, ok := ConfigScopes[kind]; ok {
		if near := config.Nearest(scope, key); near != "" && near != key {
			return "did you mean " + near + "? List all keys with: moldau config docs"
		}
	}
	return "list all keys with: moldau config docs"
}

// TranslateConfigError converts the error code of one resource into an Error. The package's own
// messages are worded for topics, so other resource types use the broker's message.
func TranslateConfigError(code int16, message *string, kind kmsg.ConfigResourceType, name string) error {
	err := kerr.ErrorForCode(code)
	brokerMessage := ""
	if message != nil {
		brokerMessage = *message
	}
	if err == nil || kind == kmsg.ConfigResourceTypeTopic {
		return TranslateError(err, name, brokerMessage)
	}
	if brokerMessage == "" {
		brokerMessage = kerr.TypedErrorForCode(code).Description
	}
	hint := "list brokers with 'moldau cluster info' and config keys with 'moldau config docs'"
	if resource, isDenied := deniedResources[errcode.Code(code)]; isDenied {
		hint = missingPermissionHint(resource, name)
	} else if errors.Is(err, kerr.PolicyViolation) {
		hint = "" // the message has the remedy
	}
	return &Error{
		Message: fmt.Sprintf("%s (%s)", strings.TrimSuffix(brokerMessage, "."), kerr.TypedErrorForCode(code).Message),
		Hint:    hint,
		Err:     err,
	}
}

// ConfigValue returns the value of a key, or "" if it has none.
func ConfigValue(configs []ConfigEntry, key string) string {
	for _, c := range configs {
		if c.Key == key && c.Value != nil {
			return *c.Value
		}
	}
	return ""
}

// IsTemporaryConfig reports whether a config belongs to a running reassignment or undelete, which sets
// and removes it.
func IsTemporaryConfig(key string) bool {
	isThrottle := strings.Contains(key, ".replication.throttled.") // the rates and the lists (KIP-73)
	return isThrottle || key == config.UndeleteSourceKey || key == config.UndeleteProducerKey
}
