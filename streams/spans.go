package streams

import (
	"cmp"
	"slices"
	"unsafe"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// spans are the rows of a store whose windows follow from the records of each key, while a task works. Those of a key are in memory together,
// in the order of time, or not at all: where there is too much of what is committed, keys leave that nobody has asked for lately, and are read
// again when they are wanted. (P-2, P-9)
type spans[K, V any] struct {
	task   *run.Task
	store  *run.Store
	keys   serde.Serde[K]
	values serde.Serde[V]
	times  spanTimes
	closed *run.Clock       // spans that end earlier are closed
	keep   moldau.Timestamp // for how long they are read all the same
	isRead bool             // joins or processors read them too
	past   moldau.Timestamp // spans that end earlier were over at the last commit

	send  func(Windowed[K], Change[V], moldau.Timestamp)
	held  bool // changes are sent on with the commit
	final bool // each span is sent on once, when it is closed
	olds  bool // somebody asks for what changes replace
	lost  *run.Losses

	index  map[string]*spansOf[K, V] // by the key's bytes
	ring   []*spansOf[K, V]          // the same, for a hand that goes round and lets go
	hand   int
	bytes  int           // of all in memory, about
	away   []run.Segment // those of the store with rows that may not be in memory, ascending
	dirty  []*span[K, V] // in the order of their first change
	usual  int           // bytes of a value, as the last commit had them
	agenda agenda        // of final spans: their times and keys
	done   string        // what was taken of it last
	key    []byte        // scratch
	value  []byte        // scratch
}

// spansOf are those of a key.
type spansOf[K, V any] struct {
	bytes string
	key   K
	list  []*span[K, V] // ascending
	moved []*span[K, V] // others know them by the times that they had, until the commit
	at    int           // in the ring; -1 for none
	used  bool          // since the hand came by
}

// span is one of them.
type span[K, V any] struct {
	of         *spansOf[K, V]
	start, end moldau.Timestamp
	number     uint32 // tells spans apart that a key has of the same time
	size       int32  // that it adds; 0 once nothing can change it any more
	value      V
	time       moldau.Timestamp // of its row
	removed    bool             // it has become a part of another
	dirty      bool
	told       bool   // it was sent on, and not taken back
	old        Opt[V] // what it was then
	before     struct {
		start, end moldau.Timestamp
		there      bool
	} // the row that the last commit left in the store
}

// spanTimes says how a store writes a span behind its key. The first eight bytes say where in time the row is.
type spanTimes struct {
	size   int
	append func(dst []byte, start, end moldau.Timestamp, number uint32) []byte
	parse  func(b []byte) (start, end moldau.Timestamp, number uint32)
	timed  bool             // rows have a time of their own, and not that of their end
	lag    moldau.Timestamp // from the time that stands first to the end
}

// due is that of a row: its times and its key, so that rows are due in the order of their ends.
func (t spanTimes) due(dst, key, _ []byte) []byte {
	inner := max(0, len(key)-t.size)
	return append(append(dst, key[inner:]...), key[:inner]...)
}

// openSpans makes the spans of a table in a task, and opens what is behind it. They are closed lag after their end.
func openSpans[K, V any](task *run.Task, t Table[Windowed[K], V], keys serde.Serde[K], times spanTimes, lag moldau.Timestamp, o *options) *spans[K, V] {
	next, out := t.out.open(task), new(Record[Windowed[K], Change[V]])
	held := !o.each && !t.store.each && !o.final
	if held || o.final {
		now := next
		next = func(r *Record[Windowed[K], Change[V]]) { task.Apart(t.out.node.name, func() { now(r) }) }
	}
	s := spansIn[K, V](task, t.store)
	*s = spans[K, V]{task: task, store: task.Store(t.store.name), keys: keys, values: t.values, times: times,
		closed: task.Clock(t.out.node.at, t.out.node.name, t.store.name, lag),
		keep:   t.store.stay() - 1, // the end belongs to a span, so that it is closed a millisecond later than a window
		isRead: t.store.isRead, past: moldau.NoTimestamp,
		held: held, final: o.final, olds: t.store.olds && !o.final,
		lost: task.Losses(t.out.node.name),
		send: func(k Windowed[K], c Change[V], at moldau.Timestamp) {
			*out = Record[Windowed[K], Change[V]]{Key: k, Value: c, Timestamp: at}
			next(out)
		}}
	return s
}

// register has the spans committed with the task, and reads those that the store has.
func (s *spans[K, V]) register(task *run.Task, n *node) {
	s.agenda = openAgenda(s.store, s.closing())
	task.Keep(n.at, s.store, s)
	if s.final {
		s.closed.OnDue(s.close)
	}
	if err := s.begin(); err != nil {
		task.Fail(n.name, err)
	}
}

// closing sorts before the dues of spans that are not closed.
func (s *spans[K, V]) closing() string { return dueAt(s.closed.Now() - s.times.lag) }

// begin reads the rows of the store if they are few, so that no others have to be looked for.
func (s *spans[K, V]) begin() error {
	s.index = make(map[string]*spansOf[K, V])
	most := s.store.CacheBytes() / 2
	err := s.store.Each(nil, nil, func(key, value []byte, at moldau.Timestamp) (_ bool, err error) {
		inner := key[:len(key)-s.times.size]
		of := s.index[string(inner)]
		if of == nil {
			of = s.make(string(inner))
			if of.key, err = s.keys.Decode(inner); err != nil {
				return false, err
			}
			s.enter(of)
		}
		err = s.read(of, key, value, at)
		return s.bytes <= most, err
	})
	if err != nil || s.bytes <= most {
		return err
	}
	clear(s.index) // a key may have more than was read
	s.ring, s.bytes = nil, 0
	s.away, err = s.store.Segments()
	return err
}

// read adds a row of the store to those of its key. Mostly it is the last, but sessions of a processor may lie within one another.
func (s *spans[K, V]) read(of *spansOf[K, V], key, value []byte, time moldau.Timestamp) (err error) {
	one := &span[K, V]{of: of, time: time, told: true}
	one.start, one.end, one.number = s.times.parse(key[len(key)-s.times.size:])
	one.before.start, one.before.end, one.before.there = one.start, one.end, true
	if one.value, err = s.values.Decode(value); err != nil {
		err = s.store.Unreadable(err)
	}
	of.list = slices.Insert(of.list, of.search(one.start+1), one)
	s.weigh(one, len(value))
	return err
}

func (s *spans[K, V]) make(key string) *spansOf[K, V] { return &spansOf[K, V]{bytes: key, at: -1} }

// enter puts a key into memory.
func (s *spans[K, V]) enter(of *spansOf[K, V]) {
	of.at = len(s.ring)
	s.ring = append(s.ring, of)
	s.index[of.bytes] = of
	s.bytes += int(unsafe.Sizeof(*of)) + 2*len(of.bytes) + indexed
}

// leave takes a key out of memory.
func (s *spans[K, V]) leave(of *spansOf[K, V]) {
	for _, one := range of.list {
		s.drop(one)
	}
	last := s.ring[len(s.ring)-1]
	s.ring[of.at], last.at = last, of.at
	s.ring[len(s.ring)-1] = nil
	s.ring = s.ring[:len(s.ring)-1]
	delete(s.index, of.bytes)
	s.bytes -= int(unsafe.Sizeof(*of)) + 2*len(of.bytes) + indexed
}

// weigh counts a span with a value of so many bytes.
func (s *spans[K, V]) weigh(one *span[K, V], value int) {
	size := int32(int(unsafe.Sizeof(*one)) + 8 + value)
	s.bytes += int(size - one.size)
	one.size = size
}

func (s *spans[K, V]) drop(one *span[K, V]) {
	s.bytes -= int(one.size)
	one.size = 0
}

// over is the time before which spans end that nobody reads any more.
func (s *spans[K, V]) over() moldau.Timestamp {
	if s.isRead {
		return s.past
	}
	return s.closed.Now() - s.keep
}

// seen is the time before which spans end that others do not find. What comes to them with a commit is of all the time since the last one, and finds
// what was there then.
func (s *spans[K, V]) seen() moldau.Timestamp {
	if s.isRead && s.task.Releasing() {
		return s.past
	}
	return s.closed.Now() - s.keep
}

// forget lets go of what is over of a key.
func (s *spans[K, V]) forget(of *spansOf[K, V]) {
	n, over := 0, s.over()
	for ; n < len(of.list) && of.list[n].end < over; n++ {
		s.drop(of.list[n])
	}
	of.list = slices.Delete(of.list, 0, n)
}

// of are the spans of a key that are not over.
func (s *spans[K, V]) of(key K) (of *spansOf[K, V], err error) {
	if s.key, err = s.keys.Append(s.key[:0], key); err != nil {
		return nil, err
	}
	if of = s.index[string(s.key)]; of == nil {
		of = s.make(string(s.key))
		of.key = key
		if err := s.load(of); err != nil {
			return nil, err
		}
		s.enter(of)
	}
	of.used = true
	s.forget(of)
	return of, nil
}

// peer is of for a key whose bytes are known. It may be nil where there is nothing.
func (s *spans[K, V]) peer(bytes string, key K) (of *spansOf[K, V], err error) {
	if of = s.index[bytes]; of == nil && len(s.away) > 0 {
		return s.of(key)
	} else if of != nil {
		of.used = true
		s.forget(of)
	}
	return of, nil
}

// load reads the rows of a key.
func (s *spans[K, V]) load(of *spansOf[K, V]) error {
	for _, segment := range s.away {
		err := s.store.Of(segment, []byte(of.bytes), func(key, value []byte, at moldau.Timestamp) (bool, error) {
			return true, s.read(of, key, value, at)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// search is the index of the first span that starts at a time or later.
func (of *spansOf[K, V]) search(start moldau.Timestamp) int {
	i, _ := slices.BinarySearchFunc(of.list, start, func(one *span[K, V], start moldau.Timestamp) int { return cmp.Compare(one.start, start) })
	return i
}

func (s *spans[K, V]) insert(of *spansOf[K, V], one *span[K, V]) {
	one.of = of
	of.list = slices.Insert(of.list, of.search(one.start+1), one)
	s.weigh(one, s.usual)
	if s.bytes > 2*s.store.CacheBytes() {
		s.store.Hurry() // only a commit lets go of what has changed
	}
}

// remember keeps what a span was, for the change that is sent on. It comes before functions, which may change a value in place.
func (s *spans[K, V]) remember(one *span[K, V]) {
	if s.olds && one.told && !one.old.ok {
		one.old = copyOf(s.values, one.value)
	}
}

// change is told of a span before it is changed.
func (s *spans[K, V]) change(one *span[K, V]) {
	s.remember(one)
	if !one.dirty {
		one.dirty = true
		s.dirty = append(s.dirty, one)
	}
}

// move is told of a span before it gets other times, or becomes a part of one that has them.
func (s *spans[K, V]) move(one *span[K, V], start, end moldau.Timestamp) {
	if s.held && s.olds && one.told && !one.moved() && (one.start != start || one.end != end) {
		one.of.moved = append(one.of.moved, one)
	}
}

// wait has a final span sent on when it is closed. It is told of each that is new, or has other times.
func (s *spans[K, V]) wait(one *span[K, V]) {
	if s.final {
		s.agenda.add(string(s.times.append(nil, one.start, one.end, one.number)) + one.of.bytes)
	}
}

// tell sends on that a span is as it is now.
func (s *spans[K, V]) tell(one *span[K, V]) {
	at := one.end
	if s.times.timed {
		at = one.time
	}
	change := Change[V]{New: Some(one.value), Old: one.old}
	one.told, one.old = true, None[V]() // first, since whoever gets the change may look for the span
	s.send(Windowed[K]{one.of.key, one.start, one.end}, change, at)
}

// takeBack sends on that there is nothing more from start to end.
func (s *spans[K, V]) takeBack(one *span[K, V], start, end moldau.Timestamp) {
	change := Change[V]{Old: one.old}
	one.told, one.old = false, None[V]()
	s.send(Windowed[K]{one.of.key, start, end}, change, end)
}

// close sends on the final spans that are closed, in the order of their ends and keys. It comes before anything is made of the record that has
// closed them.
func (s *spans[K, V]) close() error {
	if !s.final {
		return nil
	}
	for limit := s.closing(); ; {
		due, ok, err := s.agenda.next(limit)
		if err != nil || !ok {
			return err
		}
		if due == s.done {
			continue
		}
		s.done = due
		start, end, _ := s.times.parse([]byte(due[:s.times.size]))
		of := s.index[due[s.times.size:]]
		if of == nil { // it is not worth a place any more
			of = s.make(due[s.times.size:])
			if of.key, err = s.keys.Decode([]byte(of.bytes)); err != nil {
				return err
			}
			if err := s.load(of); err != nil {
				return err
			}
		}
		if i := of.search(start); i < len(of.list) && of.list[i].start == start && of.list[i].end == end {
			s.tell(of.list[i])
		}
		if of.at < 0 {
			for _, one := range of.list {
				s.drop(one)
			}
		}
	}
}

// moved reports whether the row in the store is to go.
func (one *span[K, V]) moved() bool {
	return one.removed || one.before.start != one.start || one.before.end != one.end
}

// Emit sends on what has changed since the last commit: of spans that have moved, that they are no longer where they were.
func (s *spans[K, V]) Emit() {
	if !s.held {
		return
	}
	for _, one := range s.dirty {
		if one.told && one.moved() {
			one.of.moved = slices.DeleteFunc(one.of.moved, func(other *span[K, V]) bool { return other == one })
			s.takeBack(one, one.before.start, one.before.end)
		}
		if !one.removed {
			s.tell(one)
		}
	}
}

func (s *spans[K, V]) Save() (err error) {
	written, values := 0, 0
	if s.final {
		s.agenda.Save()
	}
	for _, one := range s.dirty {
		if one.before.there && one.moved() {
			s.key = s.times.append(append(s.key[:0], one.of.bytes...), one.before.start, one.before.end, one.number)
			s.store.Delete(s.key, one.time)
		}
		if one.removed {
			continue
		}
		if s.value, err = s.values.Append(s.value[:0], one.value); err != nil {
			return unwritable(one.of.bytes, err)
		}
		if one.size > 0 {
			s.weigh(one, len(s.value))
		}
		written, values = written+1, values+len(s.value)
		s.key = s.times.append(append(s.key[:0], one.of.bytes...), one.start, one.end, one.number)
		s.store.Set(s.key, s.value, one.time)
	}
	if written > 0 {
		s.usual = values / written
	}
	s.past = s.closed.Now() - s.keep
	first := s.store.ExpireSegments(s.over() - s.times.lag)
	s.away = slices.DeleteFunc(s.away, func(segment run.Segment) bool { return segment < first })
	return nil
}

func (s *spans[K, V]) Committed() {
	for _, one := range s.dirty {
		one.before.start, one.before.end, one.before.there = one.start, one.end, true
		one.dirty = false
	}
	// Where a key leaves, one that has just come takes its place in the ring, and is gone over too: with two for each change, as many could come as
	// leave, and no more would ever be let go.
	s.trim(3*len(s.dirty) + 1)
	clear(s.dirty)
	s.dirty = s.dirty[:0]
	if s.final {
		s.agenda.Committed()
	}
}

// trim goes over some keys and lets go of what is over, and over as many as it takes until what is left is within the bound, or in use.
func (s *spans[K, V]) trim(some int) {
	bound := s.store.CacheBytes()
	for most := 2 * len(s.ring); len(s.ring) > 0 && (some > 0 || s.bytes > bound && most > 0); some, most = some-1, most-1 {
		s.hand %= len(s.ring)
		of := s.ring[s.hand]
		s.forget(of)
		switch {
		case len(of.list) == 0 && len(s.away) == 0: // nothing is read again if the key comes back
			s.leave(of)
		case of.used:
			of.used = false
			s.hand++
		case len(of.list) == 0:
			s.leave(of)
		case s.bytes > bound:
			for _, one := range of.list {
				s.miss(s.store.Segment(one.end - s.times.lag))
			}
			s.leave(of)
		default:
			s.hand++
		}
	}
}

// miss notes that a segment has rows that are not in memory.
func (s *spans[K, V]) miss(segment run.Segment) {
	if i, found := slices.BinarySearch(s.away, segment); !found {
		s.away = slices.Insert(s.away, i, segment)
	}
}
