package streams

import (
	"fmt"
	"slices"

	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// lookupBehindExpiry is a lookup in a table that derives from one with a time to live through a
// repartition topic, as the results of foreign-key joins, GroupTable and TopN do. Such a table does not
// know when its parts expire. The reader finds an expired row until its tombstone has passed the
// topic, and the time of that differs between a live run and a replay.
type lookupBehindExpiry struct {
	reader   *node
	source   *node // of the repartition topic
	expiring *node
}

// lookupsBehindExpiry returns such lookups among the nodes of a sub-topology.
func (g *flowGraph) lookupsBehindExpiry(nodes []*node) (lookups []lookupBehindExpiry) {
	for _, reader := range nodes {
		for _, source := range taskSources(g.lookedUpBy(reader)...) {
			if !g.receivesChanges(source) {
				continue
			}
			upstream := reachable(g.predecessors, source)
			if at := slices.IndexFunc(upstream, (*node).hasTimeToLive); at >= 0 {
				lookups = append(lookups, lookupBehindExpiry{reader: reader, source: source, expiring: upstream[at]})
				break
			}
		}
	}
	return lookups
}

// hasTimeToLive reports whether n writes a table that has the TimeToLive option.
func (n *node) hasTimeToLive() bool {
	return n.expiresRows && slices.ContainsFunc(n.stores, func(s *storeSpec) bool { return s.timeToLive.length > 0 })
}

// warn logs the lookup once for the instance.
func (l lookupBehindExpiry) warn(task *taskrunner.Task) {
	cause := fmt.Errorf("the table that it reads derives from %s, which has a time to live, through a foreign-key "+
		"join, GroupTable or TopN, and keeps an expired row until its tombstone arrives; if that matters, "+
		"put the expiry time in the values and compare it after the lookup", l.expiring.name)
	task.WarnOnce("lookups of "+l.reader.name+" can differ between a live run and a replay", l.source.topic, cause)
}
