package run

import (
	"encoding/json"
	"slices"
)

// topologySummary is what a member tells of the topology, for `moldau streams`. It has no operators: what all members of a group tell is kept in one record,
// which is not to grow with them.
type topologySummary struct {
	Subtopologies []subtopology  `json:"subtopologies"`
	GlobalTables  []storeSummary `json:"globalTables,omitempty"`
}

type subtopology struct {
	ID      int            `json:"id"`
	Reads   []string       `json:"reads"`
	Stores  []storeSummary `json:"stores,omitempty"`
	Writes  []string       `json:"writes,omitempty"`
	Chooses bool           `json:"chooses,omitempty"` // further topics, one for each record
}

// storeSummary is a store and the topic that it is restored from, if there is one.
type storeSummary struct {
	Store string `json:"store"`
	Topic string `json:"topic,omitempty"`
}

// summarizeTopology has the sub-topologies in their order, as JSON.
func (i *Instance) summarizeTopology() []byte {
	var summary topologySummary
	for n, sub := range i.plan.Subs {
		if len(sub.Sources) == 0 {
			continue // it is a global table
		}
		entry := subtopology{ID: n, Chooses: sub.HasDynamicSink}
		for _, source := range sub.Sources {
			entry.Reads = append(entry.Reads, i.topicsOf(source)...)
		}
		for _, s := range sub.Stores {
			store := storeSummary{Store: s.Name}
			if s.Changelog {
				store.Topic = i.changelog(s.Name)
			}
			entry.Stores = append(entry.Stores, store)
		}
		for topic := range sub.RepartitionSinks {
			entry.Writes = append(entry.Writes, i.topicName(topic, true))
		}
		entry.Writes = append(entry.Writes, sub.Sinks...)
		slices.Sort(entry.Writes)
		entry.Writes = slices.Compact(entry.Writes)
		summary.Subtopologies = append(summary.Subtopologies, entry)
	}
	for _, global := range i.plan.Globals {
		summary.GlobalTables = append(summary.GlobalTables, storeSummary{global.Store.Name, global.Topic})
	}
	b, _ := json.Marshal(summary) // strings never fail
	return b
}
