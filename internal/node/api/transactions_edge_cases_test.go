package api

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// These tests send transactional requests that ordinary clients never send.

// The only internal topic that can be added to a transaction is __consumer_offsets (T-4).
func TestAddPartitionsRejectsInternalTopic(t *testing.T) {
	x := newTransactionalClient(t)
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None)
	for topic, want := range map[string]errcode.Code{
		ident.TransactionTopic: errcode.TopicAuthorizationFailed,
		ident.OffsetsTopic:     errcode.None,
	} {
		req := kmsg.NewPtrAddPartitionsToTxnRequest()
		req.Transactions = []kmsg.AddPartitionsToTxnRequestTransaction{{
			TransactionalID: "x",
			ProducerID:      int64(x.ID),
			Topics:          []kmsg.AddPartitionsToTxnRequestTransactionTopic{{Topic: topic, Partitions: []int32{0}}},
		}}
		r := call[*kmsg.AddPartitionsToTxnResponse](x.harness, req, 4)
		x.expectCode(topic, errcode.Code(r.Transactions[0].Topics[0].Partitions[0].ErrorCode), want)
	}
	x.expectCode("the next producer", x.initProducer(rsm.NoProducer()), errcode.None)
}

// A Produce request with a timeout of zero still waits for the coordinator to add its partition
// (L-23).
func TestProduceWithoutTimeoutBeginsATransaction(t *testing.T) {
	x := newTransactionalClient(t)
	x.produce("t", 0, "creates the log files")
	x.expectCode("init", x.initProducer(rsm.NoProducer()), errcode.None)
	for range 20 {
		req := produceRequest("t", 0, -1, x.batch(0, "a"))
		req.TransactionID, req.TimeoutMillis = kmsg.StringPtr("x"), 0
		x.expectCode("produce",
			errcode.Code(call[*kmsg.ProduceResponse](x.harness, req, 12).Topics[0].Partitions[0].ErrorCode),
			errcode.None)
		x.expectCode("end", x.endTxn(true, 5), errcode.None)
	}
}

// A marker with a negative producer ID or epoch is rejected (L-27).
func TestMarkerWithInvalidProducerIsRejected(t *testing.T) {
	x := newTransactionalClient(t)
	for _, m := range []kmsg.WriteTxnMarkersRequestMarker{{ProducerID: -1}, {ProducerEpoch: -1}} {
		m.Topics = []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: "t", Partitions: []int32{0}}}
		r := call[*kmsg.WriteTxnMarkersResponse](x.harness, &kmsg.WriteTxnMarkersRequest{
			Markers: []kmsg.WriteTxnMarkersRequestMarker{m},
		}, 1)
		x.expectCode("marker", errcode.Code(r.Markers[0].Topics[0].Partitions[0].ErrorCode), errcode.InvalidRequest)
	}
}
