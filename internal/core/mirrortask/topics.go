package mirrortask

import (
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/connectorname"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// StateTopic holds the state of the mirrors' tasks, which copy topics, configs and group offsets
// from another cluster, the source. The leader of its only partition runs the tasks.
const StateTopic = ident.MirrorStateTopic

// BelongsToCluster reports whether a topic holds the state of its cluster, which means nothing in another.
// That includes the reports of connectors, because a standby may run connectors of its own.
func BelongsToCluster(topic string) bool {
	others := []string{StateTopic, ident.MetadataTopic, "__remote_log_metadata"}
	return ident.IsInternalTopic(topic) || connectorname.IsStatusTopic(topic) || slices.Contains(others, topic)
}

// SourceConfig is the effective value of a config of a topic in the source.
type SourceConfig struct {
	Name, Value  string
	IsSetOnTopic bool // as opposed to a default of the brokers
}

// isCopied reports whether a topic config follows the source. Those for placement and tiering do not,
// because they depend on the cluster. Those for schema validation do only if the schemas are copied.
func isCopied(name string, withSchemas bool) bool {
	local := []string{"leader.replication.", "follower.replication.", "remote.", "local.retention.", "moldau.undelete."}
	if !withSchemas {
		local = append(local, "confluent.")
	}
	_, isKnown := config.Lookup(config.ScopeTopic, name)
	return isKnown && !slices.ContainsFunc(local, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// decidesRecords reports whether a topic config decides which records are kept or accepted.
func decidesRecords(name string) bool {
	switch name {
	case "cleanup.policy", "retention.ms", "retention.bytes",
		"delete.retention.ms", "min.compaction.lag.ms", "max.compaction.lag.ms", "max.message.bytes",
		"message.timestamp.type", "message.timestamp.before.max.ms", "message.timestamp.after.max.ms":
		return true
	}
	return false
}

// differingDefault reports whether c is a default of the source that decides about records, and that
// a broker of this cluster does not have. It then returns the broker key, and that broker's value.
func (c SourceConfig) differingDefault(defaults []config.Layers) (brokerKey, value string, differs bool) {
	if c.IsSetOnTopic || !decidesRecords(c.Name) {
		return "", "", false
	}
	k, _ := config.Lookup(config.ScopeTopic, c.Name)
	for _, broker := range defaults { // any of them may lead
		value = broker.Effective(k).Value
		if value != c.Value {
			return k.Synonyms[0].Name, value, true
		}
	}
	return "", "", false
}

// TopicConfigs returns the configs that the copy of a topic should have: those that are set on the
// source's topic. Tools such as Terraform remove any other, so a default of the source is added only
// while this cluster's defaults would keep or accept other records.
//
// Any other local config stays if it equals a default of the source, because that is how an operator
// removes a difference.
func TopicConfigs(
	source []SourceConfig, local map[string]string, defaults []config.Layers, withSchemas bool,
) map[string]string {
	wanted := map[string]string{}
	for _, c := range source {
		isOwn := c.IsSetOnTopic && isCopied(c.Name, withSchemas)
		_, _, defaultDiffers := c.differingDefault(defaults)
		value, isSet := local[c.Name]
		isSetByOperator := isSet && value == c.Value && !decidesRecords(c.Name)
		if isOwn || defaultDiffers || isSetByOperator {
			wanted[c.Name] = c.Value
		}
	}
	return wanted
}

// MarkInheritedRetention notes in wanted, the result of TopicConfigs, if its retention.ms is only a default of
// the source. The copy would otherwise delete the unfinished jobs of its queues after a failover. Nodes of the
// first releases do not know the mark.
func MarkInheritedRetention(wanted map[string]string, source []SourceConfig, im *metadata.Image) {
	isOwn := slices.ContainsFunc(source, func(c SourceConfig) bool {
		return c.Name == "retention.ms" && c.IsSetOnTopic
	})
	value, isSet := wanted["retention.ms"]
	switch {
	case im.Feature(wire.MoldauVersionFeature) < wire.MoldauVersionSecond:
		delete(wanted, config.InheritedRetentionKey)
	case isSet && !isOwn && value != "-1":
		wanted[config.InheritedRetentionKey] = value
	}
}

// ConfigChanges returns the changes that give a topic with the local configs the wanted ones. A nil value
// deletes a config.
func ConfigChanges(local, wanted map[string]string, withSchemas bool) map[string]*string {
	return configChanges(local, wanted, func(name string) bool { return isCopied(name, withSchemas) })
}

// QueueConfigChanges is ConfigChanges for a queue (share group) of the source. It returns no
// changes unless the queue consumes one of the mirrored topics. Any other queue has either moved to
// this cluster or exists only for the source's topics.
func QueueConfigChanges(source Group, local map[string]string, mirrored []string) map[string]*string {
	isMirrored := func(topic string) bool { return slices.Contains(mirrored, topic) }
	if source.Configs == nil || !consumesAny(source.Offsets, isMirrored) {
		return nil
	}
	// A group of the source must not redirect the dead letters of a local queue that has its name.
	declared := config.ResolveDeadLetters(config.Layers{Resource: local}).Sources
	isCopy := slices.ContainsFunc(declared, isMirrored)
	if len(declared) > 0 && !isCopy {
		return nil
	}
	isKnown := func(name string) bool {
		_, ok := config.Lookup(config.ScopeGroup, name)
		return ok && name != "moldau.queue.paused" // each cluster has its own workers
	}
	wanted := maps.Clone(source.Configs)
	maps.DeleteFunc(wanted, func(name, _ string) bool { return !isKnown(name) })
	return configChanges(local, wanted, isKnown)
}

// IsOtherQueue reports whether a group of the source consumes a mirrored topic, while the local queue of
// its name has only topics of this cluster's own. A selected topic counts as mirrored before its copy
// exists, because the task reads the groups first, and creates the copies afterwards.
func IsOtherQueue(
	im *metadata.Image, name string, source staterecord.GroupOffsets, mirrored []string, selected Filter,
) bool {
	configs := im.Config(metadata.Resource{Type: staterecord.GroupResource, Name: name})
	for declared := range strings.SplitSeq(configs["moldau.queue.topics"], ",") {
		topic := im.Topic(strings.TrimSpace(declared))
		if topic == nil || topic.Mirror.ReadOnly() || slices.Contains(mirrored, topic.Name) {
			return false
		}
	}
	return consumesAny(source, func(topic string) bool {
		isNew := selected.Matches(topic) && im.Topic(topic) == nil
		return isNew || slices.Contains(mirrored, topic)
	})
}

// IsOtherGroup reports whether a local share group only has the name of the source's: it consumes a topic
// that is neither mirrored nor consumed there. The source's configs would redirect its dead letters.
func IsOtherGroup(local, source staterecord.GroupOffsets, mirrored []string) bool {
	known := slices.Clone(mirrored)
	for topic := range source.ByTopic() {
		known = append(known, topic)
	}
	return consumesAny(local, func(topic string) bool { return !slices.Contains(known, topic) })
}

// consumesAny reports whether there is an offset in a topic that matches.
func consumesAny(offsets staterecord.GroupOffsets, matches func(topic string) bool) bool {
	for topic := range offsets.ByTopic() {
		if matches(topic) {
			return true
		}
	}
	return false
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
