package history

import (
	"math"
	"slices"
)

// queueRules are the rules for share groups. The request of an event began at the time From and
// ended at To.
var queueRules = []Rule{
	{
		Name:        NoLostDeliveries,
		Description: "every record of a queue is accepted or becomes a dead letter",
		check:       checkNoLostDeliveries,
	},
	{
		Name:        SingleLock,
		Description: "no record is locked by two members at once",
		check:       checkSingleLock,
	},
	{
		Name:        FinalAcceptance,
		Description: "a record is not delivered after its acceptance was confirmed",
		check:       checkFinalAcceptance,
	},
}

// queueRecord identifies a record as one share group sees it.
type queueRecord struct {
	group string
	Location
}

// byQueueRecord returns the events of some kinds for each record, by kind and then by request time.
func (ix *index) byQueueRecord(kinds ...Kind) map[queueRecord][]*Event {
	events := map[queueRecord][]*Event{}
	for _, kind := range kinds {
		for _, e := range ix.byKind[kind] {
			events[e.queueRecord()] = append(events[e.queueRecord()], e)
		}
	}
	return events
}

func (e *Event) queueRecord() queueRecord { return queueRecord{e.Group, e.Location} }

// checkNoLostDeliveries counts an acceptance with any result, because an error may be the response
// to its repetition.
func checkNoLostDeliveries(ix *index, report reportFunc) {
	outcomes := ix.byQueueRecord(Accept, DeadLetter)
	history := ix.byQueueRecord(Deliver, Release, Reject)
	// A Drained event says that the group has no unfinished records in the topic. Only the sends
	// that were acknowledged took effect for certain, and have an offset.
	for _, drained := range ix.byKind[Drained] {
		for _, sent := range ix.byKind[Send] {
			if sent.Topic != drained.Topic || !ix.tookEffect(sent) {
				continue
			}
			record := queueRecord{drained.Group, sent.Location}
			hasValue := func(e *Event) bool { return e.Value == sent.Value }
			if !slices.ContainsFunc(outcomes[record], hasValue) {
				evidence := slices.Concat([]*Event{sent, drained}, history[record], outcomes[record])
				report("the record has left the queue without an outcome", evidence...)
			}
		}
	}
}

// checkSingleLock compares the periods in which members certainly held a lock: from the delivery to
// an acknowledgement that the broker confirmed. Deliveries alone prove nothing, because a member
// does not learn when it loses a lock.
func checkSingleLock(ix *index, report reportFunc) {
	deliveries := ix.byQueueRecord(Deliver)
	finishes := ix.byQueueRecord(Accept, Reject, DeadLetter)
	type lock struct{ delivery, acknowledgement *Event }
	locks := map[queueRecord][]lock{}
	for _, ack := range slices.Concat(ix.byKind[Accept], ix.byKind[Release], ix.byKind[Reject]) {
		record := ack.queueRecord()
		delivery := latestDelivery(deliveries[record], ack)
		if ack.Result != OK || delivery == nil || !wasChecked(ack, deliveries, finishes) {
			continue
		}
		for _, other := range locks[record] {
			overlaps := max(delivery.To, other.delivery.To) < min(ack.From, other.acknowledgement.From)
			if overlaps && other.delivery.Client != ack.Client {
				report("both members held the lock", other.delivery, other.acknowledgement, delivery, ack)
			}
		}
		locks[record] = append(locks[record], lock{delivery, ack})
	}
}

// latestDelivery returns the last delivery that the broker can have made before it received ack, to
// the same member.
func latestDelivery(deliveries []*Event, ack *Event) (latest *Event) {
	for _, d := range deliveries {
		if d.Client == ack.Client && d.From <= ack.To && (latest == nil || d.To > latest.To) {
			latest = d
		}
	}
	return latest
}

// wasChecked reports whether the broker certainly checked the lock for ack. It confirms any
// acknowledgement below the start offset, so the record or a shortly preceding one must have been
// unfinished.
func wasChecked(ack *Event, deliveries, finishes map[queueRecord][]*Event) bool {
	// Any earlier record would do. The limit only bounds the search, and at worst leaves an
	// acknowledgement out of the comparison.
	const lookBack = 100
	record := ack.queueRecord()
	for ; record.Offset >= ack.Offset-lookBack; record.Offset-- {
		if len(deliveries[record]) > 0 && earliestFinish(finishes[record], ack) > ack.To {
			return true
		}
	}
	return false
}

// earliestFinish returns the earliest time at which one of the events, other than except, can have
// finished their record.
func earliestFinish(finishes []*Event, except *Event) int64 {
	earliest := int64(math.MaxInt64)
	for _, e := range finishes {
		switch {
		case e.Kind == DeadLetter: // it can have reached the delivery limit at any time
			return math.MinInt64
		case e != except:
			earliest = min(earliest, e.From)
		}
	}
	return earliest
}

func checkFinalAcceptance(ix *index, report reportFunc) {
	deliveries := ix.byQueueRecord(Deliver)
	for _, accept := range ix.byKind[Accept] {
		for _, d := range deliveries[accept.queueRecord()] {
			if accept.Result == OK && d.From > accept.To {
				report("a later fetch returned the record", accept, d)
			}
		}
	}
}
