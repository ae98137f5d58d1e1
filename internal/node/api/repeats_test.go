package api

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// responseBytes returns the encoded response to req.
func (h *harness) responseBytes(req kmsg.Request) []byte {
	h.t.Helper()
	body, err := h.start(req).Await(h.t.Context().Done())
	if err != nil {
		h.t.Fatalf("%T v%d: %v", req, req.GetVersion(), err)
	}
	return body
}

func TestRepeatedNamesAreDeduplicated(t *testing.T) {
	h := newTransactionalClient(t).harness
	if code := h.commitOffset("g", "", -1, "t", 0, 5, 9); code != errcode.None {
		t.Fatal(code)
	}
	describeID := &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{"g"}}
	retry(h, describeID, 0, func(r *kmsg.DescribeTransactionsResponse) int16 {
		return r.TransactionStates[0].ErrorCode
	})

	requests := func(n int) []kmsg.Request {
		names, partitions := slices.Repeat([]string{"g"}, n), make([]int32, n)
		groups := func(topics ...kmsg.OffsetFetchRequestGroupTopic) []kmsg.OffsetFetchRequestGroup {
			return slices.Repeat([]kmsg.OffsetFetchRequestGroup{{Group: "g", Topics: topics}}, n)
		}
		configs := func(keys ...string) []kmsg.DescribeConfigsRequestResource {
			one := kmsg.DescribeConfigsRequestResource{
				ResourceType: kmsg.ConfigResourceTypeTopic,
				ResourceName: "t",
				ConfigNames:  keys,
			}
			return slices.Repeat([]kmsg.DescribeConfigsRequestResource{one}, n)
		}
		return []kmsg.Request{
			&kmsg.MetadataRequest{
				Version: 1,
				Topics:  slices.Repeat([]kmsg.MetadataRequestTopic{{Topic: kmsg.StringPtr("t")}}, n),
			},
			&kmsg.DescribeGroupsRequest{Groups: names},
			&kmsg.ConsumerGroupDescribeRequest{Groups: names},
			&kmsg.DescribeTransactionsRequest{TransactionalIDs: names},
			&kmsg.OffsetFetchRequest{
				Version: 1,
				Group:   "g",
				Topics:  []kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: partitions}},
			},
			&kmsg.OffsetFetchRequest{
				Version: 5,
				Group:   "g",
				Topics:  slices.Repeat([]kmsg.OffsetFetchRequestTopic{{Topic: "t", Partitions: []int32{0}}}, n),
			},
			&kmsg.OffsetFetchRequest{Version: 8, Groups: groups()},
			&kmsg.OffsetFetchRequest{
				Version: 8,
				Groups:  groups(kmsg.OffsetFetchRequestGroupTopic{Topic: "t", Partitions: []int32{0}}),
			},
			&kmsg.DescribeProducersRequest{
				Topics: []kmsg.DescribeProducersRequestTopic{{Topic: "t", Partitions: partitions}},
			},
			&kmsg.DescribeProducersRequest{
				Topics: slices.Repeat([]kmsg.DescribeProducersRequestTopic{{Topic: "t", Partitions: []int32{0}}}, n),
			},
			&kmsg.DescribeConfigsRequest{Version: 4, Resources: configs()},
			&kmsg.DescribeConfigsRequest{Version: 4, Resources: configs("retention.ms")},
		}
	}
	repeated := requests(10_000)
	for i, once := range requests(1) {
		got, want := h.responseBytes(repeated[i]), h.responseBytes(once)
		if !bytes.Equal(got, want) {
			t.Errorf("request %d, %T: the response has %d bytes with repetitions and %d without",
				i, once, len(got), len(want))
		}
	}
}

func TestOffsetFetchKeepsDistinctEntriesOfOneGroup(t *testing.T) {
	h := newHarness(t)
	h.createTopic("t", 3)
	h.findGroup("g")
	for _, id := range []string{"g", "other"} {
		for p := range int32(2) {
			if code := h.commitOffset(id, "", -1, "t", p, 10+int64(p), 9); code != errcode.None {
				t.Fatal(code)
			}
		}
	}
	entry := func(id string, partitions ...int32) kmsg.OffsetFetchRequestGroup {
		return kmsg.OffsetFetchRequestGroup{
			Group:  id,
			Topics: []kmsg.OffsetFetchRequestGroupTopic{{Topic: "t", Partitions: partitions}},
		}
	}
	req := &kmsg.OffsetFetchRequest{Groups: []kmsg.OffsetFetchRequestGroup{
		entry("g", 1, 0, 1), entry("other", 1), entry("g", 0), entry("g", 0, 2), {Group: "g"},
	}}
	var got []string
	for _, g := range call[*kmsg.OffsetFetchResponse](h, req, 8).Groups {
		line := g.Group
		for _, topic := range g.Topics {
			for _, p := range topic.Partitions {
				line += fmt.Sprintf(" %d=%d", p.Partition, p.Offset)
			}
		}
		got = append(got, line)
	}
	if want := []string{"g 1=11 0=10", "other 1=11", "g 2=-1", "g 0=10 1=11"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLongTopicNameIsNotRepeatedForEachPartition(t *testing.T) {
	h := newHarness(t)
	h.findGroup("g")
	name, partitions := strings.Repeat("t", 32767), make([]int32, 1000)
	for i := range partitions {
		partitions[i] = int32(i)
	}
	for _, req := range []kmsg.Request{
		&kmsg.DescribeProducersRequest{
			Topics: []kmsg.DescribeProducersRequestTopic{{Topic: name, Partitions: partitions}},
		},
		&kmsg.ElectLeadersRequest{Topics: []kmsg.ElectLeadersRequestTopic{{Topic: name, Partitions: partitions}}},
		&kmsg.OffsetFetchRequest{
			Version: 5,
			Group:   "g",
			Topics:  []kmsg.OffsetFetchRequestTopic{{Topic: name, Partitions: partitions}},
		},
	} {
		if n := len(h.responseBytes(req)); n > 1<<20 {
			t.Errorf("%T: the response has %d bytes", req, n)
		}
	}
}

// A repeated partition keeps its first position and takes the parameters of its last occurrence.
func TestFetchMergesRepeatedPartitions(t *testing.T) {
	h := newHarness(t)
	id := h.createTopic("t", 2)
	h.produce("t", 0, "a", "b")
	h.produce("t", 0, "c")
	h.produce("t", 1, "d", "e")
	for _, version := range []int16{4, 12, 13} {
		for _, epoch := range []int32{-1, 0} { // without and with a session
			req := fetchRequest(id, 0, epoch, map[int32]moldau.Offset{0: 0, 1: 0})
			req.Topics = append(slices.Repeat(req.Topics, 100),
				fetchRequest(id, 0, epoch, map[int32]moldau.Offset{0: 2}).Topics...)
			for i := range req.Topics {
				req.Topics[i].Topic = "t"
			}
			var got []string
			for _, topic := range call[*kmsg.FetchResponse](h, req, version).Topics {
				for _, p := range topic.Partitions {
					got = append(got, fmt.Sprintf("%d: %d records", p.Partition, countRecords(p.RecordBatches)))
				}
			}
			if want := []string{"0: 1 records", "1: 2 records"}; !slices.Equal(got, want) {
				t.Errorf("v%d, session epoch %d: got %q, want %q", version, epoch, got, want)
			}
		}
	}
}
