package mirrortask

import (
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/ident"
)

// StateTopic holds the state of the mirrors' tasks, which copy topics, configs and group offsets
// from another cluster, the source. The leader of its only partition runs the tasks.
const StateTopic = ident.MirrorStateTopic

// BelongsToCluster reports whether a topic holds the state of its cluster, which means nothing in another.
func BelongsToCluster(topic string) bool {
	others := []string{StateTopic, ident.MetadataTopic, "__remote_log_metadata"}
	return ident.IsInternalTopic(topic) || slices.Contains(others, topic)
}

// ConfigOrigin says at which level a topic's config is set in the source.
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

// isCopied reports whether a topic config follows the source. Those for placement, durability and
// tiering do not, because they depend on the cluster. Nor do those for schema validation, because
// each cluster has its own registry.
func isCopied(name string) bool {
	local := []string{
		"min.insync.replicas", "unclean.leader.election.enable", "leader.replication.", "follower.replication.",
		"remote.", "local.retention.", "flush.", "confluent.", "moldau.",
	}
	_, isKnown := config.Lookup(config.ScopeTopic, name)
	return isKnown && !slices.ContainsFunc(local, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// isWanted reports whether the config is set on the copy of the topic. The cleanup policy and the
// retention are always set, because this cluster's defaults may differ. The other configs that
// decide which records are kept or accepted are set if the source has them from the topic or the
// broker. If they are built in there, this cluster's default applies.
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

// QueueConfigChanges is ConfigChanges for a queue (share group) of the source. It returns no
// changes unless the queue consumes one of the mirrored topics. Any other queue has either moved to
// this cluster or exists only for the source's topics.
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
