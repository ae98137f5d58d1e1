package streams

import (
	"encoding/binary"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// CountSessions counts the records per key and session. As in Kafka Streams, records with a null
// value are counted; see SkipNullValues (ST-10).
func CountSessions[K, V any](
	g GroupedStream[K, V], w SessionWindows, opts ...WindowCountOption,
) Table[Windowed[K], int64] {
	sum := func(_ K, a, b int64) int64 { return a + b }
	return aggregateSessions(g, w, "KSTREAM-AGGREGATE-", serde.Int64, true /* countNulls */, counter[K, V],
		sessionMerger(func() int64 { return 0 }, sum), parseOptions(opts))
}

// ReduceSessions combines the values per key and session. f receives the current aggregate and
// either a record's value or the aggregate of a session that is being merged in. Records with a
// null value are dropped.
func ReduceSessions[K, V any](
	g GroupedStream[K, V], w SessionWindows, f func(sum, next V) V, opts ...WindowAggregateOption,
) Table[Windowed[K], V] {
	merge := func(k K, sum, next Opt[V]) Opt[V] {
		return reducer[K](f)(k, next.value, sum)
	}
	return aggregateSessions(g, w, "KSTREAM-REDUCE-", g.stream.values, false /* countNulls */, reducer[K](f),
		merge, parseOptions(opts))
}

// AggregateSessions folds the values per key and session into an aggregate that starts as
// initializer(). A record within the gap of two sessions merges them, and merge combines their
// aggregates, the earlier one first. Records with a null value are dropped.
func AggregateSessions[K, V, A any](
	g GroupedStream[K, V],
	w SessionWindows,
	initializer func() A,
	f func(K, V, A) A,
	merge func(K, A, A) A,
	opts ...WindowAggregateOption,
) Table[Windowed[K], A] {
	return aggregateSessions(g, w, "KSTREAM-AGGREGATE-", nil /* values */, false, /* countNulls */
		aggregator(initializer, f), sessionMerger(initializer, merge), parseOptions(opts))
}

// sessionMerger adapts merge to start from initializer(), as Kafka Streams does for every record.
// merge is therefore called even if the record touches only one session (ST-44).
func sessionMerger[K, A any](initializer func() A, merge func(K, A, A) A) func(K, Opt[A], Opt[A]) Opt[A] {
	copyInitial := copier[A]()
	return func(k K, sum, next Opt[A]) Opt[A] {
		if !sum.ok {
			sum.value = copyInitial(initializer())
		}
		return Some(merge(k, sum.value, next.value))
	}
}

// aggregateSessions builds an aggregation with one row per key and session.
func aggregateSessions[K, V, A any](
	g aggregable[K, V],
	w SessionWindows,
	prefix string,
	values serde.Serde[A],
	countNulls bool,
	f func(K, V, Opt[A]) Opt[A],
	merge func(K, Opt[A], Opt[A]) Opt[A],
	o *options,
) Table[Windowed[K], A] {
	b := g.builder()
	// The functions get copies, so that they cannot modify stored values. With the option InPlace,
	// aggregates are not copied.
	f = isolateAggregator(f, o)
	merge = isolateMerger(merge, o)
	countNulls = countNulls && !o.skipNullValues
	if w.err != "" {
		b.addError("%s", w.err)
	}
	in := g.addAggregation(prefix, o)
	n := in.node
	inner := requireSerde(b, in.keys, "keys")
	// A session's end and start follow its key. The store expires sessions in segments of time.
	spec := &storeSpec{
		name:            in.store,
		changelog:       !o.loggingDisabled,
		timeSuffixSize:  sessionLayout.suffixSize,
		segmentInterval: max(w.gap+w.grace, 1),
	}
	if o.emitFinal {
		spec.appendExpiryKey = sessionLayout.appendExpiryKey // an index by end finds the sessions that close
	}
	spec.setRetention(b, w.gap+w.grace, o)
	t := newTable(b, n, SessionWindowedSerde(inner), values, spec)
	// The supplier tells joins and processors how to read the sessions. With EmitFinal they see
	// open ones, which may vanish in a merge without a tombstone.
	t.supplier = &readerSupplier[Windowed[K], A]{
		stores:                  []*storeSpec{spec},
		replacedTimeOf:          spec,
		windowed:                true,
		emitFinal:               o.emitFinal,
		deletesWithoutTombstone: o.emitFinal,
		prepare:                 spec.prepareWindowReader,
		open: func(task *taskrunner.Task) tableReader[Windowed[K], A] {
			return hideExpiredWindows(task, taskSpanCache[K, A](task, spec), w.gap+w.grace)
		},
	}
	// Build calls this once the value serde is final.
	t.requireValueSerde(func(values serde.Serde[A]) {
		spec.query = sessionFormat(inner, values)
		setStoreFormat(spec, sessionLayoutName, inner, values)
	})
	// The node records for Build and Suppress when a session closes, counted from its end and from
	// its last record. For a session, those are the same.
	closesAfter := w.gap + w.grace
	n.windowGrace = &closesAfter
	n.openFor = closesAfter
	n.hasInclusiveEnd = true
	if o.emitFinal {
		n.maxOutputDelay = n.openFor
		n.holdsUntilWindowCloses = true
		t.withheldUpdates = &nodeOutput[Windowed[K], Change[A]]{node: n}
	}
	late := in.offerLateOutput() // for GroupedStream.Late
	in.connectInputs(spec, func(task *taskrunner.Task) func(*Record[K, V]) {
		a := &sessionAggregator[K, V, A]{
			SessionWindows: w,
			f:              f,
			merge:          merge,
			late:           late.open(task),
			reportReplaced: openReplacedValueReporter(t, task),
			emitEach:       (o.emitEach || spec.emitEach) && !o.emitFinal,
			spanCache:      openSpanCache(task, t, inner, sessionLayout, closesAfter, o),
		}
		if !o.emitFinal {
			a.mergeableFor = w.gap // an on-time record can still extend such a session (ST-45)
		}
		a.retention = max(a.retention, a.mergeableFor)
		a.register(task, n) // includes the cache in the task's commits
		return func(r *Record[K, V]) {
			if r.NullKey || (r.NullValue && !countNulls) {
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

// sessionAggregator runs a session aggregation in one task. The cache holds each session as a span:
// its bounds with its aggregate.
type sessionAggregator[K, V, A any] struct {
	SessionWindows
	*spanCache[K, A]
	f     func(K, V, Opt[A]) Opt[A] // adds a record to an aggregate
	merge func(K, Opt[A], Opt[A]) Opt[A]
	late  func(*Record[K, V]) // handles a record that is too late
	// reportReplaced is set if a join that lags behind the table reads its open windows, whose
	// updates EmitFinal withholds. It gets each value before its update, so that the join can still
	// read it.
	reportReplaced replacedValueFunc[K, A]
	emitEach       bool             // every update is emitted at once, not at the next commit
	mergeableFor   moldau.Timestamp // how long a closed session can still be merged
}

// process merges r and all sessions within the gap into one session. It drops r as late if the
// merged session would already be closed (ST-44).
func (a *sessionAggregator[K, V, A]) process(r *Record[K, V]) error {
	ts := r.Timestamp
	if err := checkEventTime(ts); err != nil {
		return err
	}
	// closeTime is the event time that the input has reached, minus the gap and the grace period.
	// Sessions that end before it are closed. With EmitFinal, emitClosed emits them.
	closeTime := a.closeTime.Observe(ts)
	if err := a.emitClosed(); err != nil {
		return err
	}
	// Load the sessions that end within the gap, and the next one, which may start within it.
	sessions, err := a.spansFor(r.Key, ts-a.gap, ts+a.gap)
	if err == nil {
		err = a.loadFirstEndingAfter(sessions, ts+a.gap)
	}
	if err != nil {
		return err
	}
	// sessions.list[i:n] are the sessions that r merges.
	i := sessions.searchEnd(max(ts-a.gap, closeTime-a.mergeableFor))
	n := i
	start, end := ts, ts
	for n < len(sessions.list) && sessions.list[n].start <= ts+a.gap {
		start = min(start, sessions.list[n].start)
		end = max(end, sessions.list[n].end)
		n++
	}
	if end < closeTime {
		a.dropped.Late()
		a.late(r)
		return nil
	}
	if max(0, ts-a.gap) < closeTime { // it may belong to a session that has closed
		a.dropped.PartlyLate() // it counts as late, but is still aggregated
	}
	overlapping := sessions.list[i:n]
	if a.reportReplaced != nil {
		for _, sp := range overlapping {
			a.reportReplaced(r.Key, sp.start, sp.end, Some(sp.value), ts)
		}
		// The merged session did not exist so far. If one of those above has its bounds, the first
		// report counts.
		a.reportReplaced(r.Key, start, end, None[A](), ts)
	}
	sum := None[A]()
	for _, sp := range overlapping {
		a.saveOldValue(sp) // for the change that is emitted later
		sum = a.merge(r.Key, sum, Some(sp.value))
	}
	value := a.f(r.Key, r.Value, sum).value // if this panics, the sessions keep their bounds
	for _, sp := range overlapping {
		a.trackResize(sp, start, end) // joins find it by its old bounds until the commit
		a.markDirty(sp)
		a.setHeaders(sp, r.Headers)
		// Retract the old session. As in Kafka Streams, that is skipped if the result is a single
		// instant.
		if a.emitEach && start != end {
			a.emitTombstone(sp, sp.start, sp.end, r.Headers)
		}
	}
	if len(overlapping) == 0 {
		a.insert(sessions, &span[K, A]{start: start, end: end})
		a.markDirty(sessions.list[i])
		a.setHeaders(sessions.list[i], r.Headers)
	} else {
		// If sessions are nested, one may have the new bounds. Its deletion would delete the result.
		hasNewBounds := func(sp *span[K, A]) bool { return sp.start == start && sp.end == end }
		kept := max(0, slices.IndexFunc(overlapping, hasNewBounds))
		overlapping[0], overlapping[kept] = overlapping[kept], overlapping[0]
		for _, sp := range overlapping[1:] {
			sp.removed = true
			sp.time = ts
			a.releaseSize(sp) // from the cache's memory count
		}
		sessions.remove(i+1, n)
	}
	merged := sessions.list[i]
	boundsChanged := len(overlapping) == 0 || merged.start != start || merged.end != end
	merged.start = start
	merged.end = end
	merged.time = ts
	merged.value = value
	if boundsChanged {
		a.scheduleFinalEmit(merged) // only with EmitFinal
	}
	if a.emitEach {
		a.emitSpan(merged, r.Headers)
	}
	return nil
}

// sessionLayout is the key suffix of session stores: the end, then the start (section 1.9 of
// docs/internals/streams-contract.md). Unlike that of a window store, it has no sequence number.
var sessionLayout = spanLayout{
	suffixSize: 2 * timestampBytes,
	append: func(dst []byte, start, end moldau.Timestamp, _ /* seq */ uint32) []byte {
		return appendSessionSuffix(dst, start, end)
	},
	parse: func(b []byte) (start, end moldau.Timestamp, seq uint32) {
		end = moldau.Timestamp(binary.BigEndian.Uint64(b))
		start = moldau.Timestamp(binary.BigEndian.Uint64(b[timestampBytes:]))
		return start, end, 0
	},
}
