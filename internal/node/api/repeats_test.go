package api

import (
	"errors"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestRepeatsDoNotMultiplyAnAnswer(t *testing.T) {
	h := newHarness(t)
	h.findGroup("g")
	for n, want := range map[int]error{repeatsMax: nil, repeatsMax + 1: errRepeats} {
		names := slices.Repeat([]string{"g"}, n)
		for _, req := range []kmsg.Request{
			&kmsg.DescribeGroupsRequest{Groups: names},
			&kmsg.ConsumerGroupDescribeRequest{Groups: names},
			&kmsg.DescribeTransactionsRequest{TransactionalIDs: names},
			&kmsg.OffsetFetchRequest{Version: 8, Groups: make([]kmsg.OffsetFetchRequestGroup, n)},
			&kmsg.OffsetFetchRequest{Version: 5, Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: make([]int32, n)}}},
		} {
			if _, err := h.start(req).Await(nil); !errors.Is(err, want) {
				t.Errorf("%T v%d with the same %d times: %v", req, req.GetVersion(), n, err)
			}
		}
	}
}
