package group

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// Requests that only read are answered from the committed state, so that they do not wait for a
// follower. Replay saves what each record replaces until the record is committed. The phases of a
// classic rebalance write no record, and are visible at once.

// undoLogs holds the values that uncommitted records have replaced. They are inactive during a
// load, because all loaded records are committed before the first read.
type undoLogs struct {
	groups  rsm.UndoLog[string, groupView]
	offsets rsm.UndoLog[offsetKey, optionalOffset]
}

type offsetKey struct {
	group     string
	partition moldau.TopicPartition
}

type optionalOffset struct {
	Offset
	exists bool
}

// groupView is the membership of a group, for reading.
type groupView struct {
	id         string
	exists     bool
	membership membership
}

func (g *group) view() groupView {
	return groupView{id: g.id, exists: g.isVisible(), membership: g.membership()}
}

// clone returns a view that later records and operations do not change.
func (v groupView) clone() groupView {
	v.membership = v.membership.snapshot()
	return v
}

// Committed implements rsm.Machine.
func (gs *Groups) Committed(end moldau.Offset) {
	gs.undo.groups.Commit(end)
	gs.undo.offsets.Commit(end)
}

// saveMembership must be called before a record changes the membership of g. It copies the group
// once for all records of an operation, because they are committed together.
func (gs *Groups) saveMembership(at moldau.Offset, g *group) {
	g.lastMembershipRecord = at
	if gs.undo.groups.IsActive() && !g.membershipSaved {
		gs.undo.groups.Add(at, g.id, g.view().clone())
		g.membershipSaved = true
	}
}

// saveExistence must be called after a record has changed the offsets of a group, with the view from
// before. A group without members exists only while it has offsets.
func (gs *Groups) saveExistence(at moldau.Offset, g *group, before groupView) {
	if gs.undo.groups.IsActive() && before.exists != g.view().exists {
		gs.undo.groups.Add(at, g.id, before.clone())
	}
}

// saveOffset must be called before a record changes the offset of g in a partition.
func (gs *Groups) saveOffset(at moldau.Offset, g *group, tp moldau.TopicPartition) {
	if gs.undo.offsets.IsActive() {
		o, exists := g.offsets.byPartition[tp]
		gs.undo.offsets.Add(at, offsetKey{g.id, tp}, optionalOffset{o, exists})
	}
}

// committedGroup returns the committed membership of a group.
func (gs *Groups) committedGroup(id string) groupView {
	replaced := gs.undo.groups.Replaced(func(key string) bool { return key == id })
	if v, ok := replaced[id]; ok {
		return v
	}
	return gs.getOrNew(id).view()
}

// committedGroups returns the committed membership of the groups that exist, ordered by ID.
func (gs *Groups) committedGroups() []groupView {
	views := gs.undo.groups.Replaced(func(string) bool { return true })
	for id, g := range gs.byID { // order does not matter: into a map
		if _, ok := views[id]; !ok {
			views[id] = g.view()
		}
	}
	var list []groupView
	for _, v := range views { // order does not matter: they are sorted below
		if v.exists {
			list = append(list, v)
		}
	}
	slices.SortFunc(list, func(a, b groupView) int { return cmp.Compare(a.id, b.id) })
	return list
}

// committedOffsets returns the offsets of a group whose records are committed. The result must not be
// modified, and has no pending offsets.
func (gs *Groups) committedOffsets(id string) offsets {
	committed := offsets{byPartition: gs.getOrNew(id).offsets.byPartition}
	replaced := gs.undo.offsets.Replaced(func(key offsetKey) bool { return key.group == id })
	if len(replaced) > 0 {
		committed.byPartition = maps.Clone(committed.byPartition)
	}
	for key, before := range replaced { // order does not matter: partitions are independent
		if before.exists {
			committed.set(key.partition, before.Offset)
		} else {
			committed.remove(key.partition)
		}
	}
	return committed
}

// replyNow returns the output of a read that depends on no uncommitted record. Its reply therefore
// waits for the commit of no offset.
func replyNow(to rsm.Ticket, response any) Output {
	return Output{After: noOffset, Replies: []rsm.Reply{{To: to, Response: response}}}
}
