package api

// OffsetCommit (key 8), versions 0–10
//
// Behaviour: a group's positions are written to __consumer_offsets before the answer (G-8, G-9). A client without a group
// membership may commit for a group that nobody is in.
// Version notes: v0 names no member, and its offsets are stored with those of later versions (Kafka
// kept them in ZooKeeper); v1 may bring the commit time from which retention counts, and a time
// that is in the future or not positive means now;
// v2 to v4 may bring a retention time of their own; v6 leader epochs; v7 static members; v9 members of groups of
// consumers (KIP-848, G-27); v10 topic ids.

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

// commitOf is what a request says beside its offsets.
func commitOf(req *wire.OffsetCommitRequest) group.Commit {
	commit := group.Commit{Group: req.Group, Member: req.Member, Instance: req.Instance, Generation: req.Generation, Version: req.Version, Retention: -1}
	if req.RetentionMs >= 0 {
		commit.Retention = saturate.Millis(req.RetentionMs)
	}
	return commit
}

// resolveCommitTopic finds a topic of the request, or why the caller commits nothing in it.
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

// offsetCommitOp is an OffsetCommit on its way: what the coordinator is asked, and where its answers go.
type offsetCommitOp struct {
	req    wire.OffsetCommitRequest // its partitions without a code are those of commit, in the same order
	im     *metadata.Image
	commit group.Commit
	ready  chan struct{} // closed when the coordinator has answered
}

// addTopic takes in the positions of one topic. refusal, if there is one, is the answer to all of them.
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

// done takes the answer of the coordinator.
func (k *offsetCommitOp) done(response any, err error) {
	defer close(k.ready)
	if err != nil {
		k.reject(coordinatorCode(err))
		return
	}
	codes := response.([]moldau.Code)
	for p := range k.req.Partitions() {
		if p.Code == moldau.None {
			p.Code, codes = codes[0], codes[1:]
		}
	}
}

// reject answers with code where there is no answer yet.
func (k *offsetCommitOp) reject(code moldau.Code) {
	if code == moldau.UnknownServerError {
		code = moldau.InvalidCommitOffsetSize // that is what it means here: more than a batch can hold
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
