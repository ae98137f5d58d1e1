package streams

import (
	"bytes"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// responseResolver joins the responses with the left rows, in one task.
type responseResolver[K, L, F, R, O any] struct {
	foreignKeyCodec[K, L, F]
	task        *taskrunner.Task
	leftRow     rowLookup[K, L]
	resultStore *storeSpec
	results     *entryCache[K, O]    // nil unless the result has a store with all its rows
	rightTimes  *entryCache[K, bool] // nil unless lookups need to know when the right rows expire
	leftValues  serde.Serde[L]
	rightValues serde.Serde[R]
	join        func(L, Opt[R]) Opt[O]
	next        func(*Record[K, O])
	out         Record[K, O]
	buf         []byte // scratch
}

func (j *foreignKeyJoin[K, L, F, R, O]) openResolver(
	t *taskrunner.Task, source *node, next func(*Record[K, O]), result Table[K, O],
) *responseResolver[K, L, F, R, O] {
	rows := j.left.openReader(t)
	// The left table's cache may have a newer row, for which no subscription has been sent yet.
	emittedRow := func(key K, _ moldau.Timestamp) (Opt[L], error) {
		row, _, err := rows.get(key, lastEmittedValue)
		return row, err
	}
	// If the left table runs ahead of the responses, a view hides its updates after each response's
	// timestamp. Without a view, this is emittedRow.
	leftRow := j.leftView.openUpdateLookup(t, emittedRow)
	s := &responseResolver[K, L, F, R, O]{
		foreignKeyCodec: j.openCodec(t),
		task:            t,
		leftRow:         leftRow,
		resultStore:     result.store,
		rightTimes:      j.openRightTimes(t, result.out.node),
		leftValues:      bindForInProcessUse(*j.left.values),
		rightValues:     j.responseValues(t),
		join:            j.join,
		next:            next,
	}
	// Load the left rows for a batch of responses at once. That needs equal key bytes in the topic
	// and in the store.
	if cache, ok := rows.(prefetchingReader); ok && !dependsOnTopic(j.left.keys) {
		cache.enablePrefetch(t, source)
	}
	if result.isMaterialized() && result.knowsEmittedRows(t) {
		s.results = result.openCache(t)
	}
	if j.rightTimes != nil {
		warnOfUntrackedRows(t, result.store, j.rightTimes)
	}
	return s
}

func (rr *responseResolver[K, L, F, R, O]) resolve(r *Record[[]byte, subscriptionResponse]) error {
	key, err := rr.primaryKeys.Decode(r.Key)
	if err != nil {
		return err
	}
	left, err := rr.leftRow(key, r.Timestamp)
	if err != nil {
		return err
	}
	headers, internal := cutInternalHeaders(r.Headers)
	// The response may result from the tombstone of an expired row. A lookup for a time before the
	// expiry then misses that row, and the metrics count it as late. The row is gone even if the
	// response is outdated.
	recordDeletedExpiry(rr.task, rr.resultStore, internal.deletedRowExpiry)
	current, err := rr.isCurrent(key, left, internal.foreignKey, r.Value.hash)
	if err != nil {
		return err
	}
	if !current {
		return nil
	}
	var result Opt[O]
	if left.ok {
		right := Opt[R]{ok: len(r.Value.value) > 0 || internal.isEmptyRow}
		if right.ok {
			if right.value, err = rr.rightValues.Decode(r.Value.value); err != nil {
				return err
			}
		}
		result = rr.join(left.value, right)
	}
	// Only the timestamp of this entry matters. It tells lookups when the right row expires.
	if rr.rightTimes != nil {
		entry := Opt[bool]{ok: result.ok && internal.rowTime.ok}
		if _, err := rr.rightTimes.replace(key, entry, internal.rowTime.value); err != nil {
			return err
		}
	}
	if !result.ok && rr.results != nil {
		previous, _, err := rr.results.get(key, currentValue)
		if err != nil {
			return err
		}
		if !previous.ok {
			return nil // there is no row to delete
		}
	}
	rr.out = Record[K, O]{
		Key:       key,
		Value:     result.value,
		NullValue: !result.ok,
		Timestamp: r.Timestamp,
		Headers:   headers,
	}
	rr.next(&rr.out)
	return nil
}

// isCurrent reports whether a response is for the current foreign key of the left row. prefix is
// the encoded foreign key from the response's header. Kafka Streams does not send that header, so
// its responses are recognized by the hash of the left value.
func (rr *responseResolver[K, L, F, R, O]) isCurrent(
	key K, left Opt[L], prefix Opt[[]byte], hash Opt[valueHash],
) (_ bool, err error) {
	switch {
	case prefix.ok:
		_, err = rr.foreignKeyOf(key, left, &rr.buf)
		return err == nil && bytes.Equal(rr.buf, prefix.value), err
	case left.ok:
		rr.buf, err = rr.leftValues.Append(rr.buf[:0], left.value)
		return err == nil && hashValue(rr.buf) == hash, err
	}
	return !hash.ok, nil
}
