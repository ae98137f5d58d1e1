package streams

import (
	"slices"
	"unsafe"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// spanCache is a task's write-back cache over a store of spans. A span is a window whose bounds
// depend on a key's records: a session, a sliding window, or a buffered join record.
//
// The spans of a key are cached together, in time order. When the cache is full, keys that were not
// used recently are evicted after a commit, and reloaded as far as they are needed (ST-P2, ST-P9).
//
// The store is divided by time into segments, and expires a whole segment at once.
type spanCache[K, V any] struct {
	task      *taskrunner.Task
	store     *taskrunner.Store
	keys      serde.Serde[K]
	values    serde.Serde[V]
	copyValue func(V) V // nil in the buffer of a join, whose values are never modified
	layout    spanLayout

	// When spans close and expire.
	closeTime       *taskrunner.Clock // event time minus grace; spans that end earlier are closed
	retention       moldau.Timestamp  // how long closed spans remain readable
	hasReaders      bool              // joins or processors read the store
	committedExpiry moldau.Timestamp  // spans that end earlier had expired at the last commit
	expiry          expiryIndex       // with emitFinal, the spans that are not emitted yet, by end
	lastExpired     string            // last key popped from expiry, to skip duplicates

	// What is sent downstream.
	replacedTime  *moldau.Timestamp // see taskReplacedTime; nil unless it holds a table
	forward       func(Windowed[K], Change[V], moldau.Timestamp, []Header)
	headers       updateHeaders[*span[K, V]]
	emitOnCommit  bool // each commit emits the spans that have changed
	emitFinal     bool // each span is emitted once, when it closes
	sendOldValues bool // a downstream operator needs old values
	dropped       *taskrunner.DropCounters

	// The cached keys. index and ring have the same keys, and ring[ks.ringIndex] is ks. Keys are
	// evicted only after a commit, so a dirty span is always in memory.
	index            map[string]*keySpans[K, V] // by serialized key
	ring             []*keySpans[K, V]          // for CLOCK eviction
	clockHand        int                        // the index in ring of the next candidate for eviction
	dirty            []*span[K, V]              // in order of first modification
	uncachedSegments []taskrunner.Segment       // time slices of the store that may hold uncached spans, ascending
	memBytes         int                        // estimated bytes in memory
	avgValueSize     int                        // in bytes, as of the last commit

	key   []byte // scratch
	value []byte // scratch
}

// keySpans holds the cached spans of one key.
type keySpans[K, V any] struct {
	spanList[K, V]
	rawKey     string
	key        K
	unloaded   []timeRange   // spans that end in these ranges may be in the store only; ascending
	resized    []*span[K, V] // spans that were emitted with other bounds, until the commit
	ringIndex  int           // -1 until it is added to the cache; meaningless after its eviction
	referenced bool          // CLOCK reference bit
}

// span is one window of a key, with its value.
type span[K, V any] struct {
	owner      *keySpans[K, V]
	start, end moldau.Timestamp
	seq        uint32 // distinguishes spans with the same key and time
	size       int32  // contribution to the cache size; 0 once released
	value      V
	time       moldau.Timestamp // timestamp of the store entry
	removed    bool             // deleted, or merged into another span
	dirty      bool             // changed since the last commit
	emitted    bool             // emitted downstream and not retracted
	old        Opt[V]           // last emitted value, if saved
	stored     struct {
		start, end moldau.Timestamp
		exists     bool
	} // the store entry as of the last commit
}

// spanLayout describes the suffix that encodes a span's bounds after the key in a store. The first
// eight bytes of the suffix are the timestamp that places the entry in time.
type spanLayout struct {
	suffixSize   int // in bytes
	append       func(dst []byte, start, end moldau.Timestamp, seq uint32) []byte
	parse        func(b []byte) (start, end moldau.Timestamp, seq uint32)
	isTimeWindow bool             // not a session: its start determines its end, and it has a timestamp of its own
	endOffset    moldau.Timestamp // from the suffix's leading timestamp to the span's end
}

// appendExpiryKey appends the key of a store entry in the expiry index: its suffix, then its key.
// The index thus has the spans in order of their ends.
func (l spanLayout) appendExpiryKey(dst, key, _ []byte) []byte {
	inner := max(0, len(key)-l.suffixSize)
	return append(append(dst, key[inner:]...), key[:inner]...)
}

// entryTime returns the event time of a store entry whose timestamp is at. The highest one restores
// the operator's event time if the offset metadata, in which that is committed, has expired or was
// erased.
func (l spanLayout) entryTime(key, _ []byte, at moldau.Timestamp) moldau.Timestamp {
	if l.isTimeWindow {
		return at
	}
	_, end, _ := l.parse(key[len(key)-l.suffixSize:])
	return end
}

// openSpanCache initializes the span cache of table t in task and opens its downstream operators. A
// span closes grace after its end.
func openSpanCache[K, V any](
	task *taskrunner.Task,
	t Table[Windowed[K], V],
	keys serde.Serde[K],
	layout spanLayout,
	grace moldau.Timestamp,
	o *options,
) *spanCache[K, V] {
	next := t.out.open(task)
	out := new(Record[Windowed[K], Change[V]])
	emitOnCommit := !o.emitEach && !t.store.emitEach && !o.emitFinal
	if emitOnCommit || o.emitFinal {
		// An update that is emitted later is unrelated to the current record. RunIsolated keeps its
		// failure from failing that record.
		direct := next
		next = func(r *Record[Windowed[K], Change[V]]) { task.RunIsolated(t.out.node.name, func() { direct(r) }) }
	}
	s := taskSpanCache[K, V](task, t.store)
	store := task.Store(t.store.name)
	*s = spanCache[K, V]{
		task:      task,
		store:     store,
		keys:      bindForStoreKeys(store, keys),
		values:    bindForStoreValues(store, *t.values),
		layout:    layout,
		copyValue: copier[V](),
		closeTime: task.Clock(t.out.node.name, t.store.name, grace),
		// A span's end is inclusive, so it closes 1 ms later than a fixed window. To be kept
		// equally long in total, it is kept 1 ms less after its close.
		retention:       t.store.retentionAfterClose() - 1,
		hasReaders:      t.store.hasReaders,
		committedExpiry: moldau.NoTimestamp,
		emitOnCommit:    emitOnCommit,
		emitFinal:       o.emitFinal,
		sendOldValues:   t.store.sendOldValues && !o.emitFinal,
		dropped:         task.DropCounters(t.out.node.name),
		replacedTime:    taskReplacedTime(task, t.store),
		forward: func(k Windowed[K], c Change[V], ts moldau.Timestamp, headers []Header) {
			*out = Record[Windowed[K], Change[V]]{Key: k, Value: c, Timestamp: ts, Headers: headers}
			next(out)
		},
	}
	task.RecoverClock(s.closeTime, store, layout.entryTime)
	return s
}

// register enrolls the cache in the task's commits and preloads it.
func (s *spanCache[K, V]) register(task *taskrunner.Task, n *node) {
	s.expiry = openExpiryIndex(s.store, s.closedLimit())
	task.RegisterCache(n.index, s.store, s)
	if s.emitFinal {
		s.closeTime.OnAdvance(s.emitClosed)
	}
	if err := s.preload(); err != nil {
		task.Fail(n.name, err)
	}
}

// closedLimit returns the exclusive upper bound of the expiry keys of closed spans.
func (s *spanCache[K, V]) closedLimit() string {
	return expiryPrefix(s.closeTime.Now() - s.layout.endOffset)
}

// preload loads the whole store if it fits in half of the cache, so that misses need no store
// lookup. Otherwise the cache starts empty.
func (s *spanCache[K, V]) preload() error {
	s.index = make(map[string]*keySpans[K, V])
	limit := s.store.CacheBytes() / 2
	var low, high []byte // no bounds
	err := s.store.Each(low, high, func(key, value []byte, ts moldau.Timestamp) (_ bool, err error) {
		inner := key[:len(key)-s.layout.suffixSize]
		ks := s.index[string(inner)]
		if ks == nil {
			ks = s.newKeySpans(string(inner))
			if ks.key, err = s.keys.Decode(inner); err != nil {
				return false, err
			}
			s.addKey(ks)
		}
		sp, err := s.decodeSpan(ks, key, value, ts)
		if err != nil {
			return false, err
		}
		s.memBytes += int(sp.size)
		ks.insert(sp)
		return s.memBytes <= limit, nil
	})
	if err != nil {
		return err
	}
	if s.memBytes <= limit {
		return nil
	}
	clear(s.index) // the loaded keys may be incomplete
	s.ring = nil
	s.memBytes = 0
	s.uncachedSegments, err = s.store.Segments()
	return err
}

// newKeySpans returns a key of which nothing is loaded yet.
func (s *spanCache[K, V]) newKeySpans(key string) *keySpans[K, V] {
	ks := &keySpans[K, V]{rawKey: key, ringIndex: -1}
	if len(s.uncachedSegments) > 0 {
		ks.unloaded = []timeRange{{earliestEnd, latestEnd + 1}} // all times
	}
	return ks
}

// size estimates the memory of ks without its spans. It holds the key both serialized and decoded.
func (ks *keySpans[K, V]) size() int {
	return int(unsafe.Sizeof(*ks)) + 2*len(ks.rawKey) + indexOverhead
}

// addKey adds ks to the cache.
func (s *spanCache[K, V]) addKey(ks *keySpans[K, V]) {
	ks.ringIndex = len(s.ring)
	s.ring = append(s.ring, ks)
	s.index[ks.rawKey] = ks
	s.memBytes += ks.size()
}

// evictKey removes ks from the cache.
func (s *spanCache[K, V]) evictKey(ks *keySpans[K, V]) {
	for _, sp := range ks.list {
		s.releaseSize(sp)
	}
	last := s.ring[len(s.ring)-1]
	s.ring[ks.ringIndex] = last
	last.ringIndex = ks.ringIndex
	s.ring[len(s.ring)-1] = nil
	s.ring = s.ring[:len(s.ring)-1]
	delete(s.index, ks.rawKey)
	s.memBytes -= ks.size()
}

// updateSize recomputes the size of sp for a serialized value of valueSize bytes.
func (s *spanCache[K, V]) updateSize(sp *span[K, V], valueSize int) {
	size := sp.sizeWith(valueSize)
	s.memBytes += int(size - sp.size)
	sp.size = size
}

// sizeWith estimates the memory of sp, in bytes, with a serialized value of valueSize bytes.
func (sp *span[K, V]) sizeWith(valueSize int) int32 {
	const listOverhead = 16 // the pointer to sp, in a list that is half empty
	return int32(int(unsafe.Sizeof(*sp)) + listOverhead + valueSize)
}

func (s *spanCache[K, V]) releaseSize(sp *span[K, V]) {
	s.memBytes -= int(sp.size)
	sp.size = 0
}

// expiredBefore returns a time such that the spans that end before it can be discarded. Readers may
// need those that have expired since the last commit; see visibleFrom. The retention counts from
// the close time, or from an earlier time while joins or processors that read the store are behind
// it.
func (s *spanCache[K, V]) expiredBefore() moldau.Timestamp {
	if s.hasReaders {
		return s.committedExpiry
	}
	return s.closeTime.Retained() - s.retention
}

// visibleFrom returns the earliest end of a span that readers can see. Updates emitted during a
// commit cover the whole commit interval, so their lookups see the spans that were visible at its
// start.
func (s *spanCache[K, V]) visibleFrom() moldau.Timestamp {
	if s.hasReaders && s.task.EmittingBuffered() {
		return s.committedExpiry
	}
	return s.closeTime.Retained() - s.retention
}

// dropExpired removes the expired spans from ks.
func (s *spanCache[K, V]) dropExpired(ks *keySpans[K, V]) {
	n, limit := 0, s.expiredBefore()
	for ; n < len(ks.list) && ks.list[n].end < limit; n++ {
		s.releaseSize(ks.list[n])
	}
	if n > 0 {
		ks.remove(0, n)
	}
}

func (s *spanCache[K, V]) insert(ks *keySpans[K, V], sp *span[K, V]) {
	sp.owner = ks
	ks.insert(sp)
	s.updateSize(sp, s.avgValueSize)
	if s.memBytes > overshootFactor*s.store.CacheBytes() {
		s.store.RequestCommit() // dirty spans can be evicted only after a commit
	}
}

// saveOldValue copies the value of sp for the next emitted change. It must run before user
// functions, which modify the value if the aggregation is InPlace.
func (s *spanCache[K, V]) saveOldValue(sp *span[K, V]) {
	if s.sendOldValues && sp.emitted && !sp.old.ok {
		sp.old = Some(s.copyValue(sp.value))
	}
}

// markDirty must be called before sp is modified.
func (s *spanCache[K, V]) markDirty(sp *span[K, V]) {
	s.saveOldValue(sp)
	if s.replacedTime != nil {
		*s.replacedTime = s.rowTime(sp)
	}
	if !sp.dirty {
		sp.dirty = true
		s.dirty = append(s.dirty, sp)
	}
}

// setHeaders sets the headers of the updates that the commit emits for sp, if it emits any.
func (s *spanCache[K, V]) setHeaders(sp *span[K, V], headers []Header) {
	if !s.emitOnCommit || s.headers.isUnaffectedBy(headers) {
		return
	}
	s.memBytes += s.headers.set(sp, headers)
	if s.memBytes > overshootFactor*s.store.CacheBytes() {
		s.store.RequestCommit()
	}
}

// trackResize must be called before sp gets the bounds start and end, or is merged into a span with
// those bounds. It lets joins find sp by its old bounds until the commit.
func (s *spanCache[K, V]) trackResize(sp *span[K, V], start, end moldau.Timestamp) {
	emitsOldValuesAtCommit := s.emitOnCommit && s.sendOldValues
	boundsChange := sp.start != start || sp.end != end
	if emitsOldValuesAtCommit && boundsChange && sp.emitted && !sp.isSuperseded() {
		sp.owner.resized = append(sp.owner.resized, sp)
	}
}

// scheduleFinalEmit arranges for sp to be emitted when it closes, if EmitFinal is set. It must be
// called for every span that is new or has new bounds.
func (s *spanCache[K, V]) scheduleFinalEmit(sp *span[K, V]) {
	if s.emitFinal {
		s.expiry.add(string(s.layout.append(nil, sp.start, sp.end, sp.seq)) + sp.owner.rawKey)
	}
}

// rowTime returns the timestamp that sp has as a row of its table.
func (s *spanCache[K, V]) rowTime(sp *span[K, V]) moldau.Timestamp {
	if s.layout.isTimeWindow {
		return sp.time
	}
	return sp.end
}

// emitSpan emits the current value of sp.
func (s *spanCache[K, V]) emitSpan(sp *span[K, V], headers []Header) {
	ts := s.rowTime(sp)
	change := Change[V]{New: Some(sp.value), Old: sp.old}
	// The span is updated before it is forwarded, because the receiver may look it up.
	sp.emitted = true
	sp.old = None[V]()
	if s.emitOnCommit || s.emitFinal {
		s.store.NameRow(sp.owner.rawKey) // so that a downstream failure can name the key
	}
	s.forward(newWindowed(sp.owner.key, sp.start, sp.end), change, ts, headers)
}

// emitTombstone retracts the window of sp that had the bounds start and end.
func (s *spanCache[K, V]) emitTombstone(sp *span[K, V], start, end moldau.Timestamp, headers []Header) {
	change := Change[V]{Old: sp.old}
	sp.emitted = false
	sp.old = None[V]()
	if s.emitOnCommit {
		s.store.NameRow(sp.owner.rawKey) // so that a downstream failure can name the key
	}
	s.forward(newWindowed(sp.owner.key, start, end), change, end, headers)
}

// emitClosed emits the spans that have closed, ordered by end and key, if EmitFinal is set. It must
// run before the record that closed them is aggregated.
func (s *spanCache[K, V]) emitClosed() error {
	if !s.emitFinal {
		return nil
	}
	for limit := s.closedLimit(); ; {
		expiryKey, ok, err := s.expiry.popBefore(limit)
		if err != nil {
			return err
		}
		if !ok {
			return nil
		}
		if expiryKey == s.lastExpired {
			continue
		}
		s.lastExpired = expiryKey
		start, end, _ := s.layout.parse([]byte(expiryKey[:s.layout.suffixSize]))
		ks := s.index[expiryKey[s.layout.suffixSize:]]
		if ks == nil { // load the key temporarily, without caching it
			ks = s.newKeySpans(expiryKey[s.layout.suffixSize:])
			if ks.key, err = s.keys.Decode([]byte(ks.rawKey)); err != nil {
				return err
			}
		}
		if err := s.load(ks, end, end, 0 /* readAhead */); err != nil {
			return err
		}
		if i := ks.search(start); i < len(ks.list) && ks.list[i].start == start && ks.list[i].end == end {
			s.emitSpan(ks.list[i], nil /* headers */)
		}
		if ks.ringIndex < 0 {
			for _, sp := range ks.list {
				s.releaseSize(sp)
			}
		}
	}
}

// isSuperseded reports whether the span's committed store entry must be deleted because the span
// was removed or has new bounds.
func (sp *span[K, V]) isSuperseded() bool {
	return sp.removed || sp.stored.start != sp.start || sp.stored.end != sp.end
}

// Emit is the first step of a commit. It emits the spans modified since the last commit, with a
// tombstone for the old bounds of each superseded one.
func (s *spanCache[K, V]) Emit() {
	if !s.emitOnCommit {
		return
	}
	for _, sp := range s.dirty {
		headers := s.headers.get(sp)
		if sp.emitted && sp.isSuperseded() {
			sp.owner.resized = slices.DeleteFunc(sp.owner.resized, func(other *span[K, V]) bool { return other == sp })
			s.emitTombstone(sp, sp.stored.start, sp.stored.end, headers)
		}
		if !sp.removed {
			s.emitSpan(sp, headers)
		}
	}
}

// Save is the second step of a commit. It writes the modified spans and deletes the expired
// segments.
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
		if sp.size > 0 { // otherwise it has expired and left the cache
			s.updateSize(sp, len(s.value))
		}
		written++
		valueBytes += len(s.value)
		s.key = s.layout.append(append(s.key[:0], sp.owner.rawKey...), sp.start, sp.end, sp.seq)
		s.store.Set(s.key, s.value, sp.time)
	}
	if written > 0 {
		s.avgValueSize = valueBytes / written
	}
	s.committedExpiry = s.closeTime.Retained() - s.retention
	// first is the oldest segment that the store keeps.
	first := s.store.ExpireSegments(s.expiredBefore() - s.layout.endOffset)
	s.uncachedSegments = slices.DeleteFunc(s.uncachedSegments, func(segment taskrunner.Segment) bool {
		return segment < first
	})
	return nil
}

// Committed is the last step of a commit. The saved spans are now clean, and can be evicted.
func (s *spanCache[K, V]) Committed() {
	for _, sp := range s.dirty {
		sp.stored.start = sp.start
		sp.stored.end = sp.end
		sp.stored.exists = true
		sp.dirty = false
	}
	s.memBytes -= s.headers.reset()
	// Sweep three keys per modified span. Evicting a key takes up to two steps, and a third goes to
	// the key that is moved into its place in the ring. With fewer steps, keys could be added as
	// fast as they are evicted, and the cache would never shrink.
	s.sweep(3*len(s.dirty) + 1)
	clear(s.dirty)
	s.dirty = s.dirty[:0]
	if s.emitFinal {
		s.expiry.Committed()
	}
}

// CachedBytes implements taskrunner.StoreCache.
func (s *spanCache[K, V]) CachedBytes() int { return s.memBytes + s.expiry.size }

// sweep advances the CLOCK hand by at least minSteps keys and drops their expired spans. It
// continues, evicting unreferenced keys, until the cache fits its limit or the hand has gone around
// twice.
func (s *spanCache[K, V]) sweep(minSteps int) {
	maxSize := s.store.CacheBytes()
	maxSteps := 2 * len(s.ring)
	for step := 0; len(s.ring) > 0; step++ {
		keepsEvicting := s.memBytes > maxSize && step < maxSteps
		if step >= minSteps && !keepsEvicting {
			return
		}
		s.clockHand %= len(s.ring)
		ks := s.ring[s.clockHand]
		s.dropExpired(ks)
		switch {
		case len(ks.list) == 0 && len(s.uncachedSegments) == 0: // the key would not need reloading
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

// markUncached records that segment holds spans that are not in memory.
func (s *spanCache[K, V]) markUncached(segment taskrunner.Segment) {
	if i, found := slices.BinarySearch(s.uncachedSegments, segment); !found {
		s.uncachedSegments = slices.Insert(s.uncachedSegments, i, segment)
	}
}
