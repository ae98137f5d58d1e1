package importer

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/logdir"
)

// Skipped describes an item in the source that is not imported.
type Skipped struct {
	Kind   string `json:"kind"` // topic, directory, token, config, feature
	Name   string `json:"name"`
	Reason string `json:"reason"`
}

// unsupportedMetadata lists the delegation tokens, and the features that Moldau does not support.
func (c *sourceCluster) unsupportedMetadata() []Skipped {
	var list []Skipped
	for _, t := range c.tokens {
		list = append(list, Skipped{
			Kind:   "token",
			Name:   fmt.Sprintf("delegation token %s of %s", t.ID, t.Owner),
			Reason: "an imported token could have been revoked in the source since; create a new one",
		})
	}
	for name, level := range c.image.Features() {
		hasName := func(f schema.Feature) bool { return f.Name == name }
		if !slices.ContainsFunc(controller.SupportedFeatures(), hasName) {
			list = append(list, Skipped{
				Kind:   "feature",
				Name:   fmt.Sprintf("%s=%d", name, level),
				Reason: "this version does not support the feature, and clients would rely on it",
			})
		}
	}
	slices.SortFunc(list, func(a, b Skipped) int { return strings.Compare(a.Kind+" "+a.Name, b.Kind+" "+b.Name) })
	return list
}

// splitConfigs splits the configs of r into those that this version supports and those that it
// skips.
func (c *sourceCluster) splitConfigs(r metadata.Resource) (supported map[string]string, skipped []Skipped) {
	supported = make(map[string]string)
	set := c.image.Config(r)
	for _, name := range slices.Sorted(maps.Keys(set)) {
		if reason := configSkipReason(config.Scope(r.Type), name, set[name]); reason != "" {
			shown := config.Redact(config.Scope(r.Type), name, set[name])
			skipped = append(skipped, Skipped{
				Kind:   "config",
				Name:   resourceName(r) + " " + name + "=" + shown,
				Reason: reason,
			})
			continue
		}
		supported[name] = set[name]
	}
	return supported, skipped
}

func configSkipReason(scope config.Scope, name, value string) string {
	k, ok := config.Lookup(scope, name)
	if scope == config.ScopeBroker {
		if config.IsSASLKey(name) {
			return "a SASL setting must fit the node's static config; set it there, or with `moldau config set`"
		}
		// These reject a restriction that Moldau would not enforce, such as a topic policy class, and
		// a config provider's ${...} placeholder that was not resolved.
		err := cmp.Or(
			config.CheckProtection(name, value),
			config.CheckDynamicPlaceholder(name, value),
		)
		if err != nil {
			return err.Error()
		}
		if config.IsListenerLimit(name) { // a connection limit with a listener's prefix
			k, _, ok = config.LookupBroker(name)
		}
	}
	switch {
	case !ok:
		return "this version does not know the key"
	case config.Tiered(map[string]string{name: value}): // it enables tiered storage
		return "Moldau cannot use the objects of Apache Kafka's remote storage; " +
			"enable tiered storage again after the import"
	}
	if err := k.Check(value); err != nil {
		return err.Error()
	}
	return ""
}

func resourceName(r metadata.Resource) string {
	switch {
	case r.Type == schema.BrokerResource && r.Name == "":
		return "all brokers"
	default:
		return fmt.Sprintf("%s %s", config.Scope(r.Type), r.Name)
	}
}

// strayReason explains why a partition directory does not match the metadata.
func strayReason(found logdir.PartitionDir, t *metadata.Topic) string {
	hasTopicID := found.TopicID != ident.TopicID{}
	switch {
	case found.Err != nil:
		return found.Err.Error()
	case t == nil:
		return "the metadata has no such topic"
	case hasTopicID && found.TopicID != t.ID:
		return fmt.Sprintf("the directory has topic id %v, but the topic of that name has id %v", found.TopicID, t.ID)
	}
	return "the topic has no such partition"
}
