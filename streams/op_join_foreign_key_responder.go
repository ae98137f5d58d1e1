package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// responder sends the rows of the right table to their subscribers, in one task.
type responder[F, R any] struct {
	subscriptions *subscriptionStore
	rows          tableReader[F, R]
	// view is set if the table runs ahead of the subscriptions. It hides each update, which is then
	// pending, until they have reached its timestamp.
	view          *taskView[F, R]
	keys          serde.Serde[F]
	values        serde.Serde[R]
	sendsRowTimes bool // a header has the right row's timestamp, from which the row expires
	// deletions tells how far expired rows are deleted. It is nil unless the rows have a time to
	// live, and a stream or a processor looks up the join's result. Only such a lookup depends on
	// what a row was at a given time.
	deletions     *rowDeletions
	order         *joinOrder
	next          func(*Record[[]byte, subscriptionResponse])
	out           Record[[]byte, subscriptionResponse]
	prefix, value []byte // scratch
}

// subscribe stores or deletes a subscription, and responds to it.
func (res *responder[F, R]) subscribe(r *Record[F, subscription]) (err error) {
	if r.NullValue {
		return errInvalidSubscription
	}
	var row Opt[R]
	var rowTime moldau.Timestamp
	ts := r.Timestamp
	res.prefix = res.prefix[:0]
	if !r.NullKey {
		if res.prefix, err = appendSubscriptionPrefix(res.prefix, res.keys, r.Key); err != nil {
			return err
		}
		res.subscriptions.apply(res.prefix, r.Value, ts)
		if r.Value.instruction == unsubscribe {
			return nil
		}
		if row, rowTime, err = res.rowAt(r.Key, ts); err != nil {
			return err
		}
		res.countIfRowMayBeDeleted(r, row, rowTime) // as a late record, in the metrics
		if r.Value.instruction != unsubscribeAndRespond {
			res.order.checkChange(ts, row.ok, rowTime)
		}
		if row.ok {
			ts = max(ts, rowTime)
		} else if r.Value.instruction == subscribeIfPresent {
			return nil
		}
	}
	if r.Value.instruction == unsubscribeAndRespond {
		// The left row was deleted or has lost its foreign key. The left task accepts a response
		// only for the row's current foreign key, which is now empty, and then deletes the result.
		row = None[R]()
		res.prefix = res.prefix[:0]
	}
	if err := res.prepareResponse(row, rowTime, r.Headers); err != nil {
		return err
	}
	res.out.Timestamp = ts
	res.respond(r.Value)
	return nil
}

// rowAt returns the right row for a record with the timestamp ts, and the row's own timestamp. A view
// does not know that, and returns ts instead.
func (res *responder[F, R]) rowAt(key F, ts moldau.Timestamp) (Opt[R], moldau.Timestamp, error) {
	if res.view != nil {
		row, hasPending, err := res.view.replacedRow(key, ts)
		if hasPending || err != nil {
			return row, ts, err
		}
	}
	// A newer value in the table's cache causes another response when it is emitted.
	return res.rows.get(key, lastEmittedValue)
}

// notifySubscribers sends a change of a right row to all of its subscribers.
func (res *responder[F, R]) notifySubscribers(r *Record[F, Change[R]]) (err error) {
	if res.prefix, err = appendSubscriptionPrefix(res.prefix[:0], res.keys, r.Key); err != nil {
		return err
	}
	if err := res.prepareResponse(r.Value.New, r.Timestamp, r.Headers); err != nil {
		return err
	}
	res.order.recordChange(r.Timestamp, r.Value.New.ok)
	res.out.Timestamp = r.Timestamp
	return res.subscriptions.each(res.prefix, res.respond)
}

// prepareResponse sets the value and the headers of res.out for the foreign key in res.prefix.
func (res *responder[F, R]) prepareResponse(row Opt[R], rowTime moldau.Timestamp, headers []Header) (err error) {
	res.out.Headers = append(res.out.Headers[:0], headers...)
	if res.sendsRowTimes && row.ok {
		res.out.Headers = appendTimeHeader(res.out.Headers, rowTimeHeader, rowTime)
	}
	res.out.Headers = append(res.out.Headers, Header{Key: foreignKeyHeader, Value: res.prefix})
	res.value = res.value[:0]
	if row.ok {
		res.value, err = res.values.Append(res.value, row.value)
	}
	res.out.Value.value = res.value
	// An empty value would read as an absent row, so another header key marks it.
	if row.ok && len(res.value) == 0 {
		res.out.Headers[len(res.out.Headers)-1].Key = foreignKeyHeaderEmptyValue
	}
	return err
}

func (res *responder[F, R]) respond(to subscription) {
	res.out.Key = to.primaryKey
	res.out.Value.hash = to.hash
	res.out.Value.partition = to.partition
	res.next(&res.out)
}

// routeResponse sends a response to the partition that the subscription came from.
func routeResponse(r *Record[[]byte, subscriptionResponse], to *taskrunner.Topic, raw *record.Record) error {
	if r.Value.partition == unknownPartition { // from Kafka Streams before 3.4; hash the key instead
		to.Send(raw)
		return nil
	}
	return to.SendTo(int(r.Value.partition), raw)
}
