package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// Table is the last value of each key. Like a Stream it is a small value that may be copied and used again.
type Table[K, V any] struct {
	b                     *Builder
	out                   *nodeOutput[K, Change[V]]
	keys                  serde.Serde[K]
	values                serde.Serde[V]
	store                 *storeSpec
	enableParentOldValues func(force bool) bool // enableOldValues of a table that is made of another; nil else
	enableParentEmitEach  func()                // enableEmitEach of a table that is made of another; nil else
	supplier              *readerSupplier[K, V] // how a table of windows has its rows; nil for others
}

// storeSpec is a store in the plan.
type storeSpec struct {
	name            string
	changelog       bool
	timestamped     bool
	sendOldValues   bool                                // somebody wants to know what a change replaces (S-12)
	emitEach        bool                                // changes are sent on at once, since somebody looks between commits into a table that is made of them
	keySuffixSize   int                                 // bytes at the end of its keys that say when it was
	hasReaders      bool                                // by joins and processors, for whom its windows stay for longer
	openFor         moldau.Timestamp                    // for how long each of its windows is open; 0 for ever
	retention       moldau.Timestamp                    // for how long it has them in all; 0 where nobody says
	timers          bool                                // it has those of a processor
	segmentInterval moldau.Timestamp                    // how much time lies together, in stores of spans
	appendExpiryKey func(dst, key, value []byte) []byte // appends when a row is due, in stores with an agenda
	headers         []Header                            // of what the changelog gets
	onConnectReader func(reader *node)                  // is told of each operator that reads it as a part of a table; may be nil
	declErr         string                              // that was made when it was declared
}

func newTable[K, V any](b *Builder, n *node, keys serde.Serde[K], values serde.Serde[V], s *storeSpec) Table[K, V] {
	n.table = true
	return Table[K, V]{b: b, out: &nodeOutput[K, Change[V]]{node: n}, keys: serdeOrDefault(b, keys), values: serdeOrDefault(b, values), store: s}
}

// materialize sees that the table's rows are kept, for whoever looks into them.
func (t Table[K, V]) materialize() {
	if t.supplier != nil {
		t.supplier.prepare(false)
		return
	}
	t.materializeOwnStore()
}

// materializeOwnStore keeps the rows in a store of the table's own.
func (t Table[K, V]) materializeOwnStore() {
	if !t.isMaterialized() {
		requireSerde(t.b, t.keys, "keys")
		requireSerde(t.b, t.values, "values")
		t.b.addStore(t.out.node, t.store)
	}
}

// requireExactOldValues has changes tell what they replace as it was sent on. A table that is joined with one that is made of it changes twice at once, and its
// readers tell the first time what has come of both: so it remembers its rows.
func (t Table[K, V]) requireExactOldValues() {
	t.enableOldValues(true)
	switch {
	case t.hasExactOldValues():
	case t.supplier.windowed:
		t.b.addError("a table of windows that is joined with one made of it cannot be grouped by other keys, nor one that is joined after EmitFinal: " +
			"make the two aggregations apart, without EmitFinal; SuppressUntilClose behind the join sends on each row once")
	default:
		t.materializeOwnStore()
	}
}

// hasExactOldValues reports whether what changes say that they replace is what was sent on. Else a row may go of which they say that it was not there.
func (t Table[K, V]) hasExactOldValues() bool { return t.supplier == nil || !t.supplier.readsAhead }

// enableOldValues has changes tell what they replace. Where that takes to keep a table that is not kept yet, it happens only with force. (S-12)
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
	return true
}

// enableEmitEach has changes sent on at once: who looks between commits into a table that is made of others would not find them else.
func (t Table[K, V]) enableEmitEach() {
	if t.enableParentEmitEach != nil {
		t.enableParentEmitEach()
		return
	}
	t.store.emitEach = true
}

// trackEmittedValues has the rows remember what was last sent on of them.
func (t Table[K, V]) trackEmittedValues() {
	if t.supplier != nil {
		t.supplier.prepare(true)
		return
	}
	if t.enableParentOldValues == nil { // else it is what they have
		t.store.sendOldValues = true
	}
}

// materializeIfNamed keeps the table's rows if they are to have a store of that name.
func (t Table[K, V]) materializeIfNamed(store string) {
	switch {
	case store == "":
	case t.supplier != nil:
		t.b.addError("a table that is made of tables of windows has its rows from those, and no store that could be named %s: Changes and ToTable make one, which keeps them for ever", store)
	default:
		t.materialize()
	}
}

func (t Table[K, V]) isMaterialized() bool { return t.b.stores[t.store.name] == t.store }

// addStore puts a store into the plan and under a node.
func (b *Builder) addStore(n *node, s *storeSpec) {
	if other := b.stores[s.name]; other != nil && other != s {
		b.addError("two stores are named %s; a processor that is to read the store of a table gets the table itself by Uses", s.name)
	}
	if s.declErr != "" {
		b.addError("%s", s.declErr)
	}
	b.stores[s.name] = s
	n.stores = append(n.stores, s)
}

// ToStream is the stream of a table's changes: a row that goes is a record without a value.
func (t Table[K, V]) ToStream(opts ...Option) Stream[K, V] {
	n := t.b.addNode(processorNode, "KTABLE-TOSTREAM-", t.b.parseOptions(optNamed, opts))
	to := newStream(t.b, n, t.keys, t.values, false)
	t.out.addChild(n, func(task *run.Task) func(*Record[K, Change[V]]) {
		next, out := to.out.open(task), new(Record[K, V])
		return func(r *Record[K, Change[V]]) {
			value, ok := r.Value.New.Get()
			*out = Record[K, V]{Key: r.Key, Value: value, NullValue: !ok, Timestamp: r.Timestamp, Headers: r.Headers}
			next(out)
		}
	})
	return to
}

// tableWriter are the changes that an operator makes to the rows of a table in a task. They are sent on with the commit, or each at once.
type tableWriter[K, V any] struct {
	task  *run.Task
	node  *node
	cache *entryCache[K, V]
	emit  func(*cacheEntry[K, V]) // nil where the commit does
}

// openWriter opens the rows of a table in a task, and what is behind it.
func (t Table[K, V]) openWriter(task *run.Task, o *options) *tableWriter[K, V] {
	cache, next, out := t.openCache(task), t.out.open(task), new(Record[K, Change[V]])
	u := &tableWriter[K, V]{task: task, node: t.out.node, cache: cache}
	emit := func(r *cacheEntry[K, V]) {
		*out = Record[K, Change[V]]{Key: r.key, Timestamp: r.time}
		out.Value = Change[V]{New: Opt[V]{r.value, r.present}, Old: cache.popOldValue(r)}
		next(out)
	}
	if o.emitEach || t.store.emitEach {
		u.emit = emit
	} else {
		cache.emit = func(r *cacheEntry[K, V]) { task.RunIsolated(u.node.name, func() { emit(r) }) }
	}
	return u
}

// beginUpdate gives the row of a key before functions are called with its value, or nil after a failure.
func (u *tableWriter[K, V]) beginUpdate(key K) *cacheEntry[K, V] {
	r, err := u.cache.find(key)
	if err != nil {
		u.task.Fail(u.node.name, err)
		return nil
	}
	u.cache.saveOldValue(r)
	return r
}

// set gives a row what functions have made of it.
func (u *tableWriter[K, V]) set(r *cacheEntry[K, V], value Opt[V], ts moldau.Timestamp) {
	u.cache.markDirty(r)
	r.value, r.present, r.time = value.value, value.ok, ts
	if u.emit != nil {
		u.emit(r)
	}
}

// openForwarder sends on the changes of a table that is made of others, and keeps its rows where that is wanted. A quiet one does not tell of a row that
// neither was there nor is.
func (t Table[K, V]) openForwarder(task *run.Task, skipNoOps bool) func(*Record[K, Change[V]]) {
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
