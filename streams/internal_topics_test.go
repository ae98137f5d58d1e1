package streams

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// TestOutputPartitionsAdded grows each kind of output while the application runs.
func TestOutputPartitionsAdded(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	in := stringSource(b, "in")
	in.Repartition(Named("r")).To("sink")
	in.ToFunc(func(Record[string, string]) string { return "dynamic" })
	in.To("loop")
	stringSource(b, "loop").ForEach(func(string, string) { panic("to the dead letter topic") })
	timed := stringSource(b, "timed").GroupByKey()
	timed.Late(CountWindows(timed, Tumbling(time.Second, Grace(0)))).To("late")
	outputs := []string{"sink", "dynamic", "loop", "dead", "late"}
	s := newTestApp(t, b, 1, append(outputs, "in", "timed")...)
	s.config.OnFailure = func(taskrunner.Failure) taskrunner.FailureAction {
		return taskrunner.FailureAction{Skip: true, DeadLetter: "dead"}
	}
	s.restart()
	s.send("in", 0, parseRecord("a=before@1"))
	s.send("timed", 0, parseRecord("a=before@100000"))
	s.send("timed", 0, parseRecord("a=before@100000"))
	s.processAll()
	for _, topic := range append(outputs, "app-r-repartition") {
		s.cluster.Grow(topic, 2)
	}
	s.now = s.now.Add(31 * time.Second)
	s.processAll()
	const keys = 40
	for n := range keys {
		s.send("in", 0, parseRecord(fmt.Sprintf("k%d=after@1", n)))
		s.send("timed", 0, parseRecord(fmt.Sprintf("k%d=after@1", n)))
	}
	s.processAll()
	for _, topic := range outputs {
		placed := 0
		for p := range int32(3) {
			records, _, _ := s.cluster.Committed(moldau.TopicPartition{Topic: topic, Partition: p}, 0)
			for _, r := range records {
				if string(r.Value) == "after" && taskrunner.PartitionOf(r.Key, 3) == p {
					placed++
				}
			}
		}
		if placed != keys {
			t.Errorf("%d of %d keys are in their partitions of topic %s", placed, keys, topic)
		}
	}
}

// TestRepartitionTopicIsPurged checks the purges of an idle application and of one that stops
// (ST-95).
func TestRepartitionTopicIsPurged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := NewBuilder()
		stringSource(b, "in").Repartition(Named("r")).To("out")
		s := newTestApp(t, b, 1, "in", "out")
		sendBurst := func() {
			for range 100 {
				s.send("in", 0, parseRecord("a=x@1"))
			}
		}
		sendBurst()
		s.processAll()
		checkText(t, "the number of records before the purge", s.retained("app-r-repartition"), "100")
		s.now = s.now.Add(31 * time.Second)
		s.processAll()
		checkText(t, "the number of records when idle", s.retained("app-r-repartition"), "0")

		s.kill()
		s.config.Workers = 1
		s.config.CommitInterval = 100 * time.Millisecond
		s.config.SessionTimeout = 10 * time.Second
		s.config.RebalanceTimeout = time.Second
		ctx, stop := context.WithTimeout(t.Context(), 10*time.Second)
		defer stop()
		sendBurst()
		if err := taskrunner.New(slowFetches{s.cluster}, s.plan, s.config).Run(ctx); err != nil {
			t.Fatal(err)
		}
		checkText(t, "the number of results", len(s.read("out")), "200")
		checkText(t, "the number of records after the stop", s.retained("app-r-repartition"), "0")
	})
}

// slowFetches lets the clock of a synctest bubble advance while an instance fetches.
type slowFetches struct{ cluster.Cluster }

func (f slowFetches) Fetch(
	ctx context.Context, from []cluster.Position, wait time.Duration,
) ([]cluster.Fetched, error) {
	<-time.After(10 * time.Millisecond)
	return f.Cluster.Fetch(ctx, from, wait)
}

// TestUncommittedRecordsAreNotPurged makes a purge due while each commit fails.
func TestUncommittedRecordsAreNotPurged(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	stringSource(b, "in").Repartition(Named("r")).To("out")
	s := newTestApp(t, b, 1, "in", "out")
	s.processAll()
	s.send("app-r-repartition", 0, parseRecord("a=x@1"))
	s.now = s.now.Add(time.Minute)
	s.crashBeforeCommit()
	s.restart()
	s.processAll()
	checkText(t, "the number of results", len(s.read("out")), "1")
}

// retained returns the number of records that partition 0 of a topic still has.
func (ta *testApp) retained(topic string) int {
	p := moldau.TopicPartition{Topic: topic}
	bounds, err := ta.cluster.Bounds(ta.t.Context(), []moldau.TopicPartition{p})
	if err != nil {
		ta.t.Fatal(err)
	}
	records, _, err := ta.cluster.Committed(p, bounds[0].LogStart)
	if err != nil {
		ta.t.Fatal(err)
	}
	return len(records)
}

func TestInvalidTopicConfigs(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	GroupBy(stringSource(b, "in"), valueAsKey).Count(Materialized("counts"))
	topology := mustQuery(b.Build())
	for _, c := range []struct{ pattern, key, value, want string }{
		{"*", "retention.ms", "86400000", "must be -1"},
		{"counts-repartition", "retention.bytes", "1000000", "must be -1"},
		{"*-repartition", "cleanup.policy", "compact", "must be delete"},
		{"counts-changelog", "cleanup.policy", "compact,delete", "must be compact"},
		{"*", "message.timestamp.type", "LogAppendTime", "must be CreateTime"},
		{"*", "unclean.leader.election.enable", " TRUE", "must be false"},
		{"*-changelog", "delete.retention.ms", "0", "must be at least 3600000"},
		{"count-*", "segment.ms", "1000", `none of the internal topics ["counts-changelog" "counts-repartition"]`},
		{"[", "segment.ms", "1000", "matches none"},
		{"*", "retention.ms", "-1", "<nil>"},
	} {
		configs := map[string]map[string]string{c.pattern: {c.key: c.value}}
		_, err := New(topology, Config{ApplicationID: application, Brokers: []string{"b:1"}, TopicConfigs: configs})
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%v: got %v, want %s", configs, err, c.want)
		}
	}
}
