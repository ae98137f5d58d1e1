package streams

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// Sliding windows are there for each group of records of a key that lie within difference of one another: one that ends with each record, and
// one that begins behind it where that has others. Both ends belong to a window. Those of the first records, which would begin before 0, are
// one that begins at 0. (S-42)
func Sliding(difference time.Duration, opts ...WindowOption) Windows {
	w := Windows{size: milliseconds(difference)}
	w.grace, w.err = graceOf(opts)
	if w.size <= 0 {
		w.err = "sliding windows of " + difference.String() + ": the difference has to be a millisecond at least"
	}
	return w
}

// sliding is an aggregation over sliding windows in a task. Records are not kept: a new window begins with the value of another one that has
// the same records.
type sliding[K, V, A any] struct {
	Windows
	*spans[K, A]
	f    func(K, V, Opt[A]) Opt[A]
	each bool
}

func openSliding[K, V, A any](task *run.Task, t Table[Windowed[K], A], w Windows, keys serde.Serde[K], f func(K, V, Opt[A]) Opt[A],
	o *options) func(*Record[K, V]) error {
	a := &sliding[K, V, A]{Windows: w, f: f, each: (o.each || t.store.each) && !o.final,
		spans: openSpans(task, t, keys, slidingTimes(w.size), w.grace, o)}
	a.keep = max(a.keep, 2*w.size) // new windows begin with the values of others that ended so long ago
	a.register(task, t.out.node)
	return a.take
}

// take adds a record to the windows that have its time, and makes those that are there because of it.
func (a *sliding[K, V, A]) take(r *Record[K, V]) error {
	at := r.Timestamp
	if err := checkEventTime(at); err != nil {
		return err
	}
	closed := a.closed.Pass(at)
	if err := a.close(); err != nil {
		return err
	}
	if at+a.size < closed {
		a.lost.Late()
		return nil
	}
	of, err := a.of(r.Key)
	if err != nil {
		return err
	}
	// The windows with the record's time, of which the first may be the one that ends with it.
	start := max(0, at-a.size)
	i := of.search(start)
	inside := slices.Clone(of.list[i:of.search(at+1)])
	var own *span[K, A]
	if len(inside) > 0 && inside[0].start == start {
		own, inside = inside[0], inside[1:]
	}
	// What was there before the record, and what comes behind it.
	first, previous := None[A](), moldau.NoTimestamp
	if own != nil && own.time < at {
		previous = own.time
	}
	if i > 0 && start > 0 && of.list[i-1].start >= at-2*a.size {
		before := of.list[i-1]
		previous = before.time
		if previous >= start {
			first = copyOf(a.values, before.value)
		}
	}
	behind := a.behind(own, inside, at)

	early := at < a.size // Kafka Streams has another order for these
	if !early {
		slices.Reverse(inside)
	}
	for _, one := range inside {
		a.add(one, Some(one.value), r)
	}
	ending := func() { // with the record
		if own != nil {
			a.add(own, Some(own.value), r)
		} else {
			a.add(a.window(of, start), first, r)
		}
	}
	beginning := func() { // behind the record before
		if next := previous + 1; previous >= 0 && next != start && next+a.size >= at && !of.has(next) {
			a.add(a.window(of, next), None[A](), r)
		}
	}
	following := func() { // behind the record
		if value, ok := behind.value.Get(); ok && !of.has(at+1) {
			a.set(a.window(of, at+1), value, behind.time)
		}
	}
	switch {
	case early:
		following()
		beginning()
		ending()
	case own != nil:
		ending()
		beginning()
		following()
	default:
		beginning()
		ending()
		following()
	}
	return nil
}

// behind is what the window has that begins behind a time: the value of the last one that has the time, if that has later records too, since
// it has no earlier ones then.
func (a *sliding[K, V, A]) behind(own *span[K, A], inside []*span[K, A], at moldau.Timestamp) (found struct {
	value Opt[A]
	time  moldau.Timestamp
}) {
	last := own
	if len(inside) > 0 {
		last = inside[len(inside)-1]
	}
	if last != nil && last.time > at {
		found.value, found.time = copyOf(a.values, last.value), last.time
	}
	return found
}

func (of *spansOf[K, V]) has(start moldau.Timestamp) bool {
	i := of.search(start)
	return i < len(of.list) && of.list[i].start == start
}

// window makes the window of a key that begins at a time. It is part of the key's once it has a value.
func (a *sliding[K, V, A]) window(of *spansOf[K, A], start moldau.Timestamp) *span[K, A] {
	return &span[K, A]{of: of, start: start, end: start + a.size}
}

// add puts a record into a window with what it has already, unless it is closed.
func (a *sliding[K, V, A]) add(one *span[K, A], has Opt[A], r *Record[K, V]) {
	if one.end < a.closed.Now() {
		return
	}
	at := r.Timestamp
	if has.ok {
		at = max(at, one.time)
	}
	a.remember(one)
	a.set(one, a.f(r.Key, r.Value, has).value, at)
}

func (a *sliding[K, V, A]) set(one *span[K, A], value A, at moldau.Timestamp) {
	if !one.of.has(one.start) {
		a.insert(one.of, one)
		a.wait(one)
	}
	a.change(one)
	one.value, one.time = value, at
	if a.each {
		a.tell(one)
	}
}

// slidingTimes: as for other windows.
func slidingTimes(size moldau.Timestamp) spanTimes {
	return spanTimes{size: windowTimes, timed: true, lag: size,
		append: func(dst []byte, start, _ moldau.Timestamp, _ uint32) []byte { return appendWindowTimes(dst, start) },
		parse: func(b []byte) (start, end moldau.Timestamp, _ uint32) {
			start = moldau.Timestamp(binary.BigEndian.Uint64(b))
			return start, start + size, 0
		}}
}
