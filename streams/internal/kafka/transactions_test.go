package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/streams/internal/cluster"
)

func TestAddPartitionsReportsTheCause(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ first, second, want errcode.Code }{
		{first: errcode.None, second: errcode.None, want: errcode.None},
		{first: errcode.OperationNotAttempted, second: errcode.None, want: errcode.OperationNotAttempted},
		{
			first:  errcode.OperationNotAttempted,
			second: errcode.UnknownTopicOrPartition,
			want:   errcode.UnknownTopicOrPartition,
		},
	} {
		resp := &kmsg.AddPartitionsToTxnResponse{Topics: []kmsg.AddPartitionsToTxnResponseTopic{{
			Topic: "t",
			Partitions: []kmsg.AddPartitionsToTxnResponseTopicPartition{
				{Partition: 0, ErrorCode: int16(test.first)},
				{Partition: 1, ErrorCode: int16(test.second)},
			},
		}}}
		if got := cluster.CodeOf(addPartitionsError(resp, "id")); got != test.want {
			t.Errorf("%v and %v: got %v, want %v", test.first, test.second, got, test.want)
		}
	}
}
