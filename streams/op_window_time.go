package streams

import (
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// CountWindows counts the records per key and window. As in Kafka Streams, records with a null
// value are counted, except in Sliding windows; see SkipNullValues (ST-10).
func CountWindows[K, V any](g GroupedStream[K, V], w Windows, opts ...WindowCountOption) Table[Windowed[K], int64] {
	return aggregateWindows(g, w, "KSTREAM-AGGREGATE-", serde.Int64, true /* countNulls */, counter[K, V],
		parseOptions(opts))
}

// ReduceWindows is like GroupedStream.Reduce, per key and window. Records with a null value are
// dropped.
func ReduceWindows[K, V any](
	g GroupedStream[K, V], w Windows, f func(sum, next V) V, opts ...WindowAggregateOption,
) Table[Windowed[K], V] {
	return aggregateWindows(g, w, "KSTREAM-REDUCE-", g.stream.values, false /* countNulls */, reducer[K](f),
		parseOptions(opts))
}

// AggregateWindows folds the values per key and window into an aggregate that starts as
// initializer(). Records with a null value are dropped.
func AggregateWindows[K, V, A any](
	g GroupedStream[K, V],
	w Windows,
	initializer func() A,
	f func(K, V, A) A,
	opts ...WindowAggregateOption,
) Table[Windowed[K], A] {
	return aggregateWindows(g, w, "KSTREAM-AGGREGATE-", nil /* values */, false, /* countNulls */
		aggregator(initializer, f), parseOptions(opts))
}

// aggregateWindows builds an aggregation with one row per key and window.
func aggregateWindows[K, V, A any](g aggregable[K, V], w Windows, prefix string, values serde.Serde[A], countNulls bool,
	f func(K, V, Opt[A]) Opt[A], o *options) Table[Windowed[K], A] {
	b := g.builder()
	// f gets copies, so that it cannot modify stored values. InPlace exempts the aggregate.
	f = isolateAggregator(f, o)
	countNulls = countNulls && !o.skipNullValues && !w.isSliding()
	a := g.addAggregation(prefix, o)
	n := a.node
	inner := requireSerde(b, a.keys, "keys")
	spec := &storeSpec{
		name:           a.store,
		changelog:      !o.loggingDisabled,
		timestamped:    true,
		timeSuffixSize: windowSuffixSize,
	}
	if w.isSliding() {
		// The store expires its entries in time slices. Their length is the retention of sliding
		// windows (ST-48).
		spec.segmentInterval = 2*w.size + w.grace
		if o.emitFinal {
			spec.appendExpiryKey = slidingLayout(w.size).appendExpiryKey // an index finds the windows that close
		}
	}
	w.configure(b, n, spec, o)
	t := newTable[Windowed[K], A](b, n, timeWindowedSerde[K]{inner, w}, values, spec)
	if o.emitFinal {
		// Lookups see open windows. A join that lags behind the table gets their updates from this
		// output, and so can still read the values that they replace.
		t.withheldUpdates = &nodeOutput[Windowed[K], Change[A]]{node: n}
	}
	// The supplier tells joins and processors how to read the windows. Sliding windows depend on
	// each key's records, so they have another cache, of spans: time intervals with a value.
	t.supplier = &readerSupplier[Windowed[K], A]{
		stores:         []*storeSpec{spec},
		replacedTimeOf: spec,
		windowed:       true,
		emitFinal:      o.emitFinal,
		prepare:        spec.prepareWindowReader,
		open: func(task *taskrunner.Task) tableReader[Windowed[K], A] {
			if !w.isSliding() {
				return hideExpiredWindows(task, taskWindowCache[K, A](task, spec), w.grace)
			}
			return hideExpiredWindows(task, taskSpanCache[K, A](task, spec), w.grace)
		},
	}
	late := a.offerLateOutput() // for GroupedStream.Late
	// Build calls this once the value serde is final.
	t.requireValueSerde(func(values serde.Serde[A]) {
		spec.query = windowFormat(inner, values, w.endOf)
		setStoreFormat(spec, w.layoutName(), inner, values)
		spec.format.Zone = w.zoneOffsets()
	})
	a.connectInputs(spec, func(task *taskrunner.Task) func(*Record[K, V]) {
		open := openWindowAggregator[K, V, A]
		if w.isSliding() {
			open = openSlidingAggregator
		}
		process := open(task, t, w, inner, f, late.open(task), o)
		dropped := task.DropCounters(n.name)
		return func(r *Record[K, V]) {
			if r.NullKey || (r.NullValue && !countNulls) {
				dropped.Null(r.NullKey)
				return
			}
			if err := process(r); err != nil {
				task.Fail(n.name, err)
			}
		}
	})
	return t
}

// configure records on n and spec how long the windows stay open, and rejects options that do not
// apply to them.
func (w Windows) configure(b *Builder, n *node, spec *storeSpec, o *options) {
	if w.err != "" {
		b.addError("%s", w.err)
	}
	switch {
	case !w.unlimited:
		n.windowGrace = &w.grace
		n.openFor = w.size + w.grace
		n.hasInclusiveEnd = w.isSliding()
		spec.setRetention(b, n.openFor, o)
		if spec.retention > 0 {
			// The store keeps a closed window for retention minus openFor. A window of calendar
			// months may end before w.size has passed, and would then be deleted too early.
			spec.retention += w.maxShortfall()
		}
		if w.varyInLength() {
			setBack, _ := w.maxClockChanges()
			n.openFor += setBack // which lengthens a window
			n.zonedWindows = &w
		}
	case o.emitFinal:
		b.addError("EmitFinal would never emit: an Unlimited window never closes")
	case o.retention != 0:
		b.addError("Retention does not apply to an Unlimited window, which never expires")
	default:
		never := neverCloses
		n.windowGrace = &never
	}
	if o.emitFinal {
		n.maxOutputDelay = n.openFor
		n.holdsUntilWindowCloses = true
	}
}

// windowAggregator runs a tumbling, hopping or unlimited window aggregation in one task.
type windowAggregator[K, V, A any] struct {
	Windows
	cache *windowCache[K, A]
	f     func(K, V, Opt[A]) Opt[A]
	emit  func(*window[K, A], *cacheEntry[K, A], []Header)
	// reportReplaced is set if a join that lags behind the table reads its open windows, whose
	// updates EmitFinal withholds. It gets each value before its update, so that the join can still
	// read it.
	reportReplaced      replacedValueFunc[K, A]
	late                func(*Record[K, V])
	emitEach, emitFinal bool
	dropped             *taskrunner.DropCounters
}

func openWindowAggregator[K, V, A any](
	task *taskrunner.Task,
	t Table[Windowed[K], A],
	w Windows,
	keys serde.Serde[K],
	f func(K, V, Opt[A]) Opt[A],
	late func(*Record[K, V]),
	o *options,
) func(*Record[K, V]) error {
	n, spec := t.out.node, t.store
	a := &windowAggregator[K, V, A]{
		Windows:        w,
		f:              f,
		late:           late,
		emitEach:       o.emitEach || spec.emitEach,
		emitFinal:      o.emitFinal,
		emit:           openWindowEmitter(t, task),
		reportReplaced: openReplacedValueReporter(t, task),
		dropped:        task.DropCounters(n.name),
		cache:          taskWindowCache[K, A](task, spec),
	}
	store := task.Store(spec.name)
	*a.cache = windowCache[K, A]{
		Windows:       w,
		task:          task,
		store:         store,
		keys:          bindForStoreKeys(store, keys),
		values:        bindForStoreValues(store, *t.values),
		retention:     spec.retentionAfterClose(),
		sendOldValues: spec.sendOldValues && !o.emitFinal,
		closeTime:     task.Clock(n.name, spec.name, w.grace),
		replacedTime:  taskReplacedTime(task, spec),
	}
	// A row that is emitted at a commit or at the close of its window is unrelated to the current
	// record. RunIsolated keeps its failure from failing that record.
	if !a.emitEach || o.emitFinal {
		direct := a.emit
		a.emit = func(w *window[K, A], row *cacheEntry[K, A], headers []Header) {
			task.RunIsolated(n.name, func() { direct(w, row, headers) })
		}
	}
	if !a.emitEach && !o.emitFinal {
		a.cache.emit = func(w *window[K, A], row *cacheEntry[K, A]) { a.emit(w, row, w.headers.get(row.slot)) }
	}
	task.RegisterCache(n.index, a.cache.store, a.cache)
	// The event time is committed in the metadata of the offsets. If that has expired or was
	// erased, the highest stored timestamp replaces it.
	task.RecoverClock(a.cache.closeTime, store, windowEntryTime)
	if err := a.cache.loadOpenWindows(); err != nil {
		task.Fail(n.name, err)
	}
	if o.emitFinal {
		a.cache.closeTime.OnAdvance(func() error { return a.cache.closeWindows(a.emitWindow) })
	}
	return a.process
}

// process adds r to each window that contains it, in order of window start (ST-41), skipping closed
// windows (ST-40). If any has closed, r is also late, although the open ones have it.
func (a *windowAggregator[K, V, A]) process(r *Record[K, V]) (err error) {
	if err := checkEventTime(r.Timestamp); err != nil {
		return err
	}
	if a.cache.key, err = a.cache.keys.Append(a.cache.key[:0], r.Key); err != nil {
		return err
	}
	// closeTime is the event time that the input has reached, minus the grace period. Observe
	// advances it for this record and returns it.
	closeTime := a.cache.closeTime.Observe(r.Timestamp)
	if a.emitFinal { // emit before calling f, which may panic
		if err := a.cache.closeWindows(a.emitWindow); err != nil {
			return err
		}
	}
	late := false
	for start := a.firstStartContaining(r.Timestamp); start <= r.Timestamp; start = a.nextStart(start) {
		if a.endOf(start) <= closeTime {
			late = true
			continue
		}
		win, row, err := a.cache.findEntry(start, r.Key)
		if err != nil {
			return err
		}
		if a.reportReplaced != nil {
			a.reportReplaced(r.Key, start, a.endOf(start), Opt[A]{row.value, row.present}, r.Timestamp)
		}
		win.saveOldValue(row)
		agg := a.f(r.Key, r.Value, Opt[A]{row.value, row.present})
		win.markDirty(row)
		row.value = agg.value
		row.present = agg.ok
		row.time = max(row.time, r.Timestamp)
		switch {
		case a.emitFinal: // the store has no headers, so a final result has none
		case a.emitEach:
			a.emit(win, row, r.Headers)
		default:
			win.setHeaders(row, r.Headers)
		}
	}
	if late {
		a.dropped.Late()
		a.late(r)
	}
	return nil
}

// emitWindow emits all rows of a closed window.
func (a *windowAggregator[K, V, A]) emitWindow(w *window[K, A]) error {
	return w.forEachEntry(func(entry *cacheEntry[K, A]) bool {
		if entry.present {
			w.store.NameRow(entry.rawKey) // so that a downstream failure can name the key
			a.emit(w, entry, nil /* headers */)
		}
		return true
	})
}

// openWindowEmitter opens the operators downstream of t and returns a function that emits one row
// of a window.
func openWindowEmitter[K, V any](
	t Table[Windowed[K], V], task *taskrunner.Task,
) func(*window[K, V], *cacheEntry[K, V], []Header) {
	next := t.out.open(task)
	out := new(Record[Windowed[K], Change[V]])
	return func(w *window[K, V], entry *cacheEntry[K, V], headers []Header) {
		key := newWindowed(entry.key, w.start, w.end)
		*out = Record[Windowed[K], Change[V]]{Key: key, Timestamp: entry.time, Headers: headers}
		out.Value = Change[V]{New: Opt[V]{entry.value, entry.present}, Old: w.popOldValue(entry)}
		next(out)
	}
}
