package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// Table is the last value of each key. Like a Stream it is a small value that may be copied and used again.
type Table[K, V any] struct {
	b          *Builder
	out        *flow[K, Change[V]]
	keys       serde.Serde[K]
	values     serde.Serde[V]
	store      *store
	olds       func(force bool) bool // askOlds of a table that is made of another; nil else
	prompt     func()                // askPrompt of a table that is made of another; nil else
	derivation *derivation[K, V]     // how a table of windows has its rows; nil for others
}

// store is a store in the plan.
type store struct {
	name      string
	changelog bool
	timed     bool
	olds      bool                                // somebody wants to know what a change replaces (S-12)
	each      bool                                // changes are sent on at once, since somebody looks between commits into a table that is made of them
	times     int                                 // bytes at the end of its keys that say when it was
	isRead    bool                                // by joins and processors, for whom its windows stay for longer
	open      moldau.Timestamp                    // for how long each of its windows is open; 0 for ever
	retain    moldau.Timestamp                    // for how long it has them in all; 0 where nobody says
	timers    bool                                // it has those of a processor
	segment   moldau.Timestamp                    // how much time lies together, in stores of spans
	due       func(dst, key, value []byte) []byte // appends when a row is due, in stores with an agenda
	headers   []Header                            // of what the changelog gets
	onRead    func(by *node)                      // is told of each operator that reads it as a part of a table; may be nil
	mistake   string                              // that was made when it was declared
}

func newTable[K, V any](b *Builder, n *node, keys serde.Serde[K], values serde.Serde[V], s *store) Table[K, V] {
	n.table = true
	return Table[K, V]{b: b, out: &flow[K, Change[V]]{node: n}, keys: known(b, keys), values: known(b, values), store: s}
}

// keep sees that the table's rows are kept, for whoever looks into them.
func (t Table[K, V]) keep() {
	if t.derivation != nil {
		t.derivation.ask(false)
		return
	}
	t.keepRows()
}

// keepRows keeps the rows in a store of the table's own.
func (t Table[K, V]) keepRows() {
	if !t.kept() {
		need(t.b, t.keys, "keys")
		need(t.b, t.values, "values")
		t.b.keep(t.out.node, t.store)
	}
}

// askExactOlds has changes tell what they replace as it was sent on. A table that is joined with one that is made of it changes twice at once, and its
// readers tell the first time what has come of both: so it remembers its rows.
func (t Table[K, V]) askExactOlds() {
	t.askOlds(true)
	switch {
	case t.exactOlds():
	case t.derivation.windows:
		t.b.fail("a table of windows that is joined with one made of it cannot be grouped by other keys, nor one that is joined after EmitFinal: " +
			"make the two aggregations apart, without EmitFinal; SuppressUntilClose behind the join sends on each row once")
	default:
		t.keepRows()
	}
}

// exactOlds reports whether what changes say that they replace is what was sent on. Else a row may go of which they say that it was not there.
func (t Table[K, V]) exactOlds() bool { return t.derivation == nil || !t.derivation.twice }

// askOlds has changes tell what they replace. Where that takes to keep a table that is not kept yet, it happens only with force. (S-12)
func (t Table[K, V]) askOlds(force bool) bool {
	if t.olds != nil {
		return t.olds(force)
	}
	if !t.kept() {
		if !force {
			return false
		}
		t.keep()
	}
	t.store.olds = true
	return true
}

// askPrompt has changes sent on at once: who looks between commits into a table that is made of others would not find them else.
func (t Table[K, V]) askPrompt() {
	if t.prompt != nil {
		t.prompt()
		return
	}
	t.store.each = true
}

// askSent has the rows remember what was last sent on of them.
func (t Table[K, V]) askSent() {
	if t.derivation != nil {
		t.derivation.ask(true)
		return
	}
	if t.olds == nil { // else it is what they have
		t.store.olds = true
	}
}

// named keeps the table's rows if they are to have a store of that name.
func (t Table[K, V]) named(store string) {
	switch {
	case store == "":
	case t.derivation != nil:
		t.b.fail("a table that is made of tables of windows has its rows from those, and no store that could be named %s: Changes and ToTable make one, which keeps them for ever", store)
	default:
		t.keep()
	}
}

func (t Table[K, V]) kept() bool { return t.b.stores[t.store.name] == t.store }

// keep puts a store into the plan and under a node.
func (b *Builder) keep(n *node, s *store) {
	if other := b.stores[s.name]; other != nil && other != s {
		b.fail("two stores are named %s; a processor that is to read the store of a table gets the table itself by Uses", s.name)
	}
	if s.mistake != "" {
		b.fail("%s", s.mistake)
	}
	b.stores[s.name] = s
	n.stores = append(n.stores, s)
}

// Changes is the stream of a table's changes: a row that goes is a record without a value.
func (t Table[K, V]) Changes(opts ...Option) Stream[K, V] {
	n := t.b.add(processorNode, "KTABLE-TOSTREAM-", t.b.read(naming, opts))
	to := derive(t.b, n, t.keys, t.values, false)
	t.out.to(n, func(task *run.Task) func(*Record[K, Change[V]]) {
		next, out := to.out.open(task), new(Record[K, V])
		return func(r *Record[K, Change[V]]) {
			value, ok := r.Value.New.Get()
			*out = Record[K, V]{Key: r.Key, Value: value, NullValue: !ok, Timestamp: r.Timestamp, Headers: r.Headers}
			next(out)
		}
	})
	return to
}

// updates are the changes that an operator makes to the rows of a table in a task. They are sent on with the commit, or each at once.
type updates[K, V any] struct {
	task *run.Task
	node *node
	rows *rows[K, V]
	send func(*row[K, V]) // nil where the commit does
}

// update opens the rows of a table in a task, and what is behind it.
func (t Table[K, V]) update(task *run.Task, o *options) *updates[K, V] {
	kept, next, out := t.rows(task), t.out.open(task), new(Record[K, Change[V]])
	u := &updates[K, V]{task: task, node: t.out.node, rows: kept}
	send := func(r *row[K, V]) {
		*out = Record[K, Change[V]]{Key: r.key, Timestamp: r.time}
		out.Value = Change[V]{New: Opt[V]{r.value, r.has}, Old: kept.old(r)}
		next(out)
	}
	if o.each || t.store.each {
		u.send = send
	} else {
		kept.emit = func(r *row[K, V]) { task.Apart(u.node.name, func() { send(r) }) }
	}
	return u
}

// begin gives the row of a key before functions are called with its value, or nil after a failure.
func (u *updates[K, V]) begin(key K) *row[K, V] {
	r, err := u.rows.find(key)
	if err != nil {
		u.task.Fail(u.node.name, err)
		return nil
	}
	u.rows.remember(r)
	return r
}

// set gives a row what functions have made of it.
func (u *updates[K, V]) set(r *row[K, V], value Opt[V], at moldau.Timestamp) {
	u.rows.change(r)
	r.value, r.has, r.time = value.value, value.ok, at
	if u.send != nil {
		u.send(r)
	}
}

// relay sends on the changes of a table that is made of others, and keeps its rows where that is wanted. A quiet one does not tell of a row that
// neither was there nor is.
func (t Table[K, V]) relay(task *run.Task, quiet bool) func(*Record[K, Change[V]]) {
	next := t.out.open(task)
	var kept *rows[K, V]
	if t.kept() {
		kept = t.rows(task)
	}
	return func(r *Record[K, Change[V]]) {
		if kept != nil {
			was, err := kept.replace(r.Key, r.Value.New, r.Timestamp)
			if err != nil {
				task.Fail(t.out.node.name, err)
				return
			}
			r.Value.Old = was
		}
		if !quiet || r.Value.New.ok || r.Value.Old.ok {
			next(r)
		}
	}
}
