package streams

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// JoinWindows specifies how far apart the timestamps of two joined records may be.
type JoinWindows struct {
	before, after, grace moldau.Timestamp
	err                  string
}

// Within returns JoinWindows that match records at most d apart.
func Within(d time.Duration, opts ...WindowOption) JoinWindows { return Between(d, d, opts...) }

// Between returns JoinWindows that match a left record with timestamp t to the right records in
// [t-before, t+after].
func Between(before, after time.Duration, opts ...WindowOption) JoinWindows {
	w := JoinWindows{before: milliseconds(before), after: milliseconds(after)}
	w.grace, w.err = parseOptions(opts).windowGrace()
	if w.before+w.after < 0 {
		w.err = "join window is empty: from " + before.String() + " before to " + after.String() + " after"
	}
	return w
}

// spansBySide returns, for each side, how far its join window extends past a record's timestamp.
func (w JoinWindows) spansBySide() joinLookAhead {
	return joinLookAhead{rightSide: w.before, leftSide: w.after}
}

// Join is a windowed inner join: it calls f for each pair of records that have the same key and are
// within the join window. The join has one stream time: the highest timestamp of either input, but
// at most the watermark that both have reached. A record remains joinable until stream time passes
// the end of its window plus the grace period (ST-70).
func Join[K, L, R, O any](
	left Stream[K, L], right Stream[K, R], windows JoinWindows, f func(L, R) O, opts ...JoinOption,
) Stream[K, O] {
	f = isolate2(f) // f receives and returns copies
	plan := joinPlan{
		this:  joinSideName{"KSTREAM-JOINTHIS-", "-this-join"},
		other: joinSideName{"KSTREAM-JOINOTHER-", "-other-join"},
	}
	return joinStreams(left, right, windows, plan, f, nil /* leftOnly */, nil /* rightOnly */, parseOptions(opts))
}

// LeftJoin is like Join, but also calls f with None for each left record that is still unmatched
// when its window closes. A record with a null key never matches (ST-71).
func LeftJoin[K, L, R, O any](
	left Stream[K, L],
	right Stream[K, R],
	windows JoinWindows,
	f func(L, Opt[R]) O,
	opts ...OuterJoinOption,
) Stream[K, O] {
	f = isolate2(f)
	plan := joinPlan{
		this:         joinSideName{"KSTREAM-JOINTHIS-", "-this-join"},
		other:        joinSideName{"KSTREAM-OUTEROTHER-", "-outer-other-join"},
		sharedSuffix: "-left-shared-join-store",
	}
	joiner := func(l L, r R) O { return f(l, Some(r)) }
	leftOnly := func(l L) O { return f(l, None[R]()) }
	return joinStreams(left, right, windows, plan, joiner, leftOnly, nil /* rightOnly */, parseOptions(opts))
}

// OuterJoin is like LeftJoin, but emits the unmatched records of both streams (ST-72).
func OuterJoin[K, L, R, O any](
	left Stream[K, L],
	right Stream[K, R],
	windows JoinWindows,
	f func(Opt[L], Opt[R]) O,
	opts ...OuterJoinOption,
) Stream[K, O] {
	f = isolate2(f)
	plan := joinPlan{
		this:         joinSideName{"KSTREAM-OUTERTHIS-", "-outer-this-join"},
		other:        joinSideName{"KSTREAM-OUTEROTHER-", "-outer-other-join"},
		sharedSuffix: "-outer-shared-join-store",
	}
	joiner := func(l L, r R) O { return f(Some(l), Some(r)) }
	leftOnly := func(l L) O { return f(Some(l), None[R]()) }
	rightOnly := func(r R) O { return f(None[L](), Some(r)) }
	return joinStreams(left, right, windows, plan, joiner, leftOnly, rightOnly, parseOptions(opts))
}

// joinStreams builds a stream-stream join. leftOnly and rightOnly compute the result for an
// unmatched record of their side; if nil, such records produce no output.
//
// In a task, each side has a joinMatcher, which buffers its records and probes the other side's
// buffer. They share closeTime, the join's stream time minus the grace period. Join windows that
// end before it are closed.
//
// offerLateOutput lets Stream.Late ask for a side's late records. setStoreFormat and joinKeys let
// tasks verify the encoding and the partitions of stored keys.
func joinStreams[K, L, R, O any](
	left Stream[K, L],
	right Stream[K, R],
	windows JoinWindows,
	p joinPlan,
	joiner func(L, R) O,
	leftOnly func(L) O,
	rightOnly func(R) O,
	o *options,
) Stream[K, O] {
	b := left.b
	if windows.err != "" {
		b.addError("%s", windows.err)
	}
	// The result is in fact partitioned by key. Clearing this flag would remove a downstream
	// repartition topic from existing applications, and shift their generated names.
	repartitionRequired := left.repartitionRequired || right.repartitionRequired
	var leftName, rightName string
	if o.name != "" {
		leftName, rightName = o.name+"-left", o.name+"-right"
	}
	leftInput, rightInput := left.out, right.out
	left = repartitionForJoin(left, leftName, leftOnly != nil /* keepNullKeys */)
	right = repartitionForJoin(right, rightName, rightOnly != nil /* keepNullKeys */)
	p.addNodes(b, o, windows)
	keys := requireSerde(b, left.keys, "keys")
	leftValues := requireSerde(b, left.values, "values")
	rightValues := requireSerde(b, right.values, "values")
	setStoreFormat(p.stores[0], joinLayoutName, keys, leftValues)
	setStoreFormat(p.stores[1], joinLayoutName, keys, rightValues)
	p.stores[0].joinKeys = boxSerde(keys)
	p.stores[1].joinKeys = boxSerde(keys)
	to := newStream[K, O](b, p.merge, keys, nil /* values */, repartitionRequired)
	lateLeft := offerLateOutput(p.merge, p.joins[0], leftInput, left)
	lateRight := offerLateOutput(p.merge, p.joins[1], rightInput, right)
	open := func(t *taskrunner.Task) *streamJoin[K, L, R, O] {
		return taskrunner.Once(t, p.merge, func() *streamJoin[K, L, R, O] {
			committedAs := p.stores[0].name
			closeTime := t.Clock(p.merge.name, committedAs, windows.grace)
			l := openJoinBuffer(t, p.stores[0], keys, leftValues, windows.after, closeTime)
			r := openJoinBuffer(t, p.stores[1], keys, rightValues, windows.before, closeTime)
			l.register(t, p.windowed[0]) // includes it in the task's commits
			r.register(t, p.windowed[1])
			m := &joinOutput[K, O]{
				closeTime: closeTime,
				next:      to.out.open(t),
				dropped:   t.DropCounters(p.merge.name),
				task:      t,
				node:      p.merge.name,
			}
			if o.emitUnmatchedEarly {
				// A record whose window has already ended is emitted as unmatched without waiting
				// for the grace period. That needs the time without it.
				m.streamTime = t.Clock(p.merge.name, p.merge.name /* committed as */, 0 /* lag */)
			}
			j := &streamJoin[K, L, R, O]{
				left: joinMatcher[K, L, R, O]{
					joinOutput:    m,
					side:          leftSide,
					own:           l,
					other:         r,
					lookBack:      windows.before,
					lookAhead:     windows.after,
					joiner:        joiner,
					joinUnmatched: leftOnly,
					late:          lateLeft.open(t),
				},
				right: joinMatcher[K, R, L, O]{
					joinOutput:    m,
					side:          rightSide,
					own:           r,
					other:         l,
					lookBack:      windows.after,
					lookAhead:     windows.before,
					joiner:        func(r R, l L) O { return joiner(l, r) },
					joinUnmatched: rightOnly,
					late:          lateRight.open(t),
				},
			}
			if p.unmatched != nil {
				j.openUnmatched(t, p, windows)
			}
			return j
		})
	}
	connectJoinSide(left, p.windowed[0], p.joins[0], func(t *taskrunner.Task) func(*Record[K, L]) error {
		return open(t).left.process
	})
	connectJoinSide(right, p.windowed[1], p.joins[1], func(t *taskrunner.Task) func(*Record[K, R]) error {
		return open(t).right.process
	})
	return to
}

// streamJoin holds the two sides of a stream-stream join in one task.
type streamJoin[K, L, R, O any] struct {
	left  joinMatcher[K, L, R, O]
	right joinMatcher[K, R, L, O]
}

// openUnmatched opens the store in which a left or outer join keeps the records without a match.
func (j *streamJoin[K, L, R, O]) openUnmatched(t *taskrunner.Task, p joinPlan, windows JoinWindows) {
	unmatched := newUnmatchedStore(t.Store(p.unmatched.name), windows.spansBySide())
	shared := j.left.joinOutput // of both sides
	shared.unmatched = unmatched
	if err := unmatched.preload(); err != nil {
		t.Fail(p.merge.name, err)
	}
	unmatched.emitBySide = [2]func(key, value []byte, at moldau.Timestamp){
		rightSide: j.right.emitUnmatched,
		leftSide:  j.left.emitUnmatched,
	}
	t.RegisterCache(p.merge.index, unmatched.store, unmatched)
	// The event time is committed in the metadata of the offsets. If that has expired or was
	// erased, the highest timestamp of the waiting records replaces it, so that they are still
	// emitted.
	t.RecoverClock(shared.closeTime, unmatched.store, unmatchedEntryTime)
	shared.closeTime.OnAdvance(func() error { return unmatched.emitExpired(shared.closeTime.Now()) })
}

// connectJoinSide routes s through the two nodes that Kafka Streams has per join side: one stores
// the record and one probes the other side. Here the first only forwards, and the second does both.
func connectJoinSide[K, V any](
	s Stream[K, V], windowed, join *node, open func(*taskrunner.Task) func(*Record[K, V]) error,
) {
	forwarded := newStream(s.b, windowed, s.keys, s.values, s.repartitionRequired)
	// The order between the sides matters if an operator behind the join depends on that of its results.
	s.addOrderSensitiveChild(windowed, windowed.name, forwarded.out.open)
	windowed.startsStreamJoin = true
	forwarded.out.addChild(join, func(t *taskrunner.Task) func(*Record[K, V]) {
		process := open(t)
		return func(r *Record[K, V]) {
			if err := process(r); err != nil {
				t.Fail(join.name, err)
			}
		}
	})
}

// joinPlan holds the nodes and stores of a stream-stream join, named as in Kafka Streams. "this" is
// the left side and has index 0 in the arrays, and "other" is the right side.
type joinPlan struct {
	this, other  joinSideName
	sharedSuffix string // of the store of unmatched records; empty for an inner join

	windowed, joins [2]*node
	merge           *node
	stores          [2]*storeSpec
	unmatched       *storeSpec
}

// joinSideName has the prefix for generated names and the suffix for user-provided names.
type joinSideName struct{ prefix, suffix string }

func (p *joinPlan) addNodes(b *Builder, o *options, windows JoinWindows) {
	nodeName := func(generated, suffix string) string {
		if o.name != "" {
			return o.name + suffix
		}
		return generated
	}
	storeName := func(generated, suffix string) string {
		if o.store != "" {
			return o.store + suffix + "-store"
		}
		return generated + "-store"
	}
	thisWindowed := b.generateName("KSTREAM-WINDOWED-")
	otherWindowed := b.generateName("KSTREAM-WINDOWED-")
	thisJoin := b.generateName(p.this.prefix)
	otherJoin := b.generateName(p.other.prefix)
	merge := b.generateName("KSTREAM-MERGE-")
	p.windowed = [2]*node{
		b.addNamedNode(processorNode, nodeName(thisWindowed, "-this-windowed")),
		b.addNamedNode(processorNode, nodeName(otherWindowed, "-other-windowed")),
	}
	p.joins = [2]*node{
		b.addNamedNode(processorNode, nodeName(thisJoin, p.this.suffix)),
		b.addNamedNode(processorNode, nodeName(otherJoin, p.other.suffix)),
	}
	p.merge = b.addNamedNode(processorNode, nodeName(merge, "-merge"))
	// That option commits one more timestamp in the offset metadata, whose size is checked at
	// startup.
	p.merge.hasOwnClock = o.emitUnmatchedEarly
	// If an input is ToStream of a table with a time to live, Build must know that the result does
	// not depend on when the tombstones of expired rows arrive.
	p.merge.ignoresTombstones = true
	for i, name := range []string{storeName(thisJoin, p.this.suffix), storeName(otherJoin, p.other.suffix)} {
		// These are window stores: a timestamp follows each key, and entries expire in segments of
		// time.
		p.stores[i] = &storeSpec{
			name:                name,
			changelog:           !o.loggingDisabled,
			timeSuffixSize:      windowSuffixSize,
			segmentInterval:     max(windows.before+windows.after+windows.grace, 1),
			usesOtherStoreClock: i > 0, // the join's close time is committed under the left store's name
		}
		b.addStore(p.windowed[i], p.stores[i])
		connect(p.joins[i], p.merge)
	}
	// Each side probes the store of the other.
	p.joins[0].stores = append(p.joins[0].stores, p.stores[1])
	p.joins[1].stores = append(p.joins[1].stores, p.stores[0])
	if p.sharedSuffix != "" {
		name := "KSTREAM-OUTERSHARED-" + thisJoin[len(p.this.prefix):] + "-store"
		if o.store != "" {
			name = o.store + p.sharedSuffix
		}
		p.unmatched = &storeSpec{
			name:                name,
			changelog:           !o.loggingDisabled,
			appendExpiryKey:     windows.spansBySide().appendExpiryKey,
			usesOtherStoreClock: true,
		}
		b.addStore(p.joins[0], p.unmatched)
		b.addStore(p.joins[1], p.unmatched)
		// Unmatched records are emitted this much later. Even an empty window closes only with a
		// later record.
		p.merge.maxOutputDelay = max(1, max(windows.before, windows.after)+windows.grace)
	}
	p.joins[0].joinedWith = []*node{p.joins[1]} // the inputs must be co-partitioned
}

// openJoinBuffer returns the window store of one join side. Each record is a span (a time interval
// with a value) whose start equals its end, and is retained for retention after the close time
// passes it.
func openJoinBuffer[K, V any](
	t *taskrunner.Task,
	s *storeSpec,
	keys serde.Serde[K],
	values serde.Serde[V],
	retention moldau.Timestamp,
	closeTime *taskrunner.Clock,
) *spanCache[K, V] {
	store := t.Store(s.name)
	return &spanCache[K, V]{
		store:     store,
		keys:      bindForStoreKeys(store, keys),
		values:    bindForStoreValues(store, values),
		layout:    windowLayout,
		closeTime: closeTime,
		retention: retention,
	}
}
