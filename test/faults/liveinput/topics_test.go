package liveinput

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/streams"
)

func TestPurgeWhenIdle(t *testing.T) {
	const topic = "app-counts-repartition"
	h := newHarness(t, 1)
	h.start(countValues(streams.Tumbling(time.Hour, streams.Grace(0)), streams.Materialized("counts")))
	records := make([]*kgo.Record, 10_000)
	for n := range records {
		records[n] = h.record("left", 0, 0, "", "a")
	}
	h.send(records...)
	h.awaitTotal(len(records))
	await(t, "purged", true, func() bool {
		start := h.offset(h.admin.ListStartOffsets, topic)
		end := h.offset(h.admin.ListEndOffsets, topic)
		return start > 0 && end-start <= 10
	})
}

// A running application must come to choose the same partitions as a new producer.
func TestOutputTopicGrows(t *testing.T) {
	const keys = 40
	const partitions = 4
	h := newHarness(t, 2)
	h.start(func(b *streams.Builder) { source(b, "left").To("right") })
	partitioner := kgo.StickyKeyPartitioner(nil).ForTopic("right")
	round := 0
	copyAndCountMisplaced := func() int {
		round++
		value := fmt.Sprint(round)
		var records []*kgo.Record
		for key := range keys {
			records = append(records, h.record("left", 0, 0, fmt.Sprint("k", key), value))
		}
		h.send(records...)
		misplaced := 0
		for _, r := range h.Consume(t, "right", round*keys) {
			if string(r.Value) == value && int(r.Partition) != partitioner.Partition(r, partitions) {
				misplaced++
			}
		}
		return misplaced
	}
	if copyAndCountMisplaced() == 0 {
		t.Fatal("no key belongs in an added partition")
	}
	responses, err := h.admin.UpdatePartitions(t.Context(), partitions, "right")
	h.must(err)
	h.must(responses.Error())
	await(t, "keys in the wrong partition", 0, copyAndCountMisplaced)
}
