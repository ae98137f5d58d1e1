package api

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
)

// Requests that no usual client sends.

// T-4
func TestPartitionThatTakesNoMarkerDoesNotJoin(t *testing.T) {
	x := newTransactional(t)
	x.want("init", x.init(rsm.NoProducer()), moldau.None)
	for topic, want := range map[string]moldau.Code{moldau.TransactionTopic: moldau.TopicAuthorizationFailed, moldau.OffsetsTopic: moldau.None} {
		req := kmsg.NewPtrAddPartitionsToTxnRequest()
		req.Transactions = []kmsg.AddPartitionsToTxnRequestTransaction{{
			TransactionalID: "x", ProducerID: int64(x.ID), Topics: []kmsg.AddPartitionsToTxnRequestTransactionTopic{{Topic: topic, Partitions: []int32{0}}},
		}}
		r := call[*kmsg.AddPartitionsToTxnResponse](x.harness, req, 4)
		x.want(topic, moldau.Code(r.Transactions[0].Topics[0].Partitions[0].ErrorCode), want)
	}
	x.want("the next producer", x.init(rsm.NoProducer()), moldau.None)
}

// L-23
func TestProduceWithoutTimeoutBeginsATransaction(t *testing.T) {
	x := newTransactional(t)
	x.produce("t", 0, "makes the files")
	x.want("init", x.init(rsm.NoProducer()), moldau.None)
	for range 20 {
		req := produceRequest("t", 0, -1, x.batch(0, "a"))
		req.TransactionID, req.TimeoutMillis = kmsg.StringPtr("x"), 0
		x.want("produce", moldau.Code(call[*kmsg.ProduceResponse](x.harness, req, 12).Topics[0].Partitions[0].ErrorCode), moldau.None)
		x.want("end", x.end(true, 5), moldau.None)
	}
}

// L-27
func TestMarkerOfNobodyIsNotWritten(t *testing.T) {
	x := newTransactional(t)
	for _, m := range []kmsg.WriteTxnMarkersRequestMarker{{ProducerID: -1}, {ProducerEpoch: -1}} {
		m.Topics = []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: "t", Partitions: []int32{0}}}
		r := call[*kmsg.WriteTxnMarkersResponse](x.harness, &kmsg.WriteTxnMarkersRequest{Markers: []kmsg.WriteTxnMarkersRequestMarker{m}}, 1)
		x.want("marker", moldau.Code(r.Markers[0].Topics[0].Partitions[0].ErrorCode), moldau.InvalidRequest)
	}
}

func TestLongTopicNameIsNotReadForEachPartition(t *testing.T) {
	x := newTransactional(t)
	topic := kmsg.AddPartitionsToTxnRequestTopic{Topic: strings.Repeat("t", 4<<20)}
	for index := range int32(50_000) {
		topic.Partitions = append(topic.Partitions, index)
	}
	req := &kmsg.AddPartitionsToTxnRequest{TransactionalID: "x", Topics: []kmsg.AddPartitionsToTxnRequestTopic{topic, {Topic: "t", Partitions: []int32{0}}}}
	began := time.Now()
	r := call[*kmsg.AddPartitionsToTxnResponse](x.harness, req, 3)
	if took := time.Since(began); took > 5*time.Second {
		t.Errorf("the answer took %v", took)
	}
	x.want("the long one", moldau.Code(r.Topics[0].Partitions[0].ErrorCode), moldau.UnknownTopicOrPartition)
	x.want("the other", moldau.Code(r.Topics[1].Partitions[0].ErrorCode), moldau.OperationNotAttempted)
}

func TestLongTopicNameDoesNotHoldUpGroups(t *testing.T) {
	x := newTransactional(t)
	x.want("init", x.init(rsm.NoProducer()), moldau.None)
	x.want("offsets", x.commit(7, 5), moldau.None)
	topic := kmsg.OffsetFetchRequestTopic{Topic: strings.Repeat("t", 8<<20)}
	for index := range int32(50_000) {
		topic.Partitions = append(topic.Partitions, index)
	}
	began := time.Now()
	r := call[*kmsg.OffsetFetchResponse](x.harness, &kmsg.OffsetFetchRequest{Group: "g", RequireStable: true, Topics: []kmsg.OffsetFetchRequestTopic{topic}}, 7)
	if took, told := time.Since(began), r.Topics[0].Topic; took > 5*time.Second || told != topic.Topic {
		t.Errorf("the answer took %v, and has a name of %d characters", took, len(told))
	}
}
