package streams

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// Sliding returns windows for each distinct set of a key's records that are at most difference
// apart. Each record defines a window that ends at its timestamp, and one that starts just after it
// if that window contains other records. Both bounds are inclusive. Windows that would start before
// time 0 are combined into one that starts at 0 (ST-42).
func Sliding(difference time.Duration, opts ...WindowOption) Windows {
	w := Windows{size: milliseconds(difference)}
	w.grace, w.err = parseOptions(opts).windowGrace()
	if w.size <= 0 {
		w.err = "sliding windows of " + difference.String() + ": the time difference must be at least 1ms"
	}
	return w
}

// slidingAggregator runs a sliding window aggregation in one task. A record's left window ends at
// its timestamp, and its right window starts just after it. The aggregator does not store records:
// a new window starts from the aggregate of an existing window that contains the same records. That
// aggregate is the new window's seed. The cache holds each window as a span: its bounds, its
// aggregate and its highest timestamp.
type slidingAggregator[K, V, A any] struct {
	Windows
	*spanCache[K, A]
	f    func(K, V, Opt[A]) Opt[A] // adds a record to an aggregate
	late func(*Record[K, V])       // handles a record that is too late
	// reportReplaced is set if a join that lags behind the table reads its open windows, whose
	// updates EmitFinal withholds. It gets each value before its update, so that the join can still
	// read it.
	reportReplaced replacedValueFunc[K, A]
	emitEach       bool // every update is emitted at once, not at the next commit
}

func openSlidingAggregator[K, V, A any](
	task *taskrunner.Task,
	t Table[Windowed[K], A],
	w Windows,
	keys serde.Serde[K],
	f func(K, V, Opt[A]) Opt[A],
	late func(*Record[K, V]),
	o *options,
) func(*Record[K, V]) error {
	a := &slidingAggregator[K, V, A]{
		Windows:        w,
		f:              f,
		late:           late,
		reportReplaced: openReplacedValueReporter(t, task),
		emitEach:       (o.emitEach || t.store.emitEach) && !o.emitFinal,
		spanCache:      openSpanCache(task, t, keys, slidingLayout(w.size), w.grace, o),
	}
	a.retention = max(a.retention, 2*w.size) // new windows are seeded from windows this old
	a.register(task, t.out.node)             // includes the cache in the task's commits
	return a.process
}

// process adds r to the windows that contain its timestamp and creates the windows that r defines.
//
// closeTime is the event time that the input has reached, minus the grace period. Windows that end
// before it are closed, and emitClosed emits them if EmitFinal is set. windows.list has the key's
// windows ordered by start, and search finds the first from a given start.
func (a *slidingAggregator[K, V, A]) process(r *Record[K, V]) error {
	ts := r.Timestamp
	if err := checkEventTime(ts); err != nil {
		return err
	}
	closeTime := a.closeTime.Observe(ts)
	if err := a.emitClosed(); err != nil {
		return err
	}
	if ts+a.size < closeTime {
		a.dropped.Late()
		a.late(r)
		return nil
	}
	if ts < closeTime { // the earliest windows that contain it have closed
		a.dropped.PartlyLate() // it counts as late, but is still aggregated
	}
	windows, err := a.spansFor(r.Key, ts-a.size, ts+1+a.size) // those that start in [ts-2*size, ts+1]
	if err != nil {
		return err
	}
	// Find the windows that contain ts. The first may be the record's left window, which ends at
	// ts.
	start := max(0, ts-a.size)
	i := windows.search(start)
	containing := slices.Clone(windows.list[i:windows.search(ts+1)])
	var leftWindow *span[K, A]
	if len(containing) > 0 && containing[0].start == start {
		leftWindow = containing[0]
		containing = containing[1:]
	}
	// Find the previous record's timestamp and the seeds of the left and right windows.
	leftSeed, previous := None[A](), moldau.NoTimestamp
	if leftWindow != nil && leftWindow.time < ts {
		previous = leftWindow.time
	}
	// The last window that starts before the left window ends before ts, so its highest timestamp
	// is that of the previous record. If that record is in the left window, the two windows have
	// the same earlier records: a record between their starts would have defined a window between
	// them.
	hasEarlierWindow := i > 0 && start > 0 // no window starts before 0
	if hasEarlierWindow && windows.list[i-1].start >= ts-2*a.size {
		before := windows.list[i-1]
		previous = before.time
		if previous >= start {
			leftSeed = Some(a.copyValue(before.value))
		}
	}
	rightSeed := a.rightWindowSeed(leftWindow, containing, ts)

	early := ts < a.size // Kafka Streams updates windows in a different order for these records
	if !early {
		slices.Reverse(containing)
	}
	for _, sp := range containing {
		a.add(sp, Some(sp.value), r)
	}
	updateLeftWindow := func() { // ends at this record
		if leftWindow != nil {
			a.add(leftWindow, Some(leftWindow.value), r)
		} else {
			a.add(a.newWindow(windows, start), leftSeed, r)
		}
	}
	createPreviousRightWindow := func() { // starts just after the previous record
		next := previous + 1
		isLeftWindow := next == start
		containsRecord := next+a.size >= ts
		if previous >= 0 && !isLeftWindow && containsRecord && !windows.hasStart(next) {
			a.add(a.newWindow(windows, next), None[A](), r)
		}
	}
	createRightWindow := func() { // starts just after this record
		if value, ok := rightSeed.value.Get(); ok && !windows.hasStart(ts+1) {
			right := a.newWindow(windows, ts+1)
			a.reportBeforeUpdate(right, r)
			a.set(right, value, rightSeed.time, r.Headers)
		}
	}
	// The order of the updates is that of Kafka Streams.
	switch {
	case early:
		createRightWindow()
		createPreviousRightWindow()
		updateLeftWindow()
	case leftWindow != nil:
		updateLeftWindow()
		createPreviousRightWindow()
		createRightWindow()
	default:
		createPreviousRightWindow()
		updateLeftWindow()
		createRightWindow()
	}
	return nil
}

// rightWindowSeed returns the aggregate for the window that starts just after ts. It takes that of
// the last window that contains ts, if that has a record after ts. Such a window has no record
// before ts, because the right window of that record would be a later window that contains ts.
func (a *slidingAggregator[K, V, A]) rightWindowSeed(
	leftWindow *span[K, A], containing []*span[K, A], ts moldau.Timestamp,
) (found struct {
	value Opt[A]
	time  moldau.Timestamp
}) {
	last := leftWindow
	if len(containing) > 0 {
		last = containing[len(containing)-1]
	}
	if last != nil && last.time > ts {
		found.value = Some(a.copyValue(last.value))
		found.time = last.time
	}
	return found
}

func (ks *keySpans[K, V]) hasStart(start moldau.Timestamp) bool {
	i := ks.search(start)
	return i < len(ks.list) && ks.list[i].start == start
}

// newWindow returns a window that begins at start. set adds it to the key's windows.
func (a *slidingAggregator[K, V, A]) newWindow(windows *keySpans[K, A], start moldau.Timestamp) *span[K, A] {
	return &span[K, A]{owner: windows, start: start, end: start + a.size}
}

// add aggregates r into sp, starting from agg, unless the window is closed.
func (a *slidingAggregator[K, V, A]) add(sp *span[K, A], agg Opt[A], r *Record[K, V]) {
	if sp.end < a.closeTime.Now() {
		return
	}
	ts := r.Timestamp
	if agg.ok {
		ts = max(ts, sp.time)
	}
	a.reportBeforeUpdate(sp, r)
	a.saveOldValue(sp)
	a.set(sp, a.f(r.Key, r.Value, agg).value, ts, r.Headers)
}

// reportBeforeUpdate must be called before r changes or creates the window sp.
func (a *slidingAggregator[K, V, A]) reportBeforeUpdate(sp *span[K, A], r *Record[K, V]) {
	if a.reportReplaced != nil {
		exists := sp.owner.hasStart(sp.start)
		a.reportReplaced(r.Key, sp.start, sp.end, Opt[A]{sp.value, exists}, r.Timestamp)
	}
}

func (a *slidingAggregator[K, V, A]) set(sp *span[K, A], value A, ts moldau.Timestamp, headers []Header) {
	if !sp.owner.hasStart(sp.start) {
		a.insert(sp.owner, sp)
		a.scheduleFinalEmit(sp) // only with EmitFinal
	}
	a.markDirty(sp)
	a.setHeaders(sp, headers)
	sp.value = value
	sp.time = ts
	if a.emitEach {
		a.emitSpan(sp, headers)
	}
}

// slidingLayout returns the key suffix layout of sliding windows, which is that of other time
// windows: the start, then a sequence number of 0. The end follows from endOffset.
func slidingLayout(size moldau.Timestamp) spanLayout {
	return spanLayout{
		suffixSize:   windowSuffixSize,
		isTimeWindow: true,
		endOffset:    size,
		append: func(dst []byte, start, _ moldau.Timestamp, _ uint32) []byte {
			return appendWindowSuffix(dst, start)
		},
		parse: func(b []byte) (start, end moldau.Timestamp, _ uint32) {
			start = moldau.Timestamp(binary.BigEndian.Uint64(b))
			return start, start + size, 0
		},
	}
}
