package history

import (
	"fmt"
	"math"
)

// transactionRules are the rules for transactions. The request of an event began at the time From
// and ended at To, and its Txn is 0 outside a transaction. Log events are the records that the
// final read of the log has found. A Bounds event has the last stable offset in Offset, and the
// high watermark in Until.
var transactionRules = []Rule{
	{
		Name:        AtomicTransactions,
		Description: "a transaction is atomic",
		check:       checkAtomicTransactions,
	},
	{
		Name:        NoUncommittedReads,
		Description: "uncommitted records are never read",
		check:       checkNoUncommittedReads,
	},
	{
		Name:        ProducerFencing,
		Description: "writes of a fenced producer have no effect",
		check:       checkProducerFencing,
	},
	{
		Name:        ExactlyOnceCopy,
		Description: "each record is copied exactly once, in order, and its offset is committed",
		check:       checkExactlyOnceCopy,
	},
	{
		Name:        NoHangingTransactions,
		Description: "no transaction hangs",
		check:       checkNoHangingTransactions,
	},
	{
		Name:        ContiguousSequences,
		Description: "a producer's epochs never decrease and its sequences are contiguous",
		check:       checkContiguousSequences,
	},
}

func checkAtomicTransactions(ix *index, report reportFunc) {
	present, missing := map[txn]*Event{}, map[txn]*Event{}
	for _, e := range ix.byKind[Send] {
		k := txn{e.Client, e.Txn}
		switch found := ix.log[e.Value] != nil; {
		case e.Txn == 0:
		case found && ix.commitPoint(e) == nil:
			report("the record is visible, but its transaction was aborted or never ended", e)
		case found:
			present[k] = e
		case e.Result == OK:
			missing[k] = e
		}
	}
	for k, e := range present {
		if missing[k] != nil {
			report("the first record is visible and the second is not", e, missing[k])
		}
	}
}

func checkNoUncommittedReads(ix *index, report reportFunc) {
	for _, e := range ix.byKind[Read] {
		sent := ix.sent[e.Value]
		if sent == nil || sent.Txn == 0 {
			continue
		}
		// The commit point is the request to commit, whatever its result, or nil if there was none.
		if end := ix.commitPoint(sent); end == nil || e.To < end.From {
			report("read without a preceding commit", sent, e)
		}
	}
}

// checkProducerFencing looks for a visible record that a client sent after another client had taken
// over its transactional ID (a Begin event), and before it took the ID back.
func checkProducerFencing(ix *index, report reportFunc) {
	for _, e := range ix.byKind[Send] {
		if e.Txn == 0 || ix.log[e.Value] == nil {
			continue
		}
		var own *Event
		for _, b := range ix.byKind[Begin] {
			if b.ID == e.ID && b.Client == e.Client && b.From < e.From {
				own = b
			}
		}
		for _, b := range ix.byKind[Begin] {
			isTakeover := b.ID == e.ID && b.Client != e.Client && b.Result == OK
			followsOwnBegin := own == nil || own.To < b.From
			if isTakeover && followsOwnBegin && b.To < e.From {
				report("a record sent after fencing was committed", b, e)
				break
			}
		}
	}
}

// checkExactlyOnceCopy checks a workload that copies records to another topic. The Source of a copy
// is the value of its original, and a Position event has the committed offset of a source
// partition. A topic counts as a source only once it has a copy, and only the recorded positions
// are checked.
func checkExactlyOnceCopy(ix *index, report reportFunc) {
	copies, sources := map[string]*Event{}, map[string]bool{}
	last := map[[2]Location]*Event{} // by source and destination partition
	for _, e := range ix.byKind[Log] {
		if e.Source == "" {
			continue
		}
		source := ix.log[e.Source]
		if source == nil {
			report("the source of the copy is missing", e)
			continue
		}
		if first := copies[e.Source]; first != nil {
			report("copied twice", first, e)
		}
		route := [2]Location{source.partition(), e.partition()}
		if before := last[route]; before != nil && source.Offset < before.Offset {
			report("copied in the wrong order", before, source)
		}
		copies[e.Source] = e
		sources[source.Topic] = true
		last[route] = source
	}
	positions := map[Location]*Event{}
	for _, e := range ix.byKind[Position] {
		positions[e.partition()] = e
	}
	for _, e := range ix.byKind[Log] {
		if !sources[e.Topic] {
			continue
		}
		if copies[e.Value] == nil {
			report("not copied", e)
		}
		if p := positions[e.partition()]; p != nil && p.Offset <= e.Offset {
			report("the committed offset does not cover the record", e, p)
		}
	}
}

func checkNoHangingTransactions(ix *index, report reportFunc) {
	last := map[Location]*Event{}
	for _, e := range ix.byKind[Bounds] {
		last[e.partition()] = e
	}
	for _, e := range last {
		if e.Offset < e.Until {
			report(fmt.Sprintf("an open transaction blocks %d records", e.Until-e.Offset), e)
		}
	}
}

func checkContiguousSequences(ix *index, report reportFunc) {
	type writer struct {
		id        int64
		partition Location
	}
	last := map[writer]*Event{}   // the latest batch of any kind
	marker := map[writer]*Event{} // the latest transaction marker
	data := map[writer]*Event{}   // the latest batch that is no marker
	for _, e := range ix.byKind[Batch] {
		w := writer{e.Producer.ID, e.partition()}
		if before := last[w]; before != nil && e.Producer.Epoch < before.Producer.Epoch {
			report("the producer epoch decreased", before, e)
		}
		last[w] = e
		if e.Producer.Marker {
			before := marker[w]
			if before != nil && e.Producer.CoordinatorEpoch < before.Producer.CoordinatorEpoch {
				report("the coordinator epoch decreased", before, e)
			}
			marker[w] = e
			continue
		}
		want := int32(0) // each epoch starts at sequence 0
		before := data[w]
		if before != nil && before.Producer.Epoch == e.Producer.Epoch {
			// The previous batch has the offsets from Offset up to Until, and sequences wrap at
			// 2³¹.
			want = int32((int64(before.Producer.Sequence) + before.Until - before.Offset) & math.MaxInt32)
		}
		if e.Producer.Sequence != want {
			report(fmt.Sprintf("expected sequence %d", want), e)
		}
		data[w] = e
	}
}
