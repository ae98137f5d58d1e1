package console

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
)

func (b *browser) produce(records ...*kgo.Record) {
	b.t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.info.Bootstrap), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	must(b.t, err)
	defer cl.Close()
	must(b.t, cl.ProduceSync(b.t.Context(), records...).FirstErr())
}

// readAll follows a query to its end, and returns the offsets that it found in each partition.
func (b *browser) readAll(q recordQuery) map[int32][]int64 {
	b.t.Helper()
	found := map[int32][]int64{}
	for q.Remaining == nil || len(q.Remaining) > 0 {
		var page recordPage
		b.post("topic/records", q, &page)
		if len(page.Warnings) > 0 || len(page.Records) > pageRecords {
			b.t.Fatalf("a page has %d records and the warnings %q", len(page.Records), page.Warnings)
		}
		for _, r := range page.Records {
			found[r.Partition] = append(found[r.Partition], r.Offset)
		}
		q.Remaining = page.Remaining
	}
	return found
}

// TestPaging checks that pages neither skip nor repeat records, even if timestamps are out of order.
func TestPaging(t *testing.T) {
	b := startBroker(t)
	b.post("topic/create", newTopic{Name: "t", Partitions: 7}, nil)
	random := rand.New(rand.NewPCG(1, 2))
	var records []*kgo.Record
	for i := range 900 {
		records = append(records, &kgo.Record{
			Topic:     "t",
			Partition: min(random.Int32N(9), 5),
			Value:     fmt.Append(nil, "Value-", i%7),
			Timestamp: time.Now().Add(-time.Duration(random.IntN(1000)) * time.Second),
		})
	}
	b.produce(records...)
	for _, q := range []recordQuery{
		{From: "start"},
		{From: "end"},
		{From: "start", Search: "vALUE-3"},
		{From: "end", Search: "e-3"},
	} {
		want := map[int32][]int64{}
		for _, r := range records {
			if q.Search == "" || string(r.Value) == "Value-3" {
				want[r.Partition] = append(want[r.Partition], r.Offset)
			}
		}
		for _, offsets := range want {
			if q.From == "end" {
				slices.Reverse(offsets)
			}
		}
		q.Name = "t"
		if !maps.EqualFunc(b.readAll(q), want, slices.Equal) {
			t.Errorf("%+v found\n%v, want\n%v", q, b.readAll(q), want)
		}
	}
}

// TestLargeRecords reads batches that decompress to more than the limit of one fetch.
func TestLargeRecords(t *testing.T) {
	b := startBroker(t)
	b.post("topic/create", newTopic{Name: "t", Partitions: 1}, nil)
	var records []*kgo.Record
	for range 12 {
		records = append(records, &kgo.Record{Topic: "t", Value: []byte(strings.Repeat("é", 400_000) + "needle")})
	}
	b.produce(records...)
	if found := b.readAll(recordQuery{Name: "t", From: "start", Search: "needle"}); len(found[0]) != len(records) {
		t.Errorf("found the offsets %v, want %d", found, len(records))
	}
	for full, want := range map[bool]int{false: previewBytes, true: len(records[0].Value)} {
		var page recordPage
		b.post("topic/records", recordQuery{Name: "t", From: "end", Full: full}, &page)
		if r := page.Records[0]; len(r.Value.Text) != want || r.Truncated == full {
			t.Errorf("full=%v: got %d bytes, want %d; truncated=%v", full, len(r.Value.Text), want, r.Truncated)
		}
	}
}

func TestOriginalFormatNeedsARecord(t *testing.T) {
	b := startBroker(t)
	b.post("topic/create", newTopic{Name: "t", Partitions: 1}, nil)
	b.expect(400, "POST /api/topic/produce", `{"name":"t","value":{"format":"original"}}`)
}

// A page leaves out a partition without a leader in the same way as one that is not selected.
func TestUnreadPartitionKeepsItsRange(t *testing.T) {
	b := startBroker(t)
	b.post("topic/create", newTopic{Name: "t", Partitions: 2}, nil)
	remaining := map[int32]admin.OffsetRange{1: {Start: 3, End: 9}}
	q := recordQuery{Name: "t", Partition: new(int32(0)), From: "start", Remaining: remaining}
	var page recordPage
	b.post("topic/records", q, &page)
	if !maps.Equal(page.Remaining, remaining) {
		t.Errorf("the ranges %v remain, want %v", page.Remaining, remaining)
	}
}
