package streams

import "github.com/moldau/moldau/streams/internal/taskrunner"

// Filter keeps the records for which f returns true.
//
// As in Kafka Streams, f also decides on tombstones, so a condition on the key applies to them. It
// receives the zero value for the null value. If it panics on that, as on a nil pointer, the
// tombstone is kept. PassNullValues keeps all tombstones, and SkipNullValues drops them.
func (s Stream[K, V]) Filter(f func(K, V) bool, opts ...FilterOption) Stream[K, V] {
	f = isolate2(f) // f receives copies of the key and the value
	o := parseOptions(opts)
	if o.passNullValues && o.skipNullValues {
		s.b.addError("PassNullValues and SkipNullValues exclude each other")
	}
	n := s.b.addNode(processorNode, "KSTREAM-FILTER-", o)
	to := newStream(s.b, n, s.keys, s.values, s.repartitionRequired)
	s.out.addChild(n, func(t *taskrunner.Task) func(*Record[K, V]) {
		next, dropped := to.out.open(t), t.DropCounters(n.name)
		return func(r *Record[K, V]) {
			switch {
			case !r.NullValue:
				if f(r.Key, r.Value) {
					next(r)
				}
			case o.skipNullValues:
				dropped.SkippedNullValue()
			case o.passNullValues || testTombstone(f, r.Key, true /* undecided */):
				next(r)
			}
		}
	})
	return to
}

// FilterNot keeps the records for which f returns false. See Filter for tombstones.
func (s Stream[K, V]) FilterNot(f func(K, V) bool, opts ...FilterOption) Stream[K, V] {
	return s.Filter(func(k K, v V) bool { return !f(k, v) }, opts...)
}

// PassNullValues keeps tombstones away from the predicates of Filter, FilterNot and Split. A filter
// forwards them all, and Split sends them to its DefaultBranch. Use it to filter by value upstream
// of a table whose rows tombstones must delete.
func PassNullValues() interface {
	FilterOption
	SplitOption
} {
	return optionFunc(func(o *options) { o.passNullValues = true })
}

// testTombstone calls a predicate with the zero value. If the predicate panics, it needs a value to
// decide, and the result is undecided.
func testTombstone[K, V any](predicate func(K, V) bool, key K, undecided bool) (result bool) {
	defer func() {
		if recover() != nil {
			result = undecided
		}
	}()
	var none V
	return predicate(key, none)
}
