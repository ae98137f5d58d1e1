package admin

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestStreamsGroupWithoutATopologyHasItsMembers(t *testing.T) {
	group := StreamsGroup{Members: []kmsg.StreamsGroupDescribeResponseGroupMember{{MemberID: "m"}}}
	g, _, err := new(Client).convertStreamsGroup(t.Context(), "app", group, 1 /* coordinator */)
	if err != nil || len(g.Members) != 1 {
		t.Errorf("got the members %v, %v", g.Members, err)
	}
}
