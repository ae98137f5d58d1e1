package streams

import (
	"encoding/binary"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// CountSessions counts the records of each key in each session. Records without a value count too, as in Kafka Streams. (S-10)
func CountSessions[K, V any](g Grouped[K, V], w Sessions, opts ...Option) Table[Windowed[K], int64] {
	sum := func(_ K, a, b int64) int64 { return a + b }
	return aggregateSessions(g, w, "KSTREAM-AGGREGATE-", serde.Int64, true, counter[K, V], merger(func() int64 { return 0 }, sum), opts)
}

// ReduceSessions makes one value of those of each key in each session. f gets what there is and what is added to it: the value of a record,
// or that of a session that has become part of this one. Records without a value are left out.
func ReduceSessions[K, V any](g Grouped[K, V], w Sessions, f func(sum, next V) V, opts ...Option) Table[Windowed[K], V] {
	merge := func(k K, sum, next Opt[V]) Opt[V] {
		return reducer[K](known(g.stream.b, g.stream.values), f)(k, next.value, sum)
	}
	return aggregateSessions(g, w, "KSTREAM-REDUCE-", g.stream.values, false, reducer[K](known(g.stream.b, g.stream.values), f), merge, opts)
}

// AggregateSessions makes a value of those of each key in each session, beginning with first(). A record that comes between sessions, within the
// gap of both, makes one of them: then merge puts their values together, the earlier one first. Records without a value are left out.
func AggregateSessions[K, V, A any](g Grouped[K, V], w Sessions, values serde.Serde[A], first func() A, f func(K, V, A) A, merge func(K, A, A) A,
	opts ...Option) Table[Windowed[K], A] {
	return aggregateSessions(g, w, "KSTREAM-AGGREGATE-", values, false, aggregator(first, f), merger(first, merge), opts)
}

// merger begins with first(), as Kafka Streams does with each record: so it has what it merges with at least one value. (S-44)
func merger[K, A any](first func() A, merge func(K, A, A) A) func(K, Opt[A], Opt[A]) Opt[A] {
	return func(k K, sum, next Opt[A]) Opt[A] {
		if !sum.ok {
			sum.value = first()
		}
		return Some(merge(k, sum.value, next.value))
	}
}

// aggregateSessions makes a table of grouped streams with a row for each session of each key.
func aggregateSessions[K, V, A any](g aggregable[K, V], w Sessions, prefix string, values serde.Serde[A], nulls bool,
	f func(K, V, Opt[A]) Opt[A], merge func(K, Opt[A], Opt[A]) Opt[A], opts []Option) Table[Windowed[K], A] {
	b := g.builder()
	o := b.read(windowing(nulls), opts)
	nulls = nulls && !o.valued
	if w.err != "" {
		b.fail("%s", w.err)
	}
	in := g.plan(prefix, o)
	n, inner := in.node, need(b, in.keys, "keys")
	kept := &store{name: in.store, changelog: !o.noLog, times: sessionTimes.size, segment: max(w.gap+w.grace, 1)}
	if o.final {
		kept.due = sessionTimes.due
	}
	kept.keepWindows(b, w.gap+w.grace, o)
	t := newTable(b, n, SessionKeys(inner), values, kept)
	t.derivation = &derivation[Windowed[K], A]{stores: []*store{kept}, windows: true, final: o.final, fleeting: o.final, ask: kept.askWindows,
		open: func(task *run.Task) reader[Windowed[K], A] {
			return spansIn[K, A](task, kept)
		}}
	need(b, t.values, "values")
	grace := w.gap + w.grace
	n.grace, n.open = &grace, grace
	if o.final {
		n.holds = n.open
	}
	in.run(kept, func(task *run.Task) func(*Record[K, V]) {
		a := &sessions[K, V, A]{Sessions: w, f: f, merge: merge, each: (o.each || kept.each) && !o.final,
			spans: openSpans(task, t, inner, sessionTimes, grace, o)}
		if !o.final {
			a.joins = w.gap // a record that is not too late may still join a session that ended so long ago (S-45)
		}
		a.keep = max(a.keep, a.joins)
		a.register(task, n)
		return func(r *Record[K, V]) {
			if r.NullKey || r.NullValue && !nulls {
				a.lost.Null(r.NullKey)
				return
			}
			if err := a.take(r); err != nil {
				task.Fail(n.name, err)
			}
		}
	})
	return t
}

// sessions is an aggregation over sessions in a task.
type sessions[K, V, A any] struct {
	Sessions
	*spans[K, A]
	f     func(K, V, Opt[A]) Opt[A]
	merge func(K, Opt[A], Opt[A]) Opt[A]
	each  bool
	joins moldau.Timestamp // so long after it is closed a session may still become part of another
}

// take makes one session of a record and those that are within the gap, unless that ended so long ago that it is closed. (S-44)
func (a *sessions[K, V, A]) take(r *Record[K, V]) error {
	at := r.Timestamp
	if err := checkEventTime(at); err != nil {
		return err
	}
	closed := a.closed.Pass(at)
	if err := a.close(); err != nil {
		return err
	}
	of, err := a.of(r.Key)
	if err != nil {
		return err
	}
	i := 0
	for i < len(of.list) && of.list[i].end < max(at-a.gap, closed-a.joins) {
		i++
	}
	n := i
	start, end := at, at
	for n < len(of.list) && of.list[n].start <= at+a.gap {
		start, end = min(start, of.list[n].start), max(end, of.list[n].end)
		n++
	}
	if end < closed {
		a.lost.Late()
		return nil
	}
	near := of.list[i:n]
	sum := None[A]()
	for _, one := range near {
		a.remember(one)
		sum = a.merge(r.Key, sum, Some(one.value))
	}
	value := a.f(r.Key, r.Value, sum).value // where a function panics, the sessions stay as they are
	for _, one := range near {
		a.move(one, start, end)
		a.change(one)
		if a.each && start != end {
			a.takeBack(one, one.start, one.end)
		}
	}
	if len(near) == 0 {
		a.insert(of, &span[K, A]{start: start, end: end})
		a.change(of.list[i])
	} else {
		for _, one := range near[1:] {
			one.removed, one.time = true, at
			a.drop(one)
		}
		of.list = slices.Delete(of.list, i+1, n)
	}
	one := of.list[i]
	grown := len(near) == 0 || one.start != start || one.end != end
	one.start, one.end, one.time, one.value = start, end, at, value
	if grown {
		a.wait(one)
	}
	if a.each {
		a.tell(one)
	}
	return nil
}

// sessionTimes: the end, and then the start. (section 1.9)
var sessionTimes = spanTimes{size: 16,
	append: func(dst []byte, start, end moldau.Timestamp, _ uint32) []byte { return appendSpan(dst, start, end) },
	parse: func(b []byte) (start, end moldau.Timestamp, _ uint32) {
		return moldau.Timestamp(binary.BigEndian.Uint64(b[8:])), moldau.Timestamp(binary.BigEndian.Uint64(b)), 0
	}}
