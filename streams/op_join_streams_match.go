package streams

import (
	"encoding/binary"
	"errors"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// joinOutput is the state that both sides of a stream-stream join share in a task. They use one
// clock (one event time), so the result does not depend on which input was consumed faster.
type joinOutput[K, O any] struct {
	closeTime *taskrunner.Clock // event time minus grace; join windows that end earlier are closed
	next      func(*Record[K, O])
	out       Record[K, O]
	unmatched *unmatchedStore // nil for an inner join
	// streamTime is set only with EmitUnmatchedEarly. A record that arrives after streamTime has
	// passed its join window is then emitted as unmatched without waiting for the grace period
	// (ST-J4).
	streamTime *taskrunner.Clock
	dropped    *taskrunner.DropCounters
	task       *taskrunner.Task
	node       string
}

func (o *joinOutput[K, O]) emit(key K, nullKey bool, value O, ts moldau.Timestamp, headers []Header) {
	o.out = Record[K, O]{Key: key, NullKey: nullKey, Value: value, Timestamp: ts, Headers: headers}
	o.next(&o.out)
}

// The join sides, numbered as in Kafka Streams' store format.
const (
	rightSide = 0
	leftSide  = 1
)

// joinMatcher processes the records of one join side and matches them against the other side. A is
// the value type of its own side, B that of the other, and O that of the result.
type joinMatcher[K, A, B, O any] struct {
	*joinOutput[K, O]
	side                byte
	own                 *spanCache[K, A] // the buffered records of this side
	other               *spanCache[K, B]
	lookBack, lookAhead moldau.Timestamp // the join window around a record's timestamp
	joiner              func(A, B) O
	joinUnmatched       func(A) O           // nil if unmatched records produce no output
	late                func(*Record[K, A]) // receives the records whose join window has closed
}

// process joins r with the buffered records of the other side and buffers r for future matches. A
// record whose own window has closed still matches buffered records but is not buffered. No record
// is therefore emitted as both matched and unmatched (ST-70), except with EmitUnmatchedEarly.
func (m *joinMatcher[K, A, B, O]) process(r *Record[K, A]) error {
	ts := r.Timestamp
	if err := checkEventTime(ts); err != nil {
		return err
	}
	closeTime := m.closeTime.Observe(ts)
	emitsEarly := false // with EmitUnmatchedEarly, stream time has passed the record's window
	if m.streamTime != nil {
		emitsEarly = ts+m.lookAhead < m.streamTime.Observe(ts)
	}
	if m.unmatched != nil {
		// Emit the unmatched records whose windows have now closed.
		if err := m.unmatched.emitExpired(closeTime); err != nil {
			return err
		}
	}
	switch {
	case r.NullValue, r.NullKey && m.joinUnmatched == nil:
		m.dropped.Null(r.NullKey)
		return nil
	case r.NullKey:
		m.emit(r.Key, true /* nullKey */, m.joinUnmatched(r.Value), ts, r.Headers)
		return nil
	}
	// A buffer holds each record as a span whose start is its timestamp. list has the spans of a
	// key in time order, and search finds the first from a given time.
	own, err := m.own.spansFor(r.Key, ts, ts)
	if err != nil {
		return err
	}
	matched := false
	others, err := m.other.lookupRaw(own.rawKey, r.Key, ts-m.lookBack, ts+m.lookAhead)
	if err != nil {
		return err
	}
	if others != nil {
		first := others.search(ts - m.lookBack)
		end := others.search(ts + m.lookAhead + 1)
		for _, o := range others.list[first:end] {
			if o.start+m.lookBack < closeTime { // the other record's own window has closed
				continue
			}
			matched = true
			value := m.joiner(r.Value, o.value) // if this panics, the other record stays unmatched
			if m.unmatched != nil {
				otherSide := leftSide + rightSide - m.side
				if err := m.unmatched.markMatched(otherSide, o.start, own.rawKey, ts /* deletedAt */); err != nil {
					return err
				}
			}
			m.emit(r.Key, false /* nullKey */, value, max(ts, o.start), r.Headers)
		}
	}
	windowOpen := ts+m.lookAhead >= closeTime
	if !windowOpen && !matched && m.joinUnmatched == nil {
		m.dropped.Late()
	} else if ts < closeTime { // records that it matches may have expired
		m.dropped.PartlyLate() // it counts as late, but is still joined
	}
	if windowOpen {
		m.bufferRecord(own, r)
	} else {
		m.late(r)
	}
	switch {
	case matched || m.joinUnmatched == nil:
	case windowOpen && !emitsEarly: // it may still get a match
		value, err := m.own.values.Append(nil, r.Value)
		if err != nil {
			return err
		}
		return m.unmatched.add(m.side, ts, own.rawKey, value)
	default:
		m.emit(r.Key, false /* nullKey */, m.joinUnmatched(r.Value), ts, r.Headers)
	}
	return nil
}

// bufferRecord stores r as a span, a time interval with a value, of zero length. Records with the
// same key and timestamp get increasing sequence numbers.
func (m *joinMatcher[K, A, B, O]) bufferRecord(spans *keySpans[K, A], r *Record[K, A]) {
	sp := &span[K, A]{start: r.Timestamp, end: r.Timestamp, time: r.Timestamp, value: r.Value, seq: 1}
	if i := spans.search(sp.start + 1); i > 0 && spans.list[i-1].start == sp.start {
		sp.seq = spans.list[i-1].seq + 1
	}
	m.own.insert(spans, sp)
	// The store requests a commit when many entries that never change have accumulated.
	m.own.store.TrackWriteOnce(int(sp.size))
	m.own.markDirty(sp)
}

// emitUnmatched emits the result for an unmatched record whose window has closed.
func (m *joinMatcher[K, A, B, O]) emitUnmatched(key, value []byte, ts moldau.Timestamp) {
	// A failure here must not fail the current record, which only advanced the clock.
	m.task.RunIsolated(m.node, func() {
		k, err1 := m.own.keys.Decode(key)
		v, err2 := m.own.values.Decode(value)
		if err := errors.Join(err1, err2); err != nil {
			m.task.Fail(m.node, err)
			return
		}
		m.emit(k, false /* nullKey */, m.joinUnmatched(v), ts, nil /* headers */)
	})
}

// windowLayout is the key suffix of window stores: a timestamp and a sequence number that
// distinguishes records with the same timestamp (section 1.9 of
// docs/internals/streams-contract.md).
var windowLayout = spanLayout{
	suffixSize:   windowSuffixSize,
	isTimeWindow: true,
	append: func(dst []byte, start, _ moldau.Timestamp, seq uint32) []byte {
		return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(dst, uint64(start)), seq)
	},
	parse: func(b []byte) (start, end moldau.Timestamp, seq uint32) {
		start = moldau.Timestamp(binary.BigEndian.Uint64(b))
		return start, start, binary.BigEndian.Uint32(b[8:])
	},
}
