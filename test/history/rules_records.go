package history

import (
	"fmt"
	"slices"
)

var recordRules = []Rule{
	{"R1", "whoever reads an offset reads the same", func(s *seen, complain complain) {
		first := map[Place]*Event{}
		for _, e := range s.all[Read] {
			if before := first[e.Place]; before == nil {
				first[e.Place] = e
			} else if before.Value != e.Value {
				complain("two values", before, e)
			}
		}
	}},
	{"R2", "what was acknowledged is there, where it was acknowledged", func(s *seen, complain complain) {
		for _, e := range s.all[Send] {
			if found := s.at[e.Place]; s.counts(e) && (found == nil || found.Value != e.Value) {
				complain("lost", e)
			}
		}
	}},
	{"R3", "nothing is there that was not sent", func(s *seen, complain complain) {
		for _, e := range s.all[Log] {
			if sent := s.sent[e.Value]; sent == nil && e.Of == "" || sent != nil && sent.Result == Failed {
				complain("invented", e)
			}
		}
	}},
	{"R4", "nothing is there twice", func(s *seen, complain complain) {
		for _, e := range s.all[Log] {
			if first := s.log[e.Value]; first != e {
				complain("twice", first, e)
			}
		}
	}},
	{"R5", "a partition has what a client sent in the order in which it was sent", func(s *seen, complain complain) {
		type from struct {
			client string
			to     Place
		}
		last := map[from]*Event{}
		for _, e := range s.all[Log] {
			sent := s.sent[e.Value]
			if sent == nil {
				continue
			}
			k := from{sent.Client, e.partition()}
			if before := last[k]; before != nil && sent.From < before.From {
				complain(fmt.Sprintf("out of order at %v", e.Place), before, sent)
			}
			last[k] = sent
		}
	}},
	{"R6", "a consumer is given one record after another, and skips none", func(s *seen, complain complain) {
		next := map[Place]*Event{} // by place, what comes behind
		last := map[Place]*Event{}
		for _, e := range s.all[Log] {
			if before := last[e.partition()]; before != nil {
				next[before.Place] = e
			}
			last[e.partition()] = e
		}
		s.eachReader(func(before, e *Event) {
			if want := next[before.Place]; e.Offset <= before.Offset || want != nil && want.Place != e.Place {
				complain("the second comes behind the first", before, e)
			}
		})
	}},
	{"R7", "what a consumer was given stays", func(s *seen, complain complain) {
		for _, e := range s.all[Read] {
			if found := s.at[e.Place]; found == nil || found.Value != e.Value {
				complain("gone", e)
			}
		}
	}},
	{"R8", "the last stable offset is not above the high watermark, and neither goes back", func(s *seen, complain complain) {
		last := map[Place]*Event{}
		for _, e := range s.all[Bounds] {
			before := last[e.partition()]
			if e.Offset > e.Until {
				complain("above", e)
			}
			if before != nil && before.To < e.From && (e.Offset < before.Offset || e.Until < before.Until) {
				complain("back", before, e)
			}
			last[e.partition()] = e
		}
	}},
	{"R9", "a partition ends behind all that was acknowledged before", ends},
}

// ends is R9.
func ends(s *seen, complain complain) {
	for _, b := range s.all[Bounds] {
		for _, e := range s.all[Send] {
			if e.Result == OK && e.partition() == b.partition() && e.To < b.From && e.Offset >= b.Until {
				complain("the second tells of less than was acknowledged", e, b)
			}
		}
	}
}

// eachReader calls fn with each two records of a partition that a consumer was given one after the other, while it had the partition.
func (s *seen) eachReader(fn func(before, e *Event)) {
	type reader struct {
		client string
		of     Place
	}
	given := map[reader][]int64{} // when it was given the partition or went back in it, ascending
	for _, e := range slices.Concat(s.all[Assign], s.all[Rewind]) {
		k := reader{e.Client, e.partition()}
		given[k] = append(given[k], e.To)
	}
	for _, times := range given {
		slices.Sort(times)
	}
	last := map[reader]*Event{}
	for _, e := range s.all[Read] {
		k := reader{e.Client, e.partition()}
		anew := false
		for len(given[k]) > 0 && given[k][0] <= e.From {
			given[k], anew = given[k][1:], true
		}
		if before := last[k]; before != nil && !anew {
			fn(before, e)
		}
		last[k] = e
	}
}
