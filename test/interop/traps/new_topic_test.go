package traps

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/test/support/subject"
)

// librdkafka connects to its coordinator when it starts, but joins only once its topic exists. It must get the
// start of that topic (G-8). A client that uses its connection for other work has not been waiting.
func TestConsumerThatWaitsForItsFirstTopic(t *testing.T) {
	subject.SkipIfExternal(t)
	admin, waiting := dialShared(t), dialShared(t)
	waitingGroup, laterGroup := newGroupID(t, waiting), newGroupID(t, admin)
	topic := uniqueName(t)
	roundTrip[*kmsg.MetadataResponse](waiting, 12, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}})
	<-time.After(5 * time.Millisecond) // the broker compares milliseconds
	createTopic(admin, topic)

	expectEqual(t, "the offset of the waiting consumer", offsetAfterJoin(waiting, waitingGroup, topic), 0)
	expectEqual(t, "the offset of a later consumer", offsetAfterJoin(admin, laterGroup, topic), -1)
}

func offsetAfterJoin(c *client, group, topic string) int64 {
	c.t.Helper()
	join := newJoinRequest(group, "", nil)
	join.Protocols[0].Metadata = (&kmsg.ConsumerMemberMetadata{Topics: []string{topic}}).AppendTo(nil)
	join.MemberID = retryWhileLoading(c, 5, join, func(r *kmsg.JoinGroupResponse) int16 { return r.ErrorCode }).MemberID
	expectEqual(c.t, "the error of JoinGroup", roundTrip[*kmsg.JoinGroupResponse](c, 5, join).ErrorCode, 0)

	fetch := kmsg.NewPtrOffsetFetchRequest()
	fetch.Group = group
	fetch.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: topic, Partitions: []int32{0}}}
	return roundTrip[*kmsg.OffsetFetchResponse](c, 5, fetch).Topics[0].Partitions[0].Offset
}
