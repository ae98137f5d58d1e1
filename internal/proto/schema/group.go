package schema

import (
	"encoding/binary"
	"fmt"

	"github.com/moldau/moldau"
)

// GroupKind is the kind of a record of __consumer_offsets: the version of its key, Kafka's number.
type GroupKind int16

// The kinds that consumer groups write (KIP-848). Classic groups and offsets have others.
const (
	ConsumerGroupKind     GroupKind = 3  // the group's epoch
	SubscribedTopicsKind  GroupKind = 4  // written before Kafka 4.1, forgotten since
	ConsumerMemberKind    GroupKind = 5  // what a member says of itself
	TargetEpochKind       GroupKind = 6  // which epoch the target assignment is of
	TargetAssignmentKind  GroupKind = 7  // what a member is to have
	CurrentAssignmentKind GroupKind = 8  // what a member has
	RegularExpressionKind GroupKind = 16 // the topics that an expression matches
)

const (
	groupValueVersion = 0
	partitionsSizeMin = 18 // of the partitions of one topic: an id, a length, the tags
)

// hasName reports whether the keys of the kind name something within the group: a member, or an expression.
func (k GroupKind) hasName() bool {
	return k == ConsumerMemberKind || k == TargetAssignmentKind || k == CurrentAssignmentKind || k == RegularExpressionKind
}

// GroupValue is the value of such a record: a pointer to one of the structs below.
type GroupValue interface {
	// Kind says which record this is.
	Kind() GroupKind
	fields(c *codec)
}

// newGroupValue makes an empty value; nil for a kind that is not known here.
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
	return nil
}

// AppendGroupKey appends the key of a record. name is the member or expression, where the kind has one.
func AppendGroupKey(dst []byte, kind GroupKind, group, name string) []byte {
	dst = binary.BigEndian.AppendUint16(dst, uint16(kind))
	dst = appendString16(dst, group)
	if kind.hasName() {
		dst = appendString16(dst, name)
	}
	return dst
}

// appendString16 appends a string of the messages that are not flexible.
func appendString16(dst []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint16(dst, uint16(len(s))), s...)
}

// DecodeGroupKey reads the key of a record. known is false for kinds that are not of consumer groups, which is no error.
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
		return kind, "", "", false, fmt.Errorf("%w: a key of kind %d that ends early or late, of %d bytes", ErrCorrupt, kind, len(key))
	}
	return kind, group, name, true, nil
}

// readString16 reads what appendString16 writes.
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

// DecodeGroupValue reads the value of a record of a known kind. Nothing of value is retained.
// Errors: ErrVersion for what a newer program wrote, ErrCorrupt for what is no such value.
func DecodeGroupValue(kind GroupKind, value []byte) (GroupValue, error) {
	c := codec{buf: value}
	c.int16(&c.version)
	if !c.failed && c.version != groupValueVersion {
		return nil, fmt.Errorf("%w: kind %d version %d, only %d is known", ErrVersion, kind, c.version, groupValueVersion)
	}
	v := newGroupValue(kind)
	v.fields(&c)
	if c.failed || len(c.buf) > 0 {
		return nil, fmt.Errorf("%w: kind %d of %d bytes ends early or late, or has a bad length", ErrCorrupt, kind, len(value))
	}
	return v, nil
}

// ConsumerGroup is the epoch of a consumer group, which rises with each change that makes a new assignment necessary.
type ConsumerGroup struct {
	Epoch int32
	// TopicsHash stands for the topics that members subscribe to, with their partitions (KIP-1101); 0: there are none.
	TopicsHash int64
}

// Kind implements GroupValue.
func (*ConsumerGroup) Kind() GroupKind { return ConsumerGroupKind }

func (g *ConsumerGroup) fields(c *codec) {
	int32Field(c, &g.Epoch)
	c.tags(tag{0, g.TopicsHash != 0, func(c *codec) { int64Field(c, &g.TopicsHash) }})
}

// SubscribedTopics is what stood in the place of TopicsHash before Kafka 4.1. Nobody needs what it says.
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

// ConsumerMember is what a member of a consumer group says of itself.
type ConsumerMember struct {
	Instance, Rack       *string
	ClientID, ClientHost string
	Topics               []string // that it subscribes to by name, sorted
	Expression           *string  // by which it subscribes to others
	RebalanceTimeoutMs   int32
	Assignor             *string        // that it would like
	Classic              *ClassicMember // of a member that speaks the classic protocol; else nil
}

// ClassicMember is what a member of a consumer group has said in JoinGroup.
type ClassicMember struct {
	SessionTimeoutMs int32
	Protocols        []ClassicProtocol
}

// ClassicProtocol is a way to assign that such a member offers.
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
	array(c, &m.Topics, 1, c.string)
	c.nullableString(&m.Expression)
	int32Field(c, &m.RebalanceTimeoutMs)
	c.nullableString(&m.Assignor)
	c.tags(tag{0, true, m.classicFields}) // Kafka takes a member for a classic one where this is left out
}

func (m *ConsumerMember) classicFields(c *codec) {
	present := m.Classic != nil
	if c.bool(&present); !present {
		return
	}
	if !c.writing {
		m.Classic = new(ClassicMember)
	}
	int32Field(c, &m.Classic.SessionTimeoutMs)
	array(c, &m.Classic.Protocols, 3, func(p *ClassicProtocol) {
		c.string(&p.Name)
		c.bytes(&p.Metadata)
		c.tags()
	})
	c.tags()
}

// TargetEpoch says of which epoch of the group the target assignment is, and when it was made.
type TargetEpoch struct {
	Epoch      int32
	ComputedAt moldau.Timestamp // 0: not known
}

// Kind implements GroupValue.
func (*TargetEpoch) Kind() GroupKind { return TargetEpochKind }

func (e *TargetEpoch) fields(c *codec) {
	int32Field(c, &e.Epoch)
	c.tags(tag{0, e.ComputedAt != 0, func(c *codec) { int64Field(c, &e.ComputedAt) }})
}

// TargetAssignment is what a member is to have in the end.
type TargetAssignment struct{ Topics []TopicPartitions }

// TopicPartitions are partitions of a topic.
type TopicPartitions struct {
	Topic      moldau.TopicID
	Partitions []int32
}

// Kind implements GroupValue.
func (*TargetAssignment) Kind() GroupKind { return TargetAssignmentKind }

func (a *TargetAssignment) fields(c *codec) {
	array(c, &a.Topics, partitionsSizeMin, func(t *TopicPartitions) {
		c.uuid(&t.Topic)
		array(c, &t.Partitions, 4, func(p *int32) { int32Field(c, p) })
		c.tags()
	})
	c.tags()
}

// The states of a CurrentAssignment.
const (
	MemberStable   int8 = 0 // it has all that it is to have in its epoch
	MemberRevoking int8 = 1 // it has to give up partitions first
	MemberAwaiting int8 = 2 // others have to give up partitions for it
)

// CurrentAssignment is what a member has, and in which epoch.
type CurrentAssignment struct {
	Epoch, Previous int32
	State           int8
	Assigned        []OwnedPartitions
	Revoking        []OwnedPartitions // that it has to give up
}

// OwnedPartitions are partitions of a topic, each with the epoch in which the member got it (KIP-1251). Older records have no
// epochs.
type OwnedPartitions struct {
	Topic            moldau.TopicID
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
			array(c, &t.Partitions, 4, func(p *int32) { int32Field(c, p) })
			c.tags(tag{0, len(t.AssignmentEpochs) > 0, func(c *codec) { nullableArray(c, &t.AssignmentEpochs, 4, func(e *int32) { int32Field(c, e) }) }})
		})
	}
	c.tags()
}

// RegularExpression is the topics that an expression of members matches.
type RegularExpression struct {
	Topics []string         // sorted
	AsOf   moldau.Offset    // the metadata that was looked at
	At     moldau.Timestamp // when
}

// Kind implements GroupValue.
func (*RegularExpression) Kind() GroupKind { return RegularExpressionKind }

func (e *RegularExpression) fields(c *codec) {
	array(c, &e.Topics, 1, c.string)
	int64Field(c, &e.AsOf)
	int64Field(c, &e.At)
	c.tags()
}
