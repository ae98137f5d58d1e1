package compare

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// consumers tells of groups in which the broker assigns (KIP-848).
type consumers struct {
	groups
	few [16]byte // a second topic
}

func tellConsumers(r *run) {
	c := consumers{groups{r, r.create("grouped", 4)}, r.create("few", 1)}
	c.awaitCoordinator()
	c.refused()
	c.alone()
	c.together()
	c.instances()
	c.commits()
	c.lateCommits()
	c.expressions()
	c.migrates()
}

type beating = func(*kmsg.ConsumerGroupHeartbeatRequest)

// beatOf is a heartbeat of a member; one of epoch 0 joins and subscribes to the topic grouped.
func beatOf(id, member string, epoch int32, more ...beating) *kmsg.ConsumerGroupHeartbeatRequest {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.MemberID, req.MemberEpoch = id, member, epoch
	if epoch == 0 {
		req.RebalanceTimeoutMillis, req.SubscribedTopicNames, req.Topics = 300_000, []string{"grouped"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	}
	for _, change := range more {
		change(req)
	}
	return req
}

func subscribing(topics ...string) beating {
	return func(r *kmsg.ConsumerGroupHeartbeatRequest) { r.SubscribedTopicNames = topics }
}

func as(instance string) beating {
	return func(r *kmsg.ConsumerGroupHeartbeatRequest) { r.InstanceID = &instance }
}

// having says which partitions of the topic grouped the member has.
func (c consumers) having(partitions ...int32) beating {
	return func(r *kmsg.ConsumerGroupHeartbeatRequest) {
		r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: c.topic, Partitions: partitions}}
	}
}

// describe tells of groups in both versions.
func (c consumers) describe(step string, ids ...string) {
	c.Helper()
	c.all(step, &kmsg.ConsumerGroupDescribeRequest{Groups: ids, IncludeAuthorizedOperations: true})
}

// refused sends heartbeats that no group takes.
func (c consumers) refused() {
	empty := ""
	for _, f := range []struct {
		step   string
		member string
		epoch  int32
		change beating
	}{
		{"without a member id", "", 1, nil},
		{"joins without a time-out", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) { r.RebalanceTimeoutMillis = -1 }},
		{"joins and says nothing of partitions", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) { r.Topics = nil }},
		{"joins with partitions", "m", 0, c.having(1)},
		{"joins without a subscription", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) { r.SubscribedTopicNames = nil }},
		{"without a group", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) { r.Group = "" }},
		{"with an empty instance", "m", 0, as("")},
		{"with an empty rack", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) { r.RackID = &empty }},
		{"with an unknown assignor", "m", 0, func(r *kmsg.ConsumerGroupHeartbeatRequest) { r.ServerAssignor = ptr("clever") }},
		{"leaves for a while without an instance", "m", -2, nil},
		{"of epoch -3", "m", -3, nil},
		{"in a group that is not there", "m", 1, nil},
		{"leaves a group that is not there", "m", -1, nil},
	} {
		req := beatOf("refused", f.member, f.epoch)
		if f.change != nil {
			f.change(req)
		}
		c.all("refused "+f.step, req)
	}
	c.ask("refused: a member that brings no id", 1, beatOf("refused", "", 0))
}

// alone is the life of a group of one, in each version.
func (c consumers) alone() {
	for v := range int16(2) {
		id := fmt.Sprint("alone-", v)
		say := func(step string, req kmsg.Request) { c.ask("alone: "+step, v, req) }
		say("joins", beatOf(id, "m", 0))
		say("beats", beatOf(id, "m", 2))
		say("tells all again", beatOf(id, "m", 2, subscribing("grouped"), c.having(0, 1, 2, 3), func(r *kmsg.ConsumerGroupHeartbeatRequest) { r.RebalanceTimeoutMillis = 300_000 }))
		say("is ahead", beatOf(id, "m", 3))
		say("is nobody", beatOf(id, "stranger", 2))
		say("joins again", beatOf(id, "m", 0))
		say("wants less", beatOf(id, "m", 2, subscribing("few")))
		say("has given up", beatOf(id, "m", 2, c.having()))
		say("wants what is not there", beatOf(id, "m", 3, subscribing("absent")))
		say("has given up again", beatOf(id, "m", 3, c.having()))
	}
	c.describe("alone: described", "alone-1", "nobody's", "")
	c.all("alone: described as a classic group", &kmsg.DescribeGroupsRequest{Groups: []string{"alone-1"}})
	c.all("alone: listed", &kmsg.ListGroupsRequest{TypesFilter: []string{"consumer"}}, 5)
	c.all("alone: deleted while in use", &kmsg.DeleteGroupsRequest{Groups: []string{"alone-1"}})
	c.ask("alone: leaves", 1, beatOf("alone-1", "m", -1))
	c.ask("alone: leaves once more", 1, beatOf("alone-1", "m", -1))
	c.describe("alone: described when empty", "alone-1")
	c.ask("alone: deleted", 2, &kmsg.DeleteGroupsRequest{Groups: []string{"alone-1"}})
	c.describe("alone: described when deleted", "alone-1")
}

// together: the second member waits for what the first gives up.
func (c consumers) together() {
	say := func(step string, req kmsg.Request) { c.ask("together: "+step, 1, req) }
	say("the first joins", beatOf("together", "a", 0))
	say("the second joins", beatOf("together", "b", 0))
	c.describe("together: described before", "together")
	say("the first is told", beatOf("together", "a", 2))
	say("the first has them still", beatOf("together", "a", 2, c.having(0, 1, 2, 3)))
	say("the second waits", beatOf("together", "b", 3))
	c.describe("together: described between", "together")
	say("the first has given them up", beatOf("together", "a", 2, c.having(0, 1)))
	say("the first has not heard the answer", beatOf("together", "a", 2, c.having(0, 1)))
	say("the first is late", beatOf("together", "a", 2))
	say("the second gets them", beatOf("together", "b", 3))
	c.describe("together: described after", "together")
	say("the first leaves", beatOf("together", "a", -1))
	say("the second gets the rest", beatOf("together", "b", 3))
}

// instances are static members.
func (c consumers) instances() {
	say := func(step string, req kmsg.Request) { c.ask("instances: "+step, 1, req) }
	say("joins", beatOf("instances", "a", 0, as("one")))
	say("another joins as the same", beatOf("instances", "b", 0, as("one")))
	say("leaves for a while", beatOf("instances", "a", -2, as("one")))
	c.describe("instances: described while it is away", "instances")
	say("comes back as another", beatOf("instances", "b", 0, as("one")))
	say("is the old one", beatOf("instances", "a", 2, as("one")))
	say("is an unknown one", beatOf("instances", "a", 2, as("two")))
	say("leaves as the old one", beatOf("instances", "a", -1, as("one")))
	say("is removed", leaveOf("instances", "", ptr("one")))
	c.describe("instances: described without", "instances")
}

// commits are those of members, and of others.
func (c consumers) commits() {
	c.ask("commits: a member joins", 1, beatOf("commits", "m", 0))
	c.all("commits: of the member", c.commitOf("commits", "m", 2, 0, 5))
	c.all("commits: of an older epoch", c.commitOf("commits", "m", 1, 0, 5))
	c.all("commits: of a later epoch", c.commitOf("commits", "m", 3, 0, 5))
	c.all("commits: of a stranger", c.commitOf("commits", "stranger", 1, 0, 5))
	c.all("commits: of nobody", c.commitOf("commits", "", -1, 0, 5))
	c.all("commits: offsets", c.fetchOf("commits"))
	for _, f := range []struct {
		member string
		epoch  int32
	}{{"m", 2}, {"m", 1}, {"m", 3}, {"stranger", 2}, {"m", -1}} {
		c.each(fmt.Sprintf("commits: offsets for %s in epoch %d", f.member, f.epoch), func(int16) kmsg.Request {
			req := c.fetchOf("commits")
			req.Groups[0].MemberID, req.Groups[0].MemberEpoch = &f.member, f.epoch
			return req
		}, 9, 10)
	}
	type p = kmsg.OffsetDeleteRequestTopicPartition
	forget := &kmsg.OffsetDeleteRequest{Group: "commits", Topics: []kmsg.OffsetDeleteRequestTopic{{Topic: "grouped", Partitions: []p{{Partition: 0}}}, {Topic: "few", Partitions: []p{{Partition: 0}}}}}
	c.all("commits: forgotten while in use", forget)
	c.ask("commits: the member leaves", 1, beatOf("commits", "m", -1))
	c.all("commits: of nobody for an empty group", c.commitOf("commits", "", -1, 1, 5), 2, 8, 9, 10)
	c.all("commits: forgotten", forget)
	c.all("commits: offsets that are left", c.fetchOf("commits"), 9)
}

// lateCommits are those of a member that has not heard of its newest epoch: one partition has been its own since before (KIP-1251),
// and another is so no longer.
func (c consumers) lateCommits() {
	const id = "late"
	c.quiet(1, beatOf(id, "a", 0))
	c.quiet(1, beatOf(id, "b", 0))
	c.quiet(1, beatOf(id, "a", 2))
	c.ask("late commits: the first has given up half", 1, beatOf(id, "a", 2, c.having(0, 1)))
	x := transactions{c.run, writer{c.run, map[string][16]byte{"grouped": c.topic}}}
	x.awaitCoordinator()
	p := x.begin(id)
	for _, partitions := range [][]int32{{0}, {2}, {0, 2}} {
		req, within := c.commitOf(id, "a", 2, 0, 5), x.commitOf(id, id, p, 2, "grouped", 0)
		within.MemberID = "a"
		one, oneWithin := req.Topics[0].Partitions[0], within.Topics[0].Partitions[0]
		req.Topics[0].Partitions, within.Topics[0].Partitions = nil, nil
		for _, partition := range partitions {
			one.Partition, oneWithin.Partition = partition, partition
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, one)
			within.Topics[0].Partitions = append(within.Topics[0].Partitions, oneWithin)
		}
		c.all(fmt.Sprint("late commits: of ", partitions), req, 9, 10)
		c.all(fmt.Sprint("late commits: within a transaction, of ", partitions), within, 5, 6)
	}
	c.ask("late commits: offsets", 9, c.fetchOf(id))
	c.quiet(5, endOf(id, p, false))
	x.settled(id)
}

// expressions subscribe to topics.
func (c consumers) expressions() {
	like := func(expression string) beating {
		return func(r *kmsg.ConsumerGroupHeartbeatRequest) {
			r.SubscribedTopicNames, r.SubscribedTopicRegex = nil, &expression
		}
	}
	c.ask("expressions: a bad one", 1, beatOf("expressions", "m", 0, like("(")))
	c.ask("expressions: one that matches nothing", 1, beatOf("expressions", "m", 0, like("")))
	c.describe("expressions: described", "expressions")
}

// migrates: a classic member and one of the consumer protocol in one group, which is empty in between.
func (c consumers) migrates() {
	said := kmsg.NewConsumerMemberMetadata()
	said.Version, said.Topics = 1, []string{"grouped"}
	classic := func(id, member string) *kmsg.JoinGroupRequest {
		return joinOf(id, member, func(r *kmsg.JoinGroupRequest) {
			r.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: said.AppendTo(nil)}}
		})
	}
	c.ask("migrates: the first speaks the consumer protocol", 1, beatOf("migrates", "new", 0))
	c.join("migrates: a classic member is told its id", "the classic one", 9, classic("migrates", ""))
	c.join("migrates: a classic member of another protocol", "nobody", 9, joinOf("migrates", "x", func(r *kmsg.JoinGroupRequest) { r.ProtocolType = "connect" }))
	r := c.join("migrates: a classic member joins", "", 9, classic("migrates", "old"))
	c.all("migrates: it asks for what it has", syncOf("migrates", "old", r.Generation, nil), 5)
	c.all("migrates: its heartbeat", &kmsg.HeartbeatRequest{Group: "migrates", MemberID: "old", Generation: r.Generation})
	c.all("migrates: a heartbeat of another generation", &kmsg.HeartbeatRequest{Group: "migrates", MemberID: "old", Generation: 77})
	c.all("migrates: a classic heartbeat of the other", &kmsg.HeartbeatRequest{Group: "migrates", MemberID: "new", Generation: 2})
	c.describe("migrates: described", "migrates")
	c.ask("migrates: the other one leaves", 1, beatOf("migrates", "new", -1))
	c.describe("migrates: a classic group, looked for as the other kind", "migrates")
	c.all("migrates: a classic group", &kmsg.DescribeGroupsRequest{Groups: []string{"migrates"}}, 6)
	c.all("migrates: heartbeat in the classic group", &kmsg.HeartbeatRequest{Group: "migrates", MemberID: "old", Generation: r.Generation})
	c.join("migrates: a group of another type", "the connector", 3, joinOf("connectors", "", func(r *kmsg.JoinGroupRequest) { r.ProtocolType = "connect" }))
	c.ask("migrates: joins that of another type", 1, beatOf("connectors", "m", 0))
}
