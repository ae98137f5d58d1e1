package console

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	batches "github.com/moldau/moldau/internal/proto/record"
)

func (b *browser) connect(opts ...kgo.Opt) *kgo.Client {
	b.t.Helper()
	cl, err := kgo.NewClient(append(opts, kgo.SeedBrokers(b.info.Bootstrap))...)
	must(b.t, err)
	b.t.Cleanup(cl.Close)
	return cl
}

// produceBatch writes one compressed batch, with the records repeated, to partition 0 of the topic t.
func (b *browser) produceBatch(repeat int, records ...batches.Record) {
	b.t.Helper()
	builder := batches.NewBuilder(0)
	builder.Compression.Codec = batches.Zstd
	for range repeat {
		for _, r := range records {
			builder.Add(r)
		}
	}
	batch, err := builder.Build(new(batches.Codecs))
	must(b.t, err)
	cl := b.connect()
	topics, err := kadm.NewClient(cl).ListTopics(b.t.Context(), "t")
	must(b.t, err)
	req := &kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 60_000, Topics: []kmsg.ProduceRequestTopic{
		{Topic: "t", TopicID: topics["t"].ID, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}},
	}}
	resp, err := req.RequestWith(b.t.Context(), cl)
	must(b.t, err)
	must(b.t, kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode))
}

func (b *browser) commit(offset int64) {
	b.t.Helper()
	var offsets kadm.Offsets
	offsets.AddOffset("t", 0, offset, -1)
	must(b.t, kadm.NewClient(b.connect()).CommitAllOffsets(b.t.Context(), "g", offsets))
}

func (b *browser) describeGroup() (g admin.GroupDescription) {
	b.t.Helper()
	text, _ := b.expect(200, "GET /api/group?name=g", "")
	must(b.t, json.Unmarshal([]byte(text), &g))
	return g
}

// TestMemoryOfDenseBatches reads batches that are small on disk and large when they are decoded.
func TestMemoryOfDenseBatches(t *testing.T) {
	b := startBroker(t, "message.max.bytes=4000000")
	b.post("topic/create", newTopic{Name: "t", Partitions: 1}, nil)
	b.produceBatch(500_000, batches.Record{})
	b.produceBatch(1, batches.Record{Headers: slices.Repeat([]moldau.Header{{Key: []byte{}}}, 1_000_000)})
	b.produceBatch(1, batches.Record{Value: make([]byte, 20<<20)}, batches.Record{Value: []byte("last")})
	b.commit(0)
	var oldest, headers, newest recordPage
	for name, read := range map[string]func(){
		"the oldest records": func() { b.post("topic/records", recordQuery{Name: "t", From: "start"}, &oldest) },
		"many headers": func() {
			b.post("topic/records", recordQuery{Name: "t", From: "500000", Full: true}, &headers)
		},
		"a huge record": func() { b.post("topic/records", recordQuery{Name: "t", From: "500001"}, &newest) },
		"the group":     func() { b.describeGroup() },
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		read()
		runtime.ReadMemStats(&after)
		if mib := (after.TotalAlloc - before.TotalAlloc) >> 20; mib > 60 {
			t.Errorf("reading %s has allocated %d MiB", name, mib)
		}
	}
	if len(oldest.Records) != pageRecords || len(headers.Records) != 1 || !headers.Records[0].Truncated {
		t.Errorf("got %d of the oldest records, and %d with many headers", len(oldest.Records), len(headers.Records))
	}
	if r := newest.Records; len(r) != 2 || r[0].Value == nil || !r[0].Truncated || r[1].Value.Text != "last" {
		t.Errorf("from the huge record on, got %+v", newest)
	}
}

func TestTimestampsAreExact(t *testing.T) {
	b := startBroker(t, fmt.Sprint("log.message.timestamp.after.max.ms=", math.MaxInt64))
	b.post("topic/create", newTopic{Name: "t", Partitions: 1}, nil)
	const microseconds = 1_767_225_600_000_000 // a common mistake of producers
	b.produceBatch(1, batches.Record{Timestamp: moldau.NoTimestamp})
	b.produceBatch(1, batches.Record{Timestamp: microseconds})
	var page recordPage
	b.post("topic/records", recordQuery{Name: "t", From: "start"}, &page)
	if r := page.Records; len(r) != 2 || r[0].Timestamp != -1 || r[1].Timestamp != microseconds {
		t.Errorf("got %+v", page)
	}
	b.commit(0)
	if seconds := b.describeGroup().Partitions[0].LagSeconds; seconds != nil {
		t.Errorf("the group is %v s behind a record without a timestamp", *seconds)
	}
}

// TestIsolation interleaves the transactions of two producers, which commit and abort in turn.
func TestIsolation(t *testing.T) {
	b := startBroker(t, "transaction.state.log.num.partitions=1")
	b.post("topic/create", newTopic{Name: "t", Partitions: 1}, nil)
	producers := []*kgo.Client{
		b.connect(kgo.TransactionalID("a"), kgo.ProducerLinger(0)),
		b.connect(kgo.TransactionalID("b"), kgo.ProducerLinger(0)),
	}
	var committed, all []int64
	for round := range 4 {
		for _, p := range producers {
			must(t, p.BeginTransaction())
		}
		for i := range 60 {
			r := &kgo.Record{Topic: "t"}
			must(t, producers[i%2].ProduceSync(t.Context(), r).FirstErr())
			all = append(all, r.Offset)
			if round < 3 && (round+i)%2 == 0 {
				committed = append(committed, r.Offset)
			}
		}
		for i := 0; i < 2 && round < 3; i++ { // the last transactions stay open
			must(t, producers[i].EndTransaction(t.Context(), (round+i)%2 == 0))
		}
	}
	for uncommitted, want := range map[bool][]int64{false: committed, true: all} {
		for _, from := range []string{"start", "end"} {
			got := b.readAll(recordQuery{Name: "t", From: from, Uncommitted: uncommitted})[0]
			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Errorf("from the %s, uncommitted=%v: got %v, want %v", from, uncommitted, got, want)
			}
		}
	}
	b.commit(60) // a marker
	if b.describeGroup().Partitions[0].LagSeconds == nil {
		t.Error("the time behind is unknown at a transaction marker")
	}
}

func TestBinaryData(t *testing.T) {
	b := startBroker(t)
	b.post("topic/create", newTopic{Name: "t", Partitions: 1}, nil)
	b.produceBatch(1, batches.Record{Key: []byte{}}, batches.Record{
		Key:   []byte{0, 0xca, 0xfe},
		Value: append(bytes.Repeat([]byte{0xff}, 9000), "Needle"...),
	})
	for _, filter := range []string{"nEEDLE", "00CAFE", "ca fe"} {
		if got := b.readAll(recordQuery{Name: "t", From: "start", Search: filter})[0]; !slices.Equal(got, []int64{1}) {
			t.Errorf("the filter %q finds the offsets %v, want 1", filter, got)
		}
	}
	var page recordPage
	b.post("topic/records", recordQuery{Name: "t", From: "start"}, &page)
	if r := page.Records[0]; r.Key == nil || r.Value != nil {
		t.Errorf("an empty key and a null value are shown as %v and %v", r.Key, r.Value)
	}
	b.expect(400, "POST /api/topic/records", `{"name":"t","from":"start","partition":1}`)
}

// TestLagAfterRetention checks that lists and charts agree with the page of the group.
func TestLagAfterRetention(t *testing.T) {
	a := activity(100, 10)
	a.Start = admin.Offsets{"t": {0: 60}}
	if lag := a.GroupLag("g"); lag.Records != 40 || lag.DeletedUnread != 50 {
		t.Errorf("the lag is %+v, want 40 records and 50 deleted unread", lag)
	}
}

// A budget of 0 ends each partition after one fetch or window, as a long search does after many.
func TestScanKeepsTheOrderOfTimesAcrossPages(t *testing.T) {
	b := startBroker(t)
	b.post("topic/create", newTopic{Name: "t", Partitions: 3}, nil)
	const total = 3000
	var records []*kgo.Record
	for i := range total {
		partition := int32(min(i%10, 2)) // the last one needs more windows for the same time
		value := fmt.Append(make([]byte, 100), i%70 == 0 || i%111 == 0)
		records = append(records, &kgo.Record{Topic: "t", Partition: partition, Value: value, Timestamp: time.UnixMilli(int64(i + 1))})
	}
	cl := b.connect(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(4096))
	must(t, cl.ProduceSync(t.Context(), records...).FirstErr())
	for _, backward := range []bool{false, true} {
		scan := admin.Scan[int64]{
			Topic:    "t",
			Ranges:   map[int32]admin.OffsetRange{0: {End: total / 10}, 1: {End: total / 10}, 2: {End: total / 10 * 8}},
			Backward: backward,
			Limit:    5,
			Match: func(r admin.Record) (int64, bool) {
				return int64(r.Timestamp), bytes.HasSuffix(r.Value, []byte("true"))
			},
		}
		var times []int64
		var scanned int64
		for len(scan.Ranges) > 0 {
			result := admin.ScanRecords(t.Context(), admin.NewClient(cl), scan)
			times = append(times, result.Matches...)
			scanned += result.Scanned
			scan.Ranges = result.Remaining
		}
		if backward {
			slices.Reverse(times)
		}
		if len(times) != 70 || !slices.IsSorted(times) || scanned != total {
			t.Errorf("backward %t: %d records were read, and the matches are at %v", backward, scanned, times)
		}
	}
}
