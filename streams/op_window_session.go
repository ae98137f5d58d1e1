package streams

import (
	"encoding/binary"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// CountSessions counts the records of each key in each session. Records without a value count too, as in Kafka Streams. (S-10)
func CountSessions[K, V any](g GroupedStream[K, V], w SessionWindows, opts ...Option) Table[Windowed[K], int64] {
	sum := func(_ K, a, b int64) int64 { return a + b }
	return aggregateSessions(g, w, "KSTREAM-AGGREGATE-", serde.Int64, true, counter[K, V], sessionMerger(func() int64 { return 0 }, sum), opts)
}

// ReduceSessions makes one value of those of each key in each session. f gets what there is and what is added to it: the value of a record,
// or that of a session that has become part of this one. Records without a value are left out.
func ReduceSessions[K, V any](g GroupedStream[K, V], w SessionWindows, f func(sum, next V) V, opts ...Option) Table[Windowed[K], V] {
	merge := func(k K, sum, next Opt[V]) Opt[V] {
		return reducer[K](serdeOrDefault(g.stream.b, g.stream.values), f)(k, next.value, sum)
	}
	return aggregateSessions(g, w, "KSTREAM-REDUCE-", g.stream.values, false, reducer[K](serdeOrDefault(g.stream.b, g.stream.values), f), merge, opts)
}

// AggregateSessions makes a value of those of each key in each session, beginning with first(). A record that comes between sessions, within the
// gap of both, makes one of them: then merge puts their values together, the earlier one first. Records without a value are left out.
func AggregateSessions[K, V, A any](g GroupedStream[K, V], w SessionWindows, values serde.Serde[A], initializer func() A, f func(K, V, A) A, merge func(K, A, A) A,
	opts ...Option) Table[Windowed[K], A] {
	return aggregateSessions(g, w, "KSTREAM-AGGREGATE-", values, false, aggregator(initializer, f), sessionMerger(initializer, merge), opts)
}

// sessionMerger begins with first(), as Kafka Streams does with each record: so it has what it merges with at least one value. (S-44)
func sessionMerger[K, A any](initializer func() A, merge func(K, A, A) A) func(K, Opt[A], Opt[A]) Opt[A] {
	return func(k K, sum, next Opt[A]) Opt[A] {
		if !sum.ok {
			sum.value = initializer()
		}
		return Some(merge(k, sum.value, next.value))
	}
}

// aggregateSessions makes a table of grouped streams with a row for each session of each key.
func aggregateSessions[K, V, A any](g aggregable[K, V], w SessionWindows, prefix string, values serde.Serde[A], countNulls bool,
	f func(K, V, Opt[A]) Opt[A], merge func(K, Opt[A], Opt[A]) Opt[A], opts []Option) Table[Windowed[K], A] {
	b := g.builder()
	o := b.parseOptions(windowedOptions(countNulls), opts)
	countNulls = countNulls && !o.skipNullValues
	if w.err != "" {
		b.addError("%s", w.err)
	}
	in := g.addAggregation(prefix, o)
	n, inner := in.node, requireSerde(b, in.keys, "keys")
	spec := &storeSpec{name: in.store, changelog: !o.loggingDisabled, keySuffixSize: sessionLayout.size, segmentInterval: max(w.gap+w.grace, 1)}
	if o.emitFinal {
		spec.appendExpiryKey = sessionLayout.appendExpiryKey
	}
	spec.setRetention(b, w.gap+w.grace, o)
	t := newTable(b, n, SessionWindowedSerde(inner), values, spec)
	t.supplier = &readerSupplier[Windowed[K], A]{stores: []*storeSpec{spec}, windowed: true, emitFinal: o.emitFinal, mayVanish: o.emitFinal, prepare: spec.prepareWindowReader,
		open: func(task *run.Task) tableReader[Windowed[K], A] {
			return taskSpanCache[K, A](task, spec)
		}}
	requireSerde(b, t.values, "values")
	grace := w.gap + w.grace
	n.grace, n.openFor = &grace, grace
	if o.emitFinal {
		n.maxDelay = n.openFor
	}
	in.connectInputs(spec, func(task *run.Task) func(*Record[K, V]) {
		a := &sessionAggregator[K, V, A]{SessionWindows: w, f: f, merge: merge, emitEach: (o.emitEach || spec.emitEach) && !o.emitFinal,
			spanCache: openSpanCache(task, t, inner, sessionLayout, grace, o)}
		if !o.emitFinal {
			a.mergeableFor = w.gap // a record that is not too late may still join a session that ended so long ago (S-45)
		}
		a.retention = max(a.retention, a.mergeableFor)
		a.register(task, n)
		return func(r *Record[K, V]) {
			if r.NullKey || r.NullValue && !countNulls {
				a.dropped.Null(r.NullKey)
				return
			}
			if err := a.process(r); err != nil {
				task.Fail(n.name, err)
			}
		}
	})
	return t
}

// sessionAggregator is an aggregation over sessions in a task.
type sessionAggregator[K, V, A any] struct {
	SessionWindows
	*spanCache[K, A]
	f            func(K, V, Opt[A]) Opt[A]
	merge        func(K, Opt[A], Opt[A]) Opt[A]
	emitEach     bool
	mergeableFor moldau.Timestamp // so long after it is closed a session may still become part of another
}

// process makes one session of a record and those that are within the gap, unless that ended so long ago that it is closed. (S-44)
func (a *sessionAggregator[K, V, A]) process(r *Record[K, V]) error {
	ts := r.Timestamp
	if err := checkEventTime(ts); err != nil {
		return err
	}
	closeTime := a.closeTime.Observe(ts)
	if err := a.emitClosed(); err != nil {
		return err
	}
	sessions, err := a.spansFor(r.Key)
	if err != nil {
		return err
	}
	i := 0
	for i < len(sessions.list) && sessions.list[i].end < max(ts-a.gap, closeTime-a.mergeableFor) {
		i++
	}
	n := i
	start, end := ts, ts
	for n < len(sessions.list) && sessions.list[n].start <= ts+a.gap {
		start, end = min(start, sessions.list[n].start), max(end, sessions.list[n].end)
		n++
	}
	if end < closeTime {
		a.dropped.Late()
		return nil
	}
	overlapping := sessions.list[i:n]
	sum := None[A]()
	for _, sp := range overlapping {
		a.saveOldValue(sp)
		sum = a.merge(r.Key, sum, Some(sp.value))
	}
	value := a.f(r.Key, r.Value, sum).value // where a function panics, the sessions stay as they are
	for _, sp := range overlapping {
		a.trackResize(sp, start, end)
		a.markDirty(sp)
		if a.emitEach && start != end {
			a.emitTombstone(sp, sp.start, sp.end)
		}
	}
	if len(overlapping) == 0 {
		a.insert(sessions, &span[K, A]{start: start, end: end})
		a.markDirty(sessions.list[i])
	} else {
		for _, sp := range overlapping[1:] {
			sp.removed, sp.time = true, ts
			a.releaseSize(sp)
		}
		sessions.list = slices.Delete(sessions.list, i+1, n)
	}
	merged := sessions.list[i]
	boundsChanged := len(overlapping) == 0 || merged.start != start || merged.end != end
	merged.start, merged.end, merged.time, merged.value = start, end, ts, value
	if boundsChanged {
		a.scheduleFinalEmit(merged)
	}
	if a.emitEach {
		a.emitSpan(merged)
	}
	return nil
}

// sessionLayout: the end, and then the start. (section 1.9)
var sessionLayout = spanLayout{size: 16,
	append: func(dst []byte, start, end moldau.Timestamp, _ uint32) []byte {
		return appendSessionSuffix(dst, start, end)
	},
	parse: func(b []byte) (start, end moldau.Timestamp, _ uint32) {
		return moldau.Timestamp(binary.BigEndian.Uint64(b[8:])), moldau.Timestamp(binary.BigEndian.Uint64(b)), 0
	}}
