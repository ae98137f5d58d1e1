package config

import (
	"slices"
	"strings"
)

// A keyDef declares one key in the tables in keys_*.go.
type keyDef struct {
	name   string
	typ    Type
	def    string // the default value, or the constant null
	valid  validator
	update Update
	effect bool // false if the key is accepted but ignored
	doc    string
}

// Short names for the tables.
const (
	null        = "\x00null" // as a default: the key has none
	implemented = true
	noEffect    = false
	static      = UpdateStatic // a change needs a restart
	perBroker   = UpdatePerBroker
	clusterWide = UpdateClusterWide
)

// A table holds the keys of one scope.
type table struct {
	listed []*Key // sorted by name, without the hidden ones, which DescribeConfigs does not list
	byName map[string]*Key
}

// tables holds the keys of every scope. It is immutable after initialization.
var tables = map[Scope]table{
	ScopeBroker: newTable(ScopeBroker,
		slices.Concat(logKeys, networkKeys, securityKeys, authorizationKeys, clusterKeys,
			groupCoordinatorKeys, tierKeys), hiddenKeys),
	ScopeTopic:         newTable(ScopeTopic, topicKeys, hiddenTopicKeys),
	ScopeGroup:         newTable(ScopeGroup, groupKeys, hiddenGroupKeys),
	ScopeClientMetrics: newTable(ScopeClientMetrics, clientMetricsKeys, nil /* hidden */),
}

func newTable(scope Scope, listed, hidden []keyDef) table {
	t := table{byName: make(map[string]*Key, len(listed)+len(hidden))}
	for _, r := range listed {
		t.listed = append(t.listed, t.add(scope, r))
	}
	for _, r := range hidden {
		t.add(scope, r)
	}
	slices.SortFunc(t.listed, func(a, b *Key) int { return strings.Compare(a.Name, b.Name) })
	return t
}

func (t table) add(scope Scope, r keyDef) *Key {
	k := &Key{
		Name:     r.name,
		Type:     r.typ,
		Default:  r.def,
		Scope:    scope,
		Update:   r.update,
		Effect:   r.effect,
		Doc:      r.doc,
		Synonyms: synonyms(scope, r.name),
		rule:     r.valid,
	}
	if r.def == null {
		k.Default, k.NoDefault = "", true
	}
	t.byName[r.name] = k
	return k
}

const (
	perMinute = 60_000
	perHour   = 60 * perMinute
)

// synonymGroups are sets of broker keys that express the same setting, usually in different units.
// Each set is in order of precedence, and each key has the factor that converts it to milliseconds.
var synonymGroups = [][]Synonym{
	{{"log.retention.ms", 1}, {"log.retention.minutes", perMinute}, {"log.retention.hours", perHour}},
	{{"log.roll.ms", 1}, {"log.roll.hours", perHour}},
	{{"log.roll.jitter.ms", 1}, {"log.roll.jitter.hours", perHour}},
	{{"log.flush.interval.ms", 1}, {"log.flush.scheduler.interval.ms", 1}},
}

// topicSynonyms maps a topic key to the broker key that supplies its default. The other keys in
// that broker key's synonym group apply too.
var topicSynonyms = map[string]string{
	"cleanup.policy":                  "log.cleanup.policy",
	"compression.gzip.level":          "compression.gzip.level",
	"compression.lz4.level":           "compression.lz4.level",
	"compression.type":                "compression.type",
	"compression.zstd.level":          "compression.zstd.level",
	"delete.retention.ms":             "log.cleaner.delete.retention.ms",
	"file.delete.delay.ms":            "log.segment.delete.delay.ms",
	"flush.messages":                  "log.flush.interval.messages",
	"flush.ms":                        "log.flush.interval.ms",
	"index.interval.bytes":            "log.index.interval.bytes",
	"local.retention.bytes":           "log.local.retention.bytes",
	"local.retention.ms":              "log.local.retention.ms",
	"max.compaction.lag.ms":           "log.cleaner.max.compaction.lag.ms",
	"max.decompressed.message.bytes":  "max.decompressed.message.bytes",
	"max.message.bytes":               "message.max.bytes",
	"message.timestamp.after.max.ms":  "log.message.timestamp.after.max.ms",
	"message.timestamp.before.max.ms": "log.message.timestamp.before.max.ms",
	"message.timestamp.type":          "log.message.timestamp.type",
	"min.cleanable.dirty.ratio":       "log.cleaner.min.cleanable.ratio",
	"min.compaction.lag.ms":           "log.cleaner.min.compaction.lag.ms",
	"min.insync.replicas":             "min.insync.replicas",
	"preallocate":                     "log.preallocate",
	"remote.copy.lag.bytes":           "log.remote.copy.lag.bytes",
	"remote.copy.lag.ms":              "log.remote.copy.lag.ms",
	"retention.bytes":                 "log.retention.bytes",
	"retention.ms":                    "log.retention.ms",
	"segment.bytes":                   "log.segment.bytes",
	"segment.index.bytes":             "log.index.size.max.bytes",
	"segment.jitter.ms":               "log.roll.jitter.ms",
	"segment.ms":                      "log.roll.ms",
	"unclean.leader.election.enable":  "unclean.leader.election.enable",
}

// groupOnlyKeys are Kafka's group keys that have no broker synonym. Moldau's own have none either.
var groupOnlyKeys = []string{"share.auto.offset.reset", "share.isolation.level", "share.renew.acknowledge.enable",
	"errors.deadletterqueue.copy.record.enable", "errors.deadletterqueue.topic.name"}

// synonyms returns the broker keys that supply the value of a key, in order of precedence. A broker
// key is among its own synonyms.
func synonyms(scope Scope, name string) []Synonym {
	switch scope {
	case ScopeTopic:
		broker, ok := topicSynonyms[name]
		if !ok {
			return nil
		}
		name = broker
	case ScopeGroup:
		if slices.Contains(groupOnlyKeys, name) || strings.HasPrefix(name, "moldau.") {
			return nil
		}
		if name == "streams.assignor.name" {
			return []Synonym{{"group.streams.assignors", 1}}
		}
		name = "group." + name
	case ScopeClientMetrics:
		return nil
	}
	for _, group := range synonymGroups {
		if slices.ContainsFunc(group, func(s Synonym) bool { return s.Name == name }) {
			return group
		}
	}
	return []Synonym{{name, 1}}
}
