package streams

import (
	"encoding/binary"
	"errors"
	"iter"
	"math"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// Suppress holds changes back until time has moved on by d since the first one of a key, and then sends on the last. With AtMost the oldest go
// earlier when there are too many. (S-56)
//
// Joins and processors find the rows as they were sent on. That takes a store more where they get changes of the same table on another way too, or where t
// is made of a self join. Tables of windows have no such store: Build refuses to have them read then, and behind EmitFinal.
func (t Table[K, V]) Suppress(d time.Duration, opts ...Option) Table[K, V] {
	return suppress(t, milliseconds(d), milliseconds(d), nil, t.b.parseOptions(optNamed|optMaxRecords|optLogging, opts))
}

// SuppressUntilWindowCloses holds the changes of windows back until they are closed, and sends on each row once, as EmitFinal does without a second
// store. A row that is gone by then was never there. What changes or goes later still, behind a join or Suppress, is sent on
// at once. The table is read as Suppress says. (S-55)
func SuppressUntilWindowCloses[K, V any](t Table[Windowed[K], V], opts ...Option) Table[Windowed[K], V] {
	o := t.b.parseOptions(optNamed|optLogging, opts)
	grace, open := t.out.node.upstreamGrace()
	if grace < 0 {
		t.b.addError("SuppressUntilClose is for tables of windows that close, and that this topology makes: so it knows their grace")
		return t
	}
	return suppress(t, grace, open, func(w Windowed[K]) moldau.Timestamp { return w.End }, o)
}

// neverCloses is the grace of windows that stay open.
const neverCloses moldau.Timestamp = -2

// upstreamGrace is the longest grace of the windows that come to a node, and for how long such windows are open; −1 where none do, and neverCloses
// where some stay open.
func (n *node) upstreamGrace() (grace, open moldau.Timestamp) {
	if n.grace != nil {
		return *n.grace, n.openFor
	}
	grace = -1
	for _, from := range n.parents {
		g, o := from.upstreamGrace()
		if g == neverCloses {
			return g, 0
		}
		grace, open = max(grace, g), max(open, o)
	}
	return grace, open
}

// delaysWindows reports whether windows wait for a later record on their way from their aggregation to a node.
func (n *node) delaysWindows() bool {
	return n.maxDelay > 0 || n.grace == nil && slices.ContainsFunc(n.parents, (*node).delaysWindows)
}

// mayReorderWindows reports whether changes of a window may come to a node after later ones have closed it: they were held back, or come on several ways.
func (n *node) mayReorderWindows() bool {
	return n.grace == nil && (n.maxDelay > 0 || len(n.parents) > 1 || slices.ContainsFunc(n.parents, (*node).mayReorderWindows))
}

// suppress sends on a change once time is wait beyond that of its row: what end says, or the time of the first change. By then the change may be
// as old as holds.
func suppress[K, V any](t Table[K, V], wait, maxDelay moldau.Timestamp, windowEnd func(K) moldau.Timestamp, o *options) Table[K, V] {
	b := t.b
	name := b.generateName("KTABLE-SUPPRESS-")
	storeName := o.name + "-store"
	if o.name == "" {
		storeName = b.generateName("KTABLE-SUPPRESS-STATE-STORE-")
	} else {
		name = o.name
	}
	n := b.addNamedNode(processorNode, name)
	n.maxDelay = maxDelay
	spec := &storeSpec{name: storeName, changelog: !o.loggingDisabled, appendExpiryKey: appendSuppressExpiryKey, headers: []Header{{Key: []byte("v"), Value: []byte{suppressFormatVersion}}}}
	b.addStore(n, spec)
	keys, values := requireSerde(b, t.keys, "keys"), requireSerde(b, t.values, "values")
	to := newTable(b, n, keys, values, &storeSpec{name: name + "-STATE-STORE", changelog: !o.loggingDisabled, timestamped: true})
	to.supplier = suppressedSupplier(t, to, spec)
	t.enableOldValues(true)
	to.enableParentOldValues, to.enableParentEmitEach = func(bool) bool { return true }, func() {} // it is there to hold back
	t.out.addChild(n, func(task *run.Task) func(*Record[K, Change[V]]) {
		s := taskSuppressBuffer[K, V](task, spec)
		*s = suppressBuffer[K, V]{cache: newEntryCache(task.Store(storeName), keys, suppressedRecordSerde{}, false), expiry: openExpiryIndex(task.Store(storeName), ""),
			values: values, wait: wait, windowEnd: windowEnd, mayReorder: windowEnd != nil && t.out.node.mayReorderWindows(), exactOldValues: t.hasExactOldValues(), maxRecords: o.maxRecords,
			streamTime: task.Clock(n.index, n.name, storeName, 0), task: task, node: n.name, next: to.openForwarder(task, false)}
		task.RegisterCache(n.index, s.cache.store, s)
		if err := s.preload(); err != nil {
			task.Fail(n.name, err)
		}
		s.streamTime.OnAdvance(s.emitExpired)
		return func(r *Record[K, Change[V]]) {
			if err := s.process(r); err != nil {
				task.Fail(n.name, err)
			}
		}
	})
	return to
}

// suppressedSupplier is how the table to has its rows, which holds back the changes of t in a store: they are those of t, but for what is held. That is right
// only if it is told of each change, and of what that replaces, before a reader can find it in t. Else it keeps the rows that it has sent on.
func suppressedSupplier[K, V any](t, to Table[K, V], buffer *storeSpec) *readerSupplier[K, V] {
	parent := t.supplierForChild()
	buffer.onConnectReader = func(readerNode *node) {
		switch {
		case !parent.readsAhead && !parent.emitFinal && !shareUpstreamTable(readerNode, t.out.node, to.out.node):
		case parent.windowed: // nothing would take them out of such a store
			t.b.addError("a suppressed table of windows cannot be read by what is made of the same table, nor behind a self join or EmitFinal: " +
				"put SuppressUntilClose behind the join and read the table before it, or keep its rows for ever by Changes and ToTable")
		default:
			to.materializeOwnStore()
		}
	}
	return &readerSupplier[K, V]{stores: append([]*storeSpec{buffer}, parent.stores...), windowed: parent.windowed, readsAhead: parent.readsAhead, emitFinal: parent.emitFinal, prepare: parent.prepare,
		open: func(task *run.Task) tableReader[K, V] {
			if to.isMaterialized() {
				return to.openCache(task)
			}
			return suppressedReader[K, V]{taskSuppressBuffer[K, V](task, buffer), parent.open(task), parent.windowed}
		}}
}

// suppressBuffer are the changes that are held back in a task.
type suppressBuffer[K, V any] struct {
	cache          entryCache[K, suppressedRecord]
	expiry         expiryIndex // a row's since, and its key
	values         serde.Serde[V]
	wait           moldau.Timestamp
	windowEnd      func(K) moldau.Timestamp // nil where the first change counts
	mayReorder     bool                     // it waits for windows to close, which may change after that
	exactOldValues bool                     // a change that replaces nothing is of a row that was not there
	maxRecords     int                      // rows; 0 for no bound
	count          int                      // of the rows, where they are bounded
	streamTime     *run.Clock               // the highest of the changes (S-5)
	task           *run.Task
	node           string
	next           func(*Record[K, Change[V]])
	out            Record[K, Change[V]]
}

// taskSuppressBuffer are those of a store in a task, which the operator fills before the first record comes.
func taskSuppressBuffer[K, V any](task *run.Task, s *storeSpec) *suppressBuffer[K, V] {
	return run.Once(task, s, func() *suppressBuffer[K, V] { return new(suppressBuffer[K, V]) })
}

// suppressedReader has the rows of a suppressed table: those of the table behind it, but for what is held back.
type suppressedReader[K, V any] struct {
	buffer   *suppressBuffer[K, V]
	parent   tableReader[K, V]
	windowed bool // its rows do not come in the order of their keys' bytes
}

func (r suppressedReader[K, V]) get(key K, _ bool) (value Opt[V], at moldau.Timestamp, err error) {
	row, err := r.buffer.cache.find(key)
	if err != nil {
		return value, 0, err
	}
	if row.present {
		value, err = r.buffer.decode(row.value.prior)
		return value, row.value.time, err
	}
	return r.parent.get(key, true)
}

func (r suppressedReader[K, V]) all(yield func(KeyValue[K, V], error) bool) {
	r.union(r.parent.all, r.buffer.cache.all, r.asEmitted(yield))
}

func (r suppressedReader[K, V]) fetch(key K, from, to moldau.Timestamp, yield func(KeyValue[K, V], error) bool) {
	yieldSortedByStart(func(yield func(KeyValue[K, V], error) bool) {
		r.union(func(yield func(KeyValue[K, V], error) bool) { fetchFromReader(r.parent, key, from, to, yield) },
			func(yield func(KeyValue[K, suppressedRecord], error) bool) { r.buffer.fetch(key, from, to, yield) }, yield)
	}, r.asEmitted(yield))
}

func (r suppressedReader[K, V]) scanRange(low, high K, yield func(KeyValue[K, V], error) bool) {
	if r.windowed {
		scanReaderRange(r.parent, low, high, yield) // says that there are none
		return
	}
	r.union(func(yield func(KeyValue[K, V], error) bool) { scanReaderRange(r.parent, low, high, yield) },
		func(yield func(KeyValue[K, suppressedRecord], error) bool) {
			r.buffer.cache.scanRange(low, high, yield)
		}, r.asEmitted(yield))
}

// union yields each key of rows and of held once: a row that has gone behind is there for as long as that is held back.
func (r suppressedReader[K, V]) union(rows iter.Seq2[KeyValue[K, V], error], buffered iter.Seq2[KeyValue[K, suppressedRecord], error], yield func(KeyValue[K, V], error) bool) {
	both := joinedReader[K, V, suppressedRecord, V]{r.parent, &r.buffer.cache, func(v Opt[V], _ Opt[suppressedRecord]) Opt[V] { return Some(v.value) }}
	if r.windowed {
		both.join(rows, buffered, yield)
		return
	}
	mergeJoinReader[K, V, suppressedRecord, V]{both, r.buffer.cache.keys}.merge(rows, buffered, yield)
}

// asEmitted yields rows as they were last sent on.
func (r suppressedReader[K, V]) asEmitted(yield func(KeyValue[K, V], error) bool) func(KeyValue[K, V], error) bool {
	return func(row KeyValue[K, V], err error) bool {
		var value Opt[V]
		if err == nil {
			value, _, err = r.get(row.Key, true)
		}
		return err == nil && !value.ok || yield(KeyValue[K, V]{row.Key, value.value}, err)
	}
}

// fetch yields what is held of the windows that a windowReader would yield, in any order. Their keys are the inner one with times behind it.
func (s *suppressBuffer[K, V]) fetch(key K, from, to moldau.Timestamp, yield func(KeyValue[K, suppressedRecord], error) bool) {
	sessions := isSessionSerde(s.cache.keys)
	if !sessions.ok {
		return // the table behind says that it has no windows
	}
	b, err := s.cache.keys.Append(nil, key)
	if err != nil {
		yield(KeyValue[K, suppressedRecord]{}, err)
		return
	}
	size, suffixSize := len(b), 8 // the start
	if sessions.value {
		suffixSize = sessionLayout.size
	}
	inner := string(b[:size-suffixSize])
	s.cache.scan(inner, inner+"\x80", func(row KeyValue[K, suppressedRecord], err error) bool { // no time is below zero
		if err == nil {
			b, err = s.cache.keys.Append(b[:0], row.Key)
		}
		if err != nil {
			yield(row, err)
			return false
		}
		if len(b) != size { // of a key that only begins so
			return true
		}
		last := moldau.Timestamp(binary.BigEndian.Uint64(b[len(inner):])) // the start of a window, the end of a session
		return last < from || windowStart(row.Key) > to || yield(row, nil)
	})
}

func (s *suppressBuffer[K, V]) preload() (err error) {
	if err = s.cache.preload(); err != nil || s.maxRecords == 0 {
		return err
	}
	return s.cache.store.Each(nil, nil, func(_, _ []byte, _ moldau.Timestamp) (bool, error) {
		s.count++
		return true, nil
	})
}

// process puts a change into the place of the one before of its key, and sends on what has waited for long enough or is too much.
func (s *suppressBuffer[K, V]) process(r *Record[K, Change[V]]) error {
	if err := checkEventTime(r.Timestamp); err != nil {
		return err
	}
	s.streamTime.Observe(r.Timestamp)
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
	if s.mayReorder && !row.present && updated == nil && (old != nil || !s.exactOldValues) && s.windowEnd(r.Key) <= s.streamTime.Now()-s.wait {
		s.emitChange(r.Key, suppressedRecord{prior: old, time: r.Timestamp}) // it goes after it was sent on
		return s.emitExpired()
	}
	buffered := &row.value
	if !row.present {
		row.present = true
		*buffered = suppressedRecord{bufferTime: r.Timestamp, prior: old}
		if s.windowEnd != nil {
			buffered.bufferTime = s.windowEnd(r.Key)
		}
		s.expiry.add(expiryPrefix(buffered.bufferTime) + row.rawKey)
		s.count++
	}
	buffered.new, buffered.old, buffered.time, row.time = updated, old, r.Timestamp, r.Timestamp
	if in := s.task.In; in != nil {
		buffered.topic, buffered.partition, buffered.offset = in.Topic, in.Partition, in.Offset
	}
	s.cache.markDirty(row)
	return s.emitExpired()
}

// emitExpired sends on what is due, and the first rows where there are too many.
func (s *suppressBuffer[K, V]) emitExpired() error {
	for {
		limit := expiryPrefix(saturate.Add(s.streamTime.Now(), 1-s.wait))
		if s.maxRecords > 0 && s.count > s.maxRecords {
			limit = expiryPrefix(math.MaxInt64)
		}
		expiryKey, ok, err := s.expiry.popBefore(limit)
		if err != nil || !ok {
			return err
		}
		row, err := s.cache.lookupBytes([]byte(expiryKey[8:]))
		if err != nil {
			return err
		}
		if !row.present || expiryPrefix(row.value.bufferTime) != expiryKey[:8] {
			continue
		}
		buffered := row.value
		s.cache.markDirty(row)
		row.present, row.value, row.time = false, suppressedRecord{}, buffered.time
		s.count--
		if s.windowEnd != nil && buffered.new == nil {
			continue // nobody behind knows of it
		}
		s.emitChange(row.key, buffered)
	}
}

// emitChange sends on a change whose time is over.
func (s *suppressBuffer[K, V]) emitChange(key K, buffered suppressedRecord) {
	s.task.RunIsolated(s.node, func() {
		updated, err1 := s.decode(buffered.new)
		prior, err2 := s.decode(buffered.prior)
		if err := errors.Join(err1, err2); err != nil {
			s.task.Fail(s.node, err)
			return
		}
		s.out = Record[K, Change[V]]{Key: key, Value: Change[V]{New: updated, Old: prior}, Timestamp: buffered.time}
		s.next(&s.out)
	})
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

func (s *suppressBuffer[K, V]) Emit() {}

func (s *suppressBuffer[K, V]) Save() error {
	s.expiry.Save()
	return s.cache.Save()
}

func (s *suppressBuffer[K, V]) Committed() {
	s.cache.Committed()
	s.expiry.Committed()
}
