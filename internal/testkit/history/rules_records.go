package history

import (
	"fmt"
	"slices"
)

var recordRules = []Rule{
	{"INV-R1", "all consumers read the same record at an offset", func(s *index, report reportFunc) {
		first := map[Location]*Event{}
		for _, e := range s.byKind[Read] {
			if before := first[e.Location]; before == nil {
				first[e.Location] = e
			} else if before.Value != e.Value {
				report("different values at one offset", before, e)
			}
		}
	}},
	{"INV-R2", "an acknowledged record is at its acknowledged offset", func(s *index, report reportFunc) {
		for _, e := range s.byKind[Send] {
			found := s.logAt[e.Location]
			if e.Offset < 0 { // librdkafka reports no offset for a batch that a later one has acknowledged
				found = s.log[e.Value]
			}
			if s.tookEffect(e) && (found == nil || found.Value != e.Value) {
				report("lost", e)
			}
		}
	}},
	{"INV-R3", "the log contains only records that were sent", func(s *index, report reportFunc) {
		for _, e := range s.byKind[Log] {
			if sent := s.sent[e.Value]; (sent == nil && e.Source == "") || (sent != nil && sent.Result == Failed) {
				report("never sent, or rejected", e)
			}
		}
	}},
	{"INV-R4", "no record is duplicated", func(s *index, report reportFunc) {
		for _, e := range s.byKind[Log] {
			if first := s.log[e.Value]; first != e {
				report("duplicate record", first, e)
			}
		}
	}},
	{"INV-R5", "a partition preserves each client's send order", func(s *index, report reportFunc) {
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
	{"INV-R6", "a consumer receives records in order and without gaps", func(s *index, report reportFunc) {
		next := map[Location]*Event{} // successor of each record in the log
		last := map[Location]*Event{}
		for _, e := range s.byKind[Log] {
			if before := last[e.partition()]; before != nil {
				next[before.Location] = e
			}
			last[e.partition()] = e
		}
		s.forEachReadPair(func(before, e *Event) {
			want := next[before.Location]
			if e.Offset <= before.Offset || (want != nil && want.Location != e.Location) {
				report("the second read does not directly follow the first", before, e)
			}
		})
	}},
	{"INV-R7", "a consumed record stays in the log", func(s *index, report reportFunc) {
		for _, e := range s.byKind[Read] {
			if found := s.logAt[e.Location]; found == nil || found.Value != e.Value {
				report("missing from the final log", e)
			}
		}
	}},
	{"INV-R8", "the last stable offset is at most the high watermark, and neither decreases", func(
		s *index, report reportFunc,
	) {
		last := map[Location]*Event{}
		for _, e := range s.byKind[Bounds] {
			before := last[e.partition()]
			if e.Offset > e.Until {
				report("last stable offset above the high watermark", e)
			}
			if before != nil && before.To < e.From && (e.Offset < before.Offset || e.Until < before.Until) {
				report("offset decreased", before, e)
			}
			last[e.partition()] = e
		}
	}},
	{"INV-R9", "the high watermark is above every previously acknowledged record", checkHighWatermarkCoversAcks},
}

// checkHighWatermarkCoversAcks implements INV-R9.
func checkHighWatermarkCoversAcks(s *index, report reportFunc) {
	for _, b := range s.byKind[Bounds] {
		for _, e := range s.byKind[Send] {
			if e.Result == OK && e.partition() == b.partition() && e.To < b.From && e.Offset >= b.Until {
				report("the high watermark does not cover an acknowledged record", e, b)
			}
		}
	}
}

// forEachReadPair calls fn for each pair of consecutive reads of a partition by one consumer,
// unless the consumer was reassigned the partition or rewound in between.
func (ix *index) forEachReadPair(fn func(before, e *Event)) {
	type reader struct {
		client    string
		partition Location
	}
	resetTimes := map[reader][]int64{} // assignments and rewinds, ascending
	for _, e := range slices.Concat(ix.byKind[Assign], ix.byKind[Rewind]) {
		k := reader{e.Client, e.partition()}
		resetTimes[k] = append(resetTimes[k], e.To)
	}
	for _, times := range resetTimes {
		slices.Sort(times)
	}
	last := map[reader]*Event{}
	for _, e := range ix.byKind[Read] {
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
