package history

import (
	"cmp"
	"slices"
)

// groupRules are the rules for consumer groups. The request of an event began at the time From and
// ended at To. A Position event is an offset fetch. The commit point of a commit is the commit
// itself, or the end of its transaction, and is nil if that transaction was not committed. A commit
// took effect if both it and its commit point were acknowledged.
var groupRules = []Rule{
	{
		Name:        LatestCommittedOffset,
		Description: "a group's fetched offset is its latest committed offset",
		check:       checkLatestCommittedOffset,
	},
	{
		Name:        AtomicOffsetCommits,
		Description: "transactional offsets become visible only with the commit",
		check:       checkAtomicOffsetCommits,
	},
	{
		Name:        SingleOwner,
		Description: "a partition has at most one owner in a group",
		check:       checkSingleOwner,
	},
	{
		Name:        EveryPartitionOwned,
		Description: "after faults stop, every partition has an owner",
		check:       checkEveryPartitionOwned,
	},
	{
		Name:        GenerationFencing,
		Description: "a commit from an older generation is rejected",
		check:       checkGenerationFencing,
	},
	{
		Name:        NoSkippedRecords,
		Description: "every record below a committed offset was read",
		check:       checkNoSkippedRecords,
	},
}

func checkLatestCommittedOffset(ix *index, report reportFunc) {
	for _, p := range ix.byKind[Position] {
		if !slices.ContainsFunc(ix.byKind[Commit], func(c *Event) bool { return c.Group == p.Group }) {
			continue // the group's client does not record commits
		}
		// Find the newest commit acknowledged before fetch p began. A commit that completed
		// before that one began must no longer be visible.
		var newest *Event
		for _, c := range ix.commitsOf(p) {
			wasAckedBefore := ix.tookEffect(c) && ix.commitPoint(c).To < p.From
			if wasAckedBefore && (newest == nil || ix.commitPoint(c).From > ix.commitPoint(newest).From) {
				newest = c
			}
		}
		valid := newest == nil && p.Offset == -1 // the fetch has found no offset
		for _, c := range ix.commitsOf(p) {
			end := ix.commitPoint(c)
			beganBefore := end != nil && end.From < p.To
			if c.Offset != p.Offset || !beganBefore {
				continue
			}
			isOverwritten := newest != nil && end.Result != Unknown && end.To < ix.commitPoint(newest).From
			valid = valid || !isOverwritten
		}
		switch {
		case valid:
		case newest == nil:
			report("the offset was never committed", p)
		default:
			report("the offset is stale or missing", newest, p)
		}
	}
}

func checkAtomicOffsetCommits(ix *index, report reportFunc) {
	for _, p := range ix.byKind[Position] {
		var uncommitted *Event
		for _, c := range ix.commitsOf(p) {
			if c.Offset != p.Offset {
				continue
			}
			if end := ix.commitPoint(c); end != nil && end.From < p.To {
				uncommitted = nil
				break
			}
			uncommitted = c
		}
		if uncommitted != nil {
			report("the offset is from an uncommitted transaction", uncommitted, p)
		}
	}
}

func checkSingleOwner(ix *index, report reportFunc) {
	for _, list := range ix.ownerships() {
		slices.SortFunc(list, func(a, b ownership) int { return cmp.Compare(a.from.To, b.from.To) })
		for i, owned := range list[1:] {
			if before := list[i]; before.until.From > owned.from.To && before.from.Client != owned.from.Client {
				report("ownership from the first to the second event overlaps the third", before.from,
					before.until, owned.from)
			}
		}
	}
}

// checkEveryPartitionOwned knows only the partitions that were assigned at some time, because a
// history does not list the partitions of a topic.
func checkEveryPartitionOwned(ix *index, report reportFunc) {
	for _, calm := range ix.byKind[Calm] {
		last := map[Location]*Event{} // latest assignment per partition
		for _, a := range ix.byKind[Assign] {
			if a.Group == calm.Group && a.To < calm.From {
				last[a.partition()] = a
			}
		}
		for _, a := range last {
			if ix.revokedBefore(a, calm) {
				report("the partition was revoked and not reassigned", a, calm)
			}
		}
	}
}

func checkGenerationFencing(ix *index, report reportFunc) {
	newest := map[string]*Event{} // per group, the commit with the highest generation
	for _, e := range ix.byKind[Commit] {
		if e.Result != OK || e.Generation == 0 { // 0: the client has not recorded its generation
			continue
		}
		switch before := newest[e.Group]; {
		case before == nil || e.Generation > before.Generation:
			newest[e.Group] = e
		case e.Generation < before.Generation && before.To < e.From:
			report("the second commit was accepted", before, e)
		}
	}
}

// checkNoSkippedRecords counts the reads of all clients, because a Read event names no group.
// Another consumer's read can therefore hide a skipped record.
func checkNoSkippedRecords(ix *index, report reportFunc) {
	read := map[Location]*Event{}
	for _, e := range ix.byKind[Read] {
		if read[e.Location] == nil {
			read[e.Location] = e
		}
	}
	done := map[groupPartition]int64{} // the offset up to which the records have been checked
	for _, c := range ix.byKind[Commit] {
		if c.Result != OK {
			continue
		}
		for at := c.Location; done[c.groupPartition()] < c.Offset; done[c.groupPartition()]++ {
			at.Offset = done[c.groupPartition()]
			if r := read[at]; ix.logAt[at] != nil && (r == nil || r.From > c.To) {
				report("the record in the second event had not been read", c, ix.logAt[at])
			}
		}
	}
}

// commitsOf returns the commits that may be visible to the offset fetch p.
func (ix *index) commitsOf(p *Event) (list []*Event) {
	for _, c := range ix.byKind[Commit] {
		if c.groupPartition() == p.groupPartition() && c.Result != Failed {
			list = append(list, c)
		}
	}
	return list
}

// revokedBefore reports whether the assignment was revoked before the event at.
func (ix *index) revokedBefore(assignment, at *Event) bool {
	return slices.ContainsFunc(ix.byKind[Revoke], func(r *Event) bool {
		isSameOwnership := r.Client == assignment.Client && r.groupPartition() == assignment.groupPartition()
		return isSameOwnership && r.From > assignment.To && r.From < at.From
	})
}

// ownership is an interval in which a member certainly owned a partition. It ends with the
// revocation or, if the member lost the partition or died, with its last accepted commit.
type ownership struct{ from, until *Event }

// ownerships returns the ownership intervals per group and partition. No list is empty.
func (ix *index) ownerships() map[groupPartition][]ownership {
	lists := map[groupPartition][]ownership{}
	for _, a := range ix.byKind[Assign] {
		isLaterBySameMember := func(e *Event) bool {
			return e.Client == a.Client && e.groupPartition() == a.groupPartition() && e.From > a.To
		}
		owned := ownership{a, a}
		end := slices.IndexFunc(ix.byKind[Revoke], isLaterBySameMember)
		if end >= 0 && ix.byKind[Revoke][end].Result == OK {
			owned.until = ix.byKind[Revoke][end]
		} else {
			for _, c := range ix.byKind[Commit] {
				precedesLoss := end < 0 || c.From < ix.byKind[Revoke][end].From
				if isLaterBySameMember(c) && c.Result == OK && precedesLoss {
					owned.until = c
				}
			}
		}
		lists[a.groupPartition()] = append(lists[a.groupPartition()], owned)
	}
	return lists
}

// groupPartition identifies a partition within a consumer group.
type groupPartition struct {
	group     string
	partition Location
}

func (e *Event) groupPartition() groupPartition { return groupPartition{e.Group, e.partition()} }
