package batchtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// skippingClock is the real clock plus the time that a test has skipped. It ages open transactions, whereas
// generatedRun.elapsed makes partitions idle.
type skippingClock struct {
	env.Clock
	skipped atomic.Int64
}

func newSkippingClock() *skippingClock { return &skippingClock{Clock: env.Real().Clock} }

func (c *skippingClock) Now() time.Time { return c.Clock.Now().Add(time.Duration(c.skipped.Load())) }

func (i *instance) EndTransaction(ctx context.Context, t cluster.Transaction, commit bool) (cluster.Identity, error) {
	if hang := i.beforeEndTransaction; hang != nil {
		i.beforeEndTransaction = nil
		hang()
	}
	return i.Cluster.EndTransaction(ctx, t, commit)
}

func (i *instance) FetchUncommitted(
	ctx context.Context, from []cluster.Position, wait time.Duration,
) ([]cluster.Fetched, error) {
	fetched, err := i.Cluster.FetchUncommitted(ctx, from, wait)
	i.limitFetch(fetched)
	return fetched, err
}

// limitFetch applies fetchesOneBatch to a response, and counts its bytes.
func (i *instance) limitFetch(fetched []cluster.Fetched) {
	for n, f := range fetched {
		_, rest, splitErr := record.Split(f.Records)
		if i.fetchesOneBatch && splitErr == nil {
			fetched[n].Records = f.Records[:len(f.Records)-len(rest)]
		}
		i.fetchedBytes.Add(int64(len(fetched[n].Records)))
	}
}

// hang runs an instance, and calls meanwhile when it is about to end its first transaction. The instance then
// commits, or is killed and restarts.
func (i *instance) hang(commits bool, meanwhile func()) {
	isKilled := false
	i.beforeEndTransaction = func() {
		meanwhile()
		if !commits {
			isKilled = true
			i.kill()
		}
	}
	err := i.runner.RunUntilIdle(i.now())
	i.beforeEndTransaction = nil
	if !isKilled || !errors.Is(err, context.Canceled) {
		i.check(err)
	}
	if isKilled {
		i.restart()
	}
}

// outwait runs some instances until they take the open transactions of the others for overdue.
func outwait(instances ...*instance) {
	for range 12 {
		for _, i := range instances {
			i.config.Clock.(*skippingClock).skipped.Add(int64(2 * i.config.CommitInterval))
			i.runUntilIdle()
		}
	}
}

// hangRandomInstance lets the other instances run during a transaction. They may crash or hang too.
func (r *generatedRun) hangRandomInstance(running []*instance, meanwhile func()) {
	n := r.IntN(len(running))
	others := slices.Delete(slices.Clone(running), n, n+1)
	running[n].hang(r.IntN(2) == 0, func() {
		meanwhile()
		outwait(others...)
		if len(others) > 1 && r.IntN(2) == 0 {
			meanwhile()
			r.hangRandomInstance(others, meanwhile)
			outwait(others...)
		}
		if len(others) > 0 && r.IntN(3) == 0 {
			i := others[r.IntN(len(others))]
			i.kill()
			i.restart()
			outwait(others...)
		}
	})
}

// countPlans returns two topologies that count by key behind one repartition partition. The library must assume
// that the result of the first depends on the order of the records.
func countPlans(t *testing.T) map[string]*taskrunner.Plan {
	group := func(b *streams.Builder) streams.GroupedStream[string, string] {
		return textSource(b, "in").Repartition(streams.Partitions(1)).GroupByKey()
	}
	ordered := streams.NewBuilder()
	joined := group(ordered).Reduce(func(all, v string) string { return all + v }).ToStream()
	streams.MapValues(joined, func(all string) string { return fmt.Sprint(len(all)) }).
		WithValueSerde(serde.String).To("out")
	unordered := streams.NewBuilder()
	streams.MapValues(group(unordered).Count().ToStream(), func(n int64) string { return fmt.Sprint(n) }).
		WithValueSerde(serde.String).To("out")
	return map[string]*taskrunner.Plan{"ordered": build(t, ordered).Plan(), "unordered": build(t, unordered).Plan()}
}

// expectLatest checks the last value of each key of the output, in the order of the keys.
func (r textRun) expectLatest(when string, want ...string) {
	r.t.Helper()
	latest := make(map[string]string)
	for _, one := range r.read("out") {
		latest[string(one.Key)] = string(one.Value)
	}
	var got []string
	for key, value := range latest {
		got = append(got, key+"="+value)
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		r.t.Errorf("%s, the results are %q, want %q", when, got, want)
	}
}

func TestArrivalOrderReadsPastAnOpenTransaction(t *testing.T) {
	t.Parallel()
	for name, plan := range countPlans(t) {
		for _, commits := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, commits %t", name, commits), func(t *testing.T) {
				config := textConfig()
				config.ArrivalOrder = true
				config.Clock = newSkippingClock()
				config.CacheBytes = 1 // the reader has no room to wait for a marker, so it passes its own batches too
				r := newTextRun(t, 2)
				r.start(2, plan, config)
				r.settle()
				reader, writer := r.instances[0], r.instances[1]
				reader.fetchesOneBatch = true
				r.put("in", 1, minute(0), "a")
				writer.hang(commits, func() {
					r.put("in", 0, minute(1), "b")
					outwait(reader)
					r.expectLatest("during the transaction", "b=1")
					reader.kill()
					reader.restart()
					r.put("in", 0, minute(2), "b")
					outwait(reader)
					r.expectLatest("after a restart of the reader", "b=2")
				})
				r.put("in", 1, minute(3), "a")
				r.settle()
				r.expectLatest("at the end", "a=2", "b=2")
			})
		}
	}
}

// The reader's results pause while it fetches the records of a passed transaction again.
func TestEndOfAPassedTransactionFetchesLittleAgain(t *testing.T) {
	t.Parallel()
	const batches = 100
	for name, plan := range countPlans(t) {
		for _, commits := range []bool{false, true} {
			config := textConfig()
			config.ArrivalOrder = true
			config.Clock = newSkippingClock()
			config.CacheBytes = 1 << 20
			r := newTextRun(t, 3)
			r.start(3, plan, config)
			r.settle()
			reader := r.instances[0]
			reader.fetchesOneBatch = true
			r.put("in", 1, minute(0), "a")
			r.put("in", 2, minute(0), "c")
			var firstFetch int64
			resume := func(writer *instance, want ...string) {
				writer.runUntilIdle()
				outwait(reader, reader)
				r.expectLatest("after a transaction", want...)
				if again := reader.fetchedBytes.Swap(0); again > firstFetch/10 {
					t.Errorf("%s, commits %t: fetched %d of %d bytes again", name, commits, again, firstFetch)
				}
			}
			r.instances[1].hang(commits, func() {
				r.instances[2].hang(commits, func() {
					for range batches {
						r.put("in", 0, minute(1), "b")
						outwait(reader)
					}
					firstFetch = reader.fetchedBytes.Swap(0)
				})
				resume(r.instances[2], "b=100", "c=1")
			})
			resume(r.instances[1], "a=1", "b=100", "c=1")
		}
	}
}

// A passed transaction holds the watermark, although the others have gone far beyond its window.
func TestPassedTransactionIsNotLate(t *testing.T) {
	t.Parallel()
	for _, commits := range []bool{false, true} {
		config := textConfig()
		config.ArrivalOrder = true
		config.Clock = newSkippingClock()
		r := newTextRun(t, 2)
		r.start(2, finalCounts(t, byValue).Plan(), config)
		r.settle()
		for _, word := range []string{"a", "d"} { // their copies are in different partitions
			r.put("in", 1, minute(0), word)
		}
		r.instances[1].hang(commits, func() {
			for m := range 10 {
				r.put("in", 0, minute(m), "a")
				r.put("in", 0, minute(m), "d")
			}
			outwait(r.instances[0])
		})
		r.settle()
		r.runBounded(false /* keepOpen */)
		r.expectCounted(22)
	}
}

// Instances without ArrivalOrder write no writer headers here, so one task's records can be in two lanes.
func TestSwitchingArrivalOrderKeepsTheOrderOfAKey(t *testing.T) {
	t.Parallel()
	const partitions = 3
	b := streams.NewBuilder()
	textSource(b, "in").Repartition(streams.Partitions(1)).To("out")
	plan := build(t, b).Plan()
	for seed := range 10 * *scenarioSeeds {
		r := newTextRun(t, partitions)
		r.Rand = rand.New(rand.NewPCG(seed, 0))
		config := textConfig()
		config.Clock = newSkippingClock()
		config.CacheBytes = 1 + r.Int64N(2000)
		r.start(partitions, plan, config)
		r.instances[0].fetchesOneBatch = seed%2 == 0
		var sent [partitions]int
		send := func() {
			for p := range int32(partitions) {
				r.sendTo("in", p, record.Record{
					Key:       fmt.Append(nil, p),
					Value:     fmt.Append(nil, sent[p]),
					Timestamp: moldau.Timestamp(r.IntN(1000)),
				})
				sent[p]++
			}
		}
		switchOne := func(among []*instance) {
			i := among[r.IntN(len(among))]
			i.kill()
			i.config.ArrivalOrder = r.IntN(3) > 0
			i.restart()
			send()
			i.runUntilIdle()
		}
		for range 20 {
			switchOne(r.instances)
			send()
			r.instances[1].hang(r.IntN(2) == 0, func() {
				others := []*instance{r.instances[0], r.instances[2]}
				for range r.IntN(4) {
					switchOne(others)
					outwait(others[:r.IntN(3)]...)
				}
			})
			switchOne(r.instances[1:])
		}
		r.settle()
		var got [partitions]int
		for _, one := range r.read("out") {
			p, _ := strconv.Atoi(string(one.Key))
			if string(one.Value) != fmt.Sprint(got[p]) {
				t.Fatalf("seed %d: key %d has the value %s, want %d", seed, p, one.Value, got[p])
			}
			got[p]++
		}
		if got != sent {
			t.Fatalf("seed %d: got %v records, want %v", seed, got, sent)
		}
	}
}
