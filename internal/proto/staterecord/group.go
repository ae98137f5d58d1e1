package staterecord

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// GroupKind is the type of a __consumer_offsets record, which Kafka encodes as the version of its
// key.
type GroupKind int16

// The record types of consumer groups (KIP-848). Classic groups and offsets use other types.
const (
	ConsumerGroupKind     GroupKind = 3  // the group's epoch
	SubscribedTopicsKind  GroupKind = 4  // only in the logs of Kafka before 4.1, which tools may read
	ConsumerMemberKind    GroupKind = 5  // a member's metadata and subscription
	TargetEpochKind       GroupKind = 6  // the epoch of the target assignment
	TargetAssignmentKind  GroupKind = 7  // a member's target assignment
	CurrentAssignmentKind GroupKind = 8  // a member's current assignment
	RegularExpressionKind GroupKind = 16 // the topics that a regex matches
)

const (
	groupValueVersion = 0
	partitionsSizeMin = 16 + 1 + 1 // bytes per topic: ID, array length and tag count
)

// hasName reports whether keys of this kind contain a member ID or a regular expression after the
// group ID.
func (k GroupKind) hasName() bool {
	switch k {
	case ConsumerMemberKind, TargetAssignmentKind, CurrentAssignmentKind, RegularExpressionKind,
		ShareMemberKind, ShareTargetKind, ShareAssignmentKind,
		StreamsMemberKind, StreamsTargetKind, StreamsAssignmentKind:
		return true
	}
	return false
}

// Name returns the name of the type that values of this kind have, such as "ConsumerMember".
func (k GroupKind) Name() string {
	return strings.TrimPrefix(fmt.Sprintf("%T", newGroupValue(k)), "*staterecord.")
}

// GroupValue is the value of a record of a consumer, share or streams group: a pointer to a struct. Its
// fields method both reads and writes it, depending on the codec. There, a tagged field is given by
// its number, whether it is written, and its encoding.
type GroupValue interface {
	// Kind returns the record's type.
	Kind() GroupKind
	fields(c *codec)
}

// newGroupValue returns an empty value, or nil for an unknown kind.
func newGroupValue(kind GroupKind) GroupValue {
	switch kind {
	case ConsumerGroupKind:
		return new(ConsumerGroup)
	case SubscribedTopicsKind:
		return new(SubscribedTopics)
	case ConsumerMemberKind:
		return new(ConsumerMember)
	case TargetEpochKind:
		return new(TargetEpoch)
	case TargetAssignmentKind:
		return new(TargetAssignment)
	case CurrentAssignmentKind:
		return new(CurrentAssignment)
	case RegularExpressionKind:
		return new(RegularExpression)
	}
	if kind.IsStreams() {
		return newStreamsGroupValue(kind)
	}
	return newShareGroupValue(kind)
}

// AppendGroupKey appends a record key to dst. name is the member ID or regular expression, and is
// ignored for kinds that have none.
func AppendGroupKey(dst []byte, kind GroupKind, group, name string) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(kind))
	dst = appendString16(dst, group)
	if kind.hasName() {
		dst = appendString16(dst, name)
	}
	return dst
}

// appendString16 appends a string with an int16 length, as in non-flexible messages. The strings of
// a key come from requests, whose decoding rejects one that is too long for it.
func appendString16(dst []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint16(dst, uint16(len(s))), s...)
}

// DecodeGroupKey decodes a record key. known is false, without an error, if it is not the key of a
// record of a consumer, share or streams group.
func DecodeGroupKey(key []byte) (kind GroupKind, group, name string, known bool, err error) {
	c := codec{buf: key}
	c.int16((*int16)(&kind))
	if c.failed || newGroupValue(kind) == nil {
		return kind, "", "", false, nil
	}
	group = c.readString16()
	if kind.hasName() {
		name = c.readString16()
	}
	if c.failed || len(c.buf) > 0 {
		return kind, "", "", false, fmt.Errorf("%w: key of kind %d (%d bytes) is truncated or has trailing bytes",
			ErrCorrupt, kind, len(key))
	}
	return kind, group, name, true, nil
}

// readString16 reads a string with an int16 length. A negative length, which means null, yields "".
func (c *codec) readString16() string {
	var n int16
	c.int16(&n)
	return string(c.consume(int(max(n, 0))))
}

// AppendGroupValue appends the value of a record.
func AppendGroupValue(dst []byte, v GroupValue) []byte {
	c := codec{buf: binary.BigEndian.AppendUint16(dst, groupValueVersion), writing: true}
	v.fields(&c)
	return c.buf
}

// DecodeGroupValue decodes a record value. kind must be known. It does not retain value. The error
// wraps ErrVersion or ErrCorrupt.
func DecodeGroupValue(kind GroupKind, value []byte) (GroupValue, error) {
	c := codec{buf: value}
	c.int16(&c.version)
	if !c.failed && c.version != groupValueVersion {
		return nil, fmt.Errorf("%w: kind %d version %d, only %d is known",
			ErrVersion, kind, c.version, groupValueVersion)
	}
	v := newGroupValue(kind)
	v.fields(&c)
	if c.failed || len(c.buf) > 0 {
		return nil, fmt.Errorf("%w: value of kind %d (%d bytes) is truncated, "+
			"has trailing bytes or has an invalid length", ErrCorrupt, kind, len(value))
	}
	return v, nil
}

// ConsumerGroup holds the group epoch, which is bumped by every change that requires a new
// assignment.
type ConsumerGroup struct {
	Epoch int32
	// TopicsHash is a hash of the subscribed topics and their partitions (KIP-1101), or 0 if there
	// are none.
	TopicsHash int64
}

// Kind implements GroupValue.
func (*ConsumerGroup) Kind() GroupKind { return ConsumerGroupKind }

func (g *ConsumerGroup) fields(c *codec) {
	int32Field(c, &g.Epoch)
	c.tags(tag{0, g.TopicsHash != 0, func(c *codec) { int64Field(c, &g.TopicsHash) }})
}

// SubscribedTopics is the record that TopicsHash replaced in Kafka 4.1. Its contents are not needed
// and stay undecoded.
type SubscribedTopics struct{ Raw []byte }

// Kind implements GroupValue.
func (*SubscribedTopics) Kind() GroupKind { return SubscribedTopicsKind }

func (s *SubscribedTopics) fields(c *codec) {
	if c.writing {
		c.buf = append(c.buf, s.Raw...)
	} else {
		s.Raw = append([]byte(nil), c.consume(len(c.buf))...)
	}
}

// ConsumerMember holds the metadata and subscription of a consumer group member.
type ConsumerMember struct {
	Instance, Rack       *string
	ClientID, ClientHost string
	Topics               []string // subscribed topic names, sorted
	Expression           *string  // subscribed regular expression
	RebalanceTimeoutMs   int32
	Assignor             *string        // preferred server-side assignor
	Classic              *ClassicMember // nil unless the member uses the classic protocol
	JoinedMs             int64          // in Unix milliseconds, or 0 if unknown; Moldau only
}

// ClassicMember holds the JoinGroup fields of a consumer group member that uses the classic
// protocol.
type ClassicMember struct {
	SessionTimeoutMs int32
	Protocols        []ClassicProtocol
}

// ClassicProtocol is an assignment strategy that a classic member supports, with its metadata.
type ClassicProtocol struct {
	Name     string
	Metadata []byte
}

// Kind implements GroupValue.
func (*ConsumerMember) Kind() GroupKind { return ConsumerMemberKind }

func (m *ConsumerMember) fields(c *codec) {
	c.nullableString(&m.Instance)
	c.nullableString(&m.Rack)
	c.string(&m.ClientID)
	c.string(&m.ClientHost)
	array(c, &m.Topics, 1 /* minBytes */, c.string)
	c.nullableString(&m.Expression)
	int32Field(c, &m.RebalanceTimeoutMs)
	c.nullableString(&m.Assignor)
	c.tags(
		tag{0, true, m.classicFields}, // always written: without it, Kafka assumes a classic member
		tag{moldauTag, m.JoinedMs != 0, func(c *codec) { int64Field(c, &m.JoinedMs) }},
	)
}

func (m *ConsumerMember) classicFields(c *codec) {
	present := m.Classic != nil
	c.bool(&present)
	if !present {
		return
	}
	if !c.writing {
		m.Classic = new(ClassicMember)
	}
	int32Field(c, &m.Classic.SessionTimeoutMs)
	array(c, &m.Classic.Protocols, 3 /* minBytes */, func(p *ClassicProtocol) {
		c.string(&p.Name)
		c.bytes(&p.Metadata)
		c.tags()
	})
	c.tags()
}

// TargetEpoch holds the group epoch for which the target assignment was computed, and when.
type TargetEpoch struct {
	Epoch      int32
	ComputedAt moldau.Timestamp // 0 if unknown
}

// Kind implements GroupValue.
func (*TargetEpoch) Kind() GroupKind { return TargetEpochKind }

func (e *TargetEpoch) fields(c *codec) {
	int32Field(c, &e.Epoch)
	c.tags(tag{0, e.ComputedAt != 0, func(c *codec) { int64Field(c, &e.ComputedAt) }})
}

// TargetAssignment holds the partitions that a member should eventually own.
type TargetAssignment struct{ Topics []TopicPartitions }

// TopicPartitions are partitions of a topic.
type TopicPartitions struct {
	Topic      ident.TopicID
	Partitions []int32
}

// Kind implements GroupValue.
func (*TargetAssignment) Kind() GroupKind { return TargetAssignmentKind }

func (a *TargetAssignment) fields(c *codec) {
	c.topicPartitions(&a.Topics)
	c.tags()
}

func (c *codec) topicPartitions(v *[]TopicPartitions) {
	array(c, v, partitionsSizeMin, func(t *TopicPartitions) {
		c.uuid(&t.Topic)
		array(c, &t.Partitions, 4 /* minBytes */, func(p *int32) { int32Field(c, p) })
		c.tags()
	})
}

// The states of a CurrentAssignment.
const (
	MemberStable   int8 = 0 // has reached the target of its epoch
	MemberRevoking int8 = 1 // must revoke partitions before it advances
	MemberAwaiting int8 = 2 // waits for other members to release partitions
)

// CurrentAssignment holds a member's epoch, reconciliation state and owned partitions.
type CurrentAssignment struct {
	Epoch, Previous int32 // the member's current and previous epoch
	State           int8
	Assigned        []OwnedPartitions
	Revoking        []OwnedPartitions // pending revocation
}

// OwnedPartitions lists a member's partitions of one topic. AssignmentEpochs is parallel to
// Partitions and holds the epoch in which each was assigned (KIP-1251). It is empty in older
// records.
type OwnedPartitions struct {
	Topic            ident.TopicID
	Partitions       []int32
	AssignmentEpochs []int32
}

// Kind implements GroupValue.
func (*CurrentAssignment) Kind() GroupKind { return CurrentAssignmentKind }

func (a *CurrentAssignment) fields(c *codec) {
	int32Field(c, &a.Epoch)
	int32Field(c, &a.Previous)
	c.int8(&a.State)
	for _, list := range []*[]OwnedPartitions{&a.Assigned, &a.Revoking} {
		array(c, list, partitionsSizeMin, func(t *OwnedPartitions) {
			c.uuid(&t.Topic)
			array(c, &t.Partitions, 4 /* minBytes */, func(p *int32) { int32Field(c, p) })
			c.tags(tag{0, len(t.AssignmentEpochs) > 0, func(c *codec) {
				nullableArray(c, &t.AssignmentEpochs, 4 /* minBytes */, func(e *int32) { int32Field(c, e) })
			}})
		})
	}
	c.tags()
}

// RegularExpression holds the topics that match a subscribed regular expression.
type RegularExpression struct {
	Topics         []string         // sorted
	MetadataOffset moldau.Offset    // offset of the metadata image that was matched
	ResolvedAt     moldau.Timestamp // time of the match
}

// Kind implements GroupValue.
func (*RegularExpression) Kind() GroupKind { return RegularExpressionKind }

func (e *RegularExpression) fields(c *codec) {
	array(c, &e.Topics, 1 /* minBytes */, c.string)
	int64Field(c, &e.MetadataOffset)
	int64Field(c, &e.ResolvedAt)
	c.tags()
}
