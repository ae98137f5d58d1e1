package operator

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cache"
	"github.com/moldau/moldau/streams/internal/data"
	"github.com/moldau/moldau/streams/internal/plan"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/internal/window"
)

// JoinWindows specifies how far apart the timestamps of two joined records may be. It implements
// streams.JoinWindows.
type JoinWindows struct {
	before, after, grace moldau.Timestamp
	err                  string
}

// Between implements streams.Between.
func Between(before, after time.Duration, o *Options) JoinWindows {
	w := JoinWindows{before: data.Milliseconds(before), after: data.Milliseconds(after)}
	w.grace, w.err = o.Windows.RequireGrace("Within or Between")
	if w.before+w.after < 0 {
		w.err = "join window is empty: from " + before.String() + " before to " + after.String() + " after"
	}
	return w
}

// spansBySide returns, for each side, how far its join window extends past a record's timestamp.
func (w JoinWindows) spansBySide() cache.JoinLookAhead {
	return cache.JoinLookAhead{cache.RightSide: w.before, cache.LeftSide: w.after}
}

// Join implements streams.Join.
func Join(left, right *Stream, windows JoinWindows, f Joiner, valueType data.Type, o *Options) *Stream {
	p := joinPlan{
		this:  "-this-join",
		other: "-other-join",
	}
	return joinStreams(left, right, windows, p, f, nil /* leftOnly */, nil /* rightOnly */, valueType, o)
}

// LeftJoin implements streams.LeftJoin.
func LeftJoin(left, right *Stream, windows JoinWindows, f LeftJoiner, valueType data.Type, o *Options) *Stream {
	p := joinPlan{
		this:         "-this-join",
		other:        "-outer-other-join",
		sharedSuffix: "-left-shared-join-store",
	}
	joiner := func(l, r data.Value) data.Value { return f(l, data.Some(r)) }
	leftOnly := func(l data.Value) data.Value { return f(l, data.NoValue()) }
	return joinStreams(left, right, windows, p, joiner, leftOnly, nil /* rightOnly */, valueType, o)
}

// OuterJoin implements streams.OuterJoin.
func OuterJoin(left, right *Stream, windows JoinWindows, f OuterJoiner, valueType data.Type, o *Options) *Stream {
	p := joinPlan{
		this:         "-outer-this-join",
		other:        "-outer-other-join",
		sharedSuffix: "-outer-shared-join-store",
	}
	joiner := func(l, r data.Value) data.Value { return f(data.Some(l), data.Some(r)) }
	leftOnly := func(l data.Value) data.Value { return f(data.Some(l), data.NoValue()) }
	rightOnly := func(r data.Value) data.Value { return f(data.NoValue(), data.Some(r)) }
	return joinStreams(left, right, windows, p, joiner, leftOnly, rightOnly, valueType, o)
}

// joinStreams builds a stream-stream join. leftOnly and rightOnly compute the result for an
// unmatched record of their side; if nil, such records produce no output.
//
// In a task, each side has a joinMatcher, which buffers its records and probes the other side's
// buffer. They share CloseTime, the join's stream time minus the grace period. Join windows that
// end before it are closed.
//
// offerLateOutput lets Stream.Late ask for a side's late records. plan.SetStoreFormat and JoinKeys let
// tasks verify the encoding and the partitions of stored keys.
func joinStreams(
	left, right *Stream,
	windows JoinWindows,
	p joinPlan,
	joiner Joiner,
	leftOnly func(data.Value) data.Value,
	rightOnly func(data.Value) data.Value,
	valueType data.Type,
	o *Options,
) *Stream {
	b := left.b
	if windows.err != "" {
		b.AddError("%s", windows.err)
	}
	op := b.NewScope("join", o.Names, b.OriginOf(left.out.node), b.OriginOf(right.out.node))
	leftInput, rightInput := left.out, right.out
	left = repartitionForJoin(left, op, op.Name+"-left", leftOnly != nil /* keepNullKeys */)
	if leftInput.node == rightInput.node && right.repartitionRequired {
		right = left // a self-join needs only one topic
	}
	right = repartitionForJoin(right, op, op.Name+"-right", rightOnly != nil /* keepNullKeys */)
	p.addNodes(b, op, o, windows)
	keys := b.RequireSerde(left.keys, "keys")
	leftValues := b.RequireSerde(left.values, "values")
	rightValues := b.RequireSerde(right.values, "values")
	plan.SetStoreFormat(p.stores[0], plan.JoinLayoutName, keys, leftValues)
	plan.SetStoreFormat(p.stores[1], plan.JoinLayoutName, keys, rightValues)
	p.stores[0].JoinKeys = keys
	p.stores[1].JoinKeys = keys
	to := newStream(b, p.merge, keys, data.MissingSerde(valueType), false /* repartitionRequired */)
	lateLeft := offerLateOutput(p.merge, p.joins[0], leftInput, left)
	lateRight := offerLateOutput(p.merge, p.joins[1], rightInput, right)
	open := func(t *taskrunner.Task) *streamJoin {
		return taskrunner.Once(t, p.merge, func() *streamJoin {
			committedAs := p.stores[0].Name
			closeTime := t.Clock(p.merge.Name, committedAs, windows.grace)
			l := openJoinBuffer(t, p.stores[0], keys, leftValues, windows.after, closeTime)
			r := openJoinBuffer(t, p.stores[1], keys, rightValues, windows.before, closeTime)
			l.Register(t, p.windowed[0].AsOwner()) // includes it in the task's commits
			r.Register(t, p.windowed[1].AsOwner())
			m := &joinOutput{
				closeTime: closeTime,
				next:      to.out.open(t),
				dropped:   t.DropCounters(p.merge.Name),
				task:      t,
				node:      p.merge.Name,
			}
			j := &streamJoin{
				left: joinMatcher{
					joinOutput:    m,
					side:          cache.LeftSide,
					own:           l,
					other:         r,
					lookBack:      windows.before,
					lookAhead:     windows.after,
					joiner:        joiner,
					joinUnmatched: leftOnly,
					late:          lateLeft.open(t),
				},
				right: joinMatcher{
					joinOutput:    m,
					side:          cache.RightSide,
					own:           r,
					other:         l,
					lookBack:      windows.after,
					lookAhead:     windows.before,
					joiner:        func(r, l data.Value) data.Value { return joiner(l, r) },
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
	connectJoinSide(left, p.windowed[0], p.joins[0], func(t *taskrunner.Task) func(*data.Record) error {
		return open(t).left.process
	})
	connectJoinSide(right, p.windowed[1], p.joins[1], func(t *taskrunner.Task) func(*data.Record) error {
		return open(t).right.process
	})
	return to
}

// windowedJoin is the operator of the node that emits the results of a stream-stream join.
type windowedJoin struct {
	windows        JoinWindows
	emitsUnmatched bool
}

// If an input is ToStream of a table with a time to live, Build must know that the result does not depend
// on when the tombstones of expired rows arrive.
func (windowedJoin) Traits() plan.Traits { return plan.Traits{IgnoresTombstones: true} }

func (j windowedJoin) Timing() plan.Timing {
	var timing plan.Timing
	if j.emitsUnmatched {
		// Those records are emitted this much later. Even an empty window closes only with a later record.
		timing.MaxOutputDelay = max(1, max(j.windows.before, j.windows.after)+j.windows.grace)
	}
	return timing
}

// streamJoin holds the two sides of a stream-stream join in one task.
type streamJoin struct {
	left  joinMatcher
	right joinMatcher
}

// openUnmatched opens the store in which a left or outer join keeps the records without a match.
func (j *streamJoin) openUnmatched(t *taskrunner.Task, p joinPlan, windows JoinWindows) {
	unmatched := cache.NewUnmatched(t.Store(p.unmatched.Name), windows.spansBySide())
	shared := j.left.joinOutput // of both sides
	shared.unmatched = unmatched
	if err := unmatched.Preload(); err != nil {
		t.Fail(p.merge.Name, err)
	}
	unmatched.EmitBySide = [2]func(key, value []byte, at moldau.Timestamp){
		cache.RightSide: j.right.emitUnmatched,
		cache.LeftSide:  j.left.emitUnmatched,
	}
	t.RegisterCache(p.merge.Index, unmatched.Store, unmatched)
	// The event time is committed in the metadata of the offsets. If that has expired or was
	// erased, the highest timestamp of the waiting records replaces it, so that they are still
	// emitted.
	t.RecoverClock(shared.closeTime, unmatched.Store, cache.UnmatchedEntryTime)
	shared.closeTime.HoldsResults(unmatched.HasExpiredAt)
	shared.closeTime.OnAdvance(func() error { return unmatched.EmitExpired(shared.closeTime.Now()) })
}

// connectJoinSide routes s through the two nodes that Kafka Streams has per join side: one stores
// the record and one probes the other side. Here the first only forwards, and the second does both.
func connectJoinSide(s *Stream, windowed, join *plan.Node, open func(*taskrunner.Task) func(*data.Record) error) {
	forwarded := newStream(s.b, windowed, s.keys, s.values, s.repartitionRequired)
	s.out.addChild(windowed, forwarded.out.open)
	forwarded.out.addChild(join, func(t *taskrunner.Task) func(*data.Record) {
		process := open(t)
		return func(r *data.Record) {
			if err := process(r); err != nil {
				t.Fail(join.Name, err)
			}
		}
	})
}

// joinPlan holds the nodes and stores of a stream-stream join, named as in Kafka Streams. "this" is
// the left side and has index 0 in the arrays, and "other" is the right side.
type joinPlan struct {
	this, other  string // suffixes of the sides
	sharedSuffix string // of the store of unmatched records; empty for an inner join

	windowed, joins [2]*plan.Node
	merge           *plan.Node
	stores          [2]*plan.Store
	unmatched       *plan.Store
}

func (p *joinPlan) addNodes(b *plan.Builder, op *plan.Scope, o *Options, windows JoinWindows) {
	addNode := func(suffix string) *plan.Node { return op.AddNode(plan.ProcessorNode, op.Name+suffix) }
	p.windowed = [2]*plan.Node{addNode("-this-windowed"), addNode("-other-windowed")}
	p.joins = [2]*plan.Node{addNode(p.this), addNode(p.other)}
	p.merge = addNode("-merge")
	p.merge.Operator = windowedJoin{
		windows:        windows,
		emitsUnmatched: p.sharedSuffix != "",
	}
	for i, side := range []string{p.this, p.other} {
		// These are window stores: a timestamp follows each key, and entries expire in segments of
		// time.
		p.stores[i] = &plan.Store{
			Name:                partName(op.Store, side+"-store"),
			Changelog:           !o.WithoutChangelog,
			TimeSuffixSize:      window.SuffixSize,
			SegmentInterval:     max(windows.before+windows.after+windows.grace, 1),
			UsesOtherStoreClock: i > 0, // the join's close time is committed under the left store's name
		}
		b.AddStore(p.windowed[i], p.stores[i])
		plan.Connect(p.joins[i], p.merge)
	}
	// Each side probes the store of the other.
	p.joins[0].Stores = append(p.joins[0].Stores, p.stores[1])
	p.joins[1].Stores = append(p.joins[1].Stores, p.stores[0])
	if p.sharedSuffix != "" {
		p.unmatched = &plan.Store{
			Name:                partName(op.Store, p.sharedSuffix),
			Changelog:           !o.WithoutChangelog,
			AppendExpiryKey:     windows.spansBySide().AppendExpiryKey,
			UsesOtherStoreClock: true,
		}
		b.AddStore(p.joins[0], p.unmatched)
		b.AddStore(p.joins[1], p.unmatched)
	}
	p.joins[0].JoinedWith = []*plan.Node{p.joins[1]} // the inputs must be co-partitioned
}

// openJoinBuffer returns the window store of one join side. Each record is a span (a time interval
// with a value) whose start equals its end, and is retained for retention after the close time
// passes it.
func openJoinBuffer(
	t *taskrunner.Task, s *plan.Store, keys, values data.Serde, retention moldau.Timestamp, closeTime *taskrunner.Clock,
) *cache.Spans {
	store := t.Store(s.Name)
	return &cache.Spans{
		Store:     store,
		Keys:      cache.BindKeys(store, keys),
		Values:    cache.BindValues(store, values),
		Layout:    window.TimeLayout,
		CloseTime: closeTime,
		Retention: retention,
	}
}
