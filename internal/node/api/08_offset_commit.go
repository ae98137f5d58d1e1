package api

// OffsetCommit (key 8), versions 0–10
//
// Behaviour: Writes a group's offsets to __consumer_offsets and then responds (G-8, G-9). A client
// that is not a group member may commit offsets for an empty group.
// Version notes: v0 has no member ID, and its offsets are stored with those of later versions
// (Kafka kept them in ZooKeeper). v1 may carry the commit time from which retention counts; a time
// that is in the future or not positive means now. v2 to v4 may carry a retention time. v6 adds
// leader epochs; v7 static members; v9 members of consumer groups (KIP-848, G-27); v10 topic IDs.

import (
	"cmp"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/wire"
)

func (b *Broker) offsetCommit(c *server.Call) server.Pending {
	req, err := wire.DecodeOffsetCommit(c.Version, c.Body, decodeBudget(len(c.Body)))
	if err != nil {
		return server.CloseConnection(err)
	}
	k := &offsetCommitOp{req: req, im: b.Metadata.Image(), commit: commitOf(&req)}
	groupCode := b.authorizeGroup(c, access.Read, req.Group)
	for _, t := range req.Topics {
		topic, code := b.resolveCommitTopic(c, k.im, t.Name, t.ID, c.Version >= 10)
		k.addTopic(topic, t, cmp.Or(groupCode, code))
	}
	if len(k.commit.Offsets) == 0 {
		return server.Now(k.write)
	}
	if c.Version == 0 {
		b.ensureOffsetsTopic(c)
	}
	index, code := b.coordinatorPartition(moldau.OffsetsTopic, req.Group)
	if code != moldau.None {
		k.reject(code)
		return server.Now(k.write)
	}
	k.ready = make(chan struct{})
	cancel := b.Groups.Do(index, coordinator.Command[*group.Groups, group.Record]{Execute: k.decide, Done: k.done, Inline: true})
	select {
	case <-k.ready:
		return server.Now(k.write)
	default:
		return server.Later(k.ready, k.write, cancel)
	}
}

// commitOf converts all fields of the request except its offsets.
func commitOf(req *wire.OffsetCommitRequest) group.Commit {
	commit := group.Commit{Group: req.Group, Member: req.Member, Instance: req.Instance, Generation: req.Generation, Version: req.Version, Retention: -1}
	if req.RetentionMs >= 0 {
		commit.Retention = saturate.Millis(req.RetentionMs)
	}
	return commit
}

// resolveCommitTopic looks up a topic by name or ID and checks that the caller may commit offsets
// for it.
func (b *Broker) resolveCommitTopic(c *server.Call, im *metadata.Image, name string, id moldau.TopicID, byID bool) (*metadata.Topic, moldau.Code) {
	topic := im.Topic(name)
	if byID {
		if topic = im.TopicByID(id); topic == nil {
			return nil, moldau.UnknownTopicID
		}
		name = topic.Name
	}
	switch {
	case !b.allowedTopic(c, access.Read, name):
		return nil, moldau.TopicAuthorizationFailed
	case topic == nil:
		return nil, moldau.UnknownTopicOrPartition
	}
	return topic, moldau.None
}

// offsetCommitOp is the state of one OffsetCommit request.
type offsetCommitOp struct {
	req    wire.OffsetCommitRequest // partitions without an error match commit.Offsets, in order
	im     *metadata.Image
	commit group.Commit
	ready  chan struct{} // closed when the coordinator has responded
}

// addTopic adds one topic's offsets to the commit. If topicCode is an error, all its partitions get
// that error instead.
func (k *offsetCommitOp) addTopic(topic *metadata.Topic, t wire.OffsetCommitTopic, topicCode moldau.Code) {
	k.commit.Offsets = slices.Grow(k.commit.Offsets, len(t.Partitions))
	for i, p := range t.Partitions {
		switch {
		case topicCode != moldau.None:
			t.Partitions[i].Code = topicCode
		case p.Index < 0 || int(p.Index) >= len(topic.Partitions):
			t.Partitions[i].Code = moldau.UnknownTopicOrPartition
		default:
			k.commit.Offsets = append(k.commit.Offsets, group.CommitOffset{
				Partition: moldau.TopicPartition{Topic: topic.Name, Partition: p.Index}, Topic: topic.ID,
				Next: p.Next, Epoch: p.Epoch, Metadata: p.Metadata, Timestamp: p.Timestamp,
			})
		}
	}
}

func (k *offsetCommitOp) decide(g *group.Groups, now time.Time, to rsm.Ticket) group.Output {
	g.OnMetadataUpdate(now, k.im)
	return g.CommitOffsets(now, to, &k.commit)
}

// done stores the coordinator's result.
func (k *offsetCommitOp) done(response any, err error) {
	defer close(k.ready)
	if err != nil {
		k.reject(coordinator.ErrorCode(err))
		return
	}
	codes := response.([]moldau.Code)
	for p := range k.req.Partitions() {
		if p.Code == moldau.None {
			p.Code, codes = codes[0], codes[1:]
		}
	}
}

// reject sets code on every partition that has no error yet.
func (k *offsetCommitOp) reject(code moldau.Code) {
	if code == moldau.UnknownServerError {
		code = moldau.InvalidCommitOffsetSize // here it means that the offsets exceed the batch size limit
	}
	for p := range k.req.Partitions() {
		p.Code = cmp.Or(p.Code, code)
	}
}

func (k *offsetCommitOp) write(r *server.Reply) {
	r.Buf = k.req.AppendResponse(r.Buf, 0)
	for p := range k.req.Partitions() {
		r.Outcome(p.Code)
	}
}
