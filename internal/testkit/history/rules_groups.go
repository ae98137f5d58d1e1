package history

import (
	"cmp"
	"slices"
)

var groupRules = []Rule{
	{"INV-O1", "a group's fetched offset is its latest committed offset", func(s *index, report reportFunc) {
		for _, p := range s.byKind[Position] {
			if !slices.ContainsFunc(s.byKind[Commit], func(c *Event) bool { return c.Group == p.Group }) {
				continue // the group's client does not record commits
			}
			// Find the newest commit acknowledged before fetch p began. A commit that completed
			// before that one began must no longer be visible.
			var newest *Event
			for _, c := range s.commitsOf(p) {
				if s.tookEffect(c) && s.commitPoint(c).To < p.From &&
					(newest == nil || s.commitPoint(c).From > s.commitPoint(newest).From) {
					newest = c
				}
			}
			valid := newest == nil && p.Offset == -1
			for _, c := range s.commitsOf(p) {
				end := s.commitPoint(c)
				valid = valid || (c.Offset == p.Offset && end != nil && end.From < p.To &&
					(newest == nil || end.Result == Unknown || end.To >= s.commitPoint(newest).From))
			}
			switch {
			case valid:
			case newest == nil:
				report("the offset was never committed", p)
			default:
				report("the offset is stale or missing", newest, p)
			}
		}
	}},
	{"INV-O3", "transactional offsets become visible only with the commit", func(s *index, report reportFunc) {
		for _, p := range s.byKind[Position] {
			var uncommitted *Event
			for _, c := range s.commitsOf(p) {
				if c.Offset != p.Offset {
					continue
				}
				if end := s.commitPoint(c); end != nil && end.From < p.To {
					uncommitted = nil
					break
				}
				uncommitted = c
			}
			if uncommitted != nil {
				report("the offset is from an uncommitted transaction", uncommitted, p)
			}
		}
	}},
	{"INV-G1", "a partition has at most one owner in a group", func(s *index, report reportFunc) {
		for _, list := range s.ownerships() {
			slices.SortFunc(list, func(a, b ownership) int { return cmp.Compare(a.from.To, b.from.To) })
			for i, t := range list[1:] {
				if before := list[i]; before.until.From > t.from.To && before.from.Client != t.from.Client {
					report("ownership from the first to the second event overlaps the third", before.from,
						before.until, t.from)
				}
			}
		}
	}},
	{"INV-G2", "after faults stop, every partition has an owner", func(s *index, report reportFunc) {
		for _, stable := range s.byKind[Stable] {
			last := map[Location]*Event{} // latest assignment per partition
			for _, a := range s.byKind[Assign] {
				if a.Group == stable.Group && a.To < stable.From {
					last[a.partition()] = a
				}
			}
			for _, a := range last {
				if s.revokedBefore(a, stable) {
					report("the partition was revoked and not reassigned", a, stable)
				}
			}
		}
	}},
	{"INV-G3", "a commit from an older generation is rejected", func(s *index, report reportFunc) {
		newest := map[string]*Event{} // per group, the commit with the highest generation
		for _, e := range s.byKind[Commit] {
			if e.Result != OK || e.Generation == 0 {
				continue
			}
			switch before := newest[e.Group]; {
			case before == nil || e.Generation > before.Generation:
				newest[e.Group] = e
			case e.Generation < before.Generation && before.To < e.From:
				report("the second commit was accepted", before, e)
			}
		}
	}},
	{"INV-G4", "every record below a committed offset was read", func(s *index, report reportFunc) {
		read := map[Location]*Event{}
		for _, e := range s.byKind[Read] {
			if read[e.Location] == nil {
				read[e.Location] = e
			}
		}
		done := map[groupPartition]int64{}
		for _, c := range s.byKind[Commit] {
			if c.Result != OK {
				continue
			}
			for at := c.Location; done[c.groupPartition()] < c.Offset; done[c.groupPartition()]++ {
				at.Offset = done[c.groupPartition()]
				if r := read[at]; s.logAt[at] != nil && (r == nil || r.From > c.To) {
					report("the record in the second event had not been read", c, s.logAt[at])
				}
			}
		}
	}},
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
		return r.Client == assignment.Client && r.groupPartition() == assignment.groupPartition() &&
			r.From > assignment.To && r.From < at.From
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
		t := ownership{a, a}
		end := slices.IndexFunc(ix.byKind[Revoke], isLaterBySameMember)
		if end >= 0 && ix.byKind[Revoke][end].Result == OK {
			t.until = ix.byKind[Revoke][end]
		} else {
			for _, c := range ix.byKind[Commit] {
				if isLaterBySameMember(c) && c.Result == OK && (end < 0 || c.From < ix.byKind[Revoke][end].From) {
					t.until = c
				}
			}
		}
		lists[a.groupPartition()] = append(lists[a.groupPartition()], t)
	}
	return lists
}

// groupPartition identifies a partition within a consumer group.
type groupPartition struct {
	group     string
	partition Location
}

func (e *Event) groupPartition() groupPartition { return groupPartition{e.Group, e.partition()} }
