package traps

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/test/support/subject"
)

// Two swapped responses on one connection make every pipelining client reconnect. This test
// mixes slow and fast requests.
func TestX10ResponsesComeInRequestOrder(t *testing.T) {
	address := subject.Address(t)
	topic, empty := subject.CreateTopic(t, address, 1), subject.CreateTopic(t, address, 1)
	c := dialShared(t)
	poll := newFetchRequest(empty, 0)
	poll.MaxWaitMillis, poll.MinBytes = 300, 1
	list := kmsg.NewPtrListOffsetsRequest()
	part := kmsg.NewListOffsetsRequestTopicPartition()
	part.Timestamp = -1
	list.ReplicaID = -1
	list.Topics = []kmsg.ListOffsetsRequestTopic{
		{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{part}},
	}
	init := kmsg.NewPtrInitProducerIDRequest()
	init.ProducerID = -1
	init.ProducerEpoch = -1
	init.TransactionTimeoutMillis = 60_000
	create := kmsg.NewPtrCreateTopicsRequest()
	create.TimeoutMillis = 10_000
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: uniqueName(t), NumPartitions: 3, ReplicationFactor: 1}}
	meta := kmsg.NewPtrMetadataRequest()
	type sent struct {
		id      int32
		version int16
		req     kmsg.Request
	}
	var pipeline []sent
	send := func(v int16, req kmsg.Request) {
		pipeline = append(pipeline, sent{c.send(v, req), v, req})
	}
	start := time.Now()
	produces := 0
	for range 3 {
		for range 5 {
			produces++
			send(9, newProduceRequest(topic, batch{values: []string{fmt.Sprint(produces)}}.bytes()))
		}
		send(12, poll) // blocks: the topic is empty
		send(12, newFetchRequest(topic, 0))
		send(9, meta)
		send(7, create) // waits for the metadata quorum the first time
		send(5, list)
		send(4, init)
		send(3, apiVersionsRequest())
	}
	next := int64(0)
	for _, s := range pipeline {
		resp := c.receive(s.id, s.req)
		switch resp := resp.(type) {
		case *kmsg.ProduceResponse:
			p := resp.Topics[0].Partitions[0]
			if p.ErrorCode != 0 || p.BaseOffset != next {
				t.Errorf("Produce with id %d: error %d, base offset %d, want %d", s.id, p.ErrorCode, p.BaseOffset, next)
			}
			next++
		case *kmsg.ListOffsetsResponse:
			// All earlier produce requests on this connection must be visible. Later ones may be
			// visible too.
			if at := resp.Topics[0].Partitions[0].Offset; at < next {
				t.Errorf("ListOffsets after %d produce requests returned %d", next, at)
			}
		}
	}
	if took := time.Since(start); took < 300*time.Millisecond {
		t.Errorf("all responses arrived within %v, despite a long poll of 300 ms", took)
	}
}

// Only responses are ordered, not processing. A produce request that follows a long poll of
// the same partition must complete the poll instead of waiting for it. Apache Kafka handles
// requests serially and would need the full minute here.
func TestX10ProduceEndsTheLongPollBeforeIt(t *testing.T) {
	subject.SkipIfExternal(t)
	topic := subject.CreateTopic(t, subject.Address(t), 1)
	c := dialShared(t)
	poll := newFetchRequest(topic, 0)
	poll.MaxWaitMillis, poll.MinBytes = 60_000, 1
	polled := c.send(12, poll)
	write := newProduceRequest(topic, batch{values: []string{"x"}}.bytes())
	wrote := c.send(9, write)
	p := c.receive(polled, poll).(*kmsg.FetchResponse).Topics[0].Partitions[0]
	expectEqual(t, "batches in the poll", len(decodeBatches(c, p.RecordBatches)), 1)
	expectEqual(t, "error of the produce",
		c.receive(wrote, write).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode, 0)
}

// A response queued after a slow one is written long after its request buffer was released.
// It must still have its own topic names and version.
func TestX10QueuedResponsesMatchTheirRequests(t *testing.T) {
	address := subject.Address(t)
	empty := subject.CreateTopic(t, address, 1)
	var topics []string
	for range 7 {
		topics = append(topics, subject.CreateTopic(t, address, 1))
	}
	c := dialShared(t)
	poll := newFetchRequest(empty, 0)
	poll.MaxWaitMillis, poll.MinBytes = 200, 1
	polled := c.send(12, poll)
	type sent struct {
		id  int32
		req kmsg.Request
	}
	var pipeline []sent
	for i := range 70 {
		req := newProduceRequest(topics[i%7], batch{values: []string{"x"}}.bytes())
		req.Acks = 1
		pipeline = append(pipeline, sent{c.send(int16(3+i%10), req), req})
		if i%10 == 0 {
			name := uniqueName(t)
			meta := kmsg.NewPtrMetadataRequest()
			meta.AllowAutoTopicCreation = true
			meta.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
			pipeline = append(pipeline, sent{c.send(int16(4+i%9), meta), meta})
		}
	}
	c.receive(polled, poll)
	for _, s := range pipeline {
		switch resp := c.receive(s.id, s.req).(type) {
		case *kmsg.ProduceResponse:
			expectEqual(t, "topic in a queued response", resp.Topics[0].Topic,
				s.req.(*kmsg.ProduceRequest).Topics[0].Topic)
		case *kmsg.MetadataResponse:
			expectEqual(t, "topic in a queued response", *resp.Topics[0].Topic,
				*s.req.(*kmsg.MetadataRequest).Topics[0].Topic)
		}
	}
}

// checkAcrossRestarts runs check once and then after each of several clean shutdowns and kills.
// killed reports whether the last stop was a kill.
func checkAcrossRestarts(t *testing.T, b *subject.Broker, check func(c *client, killed bool)) {
	t.Helper()
	check(dial(t, b.Address), false)
	for _, kill := range []bool{true, false, true, true, false, false} {
		if kill {
			b.Kill()
		} else {
			b.Stop(t)
		}
		b.Restart(t)
		check(dial(t, b.Address), kill)
	}
}

// Clients ignore metadata updates if the leader epoch decreases or is a placeholder such as 0
// or -1. The epoch must be correct as soon as the port opens, never decrease across restarts, and
// match the one in the log.
func TestX11LeaderEpochIsMonotonicAndMatchesTheLog(t *testing.T) {
	b := subject.Start(t, t.TempDir())
	topic := subject.CreateTopic(t, b.Address, 1)
	last, started := int32(-1), false
	offset := int64(0)
	checkAcrossRestarts(t, b, func(c *client, killed bool) {
		epoch := leaderEpoch(c, topic) // the first request after the port opened
		switch {
		case epoch < 0, epoch < last:
			t.Fatalf("the leader epoch decreased to %d from %d", epoch, last)
		case started && killed && epoch == last:
			t.Errorf("the leader epoch is still %d after kill -9", epoch)
		}
		last, started = epoch, true
		expectEqual(t, "offset", mustProduce(c, topic, batch{values: []string{"x"}}), offset)
		stored := decodeBatches(c, fetch(c, topic, offset).RecordBatches)
		expectEqual(t, "leader epoch in the stored batch", stored[0].PartitionLeaderEpoch, epoch)
		expectEqual(t, "leader epoch after a write", leaderEpoch(c, topic), epoch)
		offset++
	})
}

// Two responses that name different leaders for one epoch leave a consumer stuck at the wrong
// broker. All APIs that return a leader and its epoch must agree, and an epoch never changes its
// leader.
func TestX12OneEpochHasOneLeader(t *testing.T) {
	b := subject.Start(t, t.TempDir())
	topic := subject.CreateTopic(t, b.Address, 1)
	leaders := make(map[int32]int32) // by epoch
	checkAcrossRestarts(t, b, func(c *client, _ bool) {
		checkLeader := func(api string, leader, epoch int32) {
			t.Helper()
			if known, ok := leaders[epoch]; ok && known != leader {
				t.Errorf("%s: leader %d in epoch %d, whose leader was %d", api, leader, epoch, known)
			}
			leaders[epoch] = leader
		}
		m := topicMetadata(c, topic).Partitions[0]
		checkLeader("Metadata", m.Leader, m.LeaderEpoch)
		describe := kmsg.NewPtrDescribeTopicPartitionsRequest()
		describe.Topics = []kmsg.DescribeTopicPartitionsRequestTopic{{Topic: topic}}
		describe.ResponsePartitionLimit = 10
		d := roundTrip[*kmsg.DescribeTopicPartitionsResponse](c, 0, describe).Topics[0].Partitions[0]
		checkLeader("DescribeTopicPartitions", d.LeaderID, d.LeaderEpoch)
		expectEqual(t, "epoch in DescribeTopicPartitions", d.LeaderEpoch, m.LeaderEpoch)
		expectEqual(t, "epoch of the latest offset in ListOffsets", listOffset(c, topic, -1).LeaderEpoch, m.LeaderEpoch)
	})
}

// listOffset looks up a timestamp, or a special value such as -1 (latest), in partition 0. Like a
// client, it retries while the end offset is unknown after a restart.
func listOffset(c *client, topic string, timestamp int64) (p kmsg.ListOffsetsResponseTopicPartition) {
	c.t.Helper()
	part := kmsg.NewListOffsetsRequestTopicPartition()
	part.Timestamp, part.CurrentLeaderEpoch = timestamp, -1
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID = -1
	req.Topics = []kmsg.ListOffsetsRequestTopic{
		{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{part}},
	}
	eventually(c.t, responseTimeout, func() string {
		p = roundTrip[*kmsg.ListOffsetsResponse](c, 8, req).Topics[0].Partitions[0]
		if p.ErrorCode == offsetNotAvailable {
			return "the offset is not available"
		}
		return ""
	})
	return p
}

// offsetForLeaderEpoch returns the end offset of a leader epoch in partition 0.
func offsetForLeaderEpoch(
	c *client, topic string, epoch, current int32,
) kmsg.OffsetForLeaderEpochResponseTopicPartition {
	c.t.Helper()
	part := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
	part.LeaderEpoch, part.CurrentLeaderEpoch = epoch, current
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = -1
	req.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{
		{Topic: topic, Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{part}},
	}
	return roundTrip[*kmsg.OffsetForLeaderEpochResponse](c, 4, req).Topics[0].Partitions[0]
}

// A wrong OffsetForLeaderEpoch response makes consumers report data loss or restart at 0. A
// future epoch yields -1/-1, a past epoch yields itself and its end offset, and an epoch without
// records yields the previous one. The end offset is never below an acknowledged record.
func TestX13OffsetForLeaderEpoch(t *testing.T) {
	b := subject.Start(t, t.TempDir())
	topic := subject.CreateTopic(t, b.Address, 1)
	type epochRange struct {
		epoch int32
		end   int64
	}
	var ranges []epochRange // epochs with records, ascending
	end := int64(0)
	round := 0
	checkAcrossRestarts(t, b, func(c *client, _ bool) {
		now := leaderEpoch(c, topic)
		round++
		if round != 3 { // one epoch stays without records
			end = mustProduce(c, topic, batch{values: []string{"a", "b", "c"}}) + 3
			if n := len(ranges); n > 0 && ranges[n-1].epoch == now {
				ranges = ranges[:n-1]
			}
			ranges = append(ranges, epochRange{now, end})
		}
		current := offsetForLeaderEpoch(c, topic, now, now)
		if current.ErrorCode != 0 || current.LeaderEpoch != now || current.EndOffset != end {
			t.Errorf("current epoch %d: %+v, want end %d", now, current, end)
		}
		for _, e := range ranges {
			got := offsetForLeaderEpoch(c, topic, e.epoch, -1)
			if got.ErrorCode != 0 || got.LeaderEpoch != e.epoch || got.EndOffset != e.end {
				t.Errorf("past epoch %d in epoch %d: epoch %d end %d, want end %d",
					e.epoch, now, got.LeaderEpoch, got.EndOffset, e.end)
			}
		}
		for requested := ranges[0].epoch; requested < now; requested++ { // including epochs without records
			want := ranges[0]
			for _, e := range ranges {
				if e.epoch <= requested {
					want = e
				}
			}
			got := offsetForLeaderEpoch(c, topic, requested, -1)
			if got.LeaderEpoch != want.epoch || got.EndOffset != want.end {
				t.Errorf("epoch %d in epoch %d: epoch %d end %d, want %+v",
					requested, now, got.LeaderEpoch, got.EndOffset, want)
			}
		}
		for what, got := range map[string]kmsg.OffsetForLeaderEpochResponseTopicPartition{
			"future epoch":           offsetForLeaderEpoch(c, topic, now+1, -1),
			"far future epoch":       offsetForLeaderEpoch(c, topic, now+1000, now),
			"epoch before the first": offsetForLeaderEpoch(c, topic, ranges[0].epoch-1, -1),
		} {
			if got.ErrorCode != 0 || got.LeaderEpoch != -1 || got.EndOffset != -1 {
				t.Errorf("%s: error %d, epoch %d end %d, want -1/-1",
					what, got.ErrorCode, got.LeaderEpoch, got.EndOffset)
			}
		}
		expectEqual(t, "error for a current leader epoch that is too high",
			offsetForLeaderEpoch(c, topic, now, now+1).ErrorCode, unknownLeaderEpoch)
		if now > 0 {
			expectEqual(t, "error for a stale current leader epoch",
				offsetForLeaderEpoch(c, topic, now, now-1).ErrorCode, fencedLeaderEpoch)
		}
	})
}

// kafka-go gives up if the first Metadata response for an auto-created topic has a
// non-retriable error. The response may also contain the topic already. If the request disallows
// creation, no topic is created.
func TestX14FirstMetadataOfAnAutoCreatedTopic(t *testing.T) {
	for _, v := range []int16{0, 1, 3, 4, 6, 9, 12, 13} {
		c := dialShared(t)
		name := uniqueName(t)
		req := kmsg.NewPtrMetadataRequest()
		req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
		if v >= 4 {
			first := roundTrip[*kmsg.MetadataResponse](c, v, req).Topics[0]
			expectEqual(t, fmt.Sprintf("error in v%d with auto-creation disallowed", v), first.ErrorCode,
				unknownTopicOrPart)
			req.AllowAutoTopicCreation = true
		}
		eventually(t, responseTimeout, func() string {
			m := roundTrip[*kmsg.MetadataResponse](c, v, req).Topics[0]
			switch m.ErrorCode {
			case 0:
				if len(m.Partitions) == 0 {
					t.Fatalf("v%d: the topic has no partitions", v)
				}
				return ""
			case unknownTopicOrPart, leaderNotAvailable:
				return "the topic does not exist"
			}
			t.Fatalf("v%d: error %d is not retriable", v, m.ErrorCode)
			return ""
		})
		expectEqual(t, "first offset", mustProduce(c, name, batch{values: []string{"at once"}}), 0)
	}
	bad := "no such/name"
	req := kmsg.NewPtrMetadataRequest()
	req.AllowAutoTopicCreation, req.Topics = true, []kmsg.MetadataRequestTopic{{Topic: &bad}}
	expectEqual(t, "error for an invalid topic name",
		roundTrip[*kmsg.MetadataResponse](dialShared(t), 9, req).Topics[0].ErrorCode, invalidTopic)
}

// Once CreateTopics has returned, the topic ID must be known to every request on every
// connection.
func TestX15TopicIDIsKnownOnceCreated(t *testing.T) {
	admin, other := dialShared(t), dialShared(t)
	for i := range 20 {
		create := kmsg.NewPtrCreateTopicsRequest()
		create.TimeoutMillis = 10_000
		create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: uniqueName(t), NumPartitions: 2, ReplicationFactor: 1}}
		created := roundTrip[*kmsg.CreateTopicsResponse](admin, 7, create).Topics[0]
		if created.ErrorCode != 0 {
			t.Fatalf("CreateTopics: error %d", created.ErrorCode)
		}
		send := newProduceRequest("", batch{values: []string{"x"}}.bytes())
		send.Topics[0].TopicID = created.TopicID
		send.Topics[0].Partitions[0].Partition = int32(i % 2)
		read := newFetchRequest("", 0)
		read.Topics[0].TopicID = created.TopicID
		for what, try := range map[string]func() int16{
			"Produce": func() int16 {
				return roundTrip[*kmsg.ProduceResponse](other, 13, send).Topics[0].Partitions[0].ErrorCode
			},
			"Fetch": func() int16 {
				return roundTrip[*kmsg.FetchResponse](other, 16, read).Topics[0].Partitions[0].ErrorCode
			},
		} {
			eventually(t, responseTimeout, func() string {
				switch code := try(); code {
				case 0:
					return ""
				case notLeader: // the ID is known, but the log is still being opened
					return "the partition is not open"
				default:
					t.Fatalf("%s by id: error %d", what, code)
					return ""
				}
			})
		}
		meta := kmsg.NewPtrMetadataRequest()
		meta.Topics = []kmsg.MetadataRequestTopic{{TopicID: created.TopicID}}
		expectEqual(t, "error of Metadata by id",
			roundTrip[*kmsg.MetadataResponse](other, 12, meta).Topics[0].ErrorCode, 0)
	}
}
