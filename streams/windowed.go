package streams

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// CountWindows counts the records of each key in each window. Records without a value count too, as in Kafka Streams. (S-10)
func CountWindows[K, V any](g Grouped[K, V], w Windows, opts ...Option) Table[Windowed[K], int64] {
	return aggregateWindows(g, w, "KSTREAM-AGGREGATE-", serde.Int64, true, counter[K, V], opts)
}

// ReduceWindows makes one value of those of each key in each window: the first stands alone, and f gets what there is with each that
// follows. Records without a value are left out.
func ReduceWindows[K, V any](g Grouped[K, V], w Windows, f func(sum, next V) V, opts ...Option) Table[Windowed[K], V] {
	return aggregateWindows(g, w, "KSTREAM-REDUCE-", g.stream.values, false, reducer[K](known(g.stream.b, g.stream.values), f), opts)
}

// AggregateWindows makes a value of those of each key in each window, beginning with first(). Records without a value are left out.
func AggregateWindows[K, V, A any](g Grouped[K, V], w Windows, values serde.Serde[A], first func() A, f func(K, V, A) A, opts ...Option) Table[Windowed[K], A] {
	return aggregateWindows(g, w, "KSTREAM-AGGREGATE-", values, false, aggregator(first, f), opts)
}

// aggregateWindows makes a table of grouped streams with a row for each key in each window.
func aggregateWindows[K, V, A any](g aggregable[K, V], w Windows, prefix string, values serde.Serde[A], nulls bool,
	f func(K, V, Opt[A]) Opt[A], opts []Option) Table[Windowed[K], A] {
	b := g.builder()
	o := b.read(windowing(nulls), opts)
	nulls = nulls && !o.valued && w.advance > 0
	a := g.plan(prefix, o)
	n, inner := a.node, need(b, a.keys, "keys")
	kept := &store{name: a.store, changelog: !o.noLog, timed: true, times: windowTimes}
	if w.advance == 0 {
		kept.segment = 2*w.size + w.grace // (S-48)
		if o.final {
			kept.due = slidingTimes(w.size).due
		}
	}
	w.plan(b, n, kept, o)
	t := newTable[Windowed[K], A](b, n, windowKeys[K]{inner, w.size}, values, kept)
	t.derivation = &derivation[Windowed[K], A]{stores: []*store{kept}, windows: true, final: o.final, ask: kept.askWindows,
		open: func(task *run.Task) reader[Windowed[K], A] {
			if w.advance > 0 {
				return windowsIn[K, A](task, kept)
			}
			return spansIn[K, A](task, kept)
		}}
	need(b, t.values, "values")
	a.run(kept, func(task *run.Task) func(*Record[K, V]) {
		open := openWindowed[K, V, A]
		if w.advance == 0 {
			open = openSliding
		}
		take, lost := open(task, t, w, inner, f, o), task.Losses(n.name)
		return func(r *Record[K, V]) {
			if r.NullKey || r.NullValue && !nulls {
				lost.Null(r.NullKey)
				return
			}
			if err := take(r); err != nil {
				task.Fail(n.name, err)
			}
		}
	})
	return t
}

// plan has the node and the store know for how long the windows are open, and refuses options that do not fit them.
func (w Windows) plan(b *Builder, n *node, kept *store, o *options) {
	if w.err != "" {
		b.fail("%s", w.err)
	}
	switch {
	case !w.endless:
		n.grace, n.open = &w.grace, w.size+w.grace
		kept.keepWindows(b, n.open, o)
	case o.final:
		b.fail("an Unlimited window is never closed, and so EmitFinal would send on nothing")
	case o.retain != 0:
		b.fail("an Unlimited window always stays: Retain does not fit it")
	default:
		never := neverCloses
		n.grace = &never
	}
	if o.final {
		n.holds = n.open
	}
}

// windowing are the options of aggregations in windows, nulls for those that take records without a value.
func windowing(nulls bool) optionKind {
	if nulls {
		return naming | storing | emitting | logging | finalizing | retaining | counting
	}
	return naming | storing | emitting | logging | finalizing | retaining
}

// windowed is an aggregation over windows in a task.
type windowed[K, V, A any] struct {
	Windows
	rows        *windowRows[K, A]
	f           func(K, V, Opt[A]) Opt[A]
	send        func(*window[K, A], *row[K, A])
	each, final bool
	lost        *run.Losses
}

func openWindowed[K, V, A any](task *run.Task, t Table[Windowed[K], A], w Windows, keys serde.Serde[K], f func(K, V, Opt[A]) Opt[A],
	o *options) func(*Record[K, V]) error {
	n, kept := t.out.node, t.store
	a := &windowed[K, V, A]{Windows: w, f: f, each: o.each, final: o.final,
		send: windowSender(t, task, w.size), lost: task.Losses(n.name), rows: windowsIn[K, A](task, kept)}
	*a.rows = windowRows[K, A]{Windows: w, task: task, store: task.Store(kept.name), keys: keys, values: t.values, stay: kept.stay(),
		olds: kept.olds && !o.final, closed: task.Clock(n.at, n.name, kept.name, w.grace)}
	if !o.each || o.final {
		now := a.send
		a.send = func(w *window[K, A], r *row[K, A]) { task.Apart(n.name, func() { now(w, r) }) }
	}
	if !o.each && !o.final {
		a.rows.emit = a.send
	}
	task.Keep(n.at, a.rows.store, a.rows)
	if err := a.rows.find(); err != nil {
		task.Fail(n.name, err)
	}
	if o.final {
		a.rows.closed.OnDue(func() error { return a.rows.close(a.sendAll) })
	}
	return a.take
}

// take adds a record to its windows, in the order of their starts (S-41), but for those that are closed (S-40).
func (a *windowed[K, V, A]) take(r *Record[K, V]) (err error) {
	if err := checkEventTime(r.Timestamp); err != nil {
		return err
	}
	if a.rows.key, err = a.rows.keys.Append(a.rows.key[:0], r.Key); err != nil {
		return err
	}
	closed := a.rows.closed.Pass(r.Timestamp)
	if a.final { // before f is called, which may panic
		if err := a.rows.close(a.sendAll); err != nil {
			return err
		}
	}
	late := false
	for start := a.first(r.Timestamp); 0 <= start && start <= r.Timestamp; start += a.advance { // it overflows at the end of time
		if start+a.size <= closed {
			late = true
			continue
		}
		in, row, err := a.rows.row(start, r.Key)
		if err != nil {
			return err
		}
		in.remember(row)
		now := a.f(r.Key, r.Value, Opt[A]{row.value, row.has})
		in.change(row)
		row.value, row.has, row.time = now.value, now.ok, max(row.time, r.Timestamp)
		if a.each && !a.final {
			a.send(in, row)
		}
	}
	if late {
		a.lost.Late()
	}
	return nil
}

// sendAll sends on the rows of a window that is closed.
func (a *windowed[K, V, A]) sendAll(w *window[K, A]) error {
	return w.each(func(r *row[K, A]) bool {
		if r.has {
			a.send(w, r)
		}
		return true
	})
}

// windowSender opens what is behind a table of windows, and makes the function that sends on a row of it.
func windowSender[K, V any](t Table[Windowed[K], V], task *run.Task, size moldau.Timestamp) func(*window[K, V], *row[K, V]) {
	next, out := t.out.open(task), new(Record[Windowed[K], Change[V]])
	return func(w *window[K, V], r *row[K, V]) {
		*out = Record[Windowed[K], Change[V]]{Key: Windowed[K]{Key: r.key, Start: w.start, End: w.start + size}, Timestamp: r.time}
		out.Value = Change[V]{New: Opt[V]{r.value, r.has}, Old: w.old(r)}
		next(out)
	}
}
