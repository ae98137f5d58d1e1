package group

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// A consumer whose offset has expired skips all records that it has not read. Unless the operator has
// chosen a retention, an offset is therefore kept when the default one ends, and is then overdue (G-8).
// It is deleted once its log starts after it, or if there are too many.
//
// Only the partitions' leaders know where the logs start, and the limit is shared by the state machines
// of a broker. So the broker regularly takes these steps, each for all of its state machines:
//
//  1. It asks the leaders for the log starts of the OverduePartitions.
//  2. It passes the OverdueGroups to EvictOldest.
//  3. It passes the resulting plan to DropOverdue.

const (
	// OverdueOffsetsMax limits the overdue offsets of a cluster, which then take about 25 MB.
	OverdueOffsetsMax = 200_000
	// Towards that limit, a group counts as overdueGroupWeight offsets, and so much metadata as one.
	overdueGroupWeight    = 10
	overdueBytesPerOffset = 100
)

// OverduePlan says which overdue offsets to delete.
type OverduePlan struct {
	LogStarts map[moldau.TopicPartition]moldau.Offset // lacks the partitions whose leader has not answered
	evicted   map[string]bool                         // groups that lose all their overdue offsets
}

// drops reports whether the plan, which may be nil, deletes an overdue offset of a group.
func (p *OverduePlan) drops(group string, tp moldau.TopicPartition, o Offset) bool {
	return p != nil && (p.evicted[group] || o.Next < p.LogStarts[tp])
}

// OverdueGroup sums up the overdue offsets of a group that still point into their logs.
type OverdueGroup struct {
	ID     string
	since  time.Time // when the last of their retentions ended
	weight int       // towards OverdueOffsetsMax
}

// OverduePartitions adds the partitions in which a group has an overdue offset to a set.
func (gs *Groups) OverduePartitions(now time.Time, set map[moldau.TopicPartition]bool) {
	for _, g := range gs.byID { // order does not matter: into a set
		for tp := range gs.newOp(g, now).endedRetentions() { // order does not matter: into a set
			set[tp] = true
		}
	}
}

// OverdueGroups returns the groups that keep overdue offsets under a plan.
func (gs *Groups) OverdueGroups(now time.Time, plan *OverduePlan) (list []OverdueGroup) {
	for _, g := range gs.sorted() {
		op := gs.newOp(g, now)
		ended := op.endedRetentions()
		if len(ended) == 0 {
			continue
		}
		dropped := op.expiredOffsets(ended, plan)
		evictable := op.expiredOffsets(ended, &OverduePlan{evicted: map[string]bool{g.id: true}})
		maps.DeleteFunc(evictable, func(tp moldau.TopicPartition, _ bool) bool { return dropped[tp] })
		if len(evictable) == 0 {
			continue
		}
		overdue := OverdueGroup{ID: g.id, weight: overdueGroupWeight + len(g.id)/overdueBytesPerOffset}
		for tp := range evictable { // order does not matter: a sum and a maximum
			overdue.since = later(overdue.since, ended[tp])
			overdue.weight += 1 + len(g.offsets.byPartition[tp].Metadata())/overdueBytesPerOffset
		}
		list = append(list, overdue)
	}
	return list
}

// EvictOldest adds the oldest groups to the plan, so that the others stay within a limit, and returns
// their IDs. A group that does not fit is evicted in place of the older ones that do.
func (p *OverduePlan) EvictOldest(groups []OverdueGroup, limit int) (ids []string) {
	slices.SortFunc(groups, func(a, b OverdueGroup) int { // newest first
		return cmp.Or(b.since.Compare(a.since), cmp.Compare(a.ID, b.ID))
	})
	p.evicted = map[string]bool{}
	for _, g := range groups {
		if g.weight <= limit {
			limit -= g.weight
			continue
		}
		p.evicted[g.ID] = true
		ids = append(ids, g.ID)
	}
	return ids
}

// DropOverdue schedules the deletions of a plan, which must not change afterwards. Subsequent ticks
// carry them out one group at a time, and spare the offsets that are in use again by then.
func (gs *Groups) DropOverdue(now time.Time, to rsm.Ticket, plan *OverduePlan) Output {
	for _, g := range gs.sorted() {
		op := gs.newOp(g, now)
		if len(op.expiredOffsets(op.endedRetentions(), plan)) > 0 {
			g.overduePlan = plan
			g.sweepAt = now
			gs.timers.Schedule(g)
		}
	}
	return replyNow(to, nil)
}
