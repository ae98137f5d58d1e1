package api

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// The codes are those that Apache Kafka 4.4 returns (G-11a).
func TestErrorCodesWhileCoordinatorsLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		h.loadGate = make(chan struct{})
		defer close(h.loadGate)
		h.createTopic("t", 1)
		h.findGroup("g")
		call[kmsg.Response](h, &kmsg.FindCoordinatorRequest{CoordinatorType: 1, CoordinatorKeys: []string{"x"}}, 6)
		keys := []wire.Key{
			wire.OffsetCommit, wire.OffsetFetch, wire.JoinGroup, wire.Heartbeat, wire.LeaveGroup, wire.SyncGroup,
			wire.DescribeGroups, wire.ListGroups, wire.DeleteGroups, wire.OffsetDelete, wire.ConsumerGroupHeartbeat,
			wire.ConsumerGroupDescribe, wire.InitProducerID, wire.AddPartitionsToTxn, wire.AddOffsetsToTxn, wire.EndTxn,
			wire.TxnOffsetCommit, wire.DescribeTransactions, wire.ListTransactions, wire.ShareGroupHeartbeat,
			wire.ShareGroupDescribe, wire.DescribeShareGroupOffsets, wire.AlterShareGroupOffsets,
			wire.DeleteShareGroupOffsets, wire.StreamsGroupHeartbeat, wire.StreamsGroupDescribe,
			wire.StreamsGroupTopologyDescriptionUpdate,
		}
		for _, key := range keys {
			req := requiredPermissions[key].request()
			switch req := req.(type) {
			case *kmsg.InitProducerIDRequest:
				req.TransactionalID = new("x")
				req.TransactionTimeoutMillis = 1000
			case *kmsg.ConsumerGroupHeartbeatRequest:
				req.MemberID = "m"
				req.MemberEpoch = 1
			}
			version := min(req.MaxVersion(), 3) // later versions name topics by ID, or are for brokers
			resp := call[kmsg.Response](h, req, version)
			var got, want []errcode.Code
			forEachErrorCode(resp, func(code errcode.Code) {
				if code != errcode.None {
					got = append(got, code)
				}
			})
			if key != wire.Heartbeat {
				want = []errcode.Code{errcode.CoordinatorLoadInProgress}
			}
			if !slices.Equal(slices.Compact(got), want) {
				t.Errorf("%s returned %v, want %v", key, got, want)
			}
		}
	})
}
