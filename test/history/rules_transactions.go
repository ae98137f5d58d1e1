package history

import (
	"fmt"
	"math"
)

var transactionRules = []Rule{
	{"T1", "a transaction is there as a whole, or not at all", func(s *seen, complain complain) {
		present, missing := map[txn]*Event{}, map[txn]*Event{}
		for _, e := range s.all[Send] {
			k := txn{e.Client, e.Txn}
			switch found := s.log[e.Value] != nil; {
			case e.Txn == 0:
			case found && s.end(e) == nil:
				complain("it was aborted, or never ended", e)
			case found:
				present[k] = e
			case e.Result == OK:
				missing[k] = e
			}
		}
		for k, e := range present {
			if missing[k] != nil {
				complain("the first is there, and the second is not", e, missing[k])
			}
		}
	}},
	{"T2", "nobody reads what is not committed yet", func(s *seen, complain complain) {
		for _, e := range s.all[Read] {
			sent := s.sent[e.Value]
			if sent == nil || sent.Txn == 0 {
				continue
			}
			if end := s.end(sent); end == nil || e.To < end.From {
				complain("too early", sent, e)
			}
		}
	}},
	{"T4", "who was fenced changes nothing any more", func(s *seen, complain complain) {
		for _, e := range s.all[Send] {
			if e.Txn == 0 || s.log[e.Value] == nil {
				continue
			}
			var own *Event
			for _, b := range s.all[Begin] {
				if b.ID == e.ID && b.Client == e.Client && b.From < e.From {
					own = b
				}
			}
			for _, b := range s.all[Begin] {
				if b.ID == e.ID && b.Client != e.Client && b.Result == OK && b.To < e.From && (own == nil || own.To < b.From) {
					complain("the second is committed", b, e)
					break
				}
			}
		}
	}},
	{"T5", "each record is copied once, in order, and the group's position says so", func(s *seen, complain complain) {
		copies, sources := map[string]*Event{}, map[string]bool{}
		last := map[[2]Place]*Event{} // by the partitions that it leads from and to
		for _, e := range s.all[Log] {
			if e.Of == "" {
				continue
			}
			of := s.log[e.Of]
			if of == nil {
				complain("a copy of nothing", e)
				continue
			}
			if first := copies[e.Of]; first != nil {
				complain("copied twice", first, e)
			}
			way := [2]Place{of.partition(), e.partition()}
			if before := last[way]; before != nil && of.Offset < before.Offset {
				complain("copied in the wrong order", before, of)
			}
			copies[e.Of], sources[of.Topic], last[way] = e, true, of
		}
		positions := map[Place]*Event{}
		for _, e := range s.all[Position] {
			positions[e.partition()] = e
		}
		for _, e := range s.all[Log] {
			if !sources[e.Topic] {
				continue
			}
			if copies[e.Value] == nil {
				complain("not copied", e)
			}
			if p := positions[e.partition()]; p != nil && p.Offset <= e.Offset {
				complain("copied, and the group has yet to read it", e, p)
			}
		}
	}},
	{"T6", "no transaction hangs", func(s *seen, complain complain) {
		last := map[Place]*Event{}
		for _, e := range s.all[Bounds] {
			last[e.partition()] = e
		}
		for _, e := range last {
			if e.Offset < e.Until {
				complain(fmt.Sprintf("%d records are behind one that is open", e.Until-e.Offset), e)
			}
		}
	}},
	{"T7", "the batches of a producer follow one another", func(s *seen, complain complain) {
		type writer struct {
			id int64
			to Place
		}
		last, marker, data := map[writer]*Event{}, map[writer]*Event{}, map[writer]*Event{} // data: the last that is no marker
		for _, e := range s.all[Batch] {
			w := writer{e.Producer.ID, e.partition()}
			if before := last[w]; before != nil && e.Producer.Epoch < before.Producer.Epoch {
				complain("its epoch goes back", before, e)
			}
			last[w] = e
			if e.Producer.Marker {
				if before := marker[w]; before != nil && e.Producer.CoordinatorEpoch < before.Producer.CoordinatorEpoch {
					complain("the epoch of its coordinator goes back", before, e)
				}
				marker[w] = e
				continue
			}
			want := int32(0) // where an epoch begins
			before := data[w]
			if before != nil && before.Producer.Epoch == e.Producer.Epoch {
				want = int32((int64(before.Producer.Sequence) + before.Until - before.Offset) & math.MaxInt32)
			}
			if e.Producer.Sequence != want {
				complain(fmt.Sprintf("it is to go on with %d", want), e)
			}
			data[w] = e
		}
	}},
}
