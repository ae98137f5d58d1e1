package streams

import (
	"cmp"
	"slices"
	"unsafe"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// spanCache are the rows of a store whose windows follow from the records of each key, while a task works. Those of a key are in memory together,
// in the order of time, or not at all: where there is too much of what is committed, keys leave that nobody has asked for lately, and are read
// again when they are wanted. (P-2, P-9)
type spanCache[K, V any] struct {
	task            *run.Task
	store           *run.Store
	keys            serde.Serde[K]
	values          serde.Serde[V]
	layout          spanLayout
	closeTime       *run.Clock       // spans that end earlier are closed
	retention       moldau.Timestamp // for how long they are read all the same
	hasReaders      bool             // joins or processors read them too
	committedExpiry moldau.Timestamp // spans that end earlier were over at the last commit

	forward       func(Windowed[K], Change[V], moldau.Timestamp)
	emitOnCommit  bool // changes are sent on with the commit
	emitFinal     bool // each span is sent on once, when it is closed
	sendOldValues bool // somebody asks for what changes replace
	dropped       *run.DropCounters

	index            map[string]*keySpans[K, V] // by the key's bytes
	ring             []*keySpans[K, V]          // the same, for a hand that goes round and lets go
	clockHand        int
	memBytes         int           // of all in memory, about
	uncachedSegments []run.Segment // those of the store with rows that may not be in memory, ascending
	dirty            []*span[K, V] // in the order of their first change
	avgValueSize     int           // bytes of a value, as the last commit had them
	expiry           expiryIndex   // of final spans: their times and keys
	lastExpired      string        // what was taken of it last
	key              []byte        // scratch
	value            []byte        // scratch
}

// keySpans are those of a key.
type keySpans[K, V any] struct {
	rawKey     string
	key        K
	list       []*span[K, V] // ascending
	resized    []*span[K, V] // others know them by the times that they had, until the commit
	ringIndex  int           // in the ring; -1 for none
	referenced bool          // since the hand came by
}

// span is one of them.
type span[K, V any] struct {
	owner      *keySpans[K, V]
	start, end moldau.Timestamp
	seq        uint32 // tells spans apart that a key has of the same time
	size       int32  // that it adds; 0 once nothing can change it any more
	value      V
	time       moldau.Timestamp // of its row
	removed    bool             // it has become a part of another
	dirty      bool
	emitted    bool   // it was sent on, and not taken back
	old        Opt[V] // what it was then
	stored     struct {
		start, end moldau.Timestamp
		exists     bool
	} // the row that the last commit left in the store
}

// spanLayout says how a store writes a span behind its key. The first eight bytes say where in time the row is.
type spanLayout struct {
	size        int
	append      func(dst []byte, start, end moldau.Timestamp, seq uint32) []byte
	parse       func(b []byte) (start, end moldau.Timestamp, seq uint32)
	timestamped bool             // rows have a time of their own, and not that of their end
	endOffset   moldau.Timestamp // from the time that stands first to the end
}

// appendExpiryKey is that of a row: its times and its key, so that rows are due in the order of their ends.
func (t spanLayout) appendExpiryKey(dst, key, _ []byte) []byte {
	inner := max(0, len(key)-t.size)
	return append(append(dst, key[inner:]...), key[:inner]...)
}

// openSpanCache makes the spans of a table in a task, and opens what is behind it. They are closed lag after their end.
func openSpanCache[K, V any](task *run.Task, t Table[Windowed[K], V], keys serde.Serde[K], layout spanLayout, grace moldau.Timestamp, o *options) *spanCache[K, V] {
	next, out := t.out.open(task), new(Record[Windowed[K], Change[V]])
	emitOnCommit := !o.emitEach && !t.store.emitEach && !o.emitFinal
	if emitOnCommit || o.emitFinal {
		direct := next
		next = func(r *Record[Windowed[K], Change[V]]) { task.RunIsolated(t.out.node.name, func() { direct(r) }) }
	}
	s := taskSpanCache[K, V](task, t.store)
	*s = spanCache[K, V]{task: task, store: task.Store(t.store.name), keys: keys, values: t.values, layout: layout,
		closeTime:  task.Clock(t.out.node.index, t.out.node.name, t.store.name, grace),
		retention:  t.store.retentionAfterClose() - 1, // the end belongs to a span, so that it is closed a millisecond later than a window
		hasReaders: t.store.hasReaders, committedExpiry: moldau.NoTimestamp,
		emitOnCommit: emitOnCommit, emitFinal: o.emitFinal, sendOldValues: t.store.sendOldValues && !o.emitFinal,
		dropped: task.DropCounters(t.out.node.name),
		forward: func(k Windowed[K], c Change[V], ts moldau.Timestamp) {
			*out = Record[Windowed[K], Change[V]]{Key: k, Value: c, Timestamp: ts}
			next(out)
		}}
	return s
}

// register has the spans committed with the task, and reads those that the store has.
func (s *spanCache[K, V]) register(task *run.Task, n *node) {
	s.expiry = openExpiryIndex(s.store, s.closedLimit())
	task.RegisterCache(n.index, s.store, s)
	if s.emitFinal {
		s.closeTime.OnAdvance(s.emitClosed)
	}
	if err := s.preload(); err != nil {
		task.Fail(n.name, err)
	}
}

// closedLimit sorts before the dues of spans that are not closed.
func (s *spanCache[K, V]) closedLimit() string {
	return expiryPrefix(s.closeTime.Now() - s.layout.endOffset)
}

// preload reads the rows of the store if they are few, so that no others have to be looked for.
func (s *spanCache[K, V]) preload() error {
	s.index = make(map[string]*keySpans[K, V])
	limit := s.store.CacheBytes() / 2
	err := s.store.Each(nil, nil, func(key, value []byte, ts moldau.Timestamp) (_ bool, err error) {
		inner := key[:len(key)-s.layout.size]
		ks := s.index[string(inner)]
		if ks == nil {
			ks = s.newKeySpans(string(inner))
			if ks.key, err = s.keys.Decode(inner); err != nil {
				return false, err
			}
			s.addKey(ks)
		}
		err = s.addStored(ks, key, value, ts)
		return s.memBytes <= limit, err
	})
	if err != nil || s.memBytes <= limit {
		return err
	}
	clear(s.index) // a key may have more than was read
	s.ring, s.memBytes = nil, 0
	s.uncachedSegments, err = s.store.Segments()
	return err
}

// addStored adds a row of the store to those of its key. Mostly it is the last, but sessions of a processor may lie within one another.
func (s *spanCache[K, V]) addStored(ks *keySpans[K, V], key, value []byte, time moldau.Timestamp) (err error) {
	sp := &span[K, V]{owner: ks, time: time, emitted: true}
	sp.start, sp.end, sp.seq = s.layout.parse(key[len(key)-s.layout.size:])
	sp.stored.start, sp.stored.end, sp.stored.exists = sp.start, sp.end, true
	if sp.value, err = s.values.Decode(value); err != nil {
		err = s.store.DecodeError(err)
	}
	ks.list = slices.Insert(ks.list, ks.search(sp.start+1), sp)
	s.updateSize(sp, len(value))
	return err
}

func (s *spanCache[K, V]) newKeySpans(key string) *keySpans[K, V] {
	return &keySpans[K, V]{rawKey: key, ringIndex: -1}
}

// addKey puts a key into memory.
func (s *spanCache[K, V]) addKey(ks *keySpans[K, V]) {
	ks.ringIndex = len(s.ring)
	s.ring = append(s.ring, ks)
	s.index[ks.rawKey] = ks
	s.memBytes += int(unsafe.Sizeof(*ks)) + 2*len(ks.rawKey) + indexOverhead
}

// evictKey takes a key out of memory.
func (s *spanCache[K, V]) evictKey(ks *keySpans[K, V]) {
	for _, sp := range ks.list {
		s.releaseSize(sp)
	}
	last := s.ring[len(s.ring)-1]
	s.ring[ks.ringIndex], last.ringIndex = last, ks.ringIndex
	s.ring[len(s.ring)-1] = nil
	s.ring = s.ring[:len(s.ring)-1]
	delete(s.index, ks.rawKey)
	s.memBytes -= int(unsafe.Sizeof(*ks)) + 2*len(ks.rawKey) + indexOverhead
}

// updateSize counts a span with a value of so many bytes.
func (s *spanCache[K, V]) updateSize(sp *span[K, V], valueSize int) {
	size := int32(int(unsafe.Sizeof(*sp)) + 8 + valueSize)
	s.memBytes += int(size - sp.size)
	sp.size = size
}

func (s *spanCache[K, V]) releaseSize(sp *span[K, V]) {
	s.memBytes -= int(sp.size)
	sp.size = 0
}

// expiredBefore is the time before which spans end that nobody reads any more.
func (s *spanCache[K, V]) expiredBefore() moldau.Timestamp {
	if s.hasReaders {
		return s.committedExpiry
	}
	return s.closeTime.Now() - s.retention
}

// visibleFrom is the time before which spans end that others do not find. What comes to them with a commit is of all the time since the last one, and finds
// what was there then.
func (s *spanCache[K, V]) visibleFrom() moldau.Timestamp {
	if s.hasReaders && s.task.EmittingBuffered() {
		return s.committedExpiry
	}
	return s.closeTime.Now() - s.retention
}

// dropExpired lets go of what is over of a key.
func (s *spanCache[K, V]) dropExpired(ks *keySpans[K, V]) {
	n, limit := 0, s.expiredBefore()
	for ; n < len(ks.list) && ks.list[n].end < limit; n++ {
		s.releaseSize(ks.list[n])
	}
	ks.list = slices.Delete(ks.list, 0, n)
}

// spansFor are the spans of a key that are not over.
func (s *spanCache[K, V]) spansFor(key K) (ks *keySpans[K, V], err error) {
	if s.key, err = s.keys.Append(s.key[:0], key); err != nil {
		return nil, err
	}
	if ks = s.index[string(s.key)]; ks == nil {
		ks = s.newKeySpans(string(s.key))
		ks.key = key
		if err := s.load(ks); err != nil {
			return nil, err
		}
		s.addKey(ks)
	}
	ks.referenced = true
	s.dropExpired(ks)
	return ks, nil
}

// lookupRaw is of for a key whose bytes are known. It may be nil where there is nothing.
func (s *spanCache[K, V]) lookupRaw(rawKey string, key K) (ks *keySpans[K, V], err error) {
	if ks = s.index[rawKey]; ks == nil && len(s.uncachedSegments) > 0 {
		return s.spansFor(key)
	} else if ks != nil {
		ks.referenced = true
		s.dropExpired(ks)
	}
	return ks, nil
}

// load reads the rows of a key.
func (s *spanCache[K, V]) load(ks *keySpans[K, V]) error {
	for _, segment := range s.uncachedSegments {
		err := s.store.ScanKey(segment, []byte(ks.rawKey), func(key, value []byte, ts moldau.Timestamp) (bool, error) {
			return true, s.addStored(ks, key, value, ts)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// search is the index of the first span that starts at a time or later.
func (ks *keySpans[K, V]) search(start moldau.Timestamp) int {
	i, _ := slices.BinarySearchFunc(ks.list, start, func(sp *span[K, V], start moldau.Timestamp) int { return cmp.Compare(sp.start, start) })
	return i
}

func (s *spanCache[K, V]) insert(ks *keySpans[K, V], sp *span[K, V]) {
	sp.owner = ks
	ks.list = slices.Insert(ks.list, ks.search(sp.start+1), sp)
	s.updateSize(sp, s.avgValueSize)
	if s.memBytes > 2*s.store.CacheBytes() {
		s.store.RequestCommit() // only a commit lets go of what has changed
	}
}

// saveOldValue keeps what a span was, for the change that is sent on. It comes before functions, which may change a value in place.
func (s *spanCache[K, V]) saveOldValue(sp *span[K, V]) {
	if s.sendOldValues && sp.emitted && !sp.old.ok {
		sp.old = deepCopy(s.values, sp.value)
	}
}

// markDirty is told of a span before it is changed.
func (s *spanCache[K, V]) markDirty(sp *span[K, V]) {
	s.saveOldValue(sp)
	if !sp.dirty {
		sp.dirty = true
		s.dirty = append(s.dirty, sp)
	}
}

// trackResize is told of a span before it gets other times, or becomes a part of one that has them.
func (s *spanCache[K, V]) trackResize(sp *span[K, V], start, end moldau.Timestamp) {
	if s.emitOnCommit && s.sendOldValues && sp.emitted && !sp.isSuperseded() && (sp.start != start || sp.end != end) {
		sp.owner.resized = append(sp.owner.resized, sp)
	}
}

// scheduleFinalEmit has a final span sent on when it is closed. It is told of each that is new, or has other times.
func (s *spanCache[K, V]) scheduleFinalEmit(sp *span[K, V]) {
	if s.emitFinal {
		s.expiry.add(string(s.layout.append(nil, sp.start, sp.end, sp.seq)) + sp.owner.rawKey)
	}
}

// emitSpan sends on that a span is as it is now.
func (s *spanCache[K, V]) emitSpan(sp *span[K, V]) {
	ts := sp.end
	if s.layout.timestamped {
		ts = sp.time
	}
	change := Change[V]{New: Some(sp.value), Old: sp.old}
	sp.emitted, sp.old = true, None[V]() // first, since whoever gets the change may look for the span
	s.forward(Windowed[K]{sp.owner.key, sp.start, sp.end}, change, ts)
}

// emitTombstone sends on that there is nothing more from start to end.
func (s *spanCache[K, V]) emitTombstone(sp *span[K, V], start, end moldau.Timestamp) {
	change := Change[V]{Old: sp.old}
	sp.emitted, sp.old = false, None[V]()
	s.forward(Windowed[K]{sp.owner.key, start, end}, change, end)
}

// emitClosed sends on the final spans that are closed, in the order of their ends and keys. It comes before anything is made of the record that has
// closed them.
func (s *spanCache[K, V]) emitClosed() error {
	if !s.emitFinal {
		return nil
	}
	for limit := s.closedLimit(); ; {
		expiryKey, ok, err := s.expiry.popBefore(limit)
		if err != nil || !ok {
			return err
		}
		if expiryKey == s.lastExpired {
			continue
		}
		s.lastExpired = expiryKey
		start, end, _ := s.layout.parse([]byte(expiryKey[:s.layout.size]))
		ks := s.index[expiryKey[s.layout.size:]]
		if ks == nil { // it is not worth a place any more
			ks = s.newKeySpans(expiryKey[s.layout.size:])
			if ks.key, err = s.keys.Decode([]byte(ks.rawKey)); err != nil {
				return err
			}
			if err := s.load(ks); err != nil {
				return err
			}
		}
		if i := ks.search(start); i < len(ks.list) && ks.list[i].start == start && ks.list[i].end == end {
			s.emitSpan(ks.list[i])
		}
		if ks.ringIndex < 0 {
			for _, sp := range ks.list {
				s.releaseSize(sp)
			}
		}
	}
}

// isSuperseded reports whether the row in the store is to go.
func (sp *span[K, V]) isSuperseded() bool {
	return sp.removed || sp.stored.start != sp.start || sp.stored.end != sp.end
}

// Emit sends on what has changed since the last commit: of spans that have moved, that they are no longer where they were.
func (s *spanCache[K, V]) Emit() {
	if !s.emitOnCommit {
		return
	}
	for _, sp := range s.dirty {
		if sp.emitted && sp.isSuperseded() {
			sp.owner.resized = slices.DeleteFunc(sp.owner.resized, func(other *span[K, V]) bool { return other == sp })
			s.emitTombstone(sp, sp.stored.start, sp.stored.end)
		}
		if !sp.removed {
			s.emitSpan(sp)
		}
	}
}

func (s *spanCache[K, V]) Save() (err error) {
	written, valueBytes := 0, 0
	if s.emitFinal {
		s.expiry.Save()
	}
	for _, sp := range s.dirty {
		if sp.stored.exists && sp.isSuperseded() {
			s.key = s.layout.append(append(s.key[:0], sp.owner.rawKey...), sp.stored.start, sp.stored.end, sp.seq)
			s.store.Delete(s.key, sp.time)
		}
		if sp.removed {
			continue
		}
		if s.value, err = s.values.Append(s.value[:0], sp.value); err != nil {
			return serializeError(sp.owner.rawKey, err)
		}
		if sp.size > 0 {
			s.updateSize(sp, len(s.value))
		}
		written, valueBytes = written+1, valueBytes+len(s.value)
		s.key = s.layout.append(append(s.key[:0], sp.owner.rawKey...), sp.start, sp.end, sp.seq)
		s.store.Set(s.key, s.value, sp.time)
	}
	if written > 0 {
		s.avgValueSize = valueBytes / written
	}
	s.committedExpiry = s.closeTime.Now() - s.retention
	first := s.store.ExpireSegments(s.expiredBefore() - s.layout.endOffset)
	s.uncachedSegments = slices.DeleteFunc(s.uncachedSegments, func(segment run.Segment) bool { return segment < first })
	return nil
}

func (s *spanCache[K, V]) Committed() {
	for _, sp := range s.dirty {
		sp.stored.start, sp.stored.end, sp.stored.exists = sp.start, sp.end, true
		sp.dirty = false
	}
	// Where a key leaves, one that has just come takes its place in the ring, and is gone over too: with two for each change, as many could come as
	// leave, and no more would ever be let go.
	s.sweep(3*len(s.dirty) + 1)
	clear(s.dirty)
	s.dirty = s.dirty[:0]
	if s.emitFinal {
		s.expiry.Committed()
	}
}

// sweep goes over some keys and lets go of what is over, and over as many as it takes until what is left is within the bound, or in use.
func (s *spanCache[K, V]) sweep(minSteps int) {
	maxSize := s.store.CacheBytes()
	for maxSteps := 2 * len(s.ring); len(s.ring) > 0 && (minSteps > 0 || s.memBytes > maxSize && maxSteps > 0); minSteps, maxSteps = minSteps-1, maxSteps-1 {
		s.clockHand %= len(s.ring)
		ks := s.ring[s.clockHand]
		s.dropExpired(ks)
		switch {
		case len(ks.list) == 0 && len(s.uncachedSegments) == 0: // nothing is read again if the key comes back
			s.evictKey(ks)
		case ks.referenced:
			ks.referenced = false
			s.clockHand++
		case len(ks.list) == 0:
			s.evictKey(ks)
		case s.memBytes > maxSize:
			for _, sp := range ks.list {
				s.markUncached(s.store.Segment(sp.end - s.layout.endOffset))
			}
			s.evictKey(ks)
		default:
			s.clockHand++
		}
	}
}

// markUncached notes that a segment has rows that are not in memory.
func (s *spanCache[K, V]) markUncached(segment run.Segment) {
	if i, found := slices.BinarySearch(s.uncachedSegments, segment); !found {
		s.uncachedSegments = slices.Insert(s.uncachedSegments, i, segment)
	}
}
