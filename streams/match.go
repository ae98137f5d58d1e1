package streams

import (
	"encoding/binary"
	"errors"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
)

// matches is where both sides of a join send what they make. They share one clock, so that the result does not depend on which of them was
// read faster.
type matches[K, O any] struct {
	closed    *run.Clock // records whose reach ended earlier are gone
	next      func(*Record[K, O])
	out       Record[K, O]
	unmatched *unmatched // nil where these are left out
	// now is the highest time of the records where unmatched ones are sent on as soon as it has passed their reach, and nil where they wait for the
	// grace. (J4)
	now  *run.Clock
	lost *run.Losses
	task *run.Task
	node string
}

func (m *matches[K, O]) send(key K, null bool, value O, at moldau.Timestamp, headers []Header) {
	m.out = Record[K, O]{Key: key, NullKey: null, Value: value, Timestamp: at, Headers: headers}
	m.next(&m.out)
}

// The sides, as Kafka Streams writes them.
const (
	rightSide = 0
	leftSide  = 1
)

// matcher takes the records of one stream and matches them with those of the other.
type matcher[K, A, B, O any] struct {
	*matches[K, O]
	side        byte
	own         *spans[K, A]
	other       *spans[K, B]
	back, reach moldau.Timestamp // others are from back earlier to reach later
	pair        func(A, B) O
	only        func(A) O // nil where nothing is made of an unmatched record
}

// take matches a record with those of the other side that are still there, and has it wait for more. One that comes when its own time is over
// still matches others, and does not wait. So no record is sent on both as matched and as unmatched. (S-70)
func (s *matcher[K, A, B, O]) take(r *Record[K, A]) error {
	at := r.Timestamp
	if err := checkEventTime(at); err != nil {
		return err
	}
	closed := s.closed.Pass(at)
	late := false
	if s.now != nil {
		late = at+s.reach < s.now.Pass(at)
	}
	if s.unmatched != nil {
		if err := s.unmatched.close(closed); err != nil {
			return err
		}
	}
	switch {
	case r.NullValue, r.NullKey && s.only == nil:
		s.lost.Null(r.NullKey)
		return nil
	case r.NullKey:
		s.send(r.Key, true, s.only(r.Value), at, r.Headers)
		return nil
	}
	of, err := s.own.of(r.Key)
	if err != nil {
		return err
	}
	matched := false
	others, err := s.other.peer(of.bytes, r.Key)
	if err != nil {
		return err
	}
	if others != nil {
		for _, o := range others.list[others.search(at-s.back):others.search(at+s.reach+1)] {
			if o.start+s.back < closed {
				continue
			}
			matched = true
			value := s.pair(r.Value, o.value) // where it panics, the other record waits on
			if s.unmatched != nil {
				if err := s.unmatched.match(1-s.side, o.start, of.bytes, at); err != nil {
					return err
				}
			}
			s.send(r.Key, false, value, max(at, o.start), r.Headers)
		}
	}
	waits := at+s.reach >= closed
	if waits {
		s.wait(of, r)
	}
	switch {
	case matched || s.only == nil:
	case waits && !late:
		value, err := s.own.values.Append(nil, r.Value)
		if err != nil {
			return err
		}
		return s.unmatched.add(s.side, at, of.bytes, value)
	default:
		s.send(r.Key, false, s.only(r.Value), at, r.Headers)
	}
	return nil
}

func (s *matcher[K, A, B, O]) wait(of *spansOf[K, A], r *Record[K, A]) {
	one := &span[K, A]{start: r.Timestamp, end: r.Timestamp, time: r.Timestamp, value: r.Value, number: 1}
	if i := of.search(one.start + 1); i > 0 && of.list[i-1].start == one.start {
		one.number = of.list[i-1].number + 1
	}
	s.own.insert(of, one)
	s.own.store.Once(int(one.size))
	s.own.change(one)
}

// sendOnly sends on an unmatched record, whose time is over.
func (s *matcher[K, A, B, O]) sendOnly(key, value []byte, at moldau.Timestamp) {
	s.task.Apart(s.node, func() {
		k, err1 := s.own.keys.Decode(key)
		v, err2 := s.own.values.Decode(value)
		if err := errors.Join(err1, err2); err != nil {
			s.task.Fail(s.node, err)
			return
		}
		s.send(k, false, s.only(v), at, nil)
	})
}

// waitingTimes: the time, and a number that tells records of one time apart. (section 1.9)
var waitingTimes = spanTimes{size: windowTimes, timed: true,
	append: func(dst []byte, start, _ moldau.Timestamp, number uint32) []byte {
		return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(dst, uint64(start)), number)
	},
	parse: func(b []byte) (start, end moldau.Timestamp, number uint32) {
		start = moldau.Timestamp(binary.BigEndian.Uint64(b))
		return start, start, binary.BigEndian.Uint32(b[8:])
	}}
