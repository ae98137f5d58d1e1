package traps

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/test/subject"
)

// TestGroupSettings: what is set for one group holds with its next heartbeat, within the bounds for all groups (C-35).
func TestGroupSettings(t *testing.T) {
	c := dialShared(t)
	topic := subject.CreateTopic(t, subject.Address(t), 1)
	id := newGroupID(t, c)
	heartbeat := func(epoch int32) *kmsg.ConsumerGroupHeartbeatResponse {
		req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
		req.Group, req.MemberID, req.MemberEpoch = id, "m", epoch
		if epoch == 0 {
			req.RebalanceTimeoutMillis, req.SubscribedTopicNames, req.Topics = 10_000, []string{topic}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		}
		return retryWhileLoading(c, 1, req, func(r *kmsg.ConsumerGroupHeartbeatResponse) int16 { return r.ErrorCode })
	}
	set := func(value string) int16 {
		r := kmsg.NewIncrementalAlterConfigsRequestResource()
		r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeGroupConfig, id
		r.Configs = []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "consumer.heartbeat.interval.ms", Value: &value}}
		return roundTrip[*kmsg.IncrementalAlterConfigsResponse](c, 1, &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{r}}).Resources[0].ErrorCode
	}
	joined := heartbeat(0)
	if joined.ErrorCode != 0 {
		t.Fatalf("join: error %d", joined.ErrorCode)
	}
	awaitInterval := func(want int32) { // who has just joined is to come again sooner
		t.Helper()
		for deadline := time.Now().Add(10 * time.Second); ; {
			r := heartbeat(joined.MemberEpoch)
			if r.ErrorCode != 0 {
				t.Fatalf("heartbeat: error %d", r.ErrorCode)
			}
			if r.HeartbeatIntervalMillis == want {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("the member is to come again in %d ms, want %d", r.HeartbeatIntervalMillis, want)
			}
			time.Sleep(100 * time.Millisecond)
		}
	}
	awaitInterval(300) // as the broker is told by test/subject
	if code := set("7000"); code != 0 {
		t.Errorf("set: error %d", code)
	}
	awaitInterval(7000)
	if code := set("100"); code != 40 {
		t.Errorf("an interval below the bound for all groups: error %d", code)
	}
}
