package broker

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
)

// A group that exceeds max.message.bytes starts, also after a restart. Health names one that is too large.
func TestLargeGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, "offsets.topic.num.partitions=1")
		c.start(1)
		cl := c.client()
		createTopic(t, cl, "orders", 1)
		commitOffset(t, cl, 3)
		rebalance := func(group string, subscriptionBytes int) errcode.Code {
			join := kmsg.NewPtrJoinGroupRequest()
			join.Group, join.ProtocolType = group, "other"
			join.InstanceID = new("only")
			join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = 600_000, 60_000
			join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "p", Metadata: make([]byte, subscriptionBytes)}}
			joined, err := join.RequestWith(t.Context(), cl)
			if err != nil || joined.ErrorCode != 0 {
				t.Fatal(err, joined.ErrorCode)
			}
			sync := kmsg.NewPtrSyncGroupRequest()
			sync.Group, sync.Generation = group, joined.Generation
			sync.MemberID, sync.InstanceID = joined.MemberID, join.InstanceID
			sync.ProtocolType, sync.Protocol = joined.ProtocolType, joined.Protocol
			synced, err := sync.RequestWith(t.Context(), cl)
			if err != nil {
				t.Fatal(err)
			}
			return errcode.Code(synced.ErrorCode)
		}
		const warning = `the group "huge" cannot rebalance`
		if code := rebalance("large", 3<<20); code != errcode.None {
			t.Errorf("the large group got %v", code)
		}
		code := rebalance("huge", 17<<20)
		if health := c.page(1, "/healthz"); code != errcode.UnknownServerError || !strings.Contains(health, warning) {
			t.Errorf("the huge group got %v, and health says: %s", code, health)
		}
		c.stop(1)
		c.start(1)
		describe := kmsg.DescribeGroupsRequest{Groups: []string{"large"}}
		described, err := describe.RequestWith(t.Context(), c.client())
		if err != nil || described.Groups[0].State != "Stable" {
			t.Errorf("the large group was not loaded: %v", err)
		}
	})
}
