package api

// DescribeShareGroupOffsets (key 90), versions 0–1
//
// Behaviour: Returns the start offsets of share groups, for the named partitions or for all that a
// group uses and the caller may describe (G-58). The start offset is -1 for a partition that the
// group does not use, or in which it has yet to fetch.
// Version notes: v1 adds the lag: the number of offsets below the high watermark that are neither
// accepted nor archived (KIP-1226), or -1 if unknown.
// Differs from Apache: The lag is never negative, and never exceeds the number of offsets that the
// log still has. It is -1, without an error, while the partition's leader cannot be reached.
// Partitions that were added to a topic while the group had no member are listed. Only the group's
// coordinator answers. A group or partition that a request repeats is described once.
// Tagged field 10094 of a group adds its delivery state, for the promotion of a mirror.

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

type (
	shareOffsetsGroup     = kmsg.DescribeShareGroupOffsetsResponseGroup
	shareOffsetsTopic     = kmsg.DescribeShareGroupOffsetsResponseGroupTopic
	shareOffsetsPartition = kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition
)

func describeShareGroupOffsets(h *Handlers, c *server.Call, req *kmsg.DescribeShareGroupOffsetsRequest) server.Pending {
	seen := set[string]{}
	groups := filter(req.Groups, func(g *kmsg.DescribeShareGroupOffsetsRequestGroup) bool {
		return seen.add(g.GroupID) // false for a repeated group
	})
	resp := kmsg.NewPtrDescribeShareGroupOffsetsResponse()
	resp.Groups = make([]shareOffsetsGroup, len(groups))
	used := make([][]group.SharePartition, len(groups)) // the partitions of each group, from its coordinator
	pending := startFanOut(len(groups), func(i int, done func()) (cancel func()) {
		out := &resp.Groups[i]
		out.GroupID = groups[i].GroupID
		o := h.admitShareGroup(c, access.Describe, out.GroupID)
		if o.Code != errcode.None && o.Code != errcode.InvalidGroupID { // as in Kafka, an empty ID has no offsets
			writeOutcome(o, &out.ErrorCode, &out.ErrorMessage)
			done()
			return nil
		}
		// MostlyReads lets the command run even while the coordinator's log accepts no records. The
		// ticket identifies the caller that awaits the reply.
		return submitGroupCommand(h, out.GroupID, coordinator.MostlyReads,
			func(g *group.Groups, _ time.Time, ticket rsm.Ticket) group.Output {
				return g.SharePartitions(ticket, groups[i].GroupID)
			}, func(list []group.SharePartition, code errcode.Code) {
				used[i] = list
				out.ErrorCode = int16(code)
				done()
			})
	})
	d := &shareOffsetsDescription{handlers: h, caller: *c, wantsState: map[string]bool{}}
	for _, g := range groups {
		d.wantsState[g.GroupID] = wire.TaggedField(&g.UnknownTags, wire.QueueStateTag) != nil
	}
	return respondAfter(c, func(closed <-chan struct{}) kmsg.Response {
		if !pending.wait(closed) {
			return kmsg.NewPtrDescribeShareGroupOffsetsResponse()
		}
		for i, g := range groups {
			out := &resp.Groups[i]
			switch {
			case out.ErrorCode != 0:
			case g.Topics == nil: // asks for all partitions
				out.Topics = d.describeTopics(g.GroupID, d.visibleTopics(used[i]), used[i])
			default:
				out.Topics = d.describeTopics(g.GroupID, g.Topics, used[i])
			}
		}
		ctx := server.ContextUntil(closed)
		d.readSummaries(ctx)
		if d.caller.Version >= 1 { // v1 adds the lag
			d.computeLags(ctx)
		}
		return resp
	})
}

// shareOffsetsDescription fills in the response to one request.
type shareOffsetsDescription struct {
	handlers   *Handlers
	caller     server.Call
	wantsState map[string]bool // by group
	entries    []shareOffsetsEntry
}

// shareOffsetsEntry is a partition of the response that its group uses.
type shareOffsetsEntry struct {
	group.SharePartition
	groupID       string
	completeCount int32 // finished offsets from out.StartOffset on; -1 if unknown
	out           *shareOffsetsPartition
}

// visibleTopics returns a request for the partitions in used that the caller may describe.
func (d *shareOffsetsDescription) visibleTopics(
	used []group.SharePartition,
) (topics []kmsg.DescribeShareGroupOffsetsRequestGroupTopic) {
	for _, p := range used {
		if len(topics) == 0 || topics[len(topics)-1].Topic != p.Topic {
			topics = append(topics, kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: p.Topic})
		}
		last := &topics[len(topics)-1]
		last.Partitions = append(last.Partitions, p.Partition)
	}
	return filter(topics, func(t *kmsg.DescribeShareGroupOffsetsRequestGroupTopic) bool {
		return d.handlers.canSeeTopic(&d.caller, t.Topic)
	})
}

// describeTopics returns the topics of one group's response, and adds their entries to d.
func (d *shareOffsetsDescription) describeTopics(
	groupID string, topics []kmsg.DescribeShareGroupOffsetsRequestGroupTopic, used []group.SharePartition,
) (described []shareOffsetsTopic) {
	byName := make(map[moldau.TopicPartition]group.SharePartition, len(used))
	for _, p := range used {
		byName[p.TopicPartition] = p
	}
	named := requested[string, int32]{}
	for _, t := range topics {
		// This removes the partitions that were named before, and skips an entry that adds nothing.
		if named.dropRepeats(t.Topic, &t.Partitions) {
			continue
		}
		out := shareOffsetsTopic{Topic: t.Topic, Partitions: make([]shareOffsetsPartition, len(t.Partitions))}
		authorized := d.handlers.authorizeTopic(&d.caller, access.Describe, t.Topic)
		if topic := d.handlers.image().Topic(t.Topic); authorized && topic != nil {
			out.TopicID = topic.ID
		}
		for i, index := range t.Partitions {
			partition := &out.Partitions[i]
			*partition = shareOffsetsPartition{Partition: index, StartOffset: -1, Lag: -1}
			p, isUsed := byName[moldau.TopicPartition{Topic: t.Topic, Partition: index}]
			switch {
			case !authorized:
				partition.ErrorCode = int16(errcode.TopicAuthorizationFailed)
			case isUsed:
				partition.StartOffset = int64(p.Start)
				d.entries = append(d.entries, shareOffsetsEntry{SharePartition: p, groupID: groupID, out: partition})
			}
		}
		described = append(described, out)
	}
	return described
}

// shareSummariesTimeout leaves time for the lags before a client commonly gives up, after ten
// seconds.
const shareSummariesTimeout = 5 * time.Second

// readSummaries gets the progress of the initialized partitions from their share coordinators.
func (d *shareOffsetsDescription) readSummaries(ctx context.Context) {
	ctx, cancel := env.WithTimeout(ctx, d.handlers.Env.Clock, shareSummariesTimeout)
	defer cancel()
	var requests []staterecord.ShareRequest
	var entries []*shareOffsetsEntry // parallel to requests
	for i := range d.entries {
		e := &d.entries[i]
		// A partition whose state is not initialized yet keeps the start offset from the group
		// coordinator.
		if e.Initialized {
			key := staterecord.ShareKey{Group: e.groupID, Topic: e.TopicID, Partition: e.Partition}
			request := staterecord.ShareRequest{Op: staterecord.SummarizeShare, Key: key}
			if d.wantsState[e.groupID] {
				request.Op = staterecord.InspectShare
			}
			requests = append(requests, request)
			entries = append(entries, e)
		}
	}
	for i, r := range d.handlers.ShareState.DoAll(ctx, requests) {
		e := entries[i]
		if r.Code != errcode.None {
			e.out.StartOffset = -1
			writeOutcome(group.Outcome{Code: r.Code, Message: r.Message}, &e.out.ErrorCode, &e.out.ErrorMessage)
			continue
		}
		e.out.StartOffset = int64(r.State.Start)
		e.out.LeaderEpoch = int32(max(r.LeaderEpoch, 0)) // it is -1 until a leader has read the state
		e.completeCount = r.State.CompleteCount
		if d.wantsState[e.groupID] {
			e.out.UnknownTags.Set(wire.QueueStateTag, staterecord.EncodeMessage(&r.State))
		}
	}
}

// computeLags must follow readSummaries: with an earlier high watermark the lag would be too low.
func (d *shareOffsetsDescription) computeLags(ctx context.Context) {
	entries := filter(d.entries, func(e *shareOffsetsEntry) bool {
		return e.out.StartOffset >= 0 && e.completeCount >= 0
	})
	partitions := make([]moldau.TopicPartition, len(entries))
	for i, e := range entries {
		partitions[i] = e.TopicPartition
	}
	// Each range has the log start offset and the high watermark, from the partition's leader.
	ranges := d.handlers.logRanges(ctx, distinct(partitions))
	for _, e := range entries {
		if r, ok := ranges[e.TopicPartition]; ok {
			unfinished := r.end - e.out.StartOffset - int64(e.completeCount)
			// Retention may have deleted unfinished offsets, and a new leader's high watermark may lag.
			e.out.Lag = max(min(unfinished, r.end-r.start), 0)
		}
	}
}
