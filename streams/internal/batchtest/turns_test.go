package batchtest

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// loopInput generates the input of a topology in which a repartition topic leads back to the task that
// feeds it. No two records have the same timestamp.
type loopInput struct {
	*generator
	records int64 // of all topics
}

const loopKeys = 12

func newLoopInput(seed uint64, records int64) loopInput {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0)), b: streams.NewBuilder().AllowLoops(), keys: loopKeys}
	return loopInput{g, records}
}

// addTopic adds a topic that has a record at each of the times.
func (in loopInput) addTopic(times ...int64) (string, []event) {
	topic := fmt.Sprint("in", len(in.topics))
	var events []event
	for start := int64(1000); start < 1000+in.records; start += 10 {
		for _, at := range times {
			e := event{keyOf(in.Uint32(), loopKeys), newValue(start+at, in.Uint32())}
			events = append(events, e)
			in.addInput(topic, e, start+at)
		}
	}
	in.topics = append(in.topics, topic)
	return topic, events
}

// stream returns a stream with records at the given offsets in each period of 10 ms.
func (in loopInput) stream(times ...int64) *generatedStream {
	topic, events := in.addTopic(times...)
	return &generatedStream{Stream: streams.Source(in.b, topic, serde.String, serde.Int64), want: events}
}

// table returns a table with an update at the given offset in each period of 10 ms.
func (in loopInput) table(at int64, opts ...streams.TableSourceOption) generatedTable {
	topic, events := in.addTopic(at)
	opts = append(opts, streams.LoadByTime()) // the input is a history
	return generatedTable{Table: streams.TableSource(in.b, topic, serde.String, serde.Int64, opts...), updates: events}
}

func lookUp(s *generatedStream, t generatedTable, opts ...streams.JoinTableOption) *generatedStream {
	joined := streams.JoinTable(s.Stream, t.Table, pair, opts...)
	return derive(joined, batchLookup(s.want, t.updates, false), "joinTable", s)
}

func joinWithin(l, r *generatedStream, ms int64) *generatedStream {
	joined := streams.Join(l.Stream, r.Stream, streams.Within(time.Duration(ms)*time.Millisecond, streams.Grace(0)),
		pair)
	return derive(joined, batchJoin(l.want, r.want, ms, ms, false, false), "join", l, r)
}

// lookUpTwice looks a stream up in t by its key and then by another one.
func (in loopInput) lookUpTwice(t generatedTable) *generatedStream {
	return lookUp(in.rekey(lookUp(in.stream(2, 3, 4, 5, 6, 7, 8, 9), t)), t)
}

// foreignKeyHistory returns a foreign-key join with all its updates.
func (in loopInput) foreignKeyHistory(left, right generatedTable) generatedTable {
	joined := in.joinForeignKey(left, right)
	return in.history(joined.Table, func(key string, at int64) int64 {
		l := rowAt(left.updates, key, at)
		return innerPair(l, rowAt(right.updates, keyOf(uint32(l), in.keys), at))
	})
}

// history returns t with updates that give it the rows that rowOf returns for each time.
func (in loopInput) history(t streams.Table[string, int64], rowOf func(key string, at int64) int64) generatedTable {
	var updates []event
	for n := range loopKeys {
		key := string(rune('a' + n))
		var previous uint32
		for at := int64(1000); at < 1000+in.records; at++ {
			if hash := uint32(rowOf(key, at)); hash != previous {
				updates = append(updates, event{key, newValue(at, hash)})
				previous = hash
			}
		}
	}
	return generatedTable{Table: t.WithValueSerde(serde.Int64), updates: sortByTime(updates)}
}

// innerPair is like pair, but returns 0 if either row is absent.
func innerPair(l, r int64) int64 {
	if l == 0 || r == 0 {
		return 0
	}
	return pair(l, r)
}

func pairWithOptional(v int64, row streams.Opt[int64]) int64 { return pair(v, orZero(row)) }

// start builds the topology with the output s, and starts one instance for each partition.
func (in loopInput) start(t *testing.T, s *generatedStream) (*generatedRun, *taskrunner.Plan) {
	s.To("out")
	in.outputs = append(in.outputs, generatedOutput{topic: "out", want: s.want})
	in.topics = append(in.topics, "out")
	slices.SortStableFunc(in.input, func(a, b inputEvent) int { return int(a.arrival - b.arrival) })
	plan := buildPlan(t, in.b)
	r := &generatedRun{generator: in.generator, t: t, cluster: memory.New()}
	config := taskrunner.Config{Application: application, CommitInterval: time.Hour, ExactlyOnce: true}
	r.start(generatedPartitions, plan, config)
	return r, plan
}

// loops has topologies whose tasks would take turns if each input waited for all the others.
func loops() map[string]func(loopInput) *generatedStream {
	all := map[string]func(loopInput) *generatedStream{
		"payer and payee": func(in loopInput) *generatedStream { return in.lookUpTwice(in.table(0)) },
		"three lookups": func(in loopInput) *generatedStream {
			t := in.table(0)
			return lookUp(in.rekey(in.lookUpTwice(t)), t, in.name())
		},
		"aggregate": func(in loopInput) *generatedStream {
			s := in.rekey(in.stream(0))
			return in.lookUpTwice(generatedTable{Table: s.GroupByKey().Reduce(sum), updates: batchFold(s.want, sum)})
		},
		"joined tables": func(in loopInput) *generatedStream {
			l, r := in.table(0), in.table(1)
			joined := streams.JoinTables(l.Table, r.Table, pair).WithValueSerde(serde.Int64)
			return in.lookUpTwice(generatedTable{Table: joined, updates: batchJoinTables(l.updates, r.updates)})
		},
		"updates of a table look it up": func(in loopInput) *generatedStream {
			t := in.table(0)
			return lookUp(in.rekey(derive(t.ToStream(), t.updates, "updates")), t)
		},
		"two tables in opposite orders": func(in loopInput) *generatedStream {
			a, b := in.table(0), in.table(1)
			other := lookUp(in.rekey(lookUp(in.stream(2, 4, 6), b)), a)
			other.To("other")
			in.topics = append(in.topics, "other")
			in.outputs = append(in.outputs, generatedOutput{topic: "other", want: other.want})
			return lookUp(in.rekey(lookUp(in.stream(3, 5, 7), a)), b)
		},
		"foreign key": func(in loopInput) *generatedStream {
			return lookUp(in.stream(2, 5), in.foreignKeyHistory(in.table(0), in.table(3)))
		},
		"foreign key and its left table": func(in loopInput) *generatedStream {
			left := in.table(0)
			return lookUp(lookUp(in.stream(2, 5), left), in.foreignKeyHistory(left, in.table(3)))
		},
		"stream joined twice": func(in loopInput) *generatedStream {
			other := in.stream(0, 5)
			return joinWithin(in.rekey(joinWithin(in.stream(2, 7), other, 20)), other, 20)
		},
		"second lookup and a stream": func(in loopInput) *generatedStream {
			return joinWithin(in.lookUpTwice(in.table(0)), in.stream(1), 20)
		},
	}
	maps.Copy(all, loopsOverOtherTables())
	maps.Copy(all, loopsOverOwnRecords())
	return all
}

// loopsOverOwnRecords has operators that receive one input both directly and through a repartition topic.
func loopsOverOwnRecords() map[string]func(loopInput) *generatedStream {
	return map[string]func(loopInput) *generatedStream{
		"stream feeds its table": func(in loopInput) *generatedStream {
			return in.lookUpOwnSums(in.stream(2, 3, 4, 5))
		},
		"stream feeds its table directly too": func(in loopInput) *generatedStream {
			return in.lookUpOwnBalances(in.stream(2, 3, 4, 5))
		},
		"one branch is merged with another stream": func(in loopInput) *generatedStream {
			s := in.stream(2, 3, 4, 5)
			deposits := in.stream(0)
			direct, copies := in.splitByTwoKeys(withParity(s, 0))
			direct = derive(direct.Merge(deposits.Stream), slices.Concat(direct.want, deposits.want), "merge")
			return lookUp(withParity(s, 1), in.cogroupFold(direct, copies))
		},
		"Process in the direct branch": func(in loopInput) *generatedStream {
			direct, copies := in.splitByTwoKeys(in.stream(2, 3, 4, 5))
			forward := valueProcessor(func(c *valueContext, r valueRecord) error {
				c.Forward(r)
				return nil
			})
			supplier := func() streams.Processor[string, int64, string, int64] { return forward }
			merged := streams.Process(direct.Stream, supplier).Merge(copies.Stream)
			return in.foldByKey(derive(merged, slices.Concat(direct.want, copies.want), "merge"), streams.SkipKeyCheck())
		},
		"self-join and a lookup": func(in loopInput) *generatedStream {
			return lookUp(in.joinByTwoKeys(in.stream(2, 3, 4, 5), 20), in.table(0))
		},
		"self-join and a processor": func(in loopInput) *generatedStream {
			return forwardInProcessor(in.joinByTwoKeys(in.stream(2, 3, 4, 5), 20))
		},
		"processor before the branches": func(in loopInput) *generatedStream {
			return in.lookUpOwnBalances(in.foldByKey(in.stream(2, 3, 4, 5)))
		},
		"processor behind the loop": func(in loopInput) *generatedStream {
			return in.foldByKey(in.lookUpOwnBalances(in.stream(2, 3, 4, 5)))
		},
		"cogroup by two keys": func(in loopInput) *generatedStream {
			return lookUp(in.stream(7), in.cogroupByTwoKeys(in.stream(2, 3, 4, 5)))
		},
		"processor": func(in loopInput) *generatedStream { return in.foldByTwoKeys(in.stream(2, 3, 4, 5)) },
		"two processors with one store": func(in loopInput) *generatedStream {
			s := in.stream(2, 3, 4, 5)
			store := streams.NewKeyValueStore("folds", serde.String, serde.Int64)
			copies := in.repartitionByNewKey(withParity(s, 1))
			direct := withParity(s, 0)
			first := foldInProcessor(copies.Stream, store)
			second := foldInProcessor(direct.Stream, store)
			return derive(first.Merge(second), batchFold(slices.Concat(direct.want, copies.want), pair), "folds")
		},
		"foreign key of itself": func(in loopInput) *generatedStream {
			t := in.table(0)
			return lookUp(in.stream(2, 5), in.foreignKeyHistory(t, t))
		},
		"joined with its groups": func(in loopInput) *generatedStream {
			return lookUp(in.stream(2, 5), in.joinWithGroups(in.table(0)))
		},
	}
}

// loopsOverOtherTables has second lookups in tables that do not just store the last value of each key.
func loopsOverOtherTables() map[string]func(loopInput) *generatedStream {
	return map[string]func(loopInput) *generatedStream{
		"expiring": func(in loopInput) *generatedStream { return in.lookUpTwice(in.expiringTable(0, 0)) },
		"join of expiring tables": func(in loopInput) *generatedStream {
			l, r := in.expiringTable(0, 0), in.expiringTable(1, 0)
			joined := streams.JoinTables(l.Table, r.Table, pair, streams.Materialized("joined"))
			return in.lookUpTwice(in.history(joined, func(key string, at int64) int64 {
				return innerPair(rowAt(l.updates, key, at), rowAt(r.updates, key, at))
			}))
		},
		"versioned": func(in loopInput) *generatedStream {
			return in.lookUpTwice(in.table(0, streams.Versioned(20*time.Millisecond)))
		},
		"joined with itself": func(in loopInput) *generatedStream {
			t := in.table(0)
			return in.lookUpTwice(generatedTable{
				Table:   streams.JoinTables(t.Table, t.Table, pair),
				updates: batchJoinTables(t.updates, t.updates),
			})
		},
		"no serde": func(in loopInput) *generatedStream {
			type wrapped struct{ value int64 }
			t := in.table(0)
			rows := streams.MapTable(t.Table, func(v int64) wrapped { return wrapped{v} })
			unwrap := func(v int64, row wrapped) int64 { return pair(v, row.value) }
			lookUpWrapped := func(s *generatedStream) *generatedStream {
				joined := streams.JoinTable(s.Stream, rows, unwrap)
				return derive(joined, batchLookup(s.want, t.updates, false), "joinTable", s)
			}
			return lookUpWrapped(in.rekey(lookUpWrapped(in.stream(2, 3, 4))))
		},
		"windows": func(in loopInput) *generatedStream {
			return in.lookUpWindowsTwice(in.stream(2, 4, 6, 8), in.stream(0), 200)
		},
		"final windows": func(in loopInput) *generatedStream {
			return in.lookUpWindowsTwice(in.stream(2, 4, 6, 8), in.stream(0), 200, streams.EmitFinal())
		},
		"suppressed windows": func(in loopInput) *generatedStream {
			return in.lookUpClosedWindowsTwice(in.stream(2, 4, 6, 8), in.stream(0), 100)
		},
		"sessions": func(in loopInput) *generatedStream { return in.lookUpSessionsTwice() },
		"final sessions": func(in loopInput) *generatedStream {
			return in.lookUpSessionsTwice(streams.EmitFinal())
		},
		"final sliding windows": lookUpFinalSlidingWindowsTwice,
	}
}

type windowedTable = streams.Table[streams.Windowed[string], int64]

// lookUpWindow looks each record up in the window with the bounds that boundsOf returns for its
// timestamp. rowOf returns the aggregate that it must find there, or 0.
func lookUpWindow(
	s *generatedStream,
	t windowedTable,
	keys serde.Serde[streams.Windowed[string]],
	boundsOf func(at int64) (start, end int64),
	rowOf func(key string, at int64) int64,
	opts ...streams.JoinTableOption,
) *generatedStream {
	byWindow := streams.SelectKey(s.Stream, func(key string, v int64) streams.Windowed[string] {
		start, end := boundsOf(timeOf(v))
		return streams.Windowed[string]{Key: key, Start: time.UnixMilli(start), End: time.UnixMilli(end)}
	})
	joined := streams.LeftJoinTable(byWindow.WithKeySerde(keys), t, pairWithOptional, opts...)
	var want []event
	for _, e := range s.want {
		want = append(want, event{e.key, pair(e.value, rowOf(e.key, timeOf(e.value)))})
	}
	return derive(streams.MapKeys(joined, func(w streams.Windowed[string]) string { return w.Key }), want, "window", s)
}

// lookUpWindowsTwice looks each record of s up in its own window of updates, by its key and by another one.
func (g *generator) lookUpWindowsTwice(
	s, updates *generatedStream, size int64, opts ...streams.WindowAggregateOption,
) *generatedStream {
	windows := streams.Tumbling(g.duration(size), streams.Grace(0))
	t := streams.ReduceWindows(updates.GroupByKey(), windows, sum, append(opts, g.name())...)
	keys := streams.TimeWindowedSerde(serde.String, windows)
	boundsOf := func(at int64) (start, end int64) { return at - at%size, at - at%size + size }
	rowOf := func(key string, at int64) int64 {
		start, _ := boundsOf(at)
		return batchHopping(eventsUntil(updates.want, at), size, size)[windowID{key, start}]
	}
	return lookUpWindow(g.rekey(lookUpWindow(s, t, keys, boundsOf, rowOf)), t, keys, boundsOf, rowOf, g.name())
}

// lookUpClosedWindowsTwice is like lookUpWindowsTwice for a table that shows only closed windows. Records
// with an even hash of their time look up the previous window, and the others find nothing in their own.
func (g *generator) lookUpClosedWindowsTwice(s, updates *generatedStream, size int64) *generatedStream {
	windows := streams.Tumbling(g.duration(size), streams.Grace(0))
	sums := streams.ReduceWindows(updates.GroupByKey(), windows, sum, streams.Retention(g.duration(3*size)), g.name())
	t := streams.SuppressUntilWindowCloses(sums, g.name())
	keys := streams.TimeWindowedSerde(serde.String, windows)
	boundsOf := func(at int64) (start, end int64) {
		start = at - at%size
		if mix(uint32(at), 1)%2 == 0 {
			start -= size
		}
		return start, start + size
	}
	rows := batchHopping(updates.want, size, size)
	rowOf := func(key string, at int64) int64 {
		if start, end := boundsOf(at); end <= at {
			return rows[windowID{key, start}]
		}
		return 0
	}
	return lookUpWindow(g.rekey(lookUpWindow(s, t, keys, boundsOf, rowOf)), t, keys, boundsOf, rowOf, g.name())
}

// lookUpFinalSlidingWindowsTwice looks up open windows, which exist if they start just after a record.
func lookUpFinalSlidingWindowsTwice(in loopInput) *generatedStream {
	const size = 100
	updates := in.stream(0, 5)
	windows := streams.Sliding(size*time.Millisecond, streams.Grace(0))
	t := streams.ReduceWindows(updates.GroupByKey(), windows, sum, streams.EmitFinal())
	keys := streams.TimeWindowedSerde(serde.String, windows)
	boundsOf := func(at int64) (start, end int64) {
		start = at - at%10 - size/2 + 1
		return start, start + size
	}
	rowOf := func(key string, at int64) int64 {
		start, _ := boundsOf(at)
		return batchSliding(eventsUntil(updates.want, at), size)[windowID{key, start}]
	}
	first := lookUpWindow(in.stream(2, 4, 6, 8), t, keys, boundsOf, rowOf)
	return lookUpWindow(in.rekey(first), t, keys, boundsOf, rowOf, in.name())
}

// lookUpSessionsTwice looks up sessions of one instant, which vanish when a later record extends them.
func (in loopInput) lookUpSessionsTwice(opts ...streams.WindowAggregateOption) *generatedStream {
	const gap = 100
	updates := in.stream(0)
	t := streams.ReduceSessions(updates.GroupByKey(), streams.Session(gap*time.Millisecond, streams.Grace(0)), sum,
		opts...)
	keys := streams.SessionWindowedSerde(serde.String)
	boundsOf := func(at int64) (start, end int64) { return at - at%10, at - at%10 }
	rowOf := func(key string, at int64) int64 {
		start, _ := boundsOf(at)
		return batchSessions(eventsUntil(updates.want, at), gap)[windowID{key, start}]
	}
	first := lookUpWindow(in.stream(2, 4, 6, 8), t, keys, boundsOf, rowOf)
	return lookUpWindow(in.rekey(first), t, keys, boundsOf, rowOf, in.name())
}

func eventsUntil(events []event, last int64) []event {
	return slices.DeleteFunc(slices.Clone(events), func(e event) bool { return timeOf(e.value) > last })
}

// Build must know which loops take turns, because it rejects those without AllowLoops.
func TestLoopsNeedFewCommitsUnlessTheyTakeTurns(t *testing.T) {
	t.Parallel()
	const maxCommits = 60 // of three instances together, for 100 updates of each table
	for name, topology := range loops() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			in := newLoopInput(1, 1000)
			r, plan := in.start(t, topology(in))
			if want := !slices.Contains(fastLoops(), name); takesTurns(plan) != want {
				t.Fatalf("the plan takes turns: %t, want %t", takesTurns(plan), want)
			}
			if takesTurns(plan) { // TestLoopsSurviveCrashes checks the results
				return
			}
			r.expectFewCommits(maxCommits)
			if err := r.compare(true, r.read); err != nil {
				t.Error(err)
			}
		})
	}
}

// fastLoops returns the names of the loops that need no AllowLoops.
func fastLoops() []string {
	return []string{
		"payer and payee", "three lookups", "aggregate", "updates of a table look it up", "versioned",
		"two tables in opposite orders", "stream joined twice", "second lookup and a stream",
	}
}

func takesTurns(plan *taskrunner.Plan) bool {
	return slices.ContainsFunc(plan.Subs, func(s taskrunner.Subtopology) bool { return s.TakesTurns })
}

// expectFewCommits processes the input as a backlog, and checks the commits of all instances together.
func (r *generatedRun) expectFewCommits(limit float64) {
	for _, e := range r.input {
		r.send(e)
	}
	r.settle()
	commits := 0.0
	for _, i := range r.instances {
		commits += i.metricSum("commits_total")
	}
	r.t.Logf("%v commits", commits)
	if commits == 0 || commits > limit {
		r.t.Errorf("got %v commits, want at most %v", commits, limit)
	}
}

func TestLoopsSurviveCrashes(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	for name, topology := range loops() {
		for seed := range 1 + *generatedSeeds/50 {
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				t.Parallel()
				in := newLoopInput(seed, 400)
				r, _ := in.start(t, topology(in))
				r.sendWithFaults()
				if err := r.compare(true, r.read); err != nil {
					t.Error(err)
				}
				r.expectEmptyStores("-pending")
			})
		}
	}
}

// sendWithFaults sends the input in parts, between which instances run, crash or exchange tasks.
func (r *generatedRun) sendWithFaults() {
	for input := r.input; len(input) > 0; r.takeRandomStep() {
		count := min(len(input), 1+r.IntN(20))
		for _, e := range input[:count] {
			r.send(e)
		}
		input = input[count:]
	}
	r.settle()
}

// expectEmptyStores checks the stores whose names end in suffix.
func (r *generatedRun) expectEmptyStores(suffix string) {
	for _, sub := range r.instances[0].plan.Subs {
		for _, store := range sub.Stores {
			if !strings.HasSuffix(store.Name, suffix) {
				continue
			}
			for p := range int32(generatedPartitions) {
				topic := taskrunner.ChangelogName(application, store.Name)
				changelog := moldau.TopicPartition{Topic: topic, Partition: p}
				records, _, err := r.cluster.Committed(changelog, 0)
				rows := make(map[string]bool)
				for _, row := range records {
					rows[string(row.Key)] = true
					if row.Value == nil {
						delete(rows, string(row.Key))
					}
				}
				if err != nil || len(rows) > 0 {
					r.t.Errorf("%v has %d rows, error %v", changelog, len(rows), err)
				}
			}
		}
	}
}

// An application that has state gets a view when it gets a second lookup.
// The view must have the rows that the table already had.
func TestViewOfExistingTable(t *testing.T) {
	t.Parallel()
	topology := func(twice bool) *taskrunner.Plan {
		b := streams.NewBuilder()
		accounts := streams.TableSource(b, "accounts", serde.String, serde.String)
		s := streams.JoinTable(textSource(b, "in"), accounts, func(payee, _ string) string { return payee })
		s = streams.SelectKey(s, func(_, payee string) string { return payee }).Repartition()
		if twice {
			s = streams.JoinTable(s, accounts, func(_, name string) string { return name })
		}
		s.To("out")
		return buildPlan(t, b)
	}
	r := &generatedRun{generator: &generator{topics: []string{"accounts", "in", "out"}}, t: t, cluster: memory.New()}
	config := taskrunner.Config{Application: application, CommitInterval: time.Hour, ExactlyOnce: true}
	r.start(1, topology(false), config)
	send := func(topic string, at moldau.Timestamp, key, value string) {
		partition := taskrunner.PartitionOf([]byte(key), generatedPartitions)
		r.sendTo(topic, partition, record.Record{Key: []byte(key), Value: []byte(value), Timestamp: at})
	}
	send("accounts", 10, "a", "Ann")
	send("accounts", 10, "b", "Bob")
	r.settle()
	r.instances[0].plan = topology(true)
	r.instances[0].restart()
	send("in", 20, "a", "b")
	send("accounts", 30, "b", "Robert")
	send("in", 40, "a", "b")
	r.settle()
	send("in", 25, "a", "b") // a late record sees the current row, as it does without a view
	r.settle()
	var got []string
	for _, result := range r.read("out") {
		got = append(got, string(result.Value))
	}
	if want := []string{"Bob", "Robert", "Robert"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
