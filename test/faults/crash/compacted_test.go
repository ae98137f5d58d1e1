package crash

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/test/support/subject"
)

// counters produces increasing numbers under random keys. Every tenth record is a tombstone.
type counters struct {
	mu    sync.Mutex
	value map[string]int // last acknowledged number per key
	err   error
}

func (c *counters) run(ctx context.Context, client *kgo.Client) {
	pad := strings.Repeat(" ", 4000)
	for n := 1; ctx.Err() == nil; n++ {
		r := &kgo.Record{
			Key:     strconv.AppendInt(nil, rand.Int64N(60), 10),
			Value:   []byte(strconv.Itoa(n) + pad),
			Headers: []kgo.RecordHeader{{Key: "n", Value: strconv.AppendInt(nil, int64(n), 10)}},
		}
		if n%10 == 0 {
			r.Value = nil
		}
		client.Produce(context.Background(), r, func(r *kgo.Record, err error) {
			c.mu.Lock()
			defer c.mu.Unlock()
			if err != nil {
				c.err = err
				return
			}
			c.value[string(r.Key)] = n
		})
		if n%10 == 0 {
			time.Sleep(2 * time.Millisecond) // let compaction keep up
		}
	}
}

// TestKillNineWhileCompacting kills the broker while it compacts a topic that is being written.
// After each restart, the last record of each key must be no older than the last acknowledged one.
func TestKillNineWhileCompacting(t *testing.T) {
	if testing.Short() {
		t.Skip("kills and restarts a broker fifteen times")
	}
	b := subject.Start(t, t.TempDir(), "log.cleaner.backoff.ms=1", "log.cleaner.threads=2")
	topic := subject.CreateTopic(t, b.Address, 1, "cleanup.policy=compact", "segment.bytes=1048576",
		"min.cleanable.dirty.ratio=0.01", "file.delete.delay.ms=0")
	client, err := kgo.NewClient(kgo.SeedBrokers(b.Address), kgo.DefaultProduceTopic(topic),
		kgo.MaxBufferedRecords(200), kgo.AlwaysRetryEOF(),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RetryBackoffFn(func(int) time.Duration {
			return 20 * time.Millisecond
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	c := counters{value: map[string]int{}}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { c.run(ctx, client) })
	timesCompacted := 0
	for kill := range 15 {
		time.Sleep(time.Duration(300+rand.IntN(900)) * time.Millisecond)
		b.Kill()
		c.mu.Lock()
		acked := map[string]int{}
		for k, n := range c.value {
			acked[k] = n
		}
		c.mu.Unlock()
		b.Restart(t)
		last, records, end := readLatestValues(t, b.Address, topic)
		for key, n := range acked {
			if last[key] < n && (last[key] > 0 || n%10 != 0) {
				t.Fatalf("after kill %d: key %s is %d, but %d was acknowledged", kill+1, key, last[key], n)
			}
		}
		if int64(records) < end {
			timesCompacted++
		}
	}
	stop()
	running.Wait()
	if err := client.Flush(t.Context()); err != nil || c.err != nil {
		t.Fatal(err, c.err)
	}
	if timesCompacted == 0 {
		t.Error("nothing was compacted")
	}
	b.Stop(t)
	if out, _, code := subject.RunCommand(t, "log", "verify", b.Dir); code != 0 {
		t.Errorf("verify: exit code %d\n%s", code, out)
	}
}

// readLatestValues reads a topic to its end. It returns the number in each key's last record, the
// record count and the end offset.
func readLatestValues(t *testing.T, address, topic string) (last map[string]int, records int, end int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
		topic: {0: kgo.NewOffset().AtStart()},
	}))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	last, end = map[string]int{}, subject.EndOffsets(t, client, topic)[topic][0].Offset
	for at := int64(0); at < end; {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("at offset %d of %d: %v", at, end, err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			n := 0
			if _, err := fmt.Sscan(string(r.Headers[0].Value), &n); err != nil || r.Offset < at {
				t.Fatalf("got offset %d, want at least %d: %v", r.Offset, at, err)
			}
			last[string(r.Key)], at = n, r.Offset+1
			records++
		})
	}
	return last, records, end
}
