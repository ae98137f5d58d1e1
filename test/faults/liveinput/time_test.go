package liveinput

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
)

// neverIdle keeps a pause of the test machine from making partitions idle.
const neverIdle = time.Hour

func minutesWithGrace() streams.Windows {
	return streams.Tumbling(time.Minute, streams.Grace(time.Minute))
}

// One of 801 records is 30 minutes ahead. Kafka Streams 4.4.0 counts 679 of them.
func TestOneFastClock(t *testing.T) {
	t.Parallel()
	const minutes = 20
	recordsOf := func(h *harness, minute int) []*kgo.Record {
		var records []*kgo.Record
		for word := range 40 {
			records = append(records, h.record("left", word%8, minute, "", fmt.Sprint("v", word)))
		}
		if minute == 2 {
			records = append(records, h.record("left", 0, minute+30, "", "fast"))
		}
		return records
	}
	t.Run("live", func(t *testing.T) {
		h := newHarness(t, 8)
		h.config.IdleTimeout = neverIdle
		h.start(countValues(minutesWithGrace()))
		sent := 0
		for minute := range minutes {
			records := recordsOf(h, minute)
			h.send(records...)
			sent += len(records)
			h.awaitTotal(sent)
		}
	})
	t.Run("backlog", func(t *testing.T) {
		h := newHarness(t, 8)
		for minute := range minutes {
			h.send(recordsOf(h, minute)...)
		}
		h.start(countValues(minutesWithGrace()))
		h.awaitTotal(801)
	})
}

// Each partition is in order, and one is five minutes behind the other.
func TestLaggingPartition(t *testing.T) {
	h := newHarness(t, 2)
	h.config.IdleTimeout = neverIdle
	h.start(countValues(minutesWithGrace()))
	for minute := range 15 {
		h.send(h.record("left", 0, minute+5, "", "a"), h.record("left", 1, minute, "", "b"))
		h.awaitTotal(2 * (minute + 1))
	}
}

func TestManyPartitions(t *testing.T) {
	const partitions = 300
	const minutes = 20
	h := newHarness(t, 1)
	h.CreateTopic(t, "wide", partitions)
	var records []*kgo.Record
	for minute := range minutes {
		for p := range partitions {
			records = append(records, h.record("wide", p, minute, "", fmt.Sprint("v", p%10)))
		}
	}
	h.send(records...)
	h.must(h.runToEnd(func(b *streams.Builder) {
		byValue := streams.SelectKey(source(b, "wide"), valueOf).Repartition(streams.Partitions(4))
		writeCounts(streams.CountWindows(byValue.GroupByKey(), streams.Tumbling(time.Minute, streams.Grace(0)),
			streams.EmitFinal()))
	}))
	h.awaitTotal(minutes * partitions)
}

func TestOutageIsNotIdleTime(t *testing.T) { countDuringOutage(newHarness(t, 2)) }

// The input can still be read while one of three brokers is down, but not written.
func TestWriteOutageIsNotIdleTime(t *testing.T) {
	h := newHarness(t, 2, moldautest.Brokers(3))
	allReplicas := []kadm.AlterConfig{{Name: "min.insync.replicas", Value: new("3")}}
	responses, err := h.admin.AlterTopicConfigs(t.Context(), allReplicas, "left")
	h.must(err)
	h.must(responses[0].Err)
	countDuringOutage(h)
}

// countDuringOutage stops broker 1 for 12 s, while a producer buffers ten records a second.
func countDuringOutage(h *harness) {
	const records = 200
	t := h.t
	h.config.IdleTimeout = 5 * time.Second
	h.config.AdvanceWhenIdle = true
	h.start(countValues(streams.Tumbling(time.Second, streams.Grace(2*time.Second)), streams.EmitFinal()))
	// The application reconnects first, but the producer does so within IdleTimeout.
	producer := h.Client(t,
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.RetryBackoffFn(func(int) time.Duration { return time.Second }),
		kgo.MetadataMinAge(time.Second),
	)
	ticks := time.Tick(100 * time.Millisecond)
	for n := range records {
		switch n {
		case 30:
			h.Stop(t, 1)
		case 150:
			h.Restart(t, 1)
		}
		producer.Produce(t.Context(), &kgo.Record{Topic: "left", Value: []byte("a")}, nil)
		<-ticks
	}
	h.must(producer.Flush(t.Context()))
	h.awaitTotal(records)
}

// Six runs each find one more record of the same hour.
func TestRepeatedRuns(t *testing.T) {
	t.Parallel()
	countMatch := func(_ string, right streams.Opt[string]) string {
		if _, ok := right.Get(); ok {
			return "1"
		}
		return "0"
	}
	grace := streams.Grace(time.Hour)
	topologies := map[string]func(*streams.Builder){
		"updates": countValues(streams.Tumbling(time.Hour, streams.Grace(0))),
		"final":   countValues(streams.Tumbling(time.Hour, streams.Grace(0)), streams.EmitFinal()),
		"sessions": func(b *streams.Builder) {
			byValue := streams.GroupBy(source(b, "left"), valueOf)
			writeCounts(streams.CountSessions(byValue, streams.Session(30*time.Minute, grace), streams.EmitFinal()))
		},
		"join": func(b *streams.Builder) {
			windows := streams.Within(time.Hour, grace)
			streams.LeftJoin(source(b, "left"), source(b, "right"), windows, countMatch).To("out")
		},
		"versioned": func(b *streams.Builder) {
			right := tableSource(b, "right", streams.Versioned(3*time.Hour))
			streams.LeftJoinTable(source(b, "left"), right, countMatch, grace).To("out")
		},
	}
	for name, define := range topologies {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t, 1)
			for minute := 0; minute < 60; minute += 10 {
				key := fmt.Sprint(minute)
				h.send(h.record("right", 0, minute, key, "r"), h.record("left", 0, minute, key, key))
				h.must(h.catchUp(define))
			}
			h.must(h.runToEnd(define))
			h.awaitTotal(6)
		})
	}
}

// The tasks of the first application write their output in no common order.
func TestTwoApplications(t *testing.T) {
	h := newHarness(t, 4)
	records := make([]*kgo.Record, 40_000)
	for n := range records {
		records[n] = h.record("left", n%4, 0, "", fmt.Sprint("v", n%7))
		records[n].Timestamp = h.origin.Add(time.Duration(n) * time.Second)
	}
	h.send(records...)
	h.must(h.runToEnd(func(b *streams.Builder) {
		streams.SelectKey(source(b, "left"), valueOf).To("right")
	}))
	h.config.ApplicationID = "second"
	h.must(h.runToEnd(func(b *streams.Builder) {
		windows := streams.Tumbling(time.Minute, streams.Grace(10*time.Minute))
		writeCounts(streams.CountWindows(source(b, "right").GroupByKey(), windows, streams.EmitFinal()))
	}))
	h.awaitTotal(len(records))
}

func TestFilterDoesNotStopTime(t *testing.T) {
	h := newHarness(t, 1)
	h.send(h.record("left", 0, 0, "", "error"))
	for minute := range 60 {
		h.send(h.record("left", 0, minute, "", "ok"))
	}
	h.start(func(b *streams.Builder) {
		errors := source(b, "left").Filter(func(_, value string) bool { return value == "error" })
		byValue := streams.GroupBy(errors, valueOf)
		writeCounts(streams.CountWindows(byValue, streams.Tumbling(time.Minute, streams.Grace(0)), streams.EmitFinal()))
	})
	h.awaitTotal(1)
}
