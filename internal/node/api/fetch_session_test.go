package api

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
)

// Only the first batch of a response may exceed the limits (KIP-74).
func TestBusyPartitionDoesNotStarveALargeBatch(t *testing.T) {
	h := newHarness(t)
	id := h.createTopic("t", 2)
	fetch := func(session, epoch int32, offsets map[int32]moldau.Offset) *kmsg.FetchResponse {
		req := fetchRequest(id, session, epoch, offsets)
		for i := range req.Topics[0].Partitions {
			req.Topics[0].Partitions[i].PartitionMaxBytes = 500
		}
		return call[*kmsg.FetchResponse](h, req, 18)
	}
	session := fetch(0, 0, map[int32]moldau.Offset{0: 0, 1: 0}).SessionID
	for range 20 {
		call[*kmsg.ProduceResponse](h, produceRequest("t", 0, acksOne, batchOf(t, strings.Repeat("x", 300))), 9)
	}
	call[*kmsg.ProduceResponse](h, produceRequest("t", 1, acksOne, batchOf(t, strings.Repeat("x", 1000))), 9)
	for round := range int32(3) {
		for _, p := range fetch(session, round+1,
			map[int32]moldau.Offset{0: moldau.Offset(round)}).Topics[0].Partitions {
			if p.Partition == 1 && len(p.RecordBatches) > 0 {
				return
			}
		}
	}
	t.Error("the large batch was not returned")
}
