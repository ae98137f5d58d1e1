package batchtest

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// A generated topology is built twice, operator by operator: with the library, and as a batch
// evaluation of the whole input (batch_test.go). The generator keeps to the conditions in
// docs/develop/streams/ordering.md.

// generatedStream is a stream with the records that it must have.
type generatedStream struct {
	streams.Stream[string, int64]
	want    []event
	text    string // the expression, for failure messages
	origins uint   // a bit for each input topic
	delayed bool   // an operator emits records after later ones
	unique  bool   // no two records have the same timestamp
}

// generatedTable is a table with its updates in timestamp order.
type generatedTable struct {
	streams.Table[string, int64]
	updates []event
	text    string
}

// generatedOutput is an output topic with the records that it must have.
type generatedOutput struct {
	topic, text string
	want        []event
	delayed     bool // it is complete only at the end of a bounded run
	table       bool // only the last value of each key counts
}

// inputEvent is a record of an input topic.
type inputEvent struct {
	event
	topic     string
	arrival   int64
	partition int32
	straggler bool // the application catches up before it is sent
}

type generator struct {
	*rand.Rand
	scenario
	b            *streams.Builder
	keys         int
	disorder     int64 // how far the input is out of order, and the grace period of all windows
	sources      []*generatedStream
	topics       []string
	streamTopics []string // the input topics that are not tables
	tableTopics  []string
	input        []inputEvent // in order of arrival
	outputs      []generatedOutput
	wantWithout  func(late []event) []event // see someLate
	names        int                        // how many operators have one
}

// name returns a new name for an operator. Derived names would collide.
func (g *generator) name() streams.Option {
	g.names++
	return streams.Named(fmt.Sprint("operator", g.names))
}

// generate returns a random topology with its input and expected output.
func generate(seed uint64, s scenario) *generator {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), scenario: s, b: streams.NewBuilder().AllowLoops()}
	g.keys = 2 + g.IntN(7)
	if (g.IntN(4) == 0 && !g.composed && !g.decisions) || g.skewed || g.jitter {
		g.disorder = 1 + g.Int64N(20)
	}
	if g.sorted {
		g.b.SortInputs(g.duration(g.disorder))
	}
	switch {
	case g.late == someLate:
		g.addWindowsWithLateOutput()
	case g.composed:
		g.addLookupsInComposedTable()
	default:
		for range 1 + g.IntN(2) {
			g.addOutput(1 + g.IntN(3))
		}
	}
	g.distortInput()
	slices.Reverse(g.input) // at equal times, a table arrives before the stream that was generated earlier
	slices.SortStableFunc(g.input, func(a, b inputEvent) int { return cmp.Compare(a.arrival, b.arrival) })
	return g
}

func (g *generator) String() string {
	var lines []string
	for _, o := range g.outputs {
		lines = append(lines, o.topic+" = "+o.text)
	}
	return fmt.Sprintf("%d keys, disorder %d\n%s", g.keys, g.disorder, strings.Join(lines, "\n"))
}

func (g *generator) addOutput(depth int) {
	o := generatedOutput{topic: fmt.Sprint("out", len(g.outputs))}
	if g.IntN(5) == 0 {
		unchanged := func(s *generatedStream) *generatedStream { return s }
		t := g.table(depth, unchanged)
		if g.IntN(2) == 0 {
			t = g.joinForeignKey(t, g.table(depth-1, unchanged))
		}
		if g.IntN(3) == 0 {
			t = g.topN(t)
		}
		t.ToStream().To(o.topic)
		o.text = t.text
		o.want = lastByKey(t.updates)
		o.table = true
	} else {
		s := g.operator(depth, true)
		s.To(o.topic)
		o.text = s.text
		o.want = s.want
		o.delayed = s.delayed
	}
	g.outputs = append(g.outputs, o)
	g.topics = append(g.topics, o.topic)
}

func (g *generator) addInput(topic string, e event, arrival int64) {
	partition := taskrunner.PartitionOf([]byte(e.key), generatedPartitions)
	g.input = append(g.input, inputEvent{event: e, topic: topic, arrival: arrival, partition: partition})
}

// isOrdered reports whether the records arrive in timestamp order, as lookups and folds require.
func (g *generator) isOrdered() bool { return g.sorted || (g.disorder == 0 && !g.breaksOrder()) }

const firstInputTime = 1000

// addTopic generates an input topic. Some are sparse, and some end early.
func (g *generator) addTopic() (string, []event) {
	topic := fmt.Sprint("in", len(g.topics))
	oneIn := []int{2, 3, 3, 25}[g.IntN(4)]
	end := []int64{1240, 1240, 1240, 1100}[g.IntN(4)]
	var events []event
	for at := int64(firstInputTime); at < end; at++ {
		if g.IntN(oneIn) == 0 {
			e := event{keyOf(g.Uint32(), g.keys), newValue(at, g.Uint32())}
			events = append(events, e)
			g.addInput(topic, e, at+g.delayOf(e))
		}
	}
	if g.outliers > 0 {
		at := firstInputTime + g.Int64N(end-firstInputTime)
		if g.boundedLead && len(events) > 1 { // a lead is measured from a confirmed time, which takes two records
			at = max(at, timeOf(events[1].value)+g.disorder+1)
		}
		key := keyOf(g.Uint32(), g.keys)
		lead := outlierLead + 2000*int64(len(g.topics)) // outliers at the same time would confirm each other
		if g.realTime {
			lead = 600 + 300*int64(len(g.topics))
		}
		for n := range int64(g.outliers) {
			e := event{key, newValue(at+lead+n, g.Uint32())}
			events = append(events, e)
			g.addInput(topic, e, at)
		}
	}
	g.topics = append(g.topics, topic)
	return topic, events
}

func (g *generator) source() *generatedStream {
	if len(g.sources) > 0 && g.IntN(4) == 0 {
		return g.sources[g.IntN(len(g.sources))]
	}
	topic, events := g.addTopic()
	s := &generatedStream{
		Stream:  g.streamSource(g.b, topic),
		want:    events,
		text:    topic,
		origins: 1 << len(g.sources),
		unique:  true,
	}
	s = g.adaptSource(s)
	g.sources = append(g.sources, s)
	g.streamTopics = append(g.streamTopics, topic)
	return s
}

// derive returns a stream that results from the inputs.
func derive(
	s streams.Stream[string, int64], want []event, operator string, inputs ...*generatedStream,
) *generatedStream {
	to := &generatedStream{
		Stream: s.WithKeySerde(serde.String).WithValueSerde(serde.Int64),
		want:   want,
		unique: len(inputs) == 1,
	}
	var texts []string
	for _, in := range inputs {
		to.origins = to.origins | in.origins
		to.delayed = to.delayed || in.delayed
		to.unique = to.unique && in.unique
		texts = append(texts, in.text)
	}
	to.text = operator + "(" + strings.Join(texts, ", ") + ")"
	return to
}

// stream returns an operator's input, which passes up to three repartition topics.
func (g *generator) stream(depth int, mayDelay bool) *generatedStream {
	s := g.operator(g.IntN(depth+1), mayDelay)
	hasDefinedOrder := s.unique && !s.delayed && g.isOrdered()
	if g.changes && hasDefinedOrder && g.IntN(5) == 0 {
		s = g.deduplicate(s)
	}
	switch g.IntN(8) {
	case 4:
		identity := func(_ context.Context, _ string, v int64) (int64, error) { return v, nil }
		return derive(streams.AsyncMapValues(s.Stream, 8, identity), s.want, "async", s)
	case 0, 1:
		return g.rekey(s)
	case 2:
		return derive(s.Repartition(g.name()), s.want, "repartition", s)
	case 3:
		s, n := g.rekey(s), 1+g.IntN(5)
		s = g.rekey(derive(s.Repartition(streams.Partitions(n), g.name()), s.want, fmt.Sprint("repartition", n), s))
		return derive(s.Repartition(streams.Partitions(generatedPartitions), g.name()), s.want, "repartition", s)
	}
	return s
}

// generatedPartitions is the partition count of the input and output topics.
const generatedPartitions = 3

func (g *generator) rekey(s *generatedStream) *generatedStream {
	salt, keys := g.Uint32(), g.keys
	f := func(_ string, v int64) string { return keyOf(mix(uint32(v), salt), keys) }
	return derive(streams.SelectKey(s.Stream, f), batchRekey(s.want, f), "rekey", s)
}

func filterStream(s *generatedStream, keep func(v int64) bool) *generatedStream {
	want := slices.DeleteFunc(slices.Clone(s.want), func(e event) bool { return !keep(e.value) })
	return derive(s.Filter(func(_ string, v int64) bool { return keep(v) }), want, "filter", s)
}

// operator returns a stream whose operators are nested up to depth.
func (g *generator) operator(depth int, mayDelay bool) *generatedStream {
	if depth == 0 {
		return g.source()
	}
	if g.decisions && g.IntN(3) > 0 {
		return g.decision(depth - 1)
	}
	if g.loops && g.IntN(3) > 0 {
		return g.loop(depth - 1)
	}
	if g.delays && mayDelay && g.IntN(3) > 0 {
		return g.delayedLookup(depth - 1)
	}
	switch n := g.IntN(10); {
	case n == 0:
		a, b := g.stream(depth-1, mayDelay), g.stream(depth-1, mayDelay)
		return g.rekey(derive(a.Merge(b.Stream), slices.Concat(a.want, b.want), "merge", a, b))
	case n <= 7 && g.versioned && mayDelay:
		return g.versionedLookup(depth - 1)
	case n <= 3 && g.isOrdered():
		return g.lookup(depth - 1)
	case n <= 6 || !mayDelay:
		return g.join(depth-1, mayDelay)
	}
	return g.windows(depth - 1)
}

func (g *generator) grace() streams.WindowOption { return streams.Grace(g.duration(g.disorder)) }

func (g *generator) duration(units int64) time.Duration { return time.Duration(units) * g.unit() }

func (g *generator) join(depth int, mayDelay bool) *generatedStream {
	l, r := g.stream(depth, mayDelay), g.stream(depth, mayDelay)
	if l == r {
		r = g.rekey(r)
	}
	before := g.Int64N(8)
	after := g.Int64N(8)
	kind := 0
	if mayDelay {
		kind = g.IntN(3)
	}
	w := streams.Between(g.duration(before), g.duration(after), g.grace())
	var s streams.Stream[string, int64]
	switch kind {
	case 0:
		s = streams.Join(l.Stream, r.Stream, w, pair, g.name())
	case 1:
		s = streams.LeftJoin(l.Stream, r.Stream, w, func(l int64, r streams.Opt[int64]) int64 {
			return pair(l, orZero(r))
		}, g.name())
	default:
		s = streams.OuterJoin(l.Stream, r.Stream, w, func(l, r streams.Opt[int64]) int64 {
			return pair(orZero(l), orZero(r))
		}, g.name())
	}
	name := fmt.Sprintf("%s[%d,%d]", []string{"join", "leftJoin", "outerJoin"}[kind], before, after)
	to := derive(s, batchJoin(l.want, r.want, before, after, kind > 0, kind > 1), name, l, r)
	to.delayed = to.delayed || kind > 0
	return to
}

// lookup returns a stream-table join. The order of equal timestamps is specified only for a table
// that shares no input with the stream and does not lag, so otherwise one gets the odd and the other
// the even ones.
func (g *generator) lookup(depth int) *generatedStream {
	s, reused := g.stream(depth, false), uint(1)<<len(g.sources)-1
	var origins uint
	t := g.lookedUpTable(depth, func(in *generatedStream) *generatedStream {
		origins |= in.origins
		if in.origins&reused == 0 {
			return in
		}
		return filterStream(in, func(v int64) bool { return timeOf(v)%2 == 0 })
	})
	if origins&reused != 0 {
		s = filterStream(s, func(v int64) bool { return timeOf(v)%2 == 1 })
	}
	var to *generatedStream
	if g.IntN(2) == 0 {
		to = derive(streams.JoinTable(s.Stream, t.Table, pair, g.name()), batchLookup(s.want, t.updates, false),
			"joinTable{"+t.text+"}", s)
	} else {
		joined := streams.LeftJoinTable(s.Stream, t.Table, func(v int64, row streams.Opt[int64]) int64 {
			return pair(v, orZero(row))
		}, g.name())
		to = derive(joined, batchLookup(s.want, t.updates, true), "leftJoinTable{"+t.text+"}", s)
	}
	to.origins |= origins
	if g.IntN(4) == 0 { // the repartition topic leads back to the table's task
		s = g.rekey(to)
		to = derive(streams.JoinTable(s.Stream, t.Table, pair, g.name()), batchLookup(s.want, t.updates, false),
			"joinSameTable", s)
	}
	return to
}

// versionedLookup returns a stream-table join that waits for the watermark, and so needs no order.
func (g *generator) versionedLookup(depth int) *generatedStream {
	s := withParity(g.stream(depth, true), 1)
	updates := withParity(g.stream(0, false), 0)
	t := updates.ToTable(streams.Versioned(g.duration(g.disorder+g.Int64N(30))), g.name())
	joined := streams.LeftJoinTable(s.Stream, t, pairWithOptional, streams.Grace(g.duration(g.disorder)), g.name())
	to := derive(joined, batchLookup(s.want, sortByTime(updates.want), true), "versionedLookup", s, updates)
	to.delayed = true
	return to
}

// lookedUpTable is like table, but its rows may expire. Only a lookup sees that at a defined time.
func (g *generator) lookedUpTable(depth int, adapt func(*generatedStream) *generatedStream) generatedTable {
	if g.IntN(4) != 0 {
		return g.table(depth, adapt)
	}
	s := adapt(g.stream(depth, false))
	ttl := 1 + g.Int64N(40)
	t := s.GroupByKey().Reduce(sum, streams.TimeToLive(g.duration(ttl)), g.name())
	return generatedTable{t, batchExpiringFold(s.want, sum, ttl), fmt.Sprintf("expiringSum[%d](%s)", ttl, s.text)}
}

// topN returns a table of which only the final rows are known. Many scores are equal.
func (g *generator) topN(t generatedTable) generatedTable {
	n := 1 + g.IntN(3)
	rank := func(_ string, v int64) (string, int64) { return keyOf(uint32(v), 2), v & 3 }
	top := streams.TopN(t.WithValueSerde(serde.Int64), n, rank, g.name())
	top = top.WithValueSerde(serde.JSON[[]streams.KeyValue[string, int64]]())
	hashes := streams.MapTable(top, hashOfTop)
	return generatedTable{hashes, batchTopN(lastByKey(t.updates), n, rank), fmt.Sprintf("top%d(%s)", n, t.text)}
}

func hashOfTop(best []streams.KeyValue[string, int64]) int64 {
	var rows []event
	for _, row := range best {
		rows = append(rows, event{row.Key, row.Value})
	}
	return hashOfRows(rows)
}

func orZero(o streams.Opt[int64]) int64 {
	v, _ := o.Get()
	return v
}

func zeroValue() int64 { return 0 }

func addValue(_ string, v, aggregate int64) int64 { return sum(aggregate, v) }

// table returns a table whose input streams have passed adapt.
func (g *generator) table(depth int, adapt func(*generatedStream) *generatedStream) generatedTable {
	kind := g.IntN(7)
	// A table applies the updates of a key by offset, so only their own partition has to be in order.
	hasOrderedPartitions := g.disorder == 0 && g.outliers == 0
	readsChanges := g.changes && (g.sorted || hasOrderedPartitions) && g.IntN(2) == 0
	if readsChanges {
		return g.changedTable()
	}
	if kind == 0 && g.isOrdered() {
		topic, events := g.addTopic()
		return g.tableSource(topic, events)
	}
	s := adapt(g.stream(depth, false))
	switch isOrdered := s.unique && g.isOrdered(); {
	case kind == 1 && isOrdered:
		return generatedTable{s.ToTable(g.name(), streams.LoadByTime()), sortByTime(s.want), "toTable(" + s.text + ")"}
	case kind == 2 && isOrdered:
		t := streams.Aggregate(s.GroupByKey(), zeroValue, func(_ string, v, aggregate int64) int64 {
			return pair(aggregate, v)
		}, g.name())
		return generatedTable{t, batchFold(s.want, pair), "fold(" + s.text + ")"}
	case kind == 3:
		other := adapt(g.stream(depth, false))
		t := streams.Cogroup(s.GroupByKey(),
			addValue).And(streams.Cogroup(other.GroupByKey(), addValue)).Aggregate(zeroValue, g.name())
		return generatedTable{t, batchFold(slices.Concat(s.want, other.want), sum),
			"cogroup(" + s.text + ", " + other.text + ")"}
	case kind == 4:
		other := adapt(g.stream(depth, false))
		t := streams.JoinTables(s.GroupByKey().Reduce(sum, g.name()), other.GroupByKey().Reduce(sum, g.name()), pair)
		return generatedTable{t, batchJoinTables(batchFold(s.want, sum), batchFold(other.want, sum)),
			"joinTables(" + s.text + ", " + other.text + ")"}
	}
	sums := generatedTable{s.GroupByKey().Reduce(sum, g.name()), batchFold(s.want, sum), "sum(" + s.text + ")"}
	if kind == 5 {
		return g.regroup(sums)
	}
	return sums
}

// joinForeignKey returns a table of which only the final rows are known.
func (g *generator) joinForeignKey(left, right generatedTable) generatedTable {
	keys := g.keys
	foreignKey := func(v int64) string { return keyOf(uint32(v), keys) }
	t := streams.JoinForeignKey(left.Table, right.Table, func(_ string, v int64) (string, bool) {
		return foreignKey(v), true
	}, pair, g.name())
	rows := batchJoinForeignKey(lastByKey(left.updates), lastByKey(right.updates), foreignKey)
	return generatedTable{t, rows, "joinForeignKey(" + left.text + ", " + right.text + ")"}
}

// regroup sums the rows of a table by a key that changes with their values.
func (g *generator) regroup(rows generatedTable) generatedTable {
	keys := g.keys
	group := func(v int64) string { return keyOf(uint32(v), keys) }
	adder := func(sign int64) func(string, int64, int64) streams.Opt[int64] {
		return func(_ string, v, total int64) streams.Opt[int64] {
			if hash := uint32(total + sign*v); hash != 0 {
				return streams.Some(int64(hash))
			}
			return streams.None[int64]()
		}
	}
	groups := streams.GroupTable(rows.Table, func(_ string, v int64) (string, int64) {
		return group(v), v
	})
	t := streams.AggregateTableOpt(groups, zeroValue, adder(1), adder(-1), g.name())
	return generatedTable{t, batchRegroup(rows.updates, group), "regroup(" + rows.text + ")"}
}

// timeWindows returns hopping windows, or calendar months, with their batch evaluation.
func (g *generator) timeWindows(size, advance int64) (streams.Windows, func([]event) map[windowID]int64) {
	if g.days {
		n := 1 + int(size%3)
		return streams.Months(n, g.grace()), func(in []event) map[windowID]int64 { return batchMonths(in, n) }
	}
	w := streams.Hopping(g.duration(size), g.duration(advance), g.grace())
	return w, func(in []event) map[windowID]int64 { return batchHopping(in, size, advance) }
}

// windowStream is the counterpart of windowEvents.
func (g *generator) windowStream(t streams.Table[streams.Windowed[string], int64]) streams.Stream[string, int64] {
	unit := g.unit().Milliseconds()
	return streams.Map(t.ToStream(), func(w streams.Windowed[string], v int64) (string, int64) {
		return w.Key, withStart(v, w.Start.UnixMilli()/unit)
	})
}

// windows returns the final results of a windowed aggregation.
func (g *generator) windows(depth int) *generatedStream {
	inputs := []*generatedStream{g.stream(depth, true)}
	size := 2 + g.Int64N(20)
	kind := g.IntN(6)
	if g.unit() > time.Millisecond && kind == 2 { // sliding windows start a millisecond after a record
		kind = 0
	}
	if kind >= 4 {
		inputs = append(inputs, g.stream(depth, true))
	}
	first := inputs[0]
	last := inputs[len(inputs)-1]
	advance := size
	if g.IntN(3) == 0 {
		advance = (size + 1) / 2
	}
	var final streams.WindowAggregateOption
	suppress := kind == 5 || g.IntN(2) == 0
	if !suppress {
		final = streams.EmitFinal()
	}
	w, batch := g.timeWindows(size, advance)
	var t streams.Table[streams.Windowed[string], int64]
	var rows map[windowID]int64
	switch kind {
	case 0, 1:
		t, rows = streams.ReduceWindows(first.GroupByKey(), w, sum, final, g.name()), batch(first.want)
	case 2:
		windows := streams.Sliding(g.duration(size), g.grace())
		t = streams.ReduceWindows(first.GroupByKey(), windows, sum, final, g.name())
		rows = batchSliding(first.want, size)
	case 3:
		windows := streams.Session(g.duration(size), g.grace())
		t = streams.ReduceSessions(first.GroupByKey(), windows, sum, final, g.name())
		rows = batchSessions(first.want, size)
	case 4:
		t = streams.Cogroup(first.GroupByKey(),
			addValue).And(streams.Cogroup(last.GroupByKey(), addValue)).AggregateWindows(w, zeroValue, final, g.name())
		rows = batch(slices.Concat(first.want, last.want))
	default:
		t = streams.JoinTables(streams.ReduceWindows(first.GroupByKey(), w, sum, g.name()),
			streams.ReduceWindows(last.GroupByKey(), w, sum, g.name()), pair)
		rows = batchJoinWindows(batch(first.want), batch(last.want))
	}
	name := fmt.Sprintf("%s[%d,%d]", []string{
		"hopping", "hopping", "sliding", "sessions", "cogroupWindows", "joinWindows",
	}[kind], size, advance)
	if suppress {
		t, name = streams.SuppressUntilWindowCloses(t, g.name()), name+"Suppressed"
	}
	to := derive(g.windowStream(t), windowEvents(rows), name, inputs...)
	to.delayed, to.unique = true, false
	return to
}
