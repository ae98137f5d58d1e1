package streams

import (
	"encoding/binary"
	"errors"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
)

// joinOutput is where both sides of a join send what they make. They share one clock, so that the result does not depend on which of them was
// read faster.
type joinOutput[K, O any] struct {
	closeTime *run.Clock // records whose reach ended earlier are gone
	next      func(*Record[K, O])
	out       Record[K, O]
	unmatched *unmatchedStore // nil where these are left out
	// streamTime is the highest time of the records where unmatched ones are sent on as soon as it has passed their reach, and nil where they wait for the
	// grace. (J4)
	streamTime *run.Clock
	dropped    *run.DropCounters
	task       *run.Task
	node       string
}

func (m *joinOutput[K, O]) emit(key K, nullKey bool, value O, ts moldau.Timestamp, headers []Header) {
	m.out = Record[K, O]{Key: key, NullKey: nullKey, Value: value, Timestamp: ts, Headers: headers}
	m.next(&m.out)
}

// The sides, as Kafka Streams writes them.
const (
	rightSide = 0
	leftSide  = 1
)

// joinMatcher takes the records of one stream and matches them with those of the other.
type joinMatcher[K, A, B, O any] struct {
	*joinOutput[K, O]
	side                byte
	own                 *spanCache[K, A]
	other               *spanCache[K, B]
	lookBack, lookAhead moldau.Timestamp // others are from back earlier to reach later
	joiner              func(A, B) O
	joinUnmatched       func(A) O // nil where nothing is made of an unmatched record
}

// process matches a record with those of the other side that are still there, and has it wait for more. One that comes when its own time is over
// still matches others, and does not wait. So no record is sent on both as matched and as unmatched. (S-70)
func (s *joinMatcher[K, A, B, O]) process(r *Record[K, A]) error {
	ts := r.Timestamp
	if err := checkEventTime(ts); err != nil {
		return err
	}
	closeTime := s.closeTime.Observe(ts)
	late := false
	if s.streamTime != nil {
		late = ts+s.lookAhead < s.streamTime.Observe(ts)
	}
	if s.unmatched != nil {
		if err := s.unmatched.emitExpired(closeTime); err != nil {
			return err
		}
	}
	switch {
	case r.NullValue, r.NullKey && s.joinUnmatched == nil:
		s.dropped.Null(r.NullKey)
		return nil
	case r.NullKey:
		s.emit(r.Key, true, s.joinUnmatched(r.Value), ts, r.Headers)
		return nil
	}
	own, err := s.own.spansFor(r.Key)
	if err != nil {
		return err
	}
	matched := false
	others, err := s.other.lookupRaw(own.rawKey, r.Key)
	if err != nil {
		return err
	}
	if others != nil {
		for _, o := range others.list[others.search(ts-s.lookBack):others.search(ts+s.lookAhead+1)] {
			if o.start+s.lookBack < closeTime {
				continue
			}
			matched = true
			value := s.joiner(r.Value, o.value) // where it panics, the other record waits on
			if s.unmatched != nil {
				if err := s.unmatched.markMatched(1-s.side, o.start, own.rawKey, ts); err != nil {
					return err
				}
			}
			s.emit(r.Key, false, value, max(ts, o.start), r.Headers)
		}
	}
	windowOpen := ts+s.lookAhead >= closeTime
	if windowOpen {
		s.bufferRecord(own, r)
	}
	switch {
	case matched || s.joinUnmatched == nil:
	case windowOpen && !late:
		value, err := s.own.values.Append(nil, r.Value)
		if err != nil {
			return err
		}
		return s.unmatched.add(s.side, ts, own.rawKey, value)
	default:
		s.emit(r.Key, false, s.joinUnmatched(r.Value), ts, r.Headers)
	}
	return nil
}

func (s *joinMatcher[K, A, B, O]) bufferRecord(spans *keySpans[K, A], r *Record[K, A]) {
	sp := &span[K, A]{start: r.Timestamp, end: r.Timestamp, time: r.Timestamp, value: r.Value, seq: 1}
	if i := spans.search(sp.start + 1); i > 0 && spans.list[i-1].start == sp.start {
		sp.seq = spans.list[i-1].seq + 1
	}
	s.own.insert(spans, sp)
	s.own.store.TrackWriteOnce(int(sp.size))
	s.own.markDirty(sp)
}

// emitUnmatched sends on an unmatched record, whose time is over.
func (s *joinMatcher[K, A, B, O]) emitUnmatched(key, value []byte, ts moldau.Timestamp) {
	s.task.RunIsolated(s.node, func() {
		k, err1 := s.own.keys.Decode(key)
		v, err2 := s.own.values.Decode(value)
		if err := errors.Join(err1, err2); err != nil {
			s.task.Fail(s.node, err)
			return
		}
		s.emit(k, false, s.joinUnmatched(v), ts, nil)
	})
}

// timestampSeqLayout: the time, and a number that tells records of one time apart. (section 1.9)
var timestampSeqLayout = spanLayout{size: windowSuffixSize, timestamped: true,
	append: func(dst []byte, start, _ moldau.Timestamp, seq uint32) []byte {
		return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(dst, uint64(start)), seq)
	},
	parse: func(b []byte) (start, end moldau.Timestamp, seq uint32) {
		start = moldau.Timestamp(binary.BigEndian.Uint64(b))
		return start, start, binary.BigEndian.Uint32(b[8:])
	}}
