package cli

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/testkit/poll"
)

// TestShareGroupCommands describes, seeks and deletes a share group.
func TestShareGroupCommands(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for coordinators")
	}
	s, topic := brokerShell(t)
	group := "group-of-" + topic
	s.mustRun("", "topic", "create", topic, "-p", "1")
	s.mustRun("a\nb\nc\n", "produce", topic)
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.TrimPrefix(s.env[1], "MOLDAU_BOOTSTRAP=")))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	heartbeat := func(member string, epoch int32) (isAssigned bool) {
		req := &kmsg.ShareGroupHeartbeatRequest{
			GroupID:              group,
			MemberID:             member,
			MemberEpoch:          epoch,
			SubscribedTopicNames: []string{topic},
		}
		resp, err := req.RequestWith(t.Context(), client)
		return err == nil && resp.Assignment != nil && len(resp.Assignment.TopicPartitions) > 0
	}
	poll.Until(t, "both members have the partition", func() bool {
		first := heartbeat("a", 0)
		return heartbeat("b", 0) && first
	})
	g := s.describeGroup(group)
	if g.Type != "share" || g.State != "Stable" || !slices.Equal(g.Partitions[0].Members, []string{"a", "b"}) {
		t.Errorf("with two members: %+v", g)
	}
	s.expect("group list --type share", exitOK, group)
	s.expect("group describe "+group, exitOK, "a,b")
	s.expect("group seek "+group+" --to 1 --topic "+topic, exitFailed, "active members")
	s.expect("group delete "+group, exitFailed, "has 2 members")

	heartbeat("a", -1)
	heartbeat("b", -1)
	s.mustRun("", "group", "seek", group, "--to", "2", "--topic", topic)
	s.mustRun("", "group", "seek", group, "--to", "1")
	g = s.describeGroup(group)
	if g.State != "Empty" || g.Records != 2 || g.Partitions[0].LagSeconds == nil {
		t.Errorf("after the seek: %+v", g)
	}
	s.expect("group offsets "+group, exitOK, topic+",0,1")
	s.expect("group delete "+group+" --topic "+topic, exitOK, "deleted offset 1")
	s.expect("group delete "+group+" --topic "+topic, exitFailed, "has no offsets for topic")
	s.expect("group delete "+group, exitOK, "deleted")
	s.expect("group describe "+group, exitFailed, "does not exist")
}
