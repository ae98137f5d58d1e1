package streams

import (
	"errors"
	"iter"
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// Suppress buffers the updates of each key until stream time has advanced by d since the first one,
// and then emits the latest. With MaxRecords, the oldest keys are emitted early when the buffer is
// full (ST-56).
//
// Joins and processors that read the result see the rows as they were last emitted. This needs an
// additional store if the reader also receives t's updates by another path, or if t derives from a
// self-join. A windowed table cannot have that store, so Build rejects reading it in those cases,
// and after EmitFinal.
//
// Unlike in Kafka Streams, a stream-table join or a processor also sees a buffered row whose time limit
// its own timestamp has reached. If the result has such a reader, an update at or after the limit
// starts the next one, instead of being emitted at once.
func (t Table[K, V]) Suppress(d time.Duration, opts ...SuppressOption) Table[K, V] {
	return suppress(t, milliseconds(d), milliseconds(d), nil /* windowEnd */, parseOptions(opts))
}

// SuppressUntilWindowCloses buffers the updates of each window and emits the row once, when the
// window closes. EmitFinal does the same without a second store. A row that was deleted before its
// window closed is never emitted. Updates and deletions that arrive after the close, from an
// upstream join or Suppress, are emitted immediately. See Table.Suppress for how readers see the
// result (ST-55), and EmitEarly for results before the close.
//
// A stream-table join or a processor that reads the result sees a window if the timestamp of its
// own record has passed the window's close, even if the watermark has not. Build rejects such a
// reader if an operator before it holds records back, as a left join or EmitFinal does.
func SuppressUntilWindowCloses[K, V any](t Table[Windowed[K], V], opts ...SuppressWindowsOption) Table[Windowed[K], V] {
	o := parseOptions(opts)
	grace, open := t.out.node.upstreamGrace() // open is how long a window stays open
	if grace < 0 {
		t.b.addError("SuppressUntilWindowCloses requires windows that close and are aggregated in this " +
			"topology, so that their grace period is known")
		return t
	}
	if interval, ok := o.earlyInterval.Get(); ok && interval < time.Millisecond {
		t.b.addError("early results every %v: the interval must be at least 1ms", interval)
	}
	return suppress(t, grace, open, Windowed[K].end, o)
}

// These values stand in for a grace period.
const (
	noWindows   moldau.Timestamp = -1
	neverCloses moldau.Timestamp = -2 // of Unlimited windows
)

// suppress adds a suppress operator. Each buffered change has a buffer time: windowEnd(key) or, if
// windowEnd is nil, the timestamp of the key's first buffered change. The change is emitted when
// stream time reaches its buffer time plus wait. It is then at most maxOutputDelay old.
func suppress[K, V any](
	t Table[K, V], wait, maxOutputDelay moldau.Timestamp, windowEnd func(K) moldau.Timestamp, o *options,
) Table[K, V] {
	b := t.b
	name := b.generateName("KTABLE-SUPPRESS-")
	storeName := o.name + "-store"
	if o.name == "" {
		storeName = b.generateName("KTABLE-SUPPRESS-STATE-STORE-")
	} else {
		name = o.name
	}
	n := b.addNamedNode(processorNode, name)
	n.maxOutputDelay = maxOutputDelay
	n.learnsExpiryFromTombstones = true
	n.holdsUntilWindowCloses = windowEnd != nil
	n.isSuppression = true
	n.hasMaxRecords = o.maxRecords > 0
	n.emitsEarly = o.earlyInterval.ok
	spec := &storeSpec{
		name:            storeName,
		changelog:       !o.loggingDisabled,
		suppression:     n,
		appendExpiryKey: appendSuppressExpiryKey,
		headers:         []Header{{Key: []byte("v"), Value: []byte{suppressFormatVersion}}}, // as in Kafka Streams
	}
	b.addStore(n, spec)
	keys := requireSerde(b, t.keys, "keys")
	values := requireSerde(b, *t.values, "values")
	to := newTable(b, n, keys, values, &storeSpec{
		name:        name + "-STATE-STORE",
		changelog:   !o.loggingDisabled,
		timestamped: true,
	})
	to.supplier = suppressedSupplier(t, to, spec)
	t.enableOldValues(true /* force */) // even if t needs a store for that
	// A downstream operator can ask a table to add old values to its changes, or to emit each update
	// at once instead of caching it. A suppression always does the first, and never the second.
	to.enableParentOldValues = func(bool) bool { return true }
	to.enableParentEmitEach = func() {}
	t.out.addChild(n, func(task *taskrunner.Task) func(*Record[K, Change[V]]) {
		s := taskSuppressBuffer[K, V](task, spec)
		store := task.Store(storeName)
		*s = suppressBuffer[K, V]{
			cache:          newEntryCache(store, keys, suppressedRecordSerde{}, false /* trackOldValues */),
			expiry:         openExpiryIndex(store, "" /* from */),
			values:         bindForStoreValues(store, values),
			wait:           wait,
			windowEnd:      windowEnd,
			mayReorder:     windowEnd != nil && t.out.node.mayReorderWindows(),
			exactOldValues: t.hasExactOldValues(),
			isLookedUp:     n.isBufferLookedUp,
			maxRecords:     o.maxRecords,
			streamTime:     task.Clock(n.name, storeName, 0 /* lag */),
			readTime:       taskReadTime(task),
			dueTime:        taskDueTime(task),
			order:          taskSuppressionOrder(task, spec),
			task:           task,
			node:           n.name,
			next:           to.openForwarder(task, false /* skipNoOps */),
		}
		if s.order != nil {
			s.order.expiry = &s.expiry
			s.order.clock = s.streamTime
			s.order.useReplacedRows(spec, openReplacedRows(task, spec, &s.cache, suppressedRecordSerde{}))
		}
		if interval, ok := o.earlyInterval.Get(); ok {
			// EmitEarly also emits open windows at each interval. The buffer time is then the time
			// at which a change is due, which already includes the grace period.
			s.early = earlyResults{interval: milliseconds(interval), grace: wait}
			s.wait = 0
		}
		task.RegisterCache(n.index, s.cache.store, s)
		if err := s.preload(); err != nil {
			task.Fail(n.name, err)
		}
		task.RecoverClock(s.streamTime, store, suppressedEntryTime)
		if err := s.adoptInterval(); err != nil {
			task.Fail(n.name, err)
		}
		// The clock can also advance without a record.
		s.streamTime.OnAdvance(s.emitExpired)
		return func(r *Record[K, Change[V]]) {
			if err := s.process(r); err != nil {
				task.Fail(n.name, err)
			}
		}
	})
	return to
}

// suppressedSupplier returns the readerSupplier, which tells joins and processors how to read a
// table. The table is to, the result of suppressing t in the store buffer.
//
// A reader sees the rows of t, except that a buffered key has its prior value, the one last
// emitted. That is correct only if each change of t is buffered before a reader can see it in t.
// Otherwise to gets a store of its own, with the rows that it has emitted.
func suppressedSupplier[K, V any](t, to Table[K, V], buffer *storeSpec) *readerSupplier[K, V] {
	parent := t.valueGetterSupplier()
	buffer.onConnectReader = func(readerNode *node) {
		// A reader can see an update of t before t has emitted it if t stores windows until they are
		// final, or if t is a join whose sides change before the update reaches it (readsAhead). The
		// latter happens if both sides derive from one table.
		showsUnemitted := parent.emitFinal || parent.readsAhead
		receivesByOtherPath := shareUpstreamTable(readerNode, t.out.node, to.out.node)
		mayReadUnbuffered := showsUnemitted || receivesByOtherPath
		switch {
		case !mayReadUnbuffered:
		case parent.windowed: // windows would never expire from a key-value store
			t.b.addError("a suppressed windowed table cannot be read by an operator derived from the same table, or " +
				"after a self-join or EmitFinal: put SuppressUntilWindowCloses after the join and read the " +
				"unsuppressed table, or keep its rows indefinitely with ToStream and ToTable")
		default:
			to.materializeOwnStore()
		}
	}
	return &readerSupplier[K, V]{
		stores:     append([]*storeSpec{buffer}, parent.stores...),
		windowed:   parent.windowed,
		readsAhead: parent.readsAhead,
		emitFinal:  parent.emitFinal,
		prepare:    parent.prepare,
		open: func(task *taskrunner.Task) tableReader[K, V] {
			reader := &suppressedReader[K, V]{
				buffer:   taskSuppressBuffer[K, V](task, buffer),
				parent:   parent.open(task),
				windowed: parent.windowed,
				late:     taskLateReads(task),
			}
			if to.isMaterialized() {
				reader.emitted = to.openCache(task)
			}
			return reader
		},
	}
}

// suppressBuffer holds the suppressed changes of one task.
type suppressBuffer[K, V any] struct {
	cache          entryCache[K, suppressedRecord]
	expiry         expiryIndex // ordered by buffer time, then key
	values         serde.Serde[V]
	wait           moldau.Timestamp
	windowEnd      func(K) moldau.Timestamp // nil to wait from the first change
	early          earlyResults             // from EmitEarly; if set, the buffer time is when a change is due
	hasEarlyRows   bool                     // this or an earlier version of the topology has EmitEarly
	mayReorder     bool                     // updates can arrive after their window closed
	exactOldValues bool                     // no old value means that the row was absent
	isLookedUp     bool                     // lookups see the changes that are due by their timestamps
	maxRecords     int                      // 0 for no limit
	count          int                      // buffered keys; accurate only if maxRecords is set
	streamTime     *taskrunner.Clock        // the watermark of the input changes
	readTime       *moldau.Timestamp        // the timestamp of the task's current lookup
	dueTime        *moldau.Timestamp        // of the change that the task is emitting, or NoTimestamp
	order          *suppressionOrder        // nil unless a time limit is looked up
	task           *taskrunner.Task
	node           string
	next           func(*Record[K, Change[V]])
	out            Record[K, Change[V]]
}

// taskSuppressBuffer returns the task's buffer for store s. The operator initializes it before the
// first record.
func taskSuppressBuffer[K, V any](task *taskrunner.Task, s *storeSpec) *suppressBuffer[K, V] {
	return taskrunner.Once(task, s, func() *suppressBuffer[K, V] { return new(suppressBuffer[K, V]) })
}

// isDueForReader reports whether a buffered change would have been emitted if the watermark were at
// the timestamp of the current lookup. The watermark may be behind that timestamp by an amount that
// depends on timing, so a lookup that went by what has been emitted would not be repeatable.
func (s *suppressBuffer[K, V]) isDueForReader(buffered suppressedRecord) bool {
	return buffered.bufferTime <= *s.readTime-s.wait
}

// suppressedReader reads a suppressed table: the parent's rows, with the prior value for buffered
// keys.
type suppressedReader[K, V any] struct {
	buffer   *suppressBuffer[K, V]
	parent   tableReader[K, V]
	emitted  *entryCache[K, V] // nil unless the table stores the rows that it has emitted
	windowed bool              // the parent's rows are not in serialized key order
	late     *lateReads
}

// get returns the row of key as the suppression has emitted it.
//
// A lookup has a timestamp, which decides whether a window is due or has expired. A join of tables
// has none. It must see exactly the rows that it has received as changes, or its results would
// disagree with each other. That includes expired windows, because the expiry of a window emits no
// change.
func (r *suppressedReader[K, V]) get(key K, which rowValue) (value Opt[V], at moldau.Timestamp, err error) {
	// A join of tables, or a suppression downstream, asks for lastEmittedValue instead.
	isLookup := which == currentValue
	if isLookup && r.isPastRetention(key) { // the parent hides the expired window
		return r.parent.get(key, currentValue)
	}
	if err := r.checkLookup(key, which); err != nil {
		return value, 0, err
	}
	row, err := r.buffer.cache.find(key)
	if err != nil {
		return value, 0, err
	}
	if isLookup && r.buffer.order.coversLookup() {
		replaced, err := r.buffer.order.replaced.firstEndingAfter(row.rawKey, *r.buffer.readTime)
		if err != nil {
			return value, 0, err
		}
		if replaced != nil {
			change := unbox[suppressedRecord](replaced.value)
			value, err = r.buffer.decode(change.prior)
			return value, change.time, err
		}
	}
	if row.present && isLookup && r.buffer.isDueForReader(row.value) {
		value, err = r.buffer.decode(row.value.new)
		return value, row.value.time, err
	}
	if r.emitted != nil {
		return r.emitted.get(key, which)
	}
	if row.present {
		value, err = r.buffer.decode(row.value.prior)
		return value, row.value.time, err
	}
	// Nothing is buffered, so the suppression has passed on the value that the parent emitted last.
	value, at, err = r.parent.get(key, lastEmittedValue)
	lookupMissesWindow := r.windowed && isLookup && !value.ok
	if err == nil && lookupMissesWindow {
		_, _, err = r.parent.get(key, currentValue) // counts the lookup as late if the window is deleted
	}
	return value, at, err
}

// unbuffered returns a reader that has all visible keys which are not in the buffer.
func (r *suppressedReader[K, V]) unbuffered() tableReader[K, V] {
	if r.emitted != nil {
		return r.emitted
	}
	return r.parent
}

func (r *suppressedReader[K, V]) all(yield func(KeyValue[K, V], error) bool) {
	rows := r.withDeletedKeys(r.unbuffered().all, keyRange[K]{})
	r.union(rows, r.buffer.cache.all, false /* reverse */, r.asEmitted(yield))
}

func (r *suppressedReader[K, V]) fetch(key K, from, to moldau.Timestamp, yield func(KeyValue[K, V], error) bool) {
	yieldSortedByStart(func(yield func(KeyValue[K, V], error) bool) {
		r.union(func(yield func(KeyValue[K, V], error) bool) { fetchFromReader(r.parent, key, from, to, yield) },
			func(yield func(KeyValue[K, suppressedRecord], error) bool) { r.buffer.fetch(key, from, to, yield) },
			false /* reverse */, yield)
	}, r.asEmitted(yield))
}

func (r *suppressedReader[K, V]) scanRange(keys keyRange[K], yield func(KeyValue[K, V], error) bool) {
	if r.windowed {
		scanReaderRange(r.parent, keys, yield) // yields the error for windowed tables
		return
	}
	rows := func(yield func(KeyValue[K, V], error) bool) { scanReaderRange(r.unbuffered(), keys, yield) }
	r.union(r.withDeletedKeys(rows, keys),
		func(yield func(KeyValue[K, suppressedRecord], error) bool) {
			r.buffer.cache.scanRange(keys, yield)
		}, keys.reverse, r.asEmitted(yield))
}

// union yields each key of rows and buffered once. A row that was deleted from the parent stays
// visible while its deletion is buffered.
func (r *suppressedReader[K, V]) union(
	rows iter.Seq2[KeyValue[K, V], error],
	buffered iter.Seq2[KeyValue[K, suppressedRecord], error],
	reverse bool,
	yield func(KeyValue[K, V], error) bool,
) {
	// The union is an outer join. Only its keys matter, because asEmitted looks up the values.
	both := joinedReader[K, V, suppressedRecord, V]{r.parent, &r.buffer.cache, func(
		v Opt[V], _ Opt[suppressedRecord],
	) Opt[V] {
		return Some(v.value)
	}}
	if r.windowed {
		both.join(rows, buffered, yield)
		return
	}
	sorted := mergeJoinReader[K, V, suppressedRecord, V]{both, r.buffer.cache.keys}
	sorted.merge(rows, buffered, reverse, yield)
}

// asEmitted wraps yield so that it receives each row's last emitted value.
func (r *suppressedReader[K, V]) asEmitted(yield func(KeyValue[K, V], error) bool) func(KeyValue[K, V], error) bool {
	return func(row KeyValue[K, V], err error) bool {
		var value Opt[V]
		if err == nil {
			value, _, err = r.get(row.Key, currentValue)
		}
		if err == nil && !value.ok {
			return true // the row is absent downstream
		}
		return yield(KeyValue[K, V]{row.Key, value.value}, err)
	}
}

// fetch yields the buffered entries for the windows that windowReader.fetch would yield, in any
// order. Their serialized keys are the inner key followed by the window bounds.
func (s *suppressBuffer[K, V]) fetch(
	key K, from, to moldau.Timestamp, yield func(KeyValue[K, suppressedRecord], error) bool,
) {
	sessions := isSessionSerde(s.cache.keys)
	if !sessions.ok {
		return // not windowed; the parent reader reports the error
	}
	b, err := s.cache.keys.Append(nil, key)
	if err != nil {
		yield(KeyValue[K, suppressedRecord]{}, err)
		return
	}
	size, suffixSize := len(b), timestampBytes // the window start
	if sessions.value {
		suffixSize = sessionLayout.suffixSize
	}
	inner := string(b[:size-suffixSize])
	// expiryPrefix encodes a time. Times are not negative, so their first byte is below 0x80.
	low, high := inner+expiryPrefix(from), inner+"\x80"
	if !sessions.value {
		high = max(low, inner+expiryPrefix(saturate.Add(to, 1)))
	}
	keys := rawRange{low: []byte(low), high: []byte(high)}
	s.cache.scan(keys, func(row KeyValue[K, suppressedRecord], err error) bool {
		if err == nil {
			b, err = s.cache.keys.Append(b[:0], row.Key)
		}
		if err != nil {
			yield(row, err)
			return false
		}
		if len(b) != size { // a longer key with the same prefix
			return true
		}
		return windowStart(row.Key) > to || yield(row, nil)
	})
}

func (s *suppressBuffer[K, V]) preload() (err error) {
	err = s.cache.preload()
	if err != nil {
		return err
	}
	if s.maxRecords == 0 {
		return nil // only the limit needs the count
	}
	return s.cache.store.Each(nil /* low */, nil /* high */, func(_, _ []byte, _ moldau.Timestamp) (bool, error) {
		s.count++
		return true, nil
	})
}

// process replaces the buffered change for r's key, and then emits the changes that have expired or
// exceed the limit.
func (s *suppressBuffer[K, V]) process(r *Record[K, Change[V]]) error {
	if err := checkEventTime(r.Timestamp); err != nil {
		return err
	}
	// A record normally advances stream time to the highest timestamp so far, within the watermark.
	// An update advances it only to its own timestamp. Upstream caches may still hold updates of the
	// windows in between, which would otherwise close before their last update.
	s.streamTime.ObserveUpdate(r.Timestamp)
	old, err := s.encode(r.Value.Old)
	if err != nil {
		return err
	}
	updated, err := s.encode(r.Value.New)
	if err != nil {
		return err
	}
	row, err := s.cache.find(r.Key)
	if err != nil {
		return err
	}
	emitsEarly := s.early.interval > 0
	// An early result must not include this update if it was due before it, even if stream time has
	// not got that far. Nor must a change that lookups may already have seen.
	hasExactTimeLimit := emitsEarly || (s.isLookedUp && s.windowEnd == nil)
	if hasExactTimeLimit && row.present && row.value.bufferTime <= r.Timestamp-s.wait {
		s.release(row)
		if row, err = s.cache.find(r.Key); err != nil {
			return err
		}
	}
	deletesUnbuffered := !row.present && updated == nil && (old != nil || !s.exactOldValues)
	hasClosed := func() bool { return s.windowEnd(r.Key) <= s.streamTime.Now()-s.wait }
	if s.mayReorder && !emitsEarly && deletesUnbuffered && hasClosed() {
		// This deletes a row that was already emitted.
		s.emitChange(r.Key, suppressedRecord{prior: old, time: r.Timestamp, headers: r.Headers})
		return s.emitExpired()
	}
	buffered := &row.value
	if !row.present {
		s.order.checkUpdate(row.rawKey, r.Timestamp, old != nil)
		row.present = true
		*buffered = suppressedRecord{bufferTime: s.bufferTimeOf(r.Key, r.Timestamp), prior: old}
		// An expiry key is the encoded time, followed by the serialized key.
		s.expiry.add(expiryPrefix(buffered.bufferTime) + row.rawKey)
		s.count++
	}
	buffered.new = updated
	buffered.old = old // only stored, for Kafka Streams' format; prior is the value last emitted
	buffered.time = r.Timestamp
	buffered.headers = copyHeaders(r.Headers)
	row.time = r.Timestamp
	if in := s.task.In; in != nil {
		buffered.topic = in.Topic
		buffered.partition = in.Partition
		buffered.offset = in.Offset
	}
	s.cache.markDirty(row)
	return s.emitExpired()
}

// bufferTimeOf returns the buffer time of a change of key at ts, if the key is not buffered yet.
func (s *suppressBuffer[K, V]) bufferTimeOf(key K, ts moldau.Timestamp) moldau.Timestamp {
	switch {
	case s.windowEnd == nil:
		return ts
	case s.early.interval > 0:
		return s.early.dueTime(max(ts, s.streamTime.Now()), s.windowEnd(key))
	}
	return s.windowEnd(key)
}

// emitExpired emits the changes whose wait has ended, and the oldest ones while the buffer exceeds
// maxRecords.
func (s *suppressBuffer[K, V]) emitExpired() error {
	for {
		// limit is exclusive: a change is due if its buffer time plus wait is at most stream time.
		limit := expiryPrefix(saturate.Add(s.streamTime.Now(), 1-s.wait))
		if s.maxRecords > 0 && s.count > s.maxRecords {
			limit = expiryPrefix(math.MaxInt64)
		}
		expiryKey, ok, err := s.expiry.popBefore(limit)
		if err != nil {
			return err
		}
		if !ok {
			return nil
		}
		row, err := s.cache.lookupBytes([]byte(expiryKey[expiryTimeBytes:]))
		if err != nil {
			return err
		}
		if !row.present || expiryPrefix(row.value.bufferTime) != expiryKey[:expiryTimeBytes] { // it was emitted already
			continue
		}
		s.release(row)
	}
}

// release removes a change from the buffer and emits it.
func (s *suppressBuffer[K, V]) release(row *cacheEntry[K, suppressedRecord]) {
	buffered := row.value
	s.cache.remove(row)
	row.time = buffered.time
	s.count--
	mayHaveEmittedEarly := s.hasEarlyRows && (buffered.prior != nil || !s.exactOldValues)
	mayHaveEmitted := s.windowEnd == nil || mayHaveEmittedEarly
	if buffered.new == nil && !mayHaveEmitted {
		return // no tombstone is needed
	}
	s.cache.store.NameRow(row.rawKey) // so that a downstream failure can name the key
	outer := *s.dueTime
	*s.dueTime = saturate.Add(buffered.bufferTime, s.wait)
	if s.maxRecords > 0 && s.count >= s.maxRecords { // the buffer was full, so the change may be early
		*s.dueTime = min(*s.dueTime, s.streamTime.Now())
	}
	s.order.recordEmission(row.rawKey, buffered)
	s.emitChange(row.key, buffered)
	*s.dueTime = outer
}

// dueTimeKey is the key under which a task holds its due time.
type dueTimeKey struct{}

// taskDueTime returns a value that is NoTimestamp, except while a suppression of the task emits a change.
// It is then the event time at which the change became due, before which no lookup may see it.
func taskDueTime(task *taskrunner.Task) *moldau.Timestamp {
	return taskrunner.Once(task, dueTimeKey{}, func() *moldau.Timestamp { return new(moldau.NoTimestamp) })
}

// emitChange decodes a buffered change and forwards it.
func (s *suppressBuffer[K, V]) emitChange(key K, buffered suppressedRecord) {
	forward := func() {
		updated, err1 := s.decode(buffered.new)
		prior, err2 := s.decode(buffered.prior)
		if err := errors.Join(err1, err2); err != nil {
			s.task.Fail(s.node, err)
			return
		}
		s.out = Record[K, Change[V]]{Key: key, Timestamp: buffered.time, Headers: buffered.headers}
		s.out.Value = Change[V]{New: updated, Old: prior}
		s.next(&s.out)
	}
	// A failure here must not fail the current record, which only advanced the clock.
	// Config.OnFailure cannot skip it, because downstream tables would keep a wrong row without the
	// change.
	s.task.RunIsolated(s.node, func() { s.task.CallOperator(s.node, true /* needsEveryRecord */, forward) })
}

func (s *suppressBuffer[K, V]) encode(v Opt[V]) ([]byte, error) {
	if !v.ok {
		return nil, nil
	}
	b, err := s.values.Append(nil, v.value)
	return notNull(b), err
}

func (s *suppressBuffer[K, V]) decode(b []byte) (Opt[V], error) {
	if b == nil {
		return None[V](), nil
	}
	v, err := s.values.Decode(b)
	return Opt[V]{v, true}, err
}

// Emit, Save and Committed are the steps of a commit. A commit releases no buffered change.
func (s *suppressBuffer[K, V]) Emit() {}

func (s *suppressBuffer[K, V]) Save() error {
	s.expiry.Save()
	return s.cache.Save()
}

func (s *suppressBuffer[K, V]) Committed() {
	s.cache.Committed()
	s.expiry.Committed()
}

// CachedBytes implements taskrunner.StoreCache.
func (s *suppressBuffer[K, V]) CachedBytes() int { return s.cache.size + s.expiry.size }
