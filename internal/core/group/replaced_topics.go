package group

import (
	"cmp"
	"encoding/binary"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Most commits name their topics. If a topic is deleted and created again, a member would therefore
// store its position in the old topic for the new one, and the group would skip that many records. Such a
// commit gets UNKNOWN_TOPIC_OR_PARTITION, as it would before the creation (G-9).
//
// The consumer protocol assigns topics by ID, so its members give up the old partitions by themselves.
// A classic member does not notice anything, and a cooperative one even keeps its positions in a
// rebalance. Its next heartbeat or join therefore evicts it, after which every client starts afresh.

// streamsProtocol is the assignor of Moldau's streams library. Its members follow topic IDs by
// themselves, so an eviction would only make them process records again.
const streamsProtocol = "moldau-streams"

// predecessorCheck returns a function that reports whether an offset from a member is its position in
// another topic of the same name.
func (op *groupOp) predecessorCheck(memberID string) func(CommitOffset) bool {
	switch g := op.membership().(type) {
	case *classicGroup:
		if m := g.member(memberID); m != nil {
			return func(o CommitOffset) bool {
				assigned := m.topics[o.Partition.Topic]
				return !assigned.IsZero() && assigned != o.Topic
			}
		}
	case *consumerGroup:
		// The name of a deleted topic is not known, so this covers all partitions that the member
		// does not own.
		if m := g.members[memberID]; m != nil && m.holdsDeletedTopic(op.cluster) {
			return func(o CommitOffset) bool { return m.assigned[o.Topic] == nil && m.revoking[o.Topic] == nil }
		}
	}
	return func(CommitOffset) bool { return false }
}

func (c *consumer) holdsDeletedTopic(im *metadata.Image) bool {
	for _, held := range [...]partitionEpochs{c.assigned, c.revoking} {
		for id := range held { // order does not matter: any will do
			if im.TopicByID(id) == nil {
				return true
			}
		}
	}
	return false
}

// hasReplacedTopic reports whether the name of an assigned topic belongs to another topic now. It also
// notes the IDs that were unknown at the assignment.
func (m *member) hasReplacedTopic(im *metadata.Image) (isReplaced bool) {
	for name, id := range m.topics { // order does not matter: topics are independent
		switch t := im.Topic(name); {
		case t == nil:
		case id.IsZero():
			m.topics[name] = t.ID
		case id != t.ID:
			isReplaced = true
		}
	}
	return isReplaced
}

// eviction lets an evicted client keep its age when it joins again, so that the new topic is still
// newer than it. The client cannot be recognized, so that applies to all that join meanwhile.
type eviction struct {
	joinedMs int64
	until    time.Time
}

func (e eviction) joinTime(now time.Time) int64 {
	if now.Before(e.until) {
		return e.joinedMs
	}
	return now.UnixMilli()
}

// evict removes a member that has a replaced topic.
func (op classicOp) evict(m *member) {
	op.evicted = eviction{
		joinedMs: min(m.joinedMs, op.evicted.joinTime(op.now)),
		until:    op.now.Add(max(m.sessionTimeout, m.rebalanceTimeout)), // it joins with its next poll
	}
	op.recordDeparture(m, CauseTopics, nil /* reason */, op.now)
	op.removeAndRebalance(m)
}

// encodeTopics returns the value of memberTopicsTag for a new assignment. A topic keeps its ID for as long
// as it stays with the member.
func (m *member) encodeTopics(im *metadata.Image, assignment []byte) []byte {
	value := binary.BigEndian.AppendUint64(nil, uint64(m.joinedMs))
	for _, name := range assignedTopics(assignment) {
		var current ident.TopicID
		if t := im.Topic(name); t != nil {
			current = t.ID
		}
		id := cmp.Or(m.topics[name], current)
		value = append(value, id[:]...)
	}
	return value
}

// replayTopics is the reverse of encodeTopics. A member without the field had joined by recordMs.
func (m *member) replayTopics(v *kmsg.GroupMetadataValueMember, recordMs int64) {
	const timeSize, idSize = 8, len(ident.TopicID{})
	names := assignedTopics(v.Assignment)
	value := wire.TaggedField(&v.UnknownTags, memberTopicsTag)
	if len(value) != timeSize+len(names)*idSize {
		value = make([]byte, timeSize+len(names)*idSize)
	}
	m.joinedMs = cmp.Or(int64(binary.BigEndian.Uint64(value)), m.joinedMs, recordMs)
	m.topics = make(map[string]ident.TopicID, len(names))
	for i, name := range names {
		m.topics[name] = ident.TopicID(value[timeSize+i*idSize:])
	}
}

// assignedTopics returns the topics of a consumer's assignment, or none if it cannot be decoded.
func assignedTopics(assignment []byte) (names []string) {
	var a kmsg.ConsumerMemberAssignment
	if a.ReadFrom(assignment) != nil {
		return nil
	}
	for _, t := range a.Topics {
		names = append(names, t.Topic)
	}
	return names
}
