// Package crash repeatedly kills the broker with SIGKILL while producers and consumer groups use
// it. Package history checks what the clients observed.
package crash

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/history"
	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

const partitions = 3

// recordingProducer sends numbers round-robin to the partitions and records each acknowledgement in
// a history.
type recordingProducer struct {
	*history.History
	topic  string
	acked  atomic.Int64
	failed atomic.Pointer[error]
}

// run sends until ctx is done.
func (p *recordingProducer) run(ctx context.Context, client *kgo.Client) {
	pad := strings.Repeat(" ", 200)
	for n := 0; ctx.Err() == nil; n++ {
		sent := history.Event{Kind: history.Send, Client: "producer", From: history.Now(), Value: strconv.Itoa(n) + pad}
		// Produce blocks when too many records are unacknowledged, as while the broker is down.
		client.Produce(context.Background(), &kgo.Record{
			Topic:     p.topic,
			Partition: int32(n % partitions),
			Value:     []byte(sent.Value),
		}, func(r *kgo.Record, err error) {
			if err != nil {
				p.failed.Store(&err)
				return
			}
			sent.Location = history.Location{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset}
			sent.Result = history.OK
			p.Record(sent)
			p.acked.Add(1)
		})
	}
}

// TestKillNineTwentyTimes kills the broker under an idempotent producer. Retried batches must not
// be duplicated (Redpanda issue 3039).
func TestKillNineTwentyTimes(t *testing.T) {
	if testing.Short() {
		t.Skip("kills and restarts a broker twenty times")
	}
	killRepeatedly(t, subject.Start(t, t.TempDir()), 20, func(context.Context, string) {})
}

// killRepeatedly kills and restarts the broker under an idempotent producer, then checks the final
// log against the history. background runs concurrently and receives the topic name.
func killRepeatedly(t *testing.T, b *subject.Broker, kills int, background func(ctx context.Context, topic string)) {
	t.Helper()
	topic := subject.CreateTopic(t, b.Address, partitions, "segment.bytes=1048576")
	client, err := kgo.NewClient(kgo.SeedBrokers(b.Address), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.RequiredAcks(kgo.AllISRAcks()), kgo.MaxBufferedRecords(2000), kgo.StopProducerOnDataLossDetected(),
		kgo.ProducerBatchCompression(kgo.Lz4Compression()), kgo.RetryBackoffFn(func(int) time.Duration {
			return 20 * time.Millisecond
		}),
		kgo.MetadataMinAge(20*time.Millisecond), kgo.AlwaysRetryEOF())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	seed := uint64(time.Now().UnixNano())
	t.Logf("seed %d", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	h := &recordingProducer{History: history.New(nil), topic: topic}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { h.run(ctx, client) })
	running.Go(func() { background(ctx, topic) })
	recordBounds := func() {
		if err := h.RecordBounds(ctx, b.Address, topic); err != nil {
			t.Error(err)
		}
	}
	epoch := int32(-1)
	for kill := range kills {
		awaitAcks(t, b, h, h.acked.Load()+500+random.Int64N(3000))
		time.Sleep(time.Duration(random.IntN(20)) * time.Millisecond)
		recordBounds()
		b.Kill()
		b.Restart(t)
		recordBounds()
		epoch = checkLeaderEpochBumped(t, b.Address, topic, epoch)
		if kill%5 == 4 {
			t.Logf("%d kills, %d records acknowledged", kill+1, h.acked.Load())
		}
	}
	awaitAcks(t, b, h, h.acked.Load()+500)
	stop()
	running.Wait()
	flushCtx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := client.Flush(flushCtx); err != nil {
		t.Fatalf("records are still unacknowledged a minute after the last restart: %v", err)
	}
	if failed := h.failed.Load(); failed != nil {
		t.Fatalf("the producer failed: %v", *failed)
	}

	// The recovered log must stay the same after a clean shutdown and after another kill while
	// idle.
	recordFullRead(t, h.History, b.Address, topic)
	b.Stop(t)
	b.Restart(t)
	recordFullRead(t, h.History, b.Address, topic)
	b.Kill()
	b.Restart(t)
	ctx, cancel = context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := h.RecordFinalState(ctx, b.Address, nil, topic); err != nil {
		t.Fatal(err)
	}
	for _, violation := range h.Check() {
		t.Error(violation)
	}
}

// awaitAcks waits until want records have been acknowledged.
func awaitAcks(t *testing.T, b *subject.Broker, h *recordingProducer, want int64) {
	t.Helper()
	poll.Every(time.Millisecond).UntilNoError(t, "the producer makes progress", func() error {
		n, failed := h.acked.Load(), h.failed.Load()
		switch {
		case failed != nil:
			t.Fatalf("after %d acknowledgements the producer failed: %v", n, *failed)
		case n >= want:
			return nil
		case !b.Alive():
			t.Fatalf("after %d acknowledgements the broker exited unexpectedly", n)
		}
		return fmt.Errorf("%d records acknowledged, %d wanted", n, want)
	})
}

// checkLeaderEpochBumped checks that the leader epoch is higher than before the restart, and
// returns it. Clients need the bump to detect log truncation (KIP-320).
func checkLeaderEpochBumped(t *testing.T, address, topic string, before int32) int32 {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for {
		topics, err := kadm.NewClient(client).ListTopics(ctx, topic)
		if err != nil {
			t.Fatal(err)
		}
		if p, ok := topics[topic].Partitions[0]; ok && p.Err == nil && p.Leader >= 0 {
			if p.LeaderEpoch <= before {
				t.Errorf("after kill -9 the leader epoch is %d, before it was %d", p.LeaderEpoch, before)
			}
			return p.LeaderEpoch
		}
		if ctx.Err() != nil {
			t.Fatalf("topic %s has no leader: %v", topic, topics[topic].Err)
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// recordFullRead reads the whole topic with a new consumer and records the reads.
func recordFullRead(t *testing.T, h *history.History, address, topic string) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumeTopics(topic))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ends := subject.EndOffsets(t, client, topic)
	remaining, reader := int64(0), fmt.Sprint("reader-", history.Now())
	ends.Each(func(end kadm.ListedOffset) { remaining += end.Offset })
	for remaining > 0 {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("%d records before the end: %v", remaining, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			remaining--
			h.Record(history.Event{
				Kind:     history.Read,
				Client:   reader,
				Location: history.Location{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset},
				Value:    string(r.Value),
			})
		})
	}
}
