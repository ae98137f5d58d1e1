package streams

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
)

// JoinWindows says how far apart in time records of two streams may be that belong together.
type JoinWindows struct {
	before, after, grace moldau.Timestamp
	err                  string
}

// Within has records belong together that are at most d apart.
func Within(d time.Duration, opts ...WindowOption) JoinWindows { return Between(d, d, opts...) }

// Between has a record of the first stream go together with those of the second from before earlier to after later.
func Between(before, after time.Duration, opts ...WindowOption) JoinWindows {
	r := JoinWindows{before: milliseconds(before), after: milliseconds(after)}
	r.grace, r.err = parseGrace(opts)
	if r.before+r.after < 0 {
		r.err = "nothing is within reach from " + before.String() + " before to " + after.String() + " after"
	}
	return r
}

// spansBySide is how long the records of each side wait for others.
func (r JoinWindows) spansBySide() joinLookAhead {
	return joinLookAhead{rightSide: r.before, leftSide: r.after}
}

// Join makes a value of each two records of both streams that have the same key and are within reach. Time moves with the records of both:
// one waits for others until time has passed its reach and the grace. (S-70)
func Join[K, L, R, O any](left Stream[K, L], right Stream[K, R], windows JoinWindows, f func(L, R) O, opts ...Option) Stream[K, O] {
	return joinStreams(left, right, windows, joinPlan{this: [2]string{"KSTREAM-JOINTHIS-", "-this-join"}, other: [2]string{"KSTREAM-JOINOTHER-", "-other-join"}},
		f, nil, nil, opts)
}

// LeftJoin is Join, and makes a value of those of the first stream that are unmatched when their time is over. A record without a
// key always is. (S-71)
func LeftJoin[K, L, R, O any](left Stream[K, L], right Stream[K, R], windows JoinWindows, f func(L, Opt[R]) O, opts ...Option) Stream[K, O] {
	return joinStreams(left, right, windows, joinPlan{this: [2]string{"KSTREAM-JOINTHIS-", "-this-join"}, other: [2]string{"KSTREAM-OUTEROTHER-", "-outer-other-join"}, sharedSuffix: "-left-shared-join-store"},
		func(l L, r R) O { return f(l, Some(r)) }, func(l L) O { return f(l, None[R]()) }, nil, opts)
}

// OuterJoin is LeftJoin for both streams. (S-72)
func OuterJoin[K, L, R, O any](left Stream[K, L], right Stream[K, R], windows JoinWindows, f func(Opt[L], Opt[R]) O, opts ...Option) Stream[K, O] {
	return joinStreams(left, right, windows, joinPlan{this: [2]string{"KSTREAM-OUTERTHIS-", "-outer-this-join"}, other: [2]string{"KSTREAM-OUTEROTHER-", "-outer-other-join"}, sharedSuffix: "-outer-shared-join-store"},
		func(l L, r R) O { return f(Some(l), Some(r)) }, func(l L) O { return f(Some(l), None[R]()) }, func(r R) O { return f(None[L](), Some(r)) }, opts)
}

// joinStreams joins two streams. Of unmatched records leftOnly and rightOnly make a value, where they are not nil.
func joinStreams[K, L, R, O any](left Stream[K, L], right Stream[K, R], windows JoinWindows, p joinPlan, joiner func(L, R) O, leftOnly func(L) O, rightOnly func(R) O,
	opts []Option) Stream[K, O] {
	b := left.b
	allowed := optNamed | optMaterialized | optLogging
	if p.sharedSuffix != "" {
		allowed |= optEmitUnmatchedEarly
	}
	o := b.parseOptions(allowed, opts)
	if windows.err != "" {
		b.addError("%s", windows.err)
	}
	repartitionRequired := left.repartitionRequired || right.repartitionRequired
	names := [2]string{o.name, o.name}
	if o.name != "" {
		names = [2]string{o.name + "-left", o.name + "-right"}
	}
	left, right = left.repartitionForJoin(names[0], leftOnly != nil), right.repartitionForJoin(names[1], rightOnly != nil)
	p.addNodes(b, o, windows)
	keys, leftValues, rightValues := requireSerde(b, left.keys, "keys"), requireSerde(b, left.values, "values"), requireSerde(b, right.values, "values")
	to := newStream[K, O](b, p.merge, keys, nil, repartitionRequired)
	open := func(t *run.Task) *streamJoin[K, L, R, O] {
		return run.Once(t, p.merge, func() *streamJoin[K, L, R, O] {
			closeTime := t.Clock(p.merge.index, p.merge.name, p.stores[0].name, windows.grace)
			l, r := openJoinBuffer(t, p.stores[0], keys, leftValues, windows.after, closeTime), openJoinBuffer(t, p.stores[1], keys, rightValues, windows.before, closeTime)
			l.register(t, p.windowed[0])
			r.register(t, p.windowed[1])
			m := &joinOutput[K, O]{closeTime: closeTime, next: to.out.open(t), dropped: t.DropCounters(p.merge.name), task: t, node: p.merge.name}
			if o.emitUnmatchedEarly {
				m.streamTime = t.Clock(p.merge.index, p.merge.name, p.merge.name, 0)
			}
			j := &streamJoin[K, L, R, O]{
				left:  joinMatcher[K, L, R, O]{joinOutput: m, side: leftSide, own: l, other: r, lookBack: windows.before, lookAhead: windows.after, joiner: joiner, joinUnmatched: leftOnly},
				right: joinMatcher[K, R, L, O]{joinOutput: m, side: rightSide, own: r, other: l, lookBack: windows.after, lookAhead: windows.before, joiner: func(r R, l L) O { return joiner(l, r) }, joinUnmatched: rightOnly},
			}
			if p.unmatched != nil {
				var err error
				if m.unmatched, err = openUnmatchedStore(t.Store(p.unmatched.name), windows.spansBySide()); err != nil {
					t.Fail(p.merge.name, err)
				}
				m.unmatched.emitBySide = [2]func(key, value []byte, at moldau.Timestamp){rightSide: j.right.emitUnmatched, leftSide: j.left.emitUnmatched}
				t.RegisterCache(p.merge.index, m.unmatched.store, m.unmatched)
				closeTime.OnAdvance(func() error { return m.unmatched.emitExpired(closeTime.Now()) })
			}
			return j
		})
	}
	connectJoinSide(left, p.windowed[0], p.joins[0], func(t *run.Task) func(*Record[K, L]) error { return open(t).left.process })
	connectJoinSide(right, p.windowed[1], p.joins[1], func(t *run.Task) func(*Record[K, R]) error { return open(t).right.process })
	return to
}

// streamJoin are those of a join in a task.
type streamJoin[K, L, R, O any] struct {
	left  joinMatcher[K, L, R, O]
	right joinMatcher[K, R, L, O]
}

// connectJoinSide leads a stream through the two nodes that Kafka Streams has for it: one that keeps a record, and one that looks for others. Here the
// second does both.
func connectJoinSide[K, V any](s Stream[K, V], windowed, join *node, open func(*run.Task) func(*Record[K, V]) error) {
	forwarded := newStream(s.b, windowed, s.keys, s.values, s.repartitionRequired)
	s.out.addChild(windowed, func(t *run.Task) func(*Record[K, V]) { return forwarded.out.open(t) })
	forwarded.out.addChild(join, func(t *run.Task) func(*Record[K, V]) {
		process := open(t)
		return func(r *Record[K, V]) {
			if err := process(r); err != nil {
				t.Fail(join.name, err)
			}
		}
	})
}

// joinPlan is what a join has in the plan: nodes and stores, named as in Kafka Streams. this and other are a prefix, and an ending for
// operators and stores that were named.
type joinPlan struct {
	this, other  [2]string
	sharedSuffix string // ending of the store of unmatched records; empty for a join that leaves them out

	windowed, joins [2]*node
	merge           *node
	stores          [2]*storeSpec
	unmatched       *storeSpec
}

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
	names := [5]string{b.generateName("KSTREAM-WINDOWED-"), b.generateName("KSTREAM-WINDOWED-"), b.generateName(p.this[0]), b.generateName(p.other[0]), b.generateName("KSTREAM-MERGE-")}
	p.windowed = [2]*node{b.addNamedNode(processorNode, nodeName(names[0], "-this-windowed")), b.addNamedNode(processorNode, nodeName(names[1], "-other-windowed"))}
	p.joins = [2]*node{b.addNamedNode(processorNode, nodeName(names[2], p.this[1])), b.addNamedNode(processorNode, nodeName(names[3], p.other[1]))}
	p.merge = b.addNamedNode(processorNode, nodeName(names[4], "-merge"))
	for i, name := range []string{storeName(names[2], p.this[1]), storeName(names[3], p.other[1])} {
		p.stores[i] = &storeSpec{name: name, changelog: !o.loggingDisabled, keySuffixSize: windowSuffixSize, segmentInterval: max(windows.before+windows.after+windows.grace, 1)}
		b.addStore(p.windowed[i], p.stores[i])
		connect(p.joins[i], p.merge)
	}
	p.joins[0].stores = append(p.joins[0].stores, p.stores[1])
	p.joins[1].stores = append(p.joins[1].stores, p.stores[0])
	if p.sharedSuffix != "" {
		name := "KSTREAM-OUTERSHARED-" + names[2][len(p.this[0]):] + "-store"
		if o.store != "" {
			name = o.store + p.sharedSuffix
		}
		p.unmatched = &storeSpec{name: name, changelog: !o.loggingDisabled, appendExpiryKey: windows.spansBySide().appendExpiryKey}
		b.addStore(p.joins[0], p.unmatched)
		b.addStore(p.joins[1], p.unmatched)
		p.merge.maxDelay = max(windows.before, windows.after) + windows.grace
	}
	p.joins[0].joinedWith = []*node{p.joins[1]}
}

// openJoinBuffer are the records of one side that wait for others: spans of one time.
func openJoinBuffer[K, V any](t *run.Task, s *storeSpec, keys serde.Serde[K], values serde.Serde[V], retention moldau.Timestamp, closeTime *run.Clock) *spanCache[K, V] {
	return &spanCache[K, V]{store: t.Store(s.name), keys: keys, values: values, layout: timestampSeqLayout, closeTime: closeTime, retention: retention}
}
