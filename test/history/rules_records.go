package history

import (
	"fmt"
	"slices"
)

var recordRules = []Rule{
	{"R1", "whoever reads an offset reads the same", func(s *index, report reportFunc) {
		first := map[Location]*Event{}
		for _, e := range s.byKind[Read] {
			if before := first[e.Location]; before == nil {
				first[e.Location] = e
			} else if before.Value != e.Value {
				report("two values", before, e)
			}
		}
	}},
	{"R2", "what was acknowledged is there, where it was acknowledged", func(s *index, report reportFunc) {
		for _, e := range s.byKind[Send] {
			if found := s.logAt[e.Location]; s.tookEffect(e) && (found == nil || found.Value != e.Value) {
				report("lost", e)
			}
		}
	}},
	{"R3", "nothing is there that was not sent", func(s *index, report reportFunc) {
		for _, e := range s.byKind[Log] {
			if sent := s.sent[e.Value]; sent == nil && e.Source == "" || sent != nil && sent.Result == Failed {
				report("invented", e)
			}
		}
	}},
	{"R4", "nothing is there twice", func(s *index, report reportFunc) {
		for _, e := range s.byKind[Log] {
			if first := s.log[e.Value]; first != e {
				report("twice", first, e)
			}
		}
	}},
	{"R5", "a partition has what a client sent in the order in which it was sent", func(s *index, report reportFunc) {
		type producerPartition struct {
			client    string
			partition Location
		}
		last := map[producerPartition]*Event{}
		for _, e := range s.byKind[Log] {
			sent := s.sent[e.Value]
			if sent == nil {
				continue
			}
			k := producerPartition{sent.Client, e.partition()}
			if before := last[k]; before != nil && sent.From < before.From {
				report(fmt.Sprintf("out of order at %v", e.Location), before, sent)
			}
			last[k] = sent
		}
	}},
	{"R6", "a consumer is given one record after another, and skips none", func(s *index, report reportFunc) {
		next := map[Location]*Event{} // by place, what comes behind
		last := map[Location]*Event{}
		for _, e := range s.byKind[Log] {
			if before := last[e.partition()]; before != nil {
				next[before.Location] = e
			}
			last[e.partition()] = e
		}
		s.forEachReadPair(func(before, e *Event) {
			if want := next[before.Location]; e.Offset <= before.Offset || want != nil && want.Location != e.Location {
				report("the second comes behind the first", before, e)
			}
		})
	}},
	{"R7", "what a consumer was given stays", func(s *index, report reportFunc) {
		for _, e := range s.byKind[Read] {
			if found := s.logAt[e.Location]; found == nil || found.Value != e.Value {
				report("gone", e)
			}
		}
	}},
	{"R8", "the last stable offset is not above the high watermark, and neither goes back", func(s *index, report reportFunc) {
		last := map[Location]*Event{}
		for _, e := range s.byKind[Bounds] {
			before := last[e.partition()]
			if e.Offset > e.Until {
				report("above", e)
			}
			if before != nil && before.To < e.From && (e.Offset < before.Offset || e.Until < before.Until) {
				report("back", before, e)
			}
			last[e.partition()] = e
		}
	}},
	{"R9", "a partition ends behind all that was acknowledged before", checkHighWatermarkCoversAcks},
}

// checkHighWatermarkCoversAcks is R9.
func checkHighWatermarkCoversAcks(s *index, report reportFunc) {
	for _, b := range s.byKind[Bounds] {
		for _, e := range s.byKind[Send] {
			if e.Result == OK && e.partition() == b.partition() && e.To < b.From && e.Offset >= b.Until {
				report("the second tells of less than was acknowledged", e, b)
			}
		}
	}
}

// forEachReadPair calls fn with each two records of a partition that a consumer was given one after the other, while it had the partition.
func (s *index) forEachReadPair(fn func(before, e *Event)) {
	type reader struct {
		client    string
		partition Location
	}
	resetTimes := map[reader][]int64{} // when it was given the partition or went back in it, ascending
	for _, e := range slices.Concat(s.byKind[Assign], s.byKind[Rewind]) {
		k := reader{e.Client, e.partition()}
		resetTimes[k] = append(resetTimes[k], e.To)
	}
	for _, times := range resetTimes {
		slices.Sort(times)
	}
	last := map[reader]*Event{}
	for _, e := range s.byKind[Read] {
		k := reader{e.Client, e.partition()}
		wasReset := false
		for len(resetTimes[k]) > 0 && resetTimes[k][0] <= e.From {
			resetTimes[k], wasReset = resetTimes[k][1:], true
		}
		if before := last[k]; before != nil && !wasReset {
			fn(before, e)
		}
		last[k] = e
	}
}
