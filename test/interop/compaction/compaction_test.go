// Package compaction checks that Apache Kafka and the broker under test retain the same records
// when they compact the same input.
package compaction

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/onebatch"
	"github.com/moldau/moldau/test/support/peers"
	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

const batches, perBatch = 120, 40

// createFilledTopic creates a compacted topic, writes batches with repeating keys and returns the
// topic's name. Every seventh record is a tombstone. Two batches in ten are transactional, and one
// of those two is aborted.
func createFilledTopic(t *testing.T, address string) string {
	t.Helper()
	topic := subject.CreateTopic(t, address, 1, "cleanup.policy=compact", "segment.bytes=1048576",
		"min.cleanable.dirty.ratio=0.01")
	codecs := []kgo.CompressionCodec{
		kgo.NoCompression(), kgo.GzipCompression(), kgo.Lz4Compression(), kgo.ZstdCompression(),
	}
	for i := range batches {
		transaction, commit := i%10 == 4 || i%10 == 7, i%10 == 4
		opts := []kgo.Opt{kgo.SeedBrokers(address), kgo.DefaultProduceTopic(topic),
			kgo.ProducerBatchCompression(codecs[i%8/2]), kgo.RecordPartitioner(kgo.ManualPartitioner())}
		if transaction {
			opts = append(opts, kgo.TransactionalID(fmt.Sprintf("%s %d", topic, i%3)))
		} else {
			opts = append(opts, kgo.DisableIdempotentWrite())
		}
		client, err := kgo.NewClient(onebatch.Options(opts...)...)
		if err != nil {
			t.Fatal(err)
		}
		if transaction {
			if err := client.BeginTransaction(); err != nil {
				t.Fatal(err)
			}
		}
		var records []*kgo.Record
		for j := range perBatch {
			n := i*perBatch + j
			value := make([]byte, 2000)
			for k := range value {
				value[k] = byte(n*7919 + k*k*(n%13+1)>>3)
			}
			if n%7 == 3 {
				value = nil
			}
			r := &kgo.Record{
				Key:       fmt.Appendf(nil, "key %d", n*n%(n%500+1)),
				Value:     value,
				Timestamp: time.UnixMilli(1_700_000_000_000 + int64(n)),
			}
			records = append(records, r)
		}
		err = onebatch.Produce(t.Context(), client, records...)
		if err == nil && transaction {
			if err = client.EndTransaction(t.Context(), kgo.TransactionEndTry(commit)); err == nil {
				awaitMarker(t, client, topic)
			}
		}
		if err != nil {
			t.Fatal(err)
		}
		client.Close()
	}
	return topic
}

// awaitMarker waits until no transaction is open. The marker is written after the EndTxn response,
// and it must precede the next batch so that both brokers assign the same offsets.
func awaitMarker(t *testing.T, client *kgo.Client, topic string) {
	t.Helper()
	admin := kadm.NewClient(client)
	for {
		stable, err1 := admin.ListCommittedOffsets(t.Context(), topic)
		end, err2 := admin.ListEndOffsets(t.Context(), topic)
		if err := errors.Join(err1, err2, stable.Error(), end.Error()); err != nil {
			t.Fatal(err)
		}
		a, _ := stable.Lookup(topic, 0)
		if b, _ := end.Lookup(topic, 0); a.Offset == b.Offset {
			return
		}
	}
}

// readRetained returns a description of every record in the topic. The last record must not be
// transactional.
func readRetained(t *testing.T, address, topic string, isolation kgo.IsolationLevel) (list []string) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.FetchIsolationLevel(isolation),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {0: kgo.NewOffset().AtStart()}}))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ends, err := kadm.NewClient(client).ListEndOffsets(t.Context(), topic)
	if err != nil || ends.Error() != nil {
		t.Fatal(err, ends.Error())
	}
	last, _ := ends.Lookup(topic, 0)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for {
		fetched := client.PollFetches(ctx)
		if err := fetched.Err(); err != nil {
			t.Fatal(err)
		}
		end := false
		fetched.EachRecord(func(r *kgo.Record) {
			list = append(list,
				fmt.Sprintf("%d %s %d %t %x", r.Offset, r.Key, r.Timestamp.UnixMilli(), r.Value == nil, r.Value))
			end = end || r.Offset == last.Offset-1
		})
		if end {
			return list
		}
	}
}

// TestRetainsSameRecordsAsKafka compares offsets, keys, timestamps and values after compaction.
func TestRetainsSameRecordsAsKafka(t *testing.T) {
	subject.SkipIfExternal(t)
	if testing.Short() {
		t.Skip("starts Apache Kafka")
	}
	if err := peers.CheckPrerequisites(); err != nil {
		peers.SkipOrFail(t, err)
	}
	kafka := peers.Start(t, t.TempDir(), "log.cleaner.backoff.ms=200")
	dir := t.TempDir()
	moldau := subject.Start(t, dir, "log.cleaner.backoff.ms=200")
	kafkaTopic := createFilledTopic(t, kafka.Address)
	moldauTopic := createFilledTopic(t, moldau.Address)
	var want, got []string
	for range 100 {
		want = readRetained(t, kafka.Address, kafkaTopic, kgo.ReadUncommitted())
		got = readRetained(t, moldau.Address, moldauTopic, kgo.ReadUncommitted())
		if len(want) < batches*perBatch/3 && slices.Equal(want, got) {
			want = readRetained(t, kafka.Address, kafkaTopic, kgo.ReadCommitted())
			got = readRetained(t, moldau.Address, moldauTopic, kgo.ReadCommitted())
			if !slices.Equal(want, got) {
				t.Fatalf("read_committed: Apache Kafka retains %d records, the broker under test %d",
					len(want), len(got))
			}
			t.Logf("%d of %d records are retained", len(got), batches*perBatch)
			moldau.Stop(t)
			checkWithDumpLog(t, dir, moldauTopic)
			return
		}
		time.Sleep(300 * time.Millisecond) // both compact asynchronously
	}
	t.Fatalf("Apache Kafka retains %d records, the broker under test %d; first difference:\n%.100s\n%.100s",
		len(want), len(got), firstDifference(want, got), firstDifference(got, want))
}

// checkWithDumpLog checks that kafka-dump-log finds no problem in the compacted files.
func checkWithDumpLog(t *testing.T, dir, topic string) {
	t.Helper()
	for _, suffix := range []string{".log", ".index", ".timeindex"} {
		names, err := filepath.Glob(filepath.Join(dir, topic+"-0", "*"+suffix))
		if err != nil || len(names) == 0 {
			t.Fatal(names, err)
		}
		out, errs, err := peers.Tool(t.Context(), nil, "kafka-dump-log", "--deep-iteration", "--files",
			strings.Join(names, ","))
		if err != nil {
			t.Error(err)
		}
		for line := range strings.Lines(out + errs) {
			for _, word := range []string{
				"isvalid: false", "Mismatches", "mismatch", "Found timestamp", "out of order", "corrupt",
				"Index offset", "Exception",
			} {
				if strings.Contains(line, word) {
					t.Errorf("%s: %s", suffix, line)
				}
			}
		}
	}
}

// firstDifference returns the first element of a that differs from b at the same index.
func firstDifference(a, b []string) string {
	for i := range a {
		if i >= len(b) || a[i] != b[i] {
			return a[i]
		}
	}
	return "none"
}
