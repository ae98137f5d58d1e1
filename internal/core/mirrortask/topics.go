package mirrortask

import (
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/ident"
)

// StateTopic holds the state of the tasks. The leader of its only partition runs them.
const StateTopic = ident.MirrorStateTopic

// BelongsToCluster reports whether a topic holds the state of its cluster, which means nothing in another.
func BelongsToCluster(topic string) bool {
	others := []string{StateTopic, ident.MetadataTopic, "__remote_log_metadata"}
	return ident.IsInternalTopic(topic) || slices.Contains(others, topic)
}

// ConfigOrigin says where the source has a topic's config from.
type ConfigOrigin int

// The origins.
const (
	BuiltIn ConfigOrigin = iota
	SetOnBroker
	SetOnTopic
)

// SourceConfig is the effective value of a config of a topic in the source.
type SourceConfig struct {
	Name, Value string
	Origin      ConfigOrigin
}

// isCopied reports whether the source decides a config. Placement, durability and tiering depend on the
// cluster, and a schema is validated against another registry.
func isCopied(name string) bool {
	local := []string{
		"min.insync.replicas", "unclean.leader.election.enable", "leader.replication.", "follower.replication.",
		"remote.", "local.retention.", "flush.", "confluent.", "moldau.",
	}
	_, isKnown := config.Lookup(config.ScopeTopic, name)
	return isKnown && !slices.ContainsFunc(local, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// isWanted reports whether the copy of a topic gets the config as its own. What decides which records are
// kept or accepted must not fall back to the defaults of this cluster, which may differ.
func (c SourceConfig) isWanted() bool {
	switch c.Name {
	case "cleanup.policy", "retention.ms", "retention.bytes":
		return true
	case "delete.retention.ms", "min.compaction.lag.ms", "max.compaction.lag.ms", "max.message.bytes",
		"message.timestamp.type", "message.timestamp.before.max.ms", "message.timestamp.after.max.ms":
		return c.Origin != BuiltIn
	}
	return c.Origin == SetOnTopic && isCopied(c.Name)
}

// TopicConfigs returns the configs that the copy of a topic should have.
func TopicConfigs(source []SourceConfig) map[string]string {
	wanted := map[string]string{}
	for _, c := range source {
		if c.isWanted() {
			wanted[c.Name] = c.Value
		}
	}
	return wanted
}

// ConfigChanges returns the changes that give a topic with the local configs the wanted ones. A nil value
// deletes a config.
func ConfigChanges(local, wanted map[string]string) map[string]*string {
	return configChanges(local, wanted, isCopied)
}

// QueueConfigChanges is ConfigChanges for a queue of the source. A queue that consumes none of the topics that
// are still mirrored has moved here, or belongs to the source alone, and keeps its local configs.
func QueueConfigChanges(source Group, local map[string]string, mirrored []string) map[string]*string {
	isMirrored := slices.ContainsFunc(SortedPartitions(source.Positions), func(tp moldau.TopicPartition) bool {
		return slices.Contains(mirrored, tp.Topic)
	})
	if source.Configs == nil || !isMirrored {
		return nil
	}
	isKnown := func(name string) bool {
		_, ok := config.Lookup(config.ScopeGroup, name)
		return ok
	}
	wanted := maps.Clone(source.Configs)
	maps.DeleteFunc(wanted, func(name, _ string) bool { return !isKnown(name) })
	return configChanges(local, wanted, isKnown)
}

func configChanges(local, wanted map[string]string, sourceDecides func(string) bool) map[string]*string {
	changes := map[string]*string{}
	for name, value := range wanted { // order does not matter: the result is a map
		if current, ok := local[name]; !ok || current != value {
			changes[name] = &value
		}
	}
	for name := range local { // order does not matter: the result is a map
		if _, ok := wanted[name]; !ok && sourceDecides(name) {
			changes[name] = nil
		}
	}
	return changes
}
