package streams

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state/disk"
	"github.com/moldau/moldau/test/support/subject"
)

// countMinutes counts words per minute with no grace period and emits final results.
func countMinutes(address, state, from, to string) error {
	b := streams.NewBuilder()
	words := streams.GroupBy(streams.Source(b, from, serde.String, serde.String), func(_, w string) string { return w })
	streams.CountWindows(words, streams.Tumbling(time.Minute, streams.Grace(0)), streams.Materialized("minutes"),
		streams.EmitFinal()).ToStream().To(to)
	topology, err := b.Build()
	if err != nil {
		return err
	}
	engine, err := disk.Open(state, disk.Options{})
	if err != nil {
		return err
	}
	app, err := streams.New(topology, streams.Config{
		ApplicationID:  "minutes-" + from,
		Brokers:        []string{address},
		State:          engine,
		SessionTimeout: session,
		IdleTimeout:    10 * time.Second, // only one partition gets the closing records
	})
	if err != nil {
		return err
	}
	return app.Run(context.Background())
}

// TestCatchUpTogether has three processes work through a day's backlog in which one partition is
// twenty times larger than the others. One process is killed. Every window must be emitted once,
// with the count that a batch job computes.
func TestCatchUpTogether(t *testing.T) {
	if testing.Short() {
		t.Skip("it kills processes")
	}
	address := subject.Address(t)
	from := subject.CreateTopic(t, address, partitions)
	to := subject.CreateTopic(t, address, partitions)
	var counters []*counter
	for range 3 { // with two, one process would read the whole backlog
		counters = append(counters, startProcess(t, address, t.TempDir(), from, to))
	}
	awaitAssignments(t, address, "minutes-"+from, len(counters))

	const minutes, distinct = 24 * 60, 20
	day := time.Now().Add(-48 * time.Hour).Truncate(time.Minute)
	want := make(map[string]int64)
	var all []*kgo.Record
	for minute := range minutes {
		for p, n := range []int{400, 20, 20} {
			for i := range n {
				at := day.Add(time.Duration(minute)*time.Minute + time.Duration(i)*time.Minute/time.Duration(n))
				w := word((i*7 + minute + p) % distinct)
				want[w+" "+strconv.FormatInt(at.Truncate(time.Minute).UnixMilli(), 10)]++
				all = append(all, &kgo.Record{Topic: from, Partition: int32(p), Value: []byte(w), Timestamp: at})
			}
		}
	}
	for i := range distinct { // closes the last window in every partition
		all = append(all, &kgo.Record{Topic: from, Value: []byte(word(i)), Timestamp: day.Add(25 * time.Hour)})
	}
	produceAtOnce(t, address, all)

	r := newReader(t, address, to)
	counts := make(map[string]int64)
	killed := false
	for deadline := time.Now().Add(2 * time.Minute); len(counts) < len(want) && time.Now().Before(deadline); {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		r.client.PollFetches(ctx).EachRecord(func(rec *kgo.Record) {
			window := len(rec.Key) - 8
			key := fmt.Sprint(string(rec.Key[:window]), " ", binary.BigEndian.Uint64(rec.Key[window:]))
			if counts[key] != 0 {
				t.Errorf("%s was emitted twice", key)
			}
			counts[key] = int64(binary.BigEndian.Uint64(rec.Value))
		})
		cancel()
		if !killed && len(counts) > 0 {
			killed = true
			counters[0].kill()
			counters[0].start()
		}
	}
	if !maps.Equal(counts, want) {
		sum := func(byWindow map[string]int64) (n int64) {
			for _, one := range byWindow {
				n += one
			}
			return n
		}
		t.Errorf("got %d windows, want %d; counted %d words, want %d", len(counts), len(want), sum(counts), sum(want))
	}
}

// awaitAssignments waits until the given number of group members have tasks.
func awaitAssignments(t *testing.T, address, group string, processes int) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	poll.Every(100*time.Millisecond).Until(t, "all processes have tasks", func() bool {
		groups, err := kadm.NewClient(client).DescribeGroups(t.Context(), group)
		if err != nil {
			return false // the coordinator may still be loading
		}
		busy := 0
		for _, m := range groups[group].Members {
			if has, ok := m.Assigned.AsConsumer(); ok && len(has.Topics) > 0 {
				busy++
			}
		}
		return busy == processes
	})
}

// produceAtOnce writes records in one transaction, so that they become visible together. It honors
// their Partition fields.
func produceAtOnce(t *testing.T, address string, records []*kgo.Record) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address),
		kgo.TransactionalID("backlog-"+records[0].Topic), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	if err := client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	if err := client.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
}
