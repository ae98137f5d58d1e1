package batchtest

import (
	"encoding/binary"
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// The watermark of each counting task passes all windows before a commit emits their cached updates. If the
// ranking task followed it, a commit in the middle of those updates would emit incomplete lists.
func TestWatermarkDoesNotOvertakeCachedUpdates(t *testing.T) {
	t.Parallel()
	const minutes = 30
	b := streams.NewBuilder().UseJSON()
	counts := streams.CountWindows(byKey(textSource(b, "in")), streams.Tumbling(time.Minute, streams.Grace(0)))
	oneGroup := func(_ string, n int64) (string, int64) { return "all", n }
	top := streams.SuppressUntilWindowCloses(streams.TopNWindows(counts, 1, oneGroup, streams.Materialized("top")))
	format := func(w streams.Windowed[string], _ []streams.KeyValue[string, int64]) (string, string) {
		return w.Key, w.Start.String()
	}
	streams.Map(top.ToStream(), format).To("out")
	r := newTextRun(t, generatedPartitions)
	for partition := range int32(generatedPartitions) {
		var records []record.Record
		for second := range minutes * 60 {
			key := fmt.Appendf(nil, "%d-%d", second%7, partition)
			records = append(records, record.Record{Key: key, Value: key, Timestamp: moldau.Timestamp(second * 1000)})
		}
		r.sendTo("in", partition, records...)
	}
	r.start(1, buildPlan(t, b), textConfig())
	r.settle()
	for _, update := range r.read(application + "-top-repartition") {
		if watermark := writerWatermarkOf(update); watermark > update.Timestamp {
			t.Errorf("the watermark %d precedes an update at %d", watermark, update.Timestamp)
			break
		}
	}
	r.runBounded(false /* keepOpen */)
	r.expectLate(0)
	if lists := len(r.read("out")); lists != minutes {
		t.Errorf("got %d lists for %d windows", lists, minutes)
	}
}

// writerWatermarkOf returns the watermark in the writer header of a repartitioned record, or NoTimestamp.
func writerWatermarkOf(r record.Record) moldau.Timestamp {
	for _, h := range r.Headers {
		if string(h.Key) == "moldau.writer" {
			_, partitionBytes := binary.Uvarint(h.Value)
			watermark, _ := binary.Varint(h.Value[partitionBytes:])
			return moldau.Timestamp(watermark)
		}
	}
	return moldau.NoTimestamp
}

func TestOnlyTopicsBehindACacheDelayTheirWatermark(t *testing.T) {
	t.Parallel()
	followsCache := func(define func(textStream) textStream) bool {
		b := streams.NewBuilder().UseJSON()
		define(textSource(b, "in")).Repartition().To("out")
		return buildPlan(t, b).Subs[1].Sources[0].Flow.FollowsCache
	}
	if followsCache(func(s textStream) textStream { return s }) {
		t.Error("a plain stream follows a cache")
	}
	if !followsCache(func(s textStream) textStream { return s.ToTable(streams.Materialized("rows")).ToStream() }) {
		t.Error("the updates of a table follow no cache")
	}
}

// One commit of the backlog spans far more than the retention of the store.
func TestProcessorStoresTheUpdatesOfABacklog(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	store := streams.NewWindowStore("seen", serde.String, serde.Int64, 0 /* size */, 10*time.Minute)
	put := func(c *numberContext, r numberRecord) error { return store.Open(c).Put(r.Key, r.Time(), r.Value) }
	counts := byKey(textSource(b, "in")).Count()
	access(&generatedStream{Stream: counts.ToStream()}, streams.WithStores(store), put)
	r := newTextRun(t, 1)
	for m := range 60 {
		r.put("in", 0, minute(m), fmt.Sprint("v", m))
	}
	r.start(1, buildPlan(t, b), textConfig())
	r.settle()
	r.expectLate(0)
}
