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
	return suppress(t, milliseconds(d), milliseconds(d), nil, t.b.read(naming|bounding|logging, opts))
}

// SuppressUntilClose holds the changes of windows back until they are closed, and sends on each row once, as EmitFinal does without a second
// store. A row that is gone by then was never there. What changes or goes later still, behind a join or Suppress, is sent on
// at once. The table is read as Suppress says. (S-55)
func SuppressUntilClose[K, V any](t Table[Windowed[K], V], opts ...Option) Table[Windowed[K], V] {
	o := t.b.read(naming|logging, opts)
	grace, open := t.out.node.closing()
	if grace < 0 {
		t.b.fail("SuppressUntilClose is for tables of windows that close, and that this topology makes: so it knows their grace")
		return t
	}
	return suppress(t, grace, open, func(w Windowed[K]) moldau.Timestamp { return w.End }, o)
}

// neverCloses is the grace of windows that stay open.
const neverCloses moldau.Timestamp = -2

// closing is the longest grace of the windows that come to a node, and for how long such windows are open; −1 where none do, and neverCloses
// where some stay open.
func (n *node) closing() (grace, open moldau.Timestamp) {
	if n.grace != nil {
		return *n.grace, n.open
	}
	grace = -1
	for _, from := range n.parents {
		g, o := from.closing()
		if g == neverCloses {
			return g, 0
		}
		grace, open = max(grace, g), max(open, o)
	}
	return grace, open
}

// delayed reports whether windows wait for a later record on their way from their aggregation to a node.
func (n *node) delayed() bool {
	return n.holds > 0 || n.grace == nil && slices.ContainsFunc(n.parents, (*node).delayed)
}

// uneven reports whether changes of a window may come to a node after later ones have closed it: they were held back, or come on several ways.
func (n *node) uneven() bool {
	return n.grace == nil && (n.holds > 0 || len(n.parents) > 1 || slices.ContainsFunc(n.parents, (*node).uneven))
}

// suppress sends on a change once time is wait beyond that of its row: what end says, or the time of the first change. By then the change may be
// as old as holds.
func suppress[K, V any](t Table[K, V], wait, holds moldau.Timestamp, end func(K) moldau.Timestamp, o *options) Table[K, V] {
	b := t.b
	name := b.number("KTABLE-SUPPRESS-")
	storeName := o.name + "-store"
	if o.name == "" {
		storeName = b.number("KTABLE-SUPPRESS-STATE-STORE-")
	} else {
		name = o.name
	}
	n := b.addNamed(processorNode, name)
	n.holds = holds
	kept := &store{name: storeName, changelog: !o.noLog, due: heldDue, headers: []Header{{Key: []byte("v"), Value: []byte{heldVersion}}}}
	b.keep(n, kept)
	keys, values := need(b, t.keys, "keys"), need(b, t.values, "values")
	to := newTable(b, n, keys, values, &store{name: name + "-STATE-STORE", changelog: !o.noLog, timed: true})
	to.derivation = heldBack(t, to, kept)
	t.askOlds(true)
	to.olds, to.prompt = func(bool) bool { return true }, func() {} // it is there to hold back
	t.out.to(n, func(task *run.Task) func(*Record[K, Change[V]]) {
		s := suppressedIn[K, V](task, kept)
		*s = suppressed[K, V]{rows: newRows(task.Store(storeName), keys, heldRows{}, false), agenda: openAgenda(task.Store(storeName), ""),
			values: values, wait: wait, end: end, uneven: end != nil && t.out.node.uneven(), exact: t.exactOlds(), most: o.most,
			streamTime: task.Clock(n.at, n.name, storeName, 0), task: task, node: n.name, next: to.relay(task, false)}
		task.Keep(n.at, s.rows.store, s)
		if err := s.begin(); err != nil {
			task.Fail(n.name, err)
		}
		s.streamTime.OnDue(s.release)
		return func(r *Record[K, Change[V]]) {
			if err := s.take(r); err != nil {
				task.Fail(n.name, err)
			}
		}
	})
	return to
}

// heldBack is how the table to has its rows, which holds back the changes of t in a store: they are those of t, but for what is held. That is right
// only if it is told of each change, and of what that replaces, before a reader can find it in t. Else it keeps the rows that it has sent on.
func heldBack[K, V any](t, to Table[K, V], held *store) *derivation[K, V] {
	of := t.derive()
	held.onRead = func(by *node) {
		switch {
		case !of.twice && !of.final && !related(by, t.out.node, to.out.node):
		case of.windows: // nothing would take them out of such a store
			t.b.fail("a suppressed table of windows cannot be read by what is made of the same table, nor behind a self join or EmitFinal: " +
				"put SuppressUntilClose behind the join and read the table before it, or keep its rows for ever by Changes and ToTable")
		default:
			to.keepRows()
		}
	}
	return &derivation[K, V]{stores: append([]*store{held}, of.stores...), windows: of.windows, twice: of.twice, final: of.final, ask: of.ask,
		open: func(task *run.Task) reader[K, V] {
			if to.kept() {
				return to.rows(task)
			}
			return suppressedReader[K, V]{suppressedIn[K, V](task, held), of.open(task), of.windows}
		}}
}

// suppressed are the changes that are held back in a task.
type suppressed[K, V any] struct {
	rows       rows[K, heldRow]
	agenda     agenda // a row's since, and its key
	values     serde.Serde[V]
	wait       moldau.Timestamp
	end        func(K) moldau.Timestamp // nil where the first change counts
	uneven     bool                     // it waits for windows to close, which may change after that
	exact      bool                     // a change that replaces nothing is of a row that was not there
	most       int                      // rows; 0 for no bound
	count      int                      // of the rows, where they are bounded
	streamTime *run.Clock               // the highest of the changes (S-5)
	task       *run.Task
	node       string
	next       func(*Record[K, Change[V]])
	out        Record[K, Change[V]]
}

// suppressedIn are those of a store in a task, which the operator fills before the first record comes.
func suppressedIn[K, V any](task *run.Task, s *store) *suppressed[K, V] {
	return run.Once(task, s, func() *suppressed[K, V] { return new(suppressed[K, V]) })
}

// suppressedReader has the rows of a suppressed table: those of the table behind it, but for what is held back.
type suppressedReader[K, V any] struct {
	held    *suppressed[K, V]
	of      reader[K, V]
	windows bool // its rows do not come in the order of their keys' bytes
}

func (r suppressedReader[K, V]) get(key K, _ bool) (value Opt[V], at moldau.Timestamp, err error) {
	row, err := r.held.rows.find(key)
	if err != nil {
		return value, 0, err
	}
	if row.has {
		value, err = r.held.decode(row.value.prior)
		return value, row.value.time, err
	}
	return r.of.get(key, true)
}

func (r suppressedReader[K, V]) all(yield func(Row[K, V], error) bool) {
	r.union(r.of.all, r.held.rows.all, r.sent(yield))
}

func (r suppressedReader[K, V]) between(key K, from, to moldau.Timestamp, yield func(Row[K, V], error) bool) {
	byStart(func(yield func(Row[K, V], error) bool) {
		r.union(func(yield func(Row[K, V], error) bool) { windowsBetween(r.of, key, from, to, yield) },
			func(yield func(Row[K, heldRow], error) bool) { r.held.between(key, from, to, yield) }, yield)
	}, r.sent(yield))
}

func (r suppressedReader[K, V]) ranged(low, high K, yield func(Row[K, V], error) bool) {
	if r.windows {
		ranged(r.of, low, high, yield) // says that there are none
		return
	}
	r.union(func(yield func(Row[K, V], error) bool) { ranged(r.of, low, high, yield) },
		func(yield func(Row[K, heldRow], error) bool) { r.held.rows.ranged(low, high, yield) }, r.sent(yield))
}

// union yields each key of rows and of held once: a row that has gone behind is there for as long as that is held back.
func (r suppressedReader[K, V]) union(rows iter.Seq2[Row[K, V], error], held iter.Seq2[Row[K, heldRow], error], yield func(Row[K, V], error) bool) {
	both := joinedReader[K, V, heldRow, V]{r.of, &r.held.rows, func(v Opt[V], _ Opt[heldRow]) Opt[V] { return Some(v.value) }}
	if r.windows {
		both.join(rows, held, yield)
		return
	}
	orderedReader[K, V, heldRow, V]{both, r.held.rows.keys}.merge(rows, held, yield)
}

// sent yields rows as they were last sent on.
func (r suppressedReader[K, V]) sent(yield func(Row[K, V], error) bool) func(Row[K, V], error) bool {
	return func(row Row[K, V], err error) bool {
		var value Opt[V]
		if err == nil {
			value, _, err = r.get(row.Key, true)
		}
		return err == nil && !value.ok || yield(Row[K, V]{row.Key, value.value}, err)
	}
}

// between yields what is held of the windows that a windowReader would yield, in any order. Their keys are the inner one with times behind it.
func (s *suppressed[K, V]) between(key K, from, to moldau.Timestamp, yield func(Row[K, heldRow], error) bool) {
	sessions := hasSessions(s.rows.keys)
	if !sessions.ok {
		return // the table behind says that it has no windows
	}
	b, err := s.rows.keys.Append(nil, key)
	if err != nil {
		yield(Row[K, heldRow]{}, err)
		return
	}
	size, times := len(b), 8 // the start
	if sessions.value {
		times = sessionTimes.size
	}
	inner := string(b[:size-times])
	s.rows.each(inner, inner+"\x80", func(row Row[K, heldRow], err error) bool { // no time is below zero
		if err == nil {
			b, err = s.rows.keys.Append(b[:0], row.Key)
		}
		if err != nil {
			yield(row, err)
			return false
		}
		if len(b) != size { // of a key that only begins so
			return true
		}
		last := moldau.Timestamp(binary.BigEndian.Uint64(b[len(inner):])) // the start of a window, the end of a session
		return last < from || startOf(row.Key) > to || yield(row, nil)
	})
}

func (s *suppressed[K, V]) begin() (err error) {
	if err = s.rows.warm(); err != nil || s.most == 0 {
		return err
	}
	return s.rows.store.Each(nil, nil, func(_, _ []byte, _ moldau.Timestamp) (bool, error) {
		s.count++
		return true, nil
	})
}

// take puts a change into the place of the one before of its key, and sends on what has waited for long enough or is too much.
func (s *suppressed[K, V]) take(r *Record[K, Change[V]]) error {
	if err := checkEventTime(r.Timestamp); err != nil {
		return err
	}
	s.streamTime.Pass(r.Timestamp)
	old, err := s.encode(r.Value.Old)
	if err != nil {
		return err
	}
	now, err := s.encode(r.Value.New)
	if err != nil {
		return err
	}
	row, err := s.rows.find(r.Key)
	if err != nil {
		return err
	}
	if s.uneven && !row.has && now == nil && (old != nil || !s.exact) && s.end(r.Key) <= s.streamTime.Now()-s.wait {
		s.send(r.Key, heldRow{prior: old, time: r.Timestamp}) // it goes after it was sent on
		return s.release()
	}
	held := &row.value
	if !row.has {
		row.has = true
		*held = heldRow{since: r.Timestamp, prior: old}
		if s.end != nil {
			held.since = s.end(r.Key)
		}
		s.agenda.add(dueAt(held.since) + row.bytes)
		s.count++
	}
	held.new, held.old, held.time, row.time = now, old, r.Timestamp, r.Timestamp
	if in := s.task.In; in != nil {
		held.topic, held.partition, held.offset = in.Topic, in.Partition, in.Offset
	}
	s.rows.change(row)
	return s.release()
}

// release sends on what is due, and the first rows where there are too many.
func (s *suppressed[K, V]) release() error {
	for {
		limit := dueAt(saturate.Add(s.streamTime.Now(), 1-s.wait))
		if s.most > 0 && s.count > s.most {
			limit = dueAt(math.MaxInt64)
		}
		due, ok, err := s.agenda.next(limit)
		if err != nil || !ok {
			return err
		}
		row, err := s.rows.lookupBytes([]byte(due[8:]))
		if err != nil {
			return err
		}
		if !row.has || dueAt(row.value.since) != due[:8] {
			continue
		}
		held := row.value
		s.rows.change(row)
		row.has, row.value, row.time = false, heldRow{}, held.time
		s.count--
		if s.end != nil && held.new == nil {
			continue // nobody behind knows of it
		}
		s.send(row.key, held)
	}
}

// send sends on a change whose time is over.
func (s *suppressed[K, V]) send(key K, held heldRow) {
	s.task.Apart(s.node, func() {
		now, err1 := s.decode(held.new)
		prior, err2 := s.decode(held.prior)
		if err := errors.Join(err1, err2); err != nil {
			s.task.Fail(s.node, err)
			return
		}
		s.out = Record[K, Change[V]]{Key: key, Value: Change[V]{New: now, Old: prior}, Timestamp: held.time}
		s.next(&s.out)
	})
}

func (s *suppressed[K, V]) encode(v Opt[V]) ([]byte, error) {
	if !v.ok {
		return nil, nil
	}
	b, err := s.values.Append(nil, v.value)
	return notNull(b), err
}

func (s *suppressed[K, V]) decode(b []byte) (Opt[V], error) {
	if b == nil {
		return None[V](), nil
	}
	v, err := s.values.Decode(b)
	return Opt[V]{v, true}, err
}

func (s *suppressed[K, V]) Emit() {}

func (s *suppressed[K, V]) Save() error {
	s.agenda.Save()
	return s.rows.Save()
}

func (s *suppressed[K, V]) Committed() {
	s.rows.Committed()
	s.agenda.Committed()
}
