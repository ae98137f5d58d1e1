package history

import (
	"fmt"
	"slices"
)

// recordRules are the rules for producing and consuming. The request of an event began at the time
// From and ended at To. Log events are the records that the final read of the log has found. A
// Bounds event has the last stable offset in Offset, and the high watermark in Until. The index has
// the Log events by value in log and by location in logAt, and the Send events by value in sent. A
// send took effect if it was acknowledged, and so was the commit of its transaction, if any.
var recordRules = []Rule{
	{
		Name:        ConsistentReads,
		Description: "all consumers read the same record at an offset",
		check:       checkConsistentReads,
	},
	{
		Name:        NoLostWrites,
		Description: "an acknowledged record is at its acknowledged offset",
		check:       checkNoLostWrites,
	},
	{
		Name:        NoPhantomRecords,
		Description: "the log contains only records that were sent",
		check:       checkNoPhantomRecords,
	},
	{
		Name:        NoDuplicates,
		Description: "no record is duplicated",
		check:       checkNoDuplicates,
	},
	{
		Name:        SendOrder,
		Description: "a partition preserves each client's send order",
		check:       checkSendOrder,
	},
	{
		Name:        ReadOrder,
		Description: "a consumer receives records in order and without gaps",
		check:       checkReadOrder,
	},
	{
		Name:        DurableReads,
		Description: "a consumed record stays in the log",
		check:       checkDurableReads,
	},
	{
		Name:        MonotonicBounds,
		Description: "the last stable offset is at most the high watermark, and neither decreases",
		check:       checkMonotonicBounds,
	},
	{
		Name:        HighWatermarkCoversAcks,
		Description: "the high watermark is above every previously acknowledged record",
		check:       checkHighWatermarkCoversAcks,
	},
}

func checkConsistentReads(ix *index, report reportFunc) {
	first := map[Location]*Event{}
	for _, e := range ix.byKind[Read] {
		if before := first[e.Location]; before == nil {
			first[e.Location] = e
		} else if !before.hasSameRecord(e) {
			report("different values at one offset", before, e)
		}
	}
}

func checkNoLostWrites(ix *index, report reportFunc) {
	for _, e := range ix.byKind[Send] {
		found := ix.logAt[e.Location]
		if e.Offset < 0 { // librdkafka reports no offset for a batch that a later one has acknowledged
			found = ix.log[e.Value]
		}
		if ix.tookEffect(e) && (found == nil || !found.hasSameRecord(e)) {
			report("lost", e)
		}
	}
}

func checkNoPhantomRecords(ix *index, report reportFunc) {
	for _, e := range ix.byKind[Log] {
		sent := ix.sent[e.Value]
		// The output of a consume-transform-produce client has no Send event. Its Source is the
		// value of the input record.
		hasNoOrigin := sent == nil && e.Source == ""
		wasRejected := sent != nil && sent.Result == Failed
		if hasNoOrigin || wasRejected {
			report("never sent, or rejected", e)
		}
	}
}

func checkNoDuplicates(ix *index, report reportFunc) {
	for _, e := range ix.byKind[Log] {
		if first := ix.log[e.Value]; first != e {
			report("duplicate record", first, e)
		}
	}
}

func checkSendOrder(ix *index, report reportFunc) {
	type producerPartition struct {
		client    string
		partition Location
	}
	last := map[producerPartition]*Event{}
	for _, e := range ix.byKind[Log] {
		sent := ix.sent[e.Value]
		if sent == nil {
			continue
		}
		k := producerPartition{sent.Client, e.partition()}
		if before := last[k]; before != nil && sent.From < before.From {
			report(fmt.Sprintf("out of order at %v", e.Location), before, sent)
		}
		last[k] = sent
	}
}

func checkReadOrder(ix *index, report reportFunc) {
	next := map[Location]*Event{} // successor of each record in the log
	last := map[Location]*Event{}
	for _, e := range ix.byKind[Log] {
		if before := last[e.partition()]; before != nil {
			next[before.Location] = e
		}
		last[e.partition()] = e
	}
	ix.forEachReadPair(func(before, e *Event) {
		want := next[before.Location]
		if e.Offset <= before.Offset || (want != nil && want.Location != e.Location) {
			report("the second read does not directly follow the first", before, e)
		}
	})
}

func checkDurableReads(ix *index, report reportFunc) {
	for _, e := range ix.byKind[Read] {
		if found := ix.logAt[e.Location]; found == nil || !found.hasSameRecord(e) {
			report("missing from the final log", e)
		}
	}
}

func checkMonotonicBounds(ix *index, report reportFunc) {
	earlier := map[Location][]*Event{} // by partition
	for _, e := range ix.byKind[Bounds] {
		if e.Offset > e.Until {
			report("last stable offset above the high watermark", e)
		}
		for _, before := range slices.Backward(earlier[e.partition()]) {
			hasDecreased := e.Offset < before.Offset || e.Until < before.Until
			if before.To < e.From && hasDecreased {
				report("offset decreased", before, e)
				break
			}
		}
		earlier[e.partition()] = append(earlier[e.partition()], e)
	}
}

func checkHighWatermarkCoversAcks(ix *index, report reportFunc) {
	for _, b := range ix.byKind[Bounds] {
		for _, e := range ix.byKind[Send] {
			wasAckedBefore := e.Result == OK && e.To < b.From
			if wasAckedBefore && e.partition() == b.partition() && e.Offset >= b.Until {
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
			resetTimes[k] = resetTimes[k][1:]
			wasReset = true
		}
		if before := last[k]; before != nil && !wasReset {
			fn(before, e)
		}
		last[k] = e
	}
}
