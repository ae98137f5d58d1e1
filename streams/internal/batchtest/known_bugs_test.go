package batchtest

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// Each test in this file has the input of a bug that was reported for Flink, Beam or Kafka Streams.

func (r textRun) must(err error) {
	if err != nil {
		r.t.Helper()
		r.t.Fatal(err)
	}
}

// putAborted writes a record in a transaction that is aborted.
func (r textRun) putAborted(topic string, partition int32, at time.Time) {
	abort := r.putUncommitted(topic, partition, at)
	abort()
}

// putUncommitted writes a record in a transaction that stays open until abort is called.
func (r textRun) putUncommitted(topic string, partition int32, at time.Time) (abort func()) {
	ctx := r.t.Context()
	identity, err := r.cluster.InitProducer(ctx, "aborting", time.Minute)
	r.must(err)
	b := record.NewBuilder(0)
	b.ProducerID = identity.ID
	b.ProducerEpoch = identity.Epoch
	b.BaseSequence = 0
	b.Transactional = true
	b.Add(record.Record{Key: []byte("x"), Value: []byte("x"), Timestamp: moldau.Timestamp(at.UnixMilli())})
	batch, err := b.Build(nil)
	r.must(err)
	to := moldau.TopicPartition{Topic: topic, Partition: partition}
	_, err = r.cluster.Produce(ctx, "aborting", []cluster.Batch{{TopicPartition: to, Records: batch}})
	r.must(err)
	return func() {
		_, err := r.cluster.EndTransaction(ctx, cluster.Transaction{ID: "aborting", Identity: identity}, false)
		r.must(err)
	}
}

func (r textRun) expectValues(want ...string) {
	r.t.Helper()
	var got []string
	for _, one := range r.read("out") {
		got = append(got, string(one.Value))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		r.t.Errorf("got %q, want %q", got, want)
	}
}

// A partition that ends with records that are never processed must become idle and end a bounded run.
// Those records are aborted (FLINK-34470), or skipped for their timestamps (KAFKA-17872).
func TestPartitionEndsWithUnprocessedRecords(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, plan *taskrunner.Plan) {
		for _, putUnprocessed := range []func(r textRun, partition int32){
			func(r textRun, partition int32) { r.putAborted("in", partition, minute(500)) },
			func(r textRun, partition int32) { r.put("in", int(partition), time.UnixMilli(-5), "x") },
		} {
			r := newTextRun(t, 2)
			config := textConfig()
			config.OnFailure = func(taskrunner.Failure) taskrunner.FailureAction {
				return taskrunner.FailureAction{Skip: true}
			}
			r.start(2, plan, config)
			r.put("in", 0, minute(0), "a")
			r.put("in", 0, minute(1), "a")
			for _, partition := range []int32{0, 0, 1, 1} {
				putUnprocessed(r, partition)
			}
			r.advance(idleTimeout)
			r.expectCounted(1)
			r.put("in", 0, minute(1), "a")
			putUnprocessed(r, 0)
			r.runBounded(false)
			r.expectCounted(3)
		}
	})
}

// Partitions that never deliver a record must not stop AdvanceWhenIdle (Beam issues 20908 and 31085).
// One was never written, and retention has emptied the other.
func TestPartitionsWithoutRecordsAreIdle(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, plan *taskrunner.Plan) {
		r := newTextRun(t, 3)
		r.put("in", 1, minute(0), "deleted")
		r.cluster.DeleteAllRecords()
		config := textConfig()
		config.AdvanceWhenIdle = true
		r.start(2, plan, config)
		r.put("in", 0, minute(10), "a")
		r.advance(2 * time.Minute)
		r.expectCounted(1)
	})
}

// A partition with a steady flow is never idle, also if its time does not move (FLINK-34252).
func TestSlowPartitionIsNotIdle(t *testing.T) {
	forEachGrouping(t, func(t *testing.T, plan *taskrunner.Plan) {
		r := newTextRun(t, 2)
		r.start(1, plan, textConfig())
		for m := range 6 {
			r.put("in", 0, minute(0), "a")
			r.put("in", 1, minute(m), "b")
			r.advance(idleTimeout * 2 / 3)
		}
		r.runBounded(false)
		r.expectCounted(12)
	})
}

// A source that has lost all its partitions must neither hold the watermark (FLINK-39586) nor move it
// to the end of time (FLINK-8001).
func TestSourceWithoutPartitions(t *testing.T) {
	t.Parallel()
	for _, group := range []func(textStream) streams.GroupedStream[string, string]{byKey, byValue} {
		b := streams.NewBuilder()
		matched := streams.SourcePattern(b, "oth.*", serde.String, serde.String)
		writeFinalCounts(group(matched.Merge(textSource(b, "in"))))
		r := newTextRun(t, 1)
		r.start(1, buildPlan(t, b), textConfig())
		r.put("other", 0, minute(0), "a")
		r.put("in", 0, minute(0), "a")
		r.settle()
		r.cluster.DeleteTopic("other")
		r.advance(time.Minute)
		for m := range 4 {
			r.put("in", 0, minute(m), "a")
			r.advance(time.Second)
		}
		r.advance(idleTimeout)
		r.expectCounted(2 + 3)
	}
}

// A record between a closed session and the watermark starts a session that overlaps the emitted one.
// That must not go unnoticed (BEAM-3568).
func TestRecordNextToAClosedSessionIsCounted(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	sessions := streams.CountSessions(byKey(textSource(b, "in")), streams.Session(5*time.Minute, streams.Grace(0)),
		streams.EmitFinal())
	sessions.ToStream().ForEach(func(streams.Windowed[string], int64) {})
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, b), textConfig())
	r.put("in", 0, minute(0), "a")
	r.put("in", 0, minute(6), "b")
	r.advance(idleTimeout)
	r.put("in", 0, minute(3), "a")
	r.settle()
	if late := r.metricTotal("late_records_total"); late != 1 {
		t.Errorf("%d records are late, want 1", late)
	}
}

// Deleted rows of a versioned table must leave nothing behind (FLINK-39210).
func TestVersionsOfDeletedRowsAreRemoved(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	table := streams.TableSource(b, "other", serde.String, serde.String, streams.Versioned(time.Minute))
	streams.JoinTable(textSource(b, "in"), table, func(_, row string) string { return row }).To("out")
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, b), textConfig())
	const keys = 60
	for m := range keys {
		key := fmt.Sprint("k", m)
		r.put("other", 0, minute(m), key)
		r.sendTo("other", 0, record.Record{Key: []byte(key), Timestamp: moldau.Timestamp(minute(m).UnixMilli() + 1)})
		r.advance(idleTimeout)
	}
	rows := r.instances[0].config.Engine.Scan(nil, []byte{0xff}, false)
	count := 0
	for rows.Next() {
		count++
	}
	r.must(rows.Close())
	if count == 0 || count > keys/3 {
		t.Errorf("the state has %d entries after %d rows were deleted", count, keys)
	}
}

// The partition counts of repartition topics depend on each other along a chain of joins (KAFKA-9335).
func TestChainOfJoinsWithOtherPartitionCounts(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	rekey := func(s textStream) textStream {
		return streams.SelectKey(s, func(_, v string) string { return v }).WithKeySerde(serde.String)
	}
	first := func(v, _ string) string { return v }
	other := rekey(streams.Source(b, "wide", serde.String, serde.String))
	joined := streams.Join(rekey(textSource(b, "in")), other, streams.Within(time.Minute, streams.Grace(0)), first)
	rows := rekey(joined.WithValueSerde(serde.String)).GroupByKey().Reduce(first)
	streams.JoinTable(rekey(textSource(b, "other")), rows, first).To("out")
	r := newTextRun(t, 2)
	r.must(r.cluster.CreateTopics(t.Context(), []cluster.Topic{{Name: "wide", Partitions: 5}}))
	r.start(2, buildPlan(t, b), textConfig())
	words := []string{"a", "b", "c", "d", "e", "f"}
	for n, word := range words {
		r.put("in", n%2, minute(0), word)
		r.put("wide", n%5, minute(0), word)
		r.put("other", n%2, minute(1), word)
	}
	r.settle()
	r.expectValues(words...)
}

// A restore that is interrupted must not be taken for complete (KAFKA-16017), also if the start of the
// changelog has been deleted (KAFKA-14302).
func TestInterruptedRestore(t *testing.T) {
	t.Parallel()
	plan := finalCountsPlan(t, byKey)
	for steps := int32(1); steps < 30; steps += 2 {
		r := newTextRun(t, 1)
		r.start(1, plan, textConfig())
		for m := range 4 {
			r.put("in", 0, minute(m), "a")
			r.advance(idleTimeout)
		}
		i := r.instances[0]
		i.config.Engine = state.NewMemory()
		i.restart()
		i.crash(steps)
		r.put("in", 0, minute(3), "a")
		r.runBounded(false)
		r.expectCounted(5)
	}
}

// With AtLeastOnce, a record that is read again must not be dropped because the state already
// has it (KAFKA-12508).
func TestAtLeastOnceLosesNoFirstRecord(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	textSource(b, "in").DeduplicateByKey(time.Hour,
		streams.Grace(0)).ToTable(streams.Materialized("rows")).ToStream().To("out")
	plan := buildPlan(t, b)
	for steps := int32(1); steps < 40; steps++ {
		r := newTextRun(t, 1)
		config := textConfig()
		config.ExactlyOnce = plan.NeedsTransactions()
		r.start(1, plan, config)
		r.put("in", 0, minute(0), "a")
		i := r.instances[0]
		i.crash(steps)
		i.restart()
		r.settle()
		if len(r.read("out")) == 0 {
			t.Errorf("a crash at step %d loses the record", steps)
		}
	}
}

// Rows must not expire while the application is stopped (the review of FLINK-9514).
func TestDowntimeExpiresNothing(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	table := streams.TableSource(b, "other", serde.String, serde.String, streams.TimeToLive(10*time.Minute))
	streams.JoinTable(textSource(b, "in"), table, func(_, row string) string { return row }).To("out")
	r := newTextRun(t, 1)
	config := textConfig()
	config.AdvanceWhenIdle = true
	r.start(1, buildPlan(t, b), config)
	r.put("other", 0, minute(0), "a")
	r.settle()
	r.elapsed += time.Hour
	r.instances[0].restart()
	r.advance(time.Second)
	r.put("in", 0, minute(1), "a")
	r.settle()
	r.expectValues("a")
}

// A processor behind an operator that holds records has an earlier time than its task (KAFKA-7895).
// The timer of the first record must wait for the second one, which replaces it.
func TestTimersWaitForHeldRecords(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	timers := streams.NewTimers("reminders", serde.String)
	supplier := func() streams.Processor[string, string, string, string] { return &reminder{timers: timers} }
	left := func(v string, _ streams.Opt[string]) string { return v }
	held := streams.LeftJoin(textSource(b, "in"), textSource(b, "other"),
		streams.Within(30*time.Minute, streams.Grace(0)), left)
	streams.Process(held, supplier, streams.WithStores(timers)).To("out")
	r := newTextRun(t, 1)
	r.start(1, buildPlan(t, b), textConfig())
	r.put("in", 0, minute(0), "a")
	r.put("in", 0, minute(50), "a")
	r.put("in", 0, minute(70), "b")
	r.advance(idleTimeout)
	r.expectValues()
	r.put("in", 0, minute(145), "b")
	r.advance(idleTimeout)
	r.expectValues("a")
}
