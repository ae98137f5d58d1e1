package streams

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/streamstopic"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// Table holds the latest value of each key, like KTable. Like a Stream, it is a small value that
// may be copied and reused.
type Table[K, V any] struct {
	b                     *Builder
	out                   *nodeOutput[K, Change[V]]
	withheldUpdates       *nodeOutput[K, Change[V]] // those that EmitFinal does not emit; nil without it
	keys                  serde.Serde[K]
	values                *serde.Serde[V] // shared by all copies; WithValueSerde can change it until Build
	source                *node           // nil unless TableSource returned the table
	store                 *storeSpec
	enableParentOldValues func(force bool) bool // implements enableOldValues for a derived table; else nil
	enableParentEmitEach  func()                // implements enableEmitEach for a derived table; else nil
	supplier              *readerSupplier[K, V] // reads a table that has no key-value store; else nil
	versions              *tableVersions[K, V]  // nil unless the table is versioned
	// lookupSupplier is set if store may hold rows that have expired in whole or in part.
	// Stream-table joins and processors then read through it, and it leaves those out.
	lookupSupplier *readerSupplier[K, V]
	// derivation is set if readers compute the rows from other tables of the task. It lets a join
	// that lags behind those tables compute them from their earlier rows.
	derivation *tableDerivation[K, V]
	// openSubtraction is set if the table aggregates the groups of a table with a time to live.
	openSubtraction func(*taskrunner.Task) expiredSubtraction[K, V]
}

// storeSpec describes a state store in the topology.
type storeSpec struct {
	name                string
	changelog           bool                                // its changes are written to a changelog topic
	timestamped         bool                                // each value is stored with a timestamp
	sendOldValues       bool                                // a downstream operator uses old values (ST-12)
	requiresOldValues   bool                                // such an operator would add the store to get them
	isOptional          bool                                // its table can also emit updates without it
	emitEach            bool                                // its table emits each update at once, not at the commit
	timeSuffixSize      int                                 // bytes of window bounds at the end of each key
	hasReaders          bool                                // joins or processors read it, which extends retention
	lookedUpTable       *node                               // its table, if that needs a lookupOrder
	replacedRows        *replacedRowsSpec                   // nil unless its table has delayed lookups
	suppression         *node                               // the operator whose buffer it is, or nil
	openFor             moldau.Timestamp                    // how long a window is open; 0 means forever
	retention           moldau.Timestamp                    // total window retention; 0 if not set
	auxiliaryOf         *node                               // its writer if it is auxiliary (see newAuxiliaryStore)
	holdsTimers         bool                                // of a processor
	usesOtherStoreClock bool                                // it expires by the event time committed for another store
	timeToLive          timeToLive                          // readers do not see rows that have expired
	indexesTimestamps   bool                                // an index has its rows by timestamp, for their expiry
	segmentInterval     moldau.Timestamp                    // length of the time slices that expire together, or 0
	appendExpiryKey     func(dst, key, value []byte) []byte // gives an entry's key in an index by time; may be nil
	headers             []Header                            // added to changelog records
	onConnectReader     func(reader *node)                  // optional; called for each node that reads the table
	convertRow          taskrunner.RowConverter             // turns a record of a global table into its row
	query               *queryFormat                        // nil unless interactive queries can read the store
	joinKeys            boxedSerde                          // nil unless it buffers one side of a stream-stream join
	history             *storeSpec                          // has the earlier versions of a versioned store
	format              taskrunner.StoreFormat              // its layout and encodings, which later runs must keep
	declErr             string                              // error in the declaration, reported by Build
	// viewOf, if not empty, names the store of a table that runs ahead of a join. This store keeps
	// the values that the table's latest updates have replaced, so that the join can still read
	// them.
	viewOf string
}

// hasVariableWindows reports whether the store of an aggregation has sessions or sliding windows,
// whose bounds depend on each key's records. Unlike fixed windows, those expire in segments.
func (s *storeSpec) hasVariableWindows() bool { return s.segmentInterval > 0 }

// newAuxiliaryStore returns an auxiliary store, which Build adds only while an operator needs it. A
// version of the topology may thus run without it, so that it misses the updates of writer. It then
// starts empty again.
func newAuxiliaryStore(name string, writer *node) *storeSpec {
	return &storeSpec{name: name, changelog: true, timestamped: true, auxiliaryOf: writer}
}

func newTable[K, V any](b *Builder, n *node, keys serde.Serde[K], values serde.Serde[V], s *storeSpec) Table[K, V] {
	addRecordTypes[K, V](b)
	n.isTable = true
	keys = serdeOrDefault(b, keys)
	values = serdeOrDefault(b, values)
	return Table[K, V]{b: b, out: &nodeOutput[K, Change[V]]{node: n}, keys: keys, values: &values, store: s}
}

// WithValueSerde sets the serde of the table's values, for its state store and for downstream
// operators, like Materialized.withValueSerde. It changes t itself and returns it. Call it before
// any operator reads the table.
func (t Table[K, V]) WithValueSerde(values serde.Serde[V]) Table[K, V] {
	if len(t.out.children) > 0 {
		t.b.addError("WithValueSerde must be called before another operator reads the table")
	}
	*t.values = serdeOrDefault(t.b, values)
	return t
}

// requireValueSerde makes Build reject the table if it has no serde for its values by then.
// Otherwise Build passes that serde to describeStore.
func (t Table[K, V]) requireValueSerde(describeStore func(serde.Serde[V])) {
	t.b.deferUntilBuild(func() { describeStore(requireSerde(t.b, *t.values, "values")) })
}

// describeKeyValueStore records the formats of the table's own store.
func (t Table[K, V]) describeKeyValueStore(values serde.Serde[V]) {
	t.store.query = keyValueFormat(t.keys, values)
	setStoreFormat(t.store, keyValueLayoutName, t.keys, values)
}

// materialize ensures that the table's rows can be read, from its own store or through its
// supplier. A supplier reads a window store, or computes the rows from other tables.
func (t Table[K, V]) materialize() {
	if t.supplier != nil {
		t.supplier.prepare(currentValue)
		return
	}
	t.materializeOwnStore()
}

// materializeOwnStore adds the table's own store to the topology, if it is not there yet.
func (t Table[K, V]) materializeOwnStore() {
	if !t.isMaterialized() {
		requireSerde(t.b, t.keys, "keys")
		t.requireValueSerde(t.describeKeyValueStore)
		t.b.addStore(t.out.node, t.store)
	}
}

// requireExactOldValues ensures that each change's old value is the value last emitted. That is not
// so in a self-join, which receives each update on both sides, and sees it in the other side's
// store before it arrives from there. Such a table needs a store of its own to know what it has
// emitted.
func requireExactOldValues[K, V any](t Table[K, V]) {
	t.enableOldValues(true /* force */)
	switch {
	case t.hasExactOldValues():
	case t.supplier.windowed:
		t.b.addError("cannot regroup a windowed table that is joined with a table derived from it, or joined " +
			"after EmitFinal: use two separate aggregations without EmitFinal, and put " +
			"SuppressUntilWindowCloses after the join to emit each row once")
	default:
		t.materializeOwnStore()
	}
}

// hasExactOldValues reports whether each change's old value is the value last emitted. If not, a
// deletion may lack an old value although the row was emitted. readsAhead is set if a join can read
// an update before it receives that update.
func (t Table[K, V]) hasExactOldValues() bool { return t.supplier == nil || !t.supplier.readsAhead }

// knowsEmittedRows reports whether a change without an old value shows that the table has not
// emitted the row, or has deleted it since. An operator may then omit a needless tombstone. That is
// not so if the old values come from a store that has missed input, for example because a later
// version of the topology has added it.
func (t Table[K, V]) knowsEmittedRows(task *taskrunner.Task) bool {
	hasOldValues := t.isMaterialized() || t.hasExactOldValues()
	return hasOldValues && !t.mayLackEmittedRows(task)
}

// mayLackEmittedRows reports whether the table is read from a store that has missed input.
func (t Table[K, V]) mayLackEmittedRows(task *taskrunner.Task) bool {
	isIncomplete := func(s *storeSpec) bool { return s.isOptional && task.IsIncomplete(s.name) }
	if t.isMaterialized() {
		return isIncomplete(t.store)
	}
	return slices.ContainsFunc(t.backingStores(), isIncomplete)
}

// enableOldValues makes the table's changes carry old values and reports whether it succeeded. If
// that requires materializing a table, it does so only if force is set (ST-12).
func (t Table[K, V]) enableOldValues(force bool) bool {
	if t.enableParentOldValues != nil {
		return t.enableParentOldValues(force)
	}
	if !t.isMaterialized() {
		if !force {
			return false
		}
		t.materialize()
	}
	t.store.sendOldValues = true
	t.store.requiresOldValues = t.store.requiresOldValues || force
	return true
}

// enableEmitEach makes the upstream tables emit each update immediately, so that a materialized
// derived table is current between commits.
func (t Table[K, V]) enableEmitEach() {
	if t.enableParentEmitEach != nil {
		t.enableParentEmitEach()
		return
	}
	t.store.emitEach = true
}

// trackEmittedValues makes the table's store remember the last emitted value of each modified row.
func (t Table[K, V]) trackEmittedValues() {
	if t.supplier != nil {
		t.supplier.prepare(lastEmittedValue)
		return
	}
	if t.enableParentOldValues == nil { // the store of a derived table already holds the emitted values
		t.store.sendOldValues = true
	}
}

// materializeIfNamed materializes the table if the user named its store.
func (t Table[K, V]) materializeIfNamed(store string) {
	switch {
	case store == "":
	case t.supplier != nil:
		t.b.addError("cannot materialize a table derived from windowed tables as store %s: use ToStream and "+
			"ToTable, which keep the rows indefinitely", store)
	default:
		t.materialize()
	}
}

func (t Table[K, V]) isMaterialized() bool { return t.b.stores[t.store.name] == t.store }

// addStore adds s to the topology and connects it to n.
func (b *Builder) addStore(n *node, s *storeSpec) {
	if other := b.stores[s.name]; other != nil && other != s {
		b.addError("duplicate state store name %s; to read a table from a processor, "+
			"pass the table itself to WithStores", s.name)
	}
	if err := ident.CheckTopicName(s.name + "-changelog"); err != nil && s.changelog {
		b.addError("invalid name of state store %q, which is part of the name of its changelog: %v", s.name, err)
	}
	if s.name == streamstopic.OffsetCopiesStore {
		b.addError("state store name %s is reserved for an internal topic", s.name)
	}
	if s.declErr != "" {
		b.addError("%s", s.declErr)
	}
	b.stores[s.name] = s
	n.stores = append(n.stores, s)
}

// ToStream returns the stream of the table's updates. A deleted row becomes a tombstone, a record
// with a null value.
func (t Table[K, V]) ToStream(opts ...Option) Stream[K, V] {
	n := t.b.addNode(processorNode, "KTABLE-TOSTREAM-", parseOptions(opts))
	n.convertsToStream = true
	to := newStream(t.b, n, t.keys, *t.values, false /* repartitionRequired */)
	open := oncePerTask(n, func(task *taskrunner.Task) func(*Record[K, Change[V]]) {
		next := to.out.open(task)
		out := new(Record[K, V])
		copyValue := copier[V]()
		return func(r *Record[K, Change[V]]) {
			value, ok := r.Value.New.Get()
			*out = Record[K, V]{
				Key:       r.Key,
				Value:     copyValue(value), // it may be an aggregate that is updated InPlace later
				NullValue: !ok,
				Timestamp: r.Timestamp,
				Headers:   r.Headers,
			}
			next(out)
		}
	})
	t.out.addChild(n, open)
	// The stream also gets the out-of-order updates of a versioned table. This does nothing if
	// t.versions is nil.
	t.versions.addConsumer(open)
	return to
}

// tableWriter applies an operator's updates to a table in one task. Updates are emitted either at
// commit or immediately.
type tableWriter[K, V any] struct {
	task        *taskrunner.Task
	node        *node
	cache       *entryCache[K, V]
	emit        func(*cacheEntry[K, V], []Header) // nil if updates are emitted at commit
	expiry      *rowExpiry[K, V]                  // nil without a time to live
	hasChildren bool                              // an operator receives the updates

	// original is a copy of the row from beginUpdate, if the table keeps its replaced rows.
	original Opt[KeyValue[string, V]]
}

// openWriter opens the table's cache and its downstream operators in task.
func (t Table[K, V]) openWriter(task *taskrunner.Task, o *options) *tableWriter[K, V] {
	cache := t.openCache(task)
	next := t.out.open(task)
	out := new(Record[K, Change[V]])
	w := &tableWriter[K, V]{task: task, node: t.out.node, cache: cache, hasChildren: len(t.out.children) > 0}
	emit := func(entry *cacheEntry[K, V], headers []Header) {
		*out = Record[K, Change[V]]{Key: entry.key, Timestamp: entry.time, Headers: headers}
		out.Value = Change[V]{New: Opt[V]{entry.value, entry.present}, Old: cache.popOldValue(entry)}
		next(out)
	}
	if o.emitEach || t.store.emitEach {
		w.emit = emit
	} else {
		// At a commit there is no current record, so RunIsolated handles each failure on its own.
		cache.emit = func(entry *cacheEntry[K, V]) {
			task.RunIsolated(w.node.name, func() { emit(entry, cache.headers.get(entry.slot)) })
		}
	}
	if o.timeToLive.ok {
		w.openExpiry(t.store)
	}
	return w
}

// beginUpdate returns the entry for key with its old value saved, ready for user functions. On
// error it fails the task and returns nil.
func (w *tableWriter[K, V]) beginUpdate(key K) *cacheEntry[K, V] {
	entry, err := w.cache.find(key)
	if err != nil {
		w.task.Fail(w.node.name, err)
		return nil
	}
	w.cache.saveOldValue(entry)
	if w.cache.replaced != nil && !w.node.storesRecords {
		w.original = Some(KeyValue[string, V]{entry.rawKey, w.cache.copyValue(entry.value)})
	}
	return entry
}

// popOriginalValue returns the value that entry had before any function has modified it in place.
func (w *tableWriter[K, V]) popOriginalValue(entry *cacheEntry[K, V]) V {
	if !w.original.ok || w.original.value.Key != entry.rawKey {
		return entry.value
	}
	w.original.ok = false
	return w.original.value.Value
}

// set stores the new value of entry and, with EmitEach, emits it. The update gets the given headers.
func (w *tableWriter[K, V]) set(entry *cacheEntry[K, V], value Opt[V], ts moldau.Timestamp, headers []Header) {
	expires := w.expiry != nil && value.ok
	if expires {
		w.expiry.beforeWrite(entry, ts) // schedules the row's removal
	}
	w.cache.checkUpdateOrder(entry, ts)
	if err := w.cache.keepReplacedRow(entry, w.popOriginalValue(entry), !value.ok, ts); err != nil {
		w.task.Fail(w.node.name, err)
		return
	}
	w.cache.markDirty(entry)
	entry.value = value.value
	entry.present = value.ok
	entry.time = ts
	if w.emit != nil {
		w.emit(entry, headers)
	} else if w.hasChildren {
		w.cache.setHeaders(entry, headers)
	}
	if expires { // an old update may have expired already
		w.removeDueRows()
	}
}

// openForwarder returns a handler that forwards the changes of a derived table and, if the table is
// materialized, stores them. If skipNoOps is set, it drops changes that have neither an old nor a
// new value.
func (t Table[K, V]) openForwarder(task *taskrunner.Task, skipNoOps bool) func(*Record[K, Change[V]]) {
	next := t.out.open(task)
	var cache *entryCache[K, V]
	if t.isMaterialized() {
		cache = t.openCache(task)
	}
	return func(r *Record[K, Change[V]]) {
		if cache != nil {
			previous, err := cache.replace(r.Key, r.Value.New, r.Timestamp)
			if err != nil {
				task.Fail(t.out.node.name, err)
				return
			}
			r.Value.Old = previous
		}
		if !skipNoOps || r.Value.New.ok || r.Value.Old.ok {
			next(r)
		}
	}
}
