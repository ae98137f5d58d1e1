package broker

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The first batch of a transaction waits for the coordinator. Its bytes must stay intact while
// other connections reuse request buffers (KAFKA-15653).
func TestKAFKA15653WaitingBatchesStayIntact(t *testing.T) {
	b, _ := start(t, t.TempDir(), "transaction.state.log.num.partitions=4")
	createTopic(t, client(t, b), "t", 1)
	const writers, transactions, records = 6, 8, 3
	var writing sync.WaitGroup
	for w := range writers {
		c := client(t, b, kgo.TransactionalID(fmt.Sprint("x-", w)),
			kgo.ProducerBatchCompression(kgo.Lz4Compression()), kgo.DefaultProduceTopic("t"))
		writing.Go(func() { // exits after its transactions
			for n := range transactions {
				if err := c.BeginTransaction(); err != nil {
					t.Error(err)
					return
				}
				for r := range records {
					key := fmt.Sprint(w, n, r)
					c.Produce(t.Context(), &kgo.Record{Key: []byte(key), Value: randomValue(key)},
						func(_ *kgo.Record, err error) {
							if err != nil {
								t.Errorf("record %s: %v", key, err)
							}
						})
				}
				if err := c.Flush(t.Context()); err != nil {
					t.Error(err)
				}
				if err := c.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
					t.Error(err)
				}
			}
		})
	}
	writing.Wait()
	reader := client(t, b, kgo.ConsumeTopics("t"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	for left := writers * transactions * records; left > 0 && !t.Failed(); {
		fetches := reader.PollFetches(t.Context())
		if err := fetches.Err(); err != nil { // includes CRC mismatches
			t.Fatal(err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			left--
			if !bytes.Equal(r.Value, randomValue(string(r.Key))) {
				t.Errorf("record %s at offset %d is not what was sent", r.Key, r.Offset)
			}
		})
	}
}

// randomValue returns 4,000 incompressible bytes, determined by key.
func randomValue(key string) []byte {
	var seed [32]byte
	copy(seed[:], key)
	value := make([]byte, 4000)
	rand.NewChaCha8(seed).Read(value) // never fails
	return value
}
