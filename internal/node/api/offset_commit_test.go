package api

import (
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/testkit/race"
)

// commitRequest returns a commit by a non-member for partitions of topic t.
func commitRequest(id string, partitions ...int32) *kmsg.OffsetCommitRequest {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version = 9
	req.Group = id
	req.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: "t"}}
	for _, p := range partitions {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions,
			kmsg.OffsetCommitRequestTopicPartition{Partition: p, Offset: 1})
	}
	return req
}

// Each partition of a commit gets its own error code (G-9).
func TestOffsetCommitReturnsCodePerPartition(t *testing.T) {
	h := newHarness(t)
	h.createTopic("t", 3)
	h.findGroup("g")
	req := commitRequest("g", 7, 0, -1, 1, 2)
	req.Topics[0].Partitions[3].Metadata = kmsg.StringPtr(strings.Repeat("m", 5000))
	var got []errcode.Code
	forEachErrorCode(call[*kmsg.OffsetCommitResponse](h, req, 9), func(code errcode.Code) { got = append(got, code) })
	want := []errcode.Code{
		errcode.UnknownTopicOrPartition, errcode.None, errcode.UnknownTopicOrPartition,
		errcode.OffsetMetadataTooLarge, errcode.None,
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestOffsetRetentionDoesNotOverflow(t *testing.T) {
	for _, ms := range []int64{math.MaxInt64, 1 << 62} {
		if got := commitOf(&kmsg.OffsetCommitRequest{RetentionTimeMillis: ms}).Retention; got < 100*365*24*time.Hour {
			t.Errorf("a retention time of %d ms is %v", ms, got)
		}
	}
}

func TestOffsetCommitAllocations(t *testing.T) {
	h := newHarness(t)
	h.createTopic("t", 10)
	h.findGroup("g")
	req := commitRequest("g", 0, 1, 2, 3, 4, 5, 6, 7, 8, 9)
	if n := testing.AllocsPerRun(200, func() {
		if _, err := h.start(req).Await(nil); err != nil {
			t.Fatal(err)
		}
	}); n > 55 && !race.IsEnabled() { // includes the harness; one allocation per offset would exceed it
		t.Errorf("%v allocations for a commit of ten offsets", n)
	}
}
