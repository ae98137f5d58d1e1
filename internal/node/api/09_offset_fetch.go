package api

// OffsetFetch (key 9), versions 0–10
//
// Behaviour: Returns the committed offsets of groups. An unknown group, or a partition without a
// committed offset, yields offset -1 and no error.
// Version notes: v0 reads the same offsets as v1 (Kafka read them from ZooKeeper). Since v2 a null
// topic list requests all topics. v7 adds require_stable, which returns UNSTABLE_OFFSET_COMMIT if
// an open transaction may replace the offset (KIP-447); v8 multiple groups; v9 member epochs
// (KIP-848, G-27), which classic groups ignore; v10 topic IDs.
// Differs from Apache: A partition that was added after the group's first commit in its topic has
// the offset 0 until the group commits one, so that no consumer skips its first records. Unless
// offsets.retention.minutes is set, an offset does not expire while its log has it.
// A partition that a request names twice for a group is returned once, and so is a group for which
// it asks twice for all offsets. With require_stable, a coordinator with several replicas first
// confirms that it is still the leader, by writing a tombstone for the empty group ID (docs/internals/coordinators.md).

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

func offsetFetch(h *Handlers, c *server.Call, req *kmsg.OffsetFetchRequest) server.Pending {
	if c.Version < 8 { // convert the single group to the list of later versions
		reqGroup := kmsg.NewOffsetFetchRequestGroup()
		reqGroup.Group = req.Group
		for _, t := range req.Topics {
			gt := kmsg.NewOffsetFetchRequestGroupTopic()
			gt.Topic, gt.Partitions = t.Topic, t.Partitions
			reqGroup.Topics = append(reqGroup.Topics, gt)
		}
		if req.Topics != nil && reqGroup.Topics == nil {
			reqGroup.Topics = []kmsg.OffsetFetchRequestGroupTopic{} // nil would request all topics
		}
		req.Groups = []kmsg.OffsetFetchRequestGroup{reqGroup}
	}
	req.Groups = distinctOffsets(req.Groups)
	im := h.Metadata.Image()
	results := make([]kmsg.OffsetFetchResponseGroup, len(req.Groups))
	caller := *c // copied for authorization after the handler returns
	return startFanOut(len(req.Groups), func(i int, done func()) (cancel func()) {
		f := &offsetFetchOp{
			handlers:      h,
			call:          &caller,
			im:            im,
			req:           &req.Groups[i],
			out:           &results[i],
			version:       c.Version,
			requireStable: c.Version >= 7 && req.RequireStable,
		}
		return f.start(done)
	}).respond(c, func() kmsg.Response { return offsetFetchResponse(req.Version, results) })
}

// distinctOffsets removes the partitions that a request repeats for a group, and repeated requests
// for all offsets of a group.
func distinctOffsets(groups []kmsg.OffsetFetchRequestGroup) []kmsg.OffsetFetchRequestGroup {
	type topic struct {
		name string
		id   ident.TopicID
	}
	// complete holds the groups that have asked for all offsets, and add reports whether one is
	// new. partial holds the partitions that each group has named so far.
	complete := set[string]{}
	partial := map[string]requested[topic, int32]{}
	return filter(groups, func(g *kmsg.OffsetFetchRequestGroup) bool {
		if g.Topics == nil {
			return complete.add(g.Group)
		}
		seen, found := partial[g.Group]
		if !found {
			seen = requested[topic, int32]{}
			partial[g.Group] = seen
		}
		g.Topics = filter(g.Topics, func(t *kmsg.OffsetFetchRequestGroupTopic) bool {
			return !seen.dropRepeats(topic{t.Topic, t.TopicID}, &t.Partitions)
		})
		return !found || len(g.Topics) > 0
	})
}

// offsetFetchResponse builds the response. Before v8 it has top-level fields for a single group.
func offsetFetchResponse(version int16, results []kmsg.OffsetFetchResponseGroup) *kmsg.OffsetFetchResponse {
	resp := kmsg.NewPtrOffsetFetchResponse()
	if version >= 8 {
		resp.Groups = results
		return resp
	}
	result := results[0]
	resp.ErrorCode = result.ErrorCode
	for _, t := range result.Topics {
		rt := kmsg.NewOffsetFetchResponseTopic()
		rt.Topic = t.Topic
		for _, p := range t.Partitions {
			rt.Partitions = append(rt.Partitions, kmsg.OffsetFetchResponseTopicPartition{
				Partition:   p.Partition,
				Offset:      p.Offset,
				LeaderEpoch: p.LeaderEpoch,
				Metadata:    p.Metadata,
				ErrorCode:   p.ErrorCode,
			})
		}
		resp.Topics = append(resp.Topics, rt)
	}
	return resp
}

// offsetFetchOp is the state of an OffsetFetch request for one group.
type offsetFetchOp struct {
	handlers        *Handlers
	call            *server.Call
	im              *metadata.Image
	req             *kmsg.OffsetFetchRequestGroup
	out             *kmsg.OffsetFetchResponseGroup
	version         int16
	requireStable   bool // pending transactional commits give UNSTABLE_OFFSET_COMMIT (KIP-447)
	fetch           group.Fetch
	responseIndexes []responsePosition // where each of fetch.Partitions is in out
}

// responsePosition holds the indexes of a topic in a response, and of a partition in that topic.
type responsePosition struct{ topic, partition int }

func (f *offsetFetchOp) start(done func()) (cancel func()) {
	f.out.Default()
	f.out.Group = f.req.Group
	if code := f.handlers.authorizeGroup(f.call, access.Describe, f.req.Group); code != errcode.None {
		for _, t := range f.req.Topics {
			f.addTopic(t, code)
		}
		f.reject(code)
		done()
		return nil
	}
	if f.version == 0 { // the client has sent no FindCoordinator, which would create the topic
		f.handlers.ensureOffsetsTopic(f.call)
	}
	f.fetch = group.Fetch{
		Group:  f.req.Group,
		All:    f.req.Topics == nil,
		Stable: f.requireStable,
		Member: f.req.MemberID,
		Epoch:  f.req.MemberEpoch,
	}
	// A deposed coordinator could return outdated offsets. It proves its leadership by writing a
	// record.
	f.fetch.ProveLeadership = f.requireStable && f.shouldProveLeadership()
	for _, t := range f.req.Topics {
		f.addTopic(t, errcode.None)
	}
	// MostlyReads lets the command run even while the coordinator's log accepts no records. The
	// ticket identifies the caller that awaits the reply.
	return submitGroupCommand(f.handlers, f.req.Group, coordinator.MostlyReads,
		func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
			return g.FetchOffsets(now, ticket, &f.fetch)
		}, func(r group.FetchResult, code errcode.Code) {
			f.setResult(r, code)
			done()
		})
}

// shouldProveLeadership reports whether another replica may have replaced the group's coordinator.
// It is false while too few replicas are in sync for a write, so that consumers can still start.
func (f *offsetFetchOp) shouldProveLeadership() bool {
	topic := f.im.Topic(ident.OffsetsTopic)
	if topic == nil {
		return false
	}
	p, code := f.handlers.leaderPartition(topic, coordinator.PartitionOf(f.req.Group, len(topic.Partitions)))
	return code == errcode.None && len(p.Leadership().Replicas) > 1 && p.CanAppend()
}

// addTopic adds one topic's partitions to the response and, unless the topic is rejected, to the
// coordinator query. code is the group's error, if any.
func (f *offsetFetchOp) addTopic(t kmsg.OffsetFetchRequestGroupTopic, code errcode.Code) {
	out := kmsg.NewOffsetFetchResponseGroupTopic()
	out.Topic, out.TopicID = t.Topic, t.TopicID
	name := t.Topic
	if f.version >= 10 { // the request has topic IDs instead of names
		if topic := f.im.TopicByID(t.TopicID); topic != nil {
			name = topic.Name
		} else {
			code = errcode.UnknownTopicID
		}
	}
	if code == errcode.None && !f.handlers.authorizeTopic(f.call, access.Describe, name) {
		code = errcode.TopicAuthorizationFailed
	}
	// An illegal name has no offsets. It can be 32 KiB long, and the coordinator would hash it once
	// per partition while other groups wait.
	lookUp := code == errcode.None && ident.CheckTopicName(name) == nil
	for _, index := range t.Partitions {
		if lookUp {
			f.fetch.Partitions = append(f.fetch.Partitions, moldau.TopicPartition{Topic: name, Partition: index})
			at := responsePosition{topic: len(f.out.Topics), partition: len(out.Partitions)}
			f.responseIndexes = append(f.responseIndexes, at)
		}
		out.Partitions = append(out.Partitions, emptyOffsetResult(index, code))
	}
	f.out.Topics = append(f.out.Topics, out)
}

func emptyOffsetResult(index int32, code errcode.Code) kmsg.OffsetFetchResponseGroupTopicPartition {
	p := kmsg.NewOffsetFetchResponseGroupTopicPartition()
	p.Partition = index
	p.Offset = -1
	p.LeaderEpoch = -1
	p.Metadata = new(string)
	p.ErrorCode = int16(code)
	return p
}

// setResult copies the coordinator's result into the response.
func (f *offsetFetchOp) setResult(r group.FetchResult, code errcode.Code) {
	if code == errcode.None {
		code = r.Code
	}
	if code == errcode.CoordinatorNotAvailable {
		code = errcode.NotCoordinator // many Java consumer versions retry only this code
	}
	if code != errcode.None {
		f.reject(code)
		return
	}
	if f.fetch.All {
		f.setAllOffsets(r)
		return
	}
	for i, at := range f.responseIndexes {
		fillOffset(&f.out.Topics[at.topic].Partitions[at.partition], r.Offsets[i], r.Codes[i])
	}
}

func fillOffset(p *kmsg.OffsetFetchResponseGroupTopicPartition, o group.Offset, code errcode.Code) {
	p.ErrorCode = int16(code)
	p.Offset = int64(o.Next) // the committed offset
	p.LeaderEpoch = int32(o.Epoch)
	p.Metadata = new(o.Metadata())
}

// reject sets the group's error code. Versions before 2 have no such field, so every partition gets
// the code.
func (f *offsetFetchOp) reject(code errcode.Code) {
	if f.version >= 2 {
		f.out.ErrorCode = int16(code)
		f.out.Topics = nil
		return
	}
	for i := range f.out.Topics {
		for j := range f.out.Topics[i].Partitions {
			f.out.Topics[i].Partitions[j].ErrorCode = int16(code)
		}
	}
}

// setAllOffsets adds all of the group's visible offsets, grouped by topic. Since v10 deleted topics
// are omitted, because they have no ID.
func (f *offsetFetchOp) setAllOffsets(r group.FetchResult) {
	for i, tp := range r.Partitions {
		topic := f.im.Topic(tp.Topic)
		lacksID := f.version >= 10 && topic == nil
		if !f.handlers.canSeeTopic(f.call, tp.Topic) || lacksID {
			continue
		}
		if n := len(f.out.Topics); n == 0 || f.out.Topics[n-1].Topic != tp.Topic {
			t := kmsg.NewOffsetFetchResponseGroupTopic()
			t.Topic = tp.Topic
			if topic != nil {
				t.TopicID = topic.ID
			}
			f.out.Topics = append(f.out.Topics, t)
		}
		t := &f.out.Topics[len(f.out.Topics)-1]
		p := emptyOffsetResult(tp.Partition, errcode.None)
		fillOffset(&p, r.Offsets[i], r.Codes[i])
		t.Partitions = append(t.Partitions, p)
	}
}
