package history

import (
	"cmp"
	"slices"
)

var groupRules = []Rule{
	{"O1", "a group's position is the newest that was committed", func(s *index, report reportFunc) {
		for _, p := range s.byKind[Position] {
			if !slices.ContainsFunc(s.byKind[Commit], func(c *Event) bool { return c.Group == p.Group }) {
				continue // whoever commits has noted nothing
			}
			// A commit that was over before the newest of those that p must know of began is not to be seen any more.
			var newest *Event
			for _, c := range s.commitsOf(p) {
				if s.tookEffect(c) && s.commitPoint(c).To < p.From && (newest == nil || s.commitPoint(c).From > s.commitPoint(newest).From) {
					newest = c
				}
			}
			valid := newest == nil && p.Offset == -1
			for _, c := range s.commitsOf(p) {
				end := s.commitPoint(c)
				valid = valid || c.Offset == p.Offset && end != nil && end.From < p.To &&
					(newest == nil || end.Result == Unknown || end.To >= s.commitPoint(newest).From)
			}
			switch {
			case valid:
			case newest == nil:
				report("nobody has committed that", p)
			default:
				report("an older one, or none", newest, p)
			}
		}
	}},
	{"O3", "positions within a transaction count with its commit", func(s *index, report reportFunc) {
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
				report("it was not committed, or not yet", uncommitted, p)
			}
		}
	}},
	{"G1", "a partition belongs to one member of a group at a time", func(s *index, report reportFunc) {
		for _, list := range s.ownerships() {
			slices.SortFunc(list, func(a, b ownership) int { return cmp.Compare(a.from.To, b.from.To) })
			for i, t := range list[1:] {
				if before := list[i]; before.until.From > t.from.To && before.from.Client != t.from.Client {
					report("the first has it until the second, and the third begins before", before.from, before.until, t.from)
				}
			}
		}
	}},
	{"G2", "where nothing goes wrong any more, each partition has a member", func(s *index, report reportFunc) {
		for _, stable := range s.byKind[Stable] {
			last := map[Location]*Event{} // who was given a partition
			for _, a := range s.byKind[Assign] {
				if a.Group == stable.Group && a.To < stable.From {
					last[a.partition()] = a
				}
			}
			for _, a := range last {
				if s.revokedBefore(a, stable) {
					report("the first does not have it any more, and nobody has it since", a, stable)
				}
			}
		}
	}},
	{"G3", "who commits in an older generation is refused", func(s *index, report reportFunc) {
		newest := map[string]*Event{} // of each group, by generation
		for _, e := range s.byKind[Commit] {
			if e.Result != OK || e.Generation == 0 {
				continue
			}
			switch before := newest[e.Group]; {
			case before == nil || e.Generation > before.Generation:
				newest[e.Group] = e
			case e.Generation < before.Generation && before.To < e.From:
				report("the second was taken", before, e)
			}
		}
	}},
	{"G4", "what is committed was read", func(s *index, report reportFunc) {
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
					report("nobody had read the second", c, s.logAt[at])
				}
			}
		}
	}},
}

// commitsOf lists the commits that p may tell of.
func (s *index) commitsOf(p *Event) (list []*Event) {
	for _, c := range s.byKind[Commit] {
		if c.groupPartition() == p.groupPartition() && c.Result != Failed {
			list = append(list, c)
		}
	}
	return list
}

// revokedBefore reports whether a member that was given a partition did not have it any more at a time.
func (s *index) revokedBefore(assignment, at *Event) bool {
	return slices.ContainsFunc(s.byKind[Revoke], func(r *Event) bool {
		return r.Client == assignment.Client && r.groupPartition() == assignment.groupPartition() && r.From > assignment.To && r.From < at.From
	})
}

// ownership is the time for which a member certainly had a partition: until it gave it back, or where it lost it without a word to its
// last commit that was taken.
type ownership struct{ from, until *Event }

// ownerships lists them for each partition of each group; there is at least one in each list.
func (s *index) ownerships() map[groupPartition][]ownership {
	lists := map[groupPartition][]ownership{}
	for _, a := range s.byKind[Assign] {
		isLaterBySameMember := func(e *Event) bool {
			return e.Client == a.Client && e.groupPartition() == a.groupPartition() && e.From > a.To
		}
		t := ownership{a, a}
		end := slices.IndexFunc(s.byKind[Revoke], isLaterBySameMember)
		if end >= 0 && s.byKind[Revoke][end].Result == OK {
			t.until = s.byKind[Revoke][end]
		} else {
			for _, c := range s.byKind[Commit] {
				if isLaterBySameMember(c) && c.Result == OK && (end < 0 || c.From < s.byKind[Revoke][end].From) {
					t.until = c
				}
			}
		}
		lists[a.groupPartition()] = append(lists[a.groupPartition()], t)
	}
	return lists
}

// groupPartition is a partition as one group sees it.
type groupPartition struct {
	group     string
	partition Location
}

func (e *Event) groupPartition() groupPartition { return groupPartition{e.Group, e.partition()} }
