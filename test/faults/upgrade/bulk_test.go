package upgrade

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	bulkTopic = "bulk"
	// bulkRoundRecords is the number of records that each partition gets in a round.
	bulkRoundRecords = 16
)

// bulkValue returns the value of a partition's record with the given index. The sizes make a broker sync some
// appends through its journal, and others in place.
func bulkValue(partition int32, index int64) []byte {
	size := 100
	switch {
	case index%(2*bulkRoundRecords) == 0:
		size = 300 << 10
	case index%4 == 0:
		size = 15 << 10
	}
	word := fmt.Appendf(nil, "%d/%d ", partition, index)
	return bytes.Repeat(word, size/len(word))
}

// writeBulk writes rounds of records with an idempotent producer, which has several requests in flight and
// must see no error.
func (w *workload) writeBulk(ctx context.Context, _, _ string) error {
	client, err := kgo.NewClient(slices.Concat(w.options, []kgo.Opt{
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(0),
	})...)
	if err != nil {
		return err
	}
	defer client.Close()
	for ctx.Err() == nil {
		if err := writeBulkRound(client, w.bulkRounds.Load()); err != nil {
			w.t.Errorf("the bulk producer has failed: %v", err)
			<-ctx.Done()
			break
		}
		w.bulkRounds.Add(1)
		time.Sleep(300 * time.Millisecond)
	}
	return nil
}

func writeBulkRound(client *kgo.Client, round int64) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	acknowledged := kgo.AbortingFirstErrPromise(client)
	for i := range int64(bulkRoundRecords) {
		for p := range int32(partitions) {
			r := &kgo.Record{Topic: bulkTopic, Partition: p, Value: bulkValue(p, round*bulkRoundRecords+i)}
			client.Produce(ctx, r, acknowledged.Promise())
		}
		time.Sleep(time.Millisecond) // so that the records do not all share a batch
	}
	return acknowledged.Err()
}

// checkBulk checks that each partition has its records once, and in order.
func (w *workload) checkBulk(c *rollingCluster) {
	ctx, cancel := context.WithTimeout(w.t.Context(), timeout)
	defer cancel()
	end := w.bulkRounds.Load() * bulkRoundRecords
	ends, err := c.admin.ListEndOffsets(ctx, bulkTopic)
	c.check(err)
	for _, o := range ends.Offsets().Sorted() {
		if o.At != end {
			w.t.Fatalf("%s-%d ends at %d, want %d", bulkTopic, o.Partition, o.At, end)
		}
	}
	client := connect(w.t, c.target, kgo.ConsumeTopics(bulkTopic))
	for read := int64(0); read < end*partitions; {
		fetches := client.PollFetches(ctx)
		c.check(fetches.Err())
		for r := range fetches.RecordsAll() {
			read++
			if !bytes.Equal(r.Value, bulkValue(r.Partition, r.Offset)) {
				w.t.Fatalf("%s-%d has %.20q at offset %d", bulkTopic, r.Partition, r.Value, r.Offset)
			}
		}
	}
	w.t.Logf("checked %d records of the bulk producer", end*partitions)
}

// expectEqualReplicas checks that the stopped nodes have the same batches of a topic, whichever build has
// copied them from whichever.
func (c *rollingCluster) expectEqualReplicas(topic string) {
	for p := range partitions {
		var sums []uint32
		for _, n := range c.nodes {
			segments, err := filepath.Glob(filepath.Join(n.Dir, fmt.Sprint(topic, "-", p), "*.log"))
			c.check(err)
			var sum uint32
			for _, path := range segments {
				batches, err := os.ReadFile(path)
				c.check(err)
				sum = crc32.Update(sum, crc32.IEEETable, batches)
			}
			sums = append(sums, sum)
		}
		if sums[0] == 0 || slices.Min(sums) != slices.Max(sums) {
			c.t.Errorf("the replicas of %s-%d have the checksums %x", topic, p, sums)
		}
	}
}
