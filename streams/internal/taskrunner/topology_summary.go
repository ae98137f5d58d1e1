package taskrunner

import (
	"slices"
)

// topologySummary is the description of the topology that a member publishes in its subscription
// for `moldau streams`. It omits the operators, because the coordinator stores all subscriptions of
// a group in one record.
type topologySummary struct {
	Subtopologies []subtopology  `json:"subtopologies"`
	GlobalTables  []storeSummary `json:"globalTables,omitempty"`
}

type subtopology struct {
	ID      int            `json:"id"`
	Reads   []string       `json:"reads"`
	Stores  []storeSummary `json:"stores,omitempty"`
	Writes  []string       `json:"writes,omitempty"`
	Chooses bool           `json:"chooses,omitempty"` // also writes to topics that are chosen per record
}

// storeSummary names a store and the topic that it is restored from, if any.
type storeSummary struct {
	Store string `json:"store"`
	Topic string `json:"topic,omitempty"`
}

func (i *Instance) summarizeTopology() (summary topologySummary) {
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
	return summary
}
