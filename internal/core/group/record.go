package group

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Record is a record of __consumer_offsets: a *GroupMetadataRecord, *ConsumerGroupRecord,
// *ShareGroupRecord, *StreamsGroupRecord, *OffsetCommitRecord or *TxnMarker.
type Record interface {
	// Group returns the ID of the group that the record belongs to.
	Group() string
	rsm.Record // encodes in Kafka's format (C-2)
}

// GroupMetadataRecord holds one generation of a classic group, with its members and their
// assignments. A nil Value is a tombstone.
type GroupMetadataRecord struct {
	ID    string
	Value *kmsg.GroupMetadataValue
}

// ConsumerGroupRecord holds one part of a consumer group's state, selected by Kind. Name is the
// member ID or regular expression, for kinds that have one. A nil Value is a tombstone.
type ConsumerGroupRecord struct {
	ID    string
	Kind  staterecord.GroupKind
	Name  string
	Value staterecord.GroupValue
}

// ShareGroupRecord holds one part of a share group's state, selected by Kind. Member is the member
// ID, for kinds that have one. A nil Value is a tombstone.
type ShareGroupRecord struct {
	ID     string
	Kind   staterecord.GroupKind
	Member string
	Value  staterecord.GroupValue
}

// StreamsGroupRecord holds one part of a streams group's state, selected by Kind. Member is the
// member ID, for kinds that have one. A nil Value is a tombstone.
type StreamsGroupRecord struct {
	ID     string
	Kind   staterecord.GroupKind
	Member string
	Value  staterecord.GroupValue
}

// OffsetCommitRecord holds a group's committed offset for one partition. A nil Value is a
// tombstone.
type OffsetCommitRecord struct {
	ID        string
	Partition moldau.TopicPartition
	Value     *kmsg.OffsetCommitValue
	// TxnProducer is the producer whose transaction contains the record, or nil if the commit is
	// not transactional.
	TxnProducer *rsm.Producer

	firstCount partitionCount // see Offset; stored in Value's encoding, if that has tagged fields
}

// TxnMarker commits or aborts a producer's transaction. It represents a control batch, and so
// encodes no key or value.
type TxnMarker struct {
	Producer rsm.Producer
	Commit   bool
}

// The versions of Kafka's key and value schemas that are written. Decode also accepts older ones.
const (
	offsetKeyVersion    = 1
	groupKeyVersion     = 2
	offsetValueVersion  = 4 // has the topic ID
	offsetEpochVersion  = 3 // the first with a leader epoch
	offsetExpiryVersion = 1 // for commits that specify a retention time
	groupValueVersion   = 3
	groupTagsVersion    = 4 // for a group of consumers, whose members have a tagged field
)

// These tagged fields of an offset's value are not Apache Kafka's. The first releases skip the last two.
const (
	earlierOffsetTag = 10000 // another such value, for a deleted topic of the same name
	overdueTag       = 10001 // the byte 1, if the offset was kept at the end of its retention
	firstCountTag    = 10002 // Offset.firstCount, as a uint16
)

// memberTopicsTag is a tagged field of a classic member that Apache Kafka does not have. It holds when
// the member joined, as an int64, and the ID of each topic in its assignment.
const memberTopicsTag = 10000

// StringBytesMax is the longest string that fits in a record key or in a classic group's value,
// which use int16 lengths. A longer string would be silently truncated and make the record
// unreadable.
const StringBytesMax = 1<<15 - 1

// Group implements Record.
func (r *GroupMetadataRecord) Group() string { return r.ID }

// Group implements Record.
func (r *ConsumerGroupRecord) Group() string { return r.ID }

// Group implements Record.
func (r *ShareGroupRecord) Group() string { return r.ID }

// Group implements Record.
func (r *StreamsGroupRecord) Group() string { return r.ID }

// Group implements Record.
func (c *OffsetCommitRecord) Group() string { return c.ID }

// Group implements Record. It returns "", because a marker applies to every group in which the
// transaction has offsets.
func (m *TxnMarker) Group() string { return "" }

// AppendKey implements rsm.Record.
func (m *TxnMarker) AppendKey(dst []byte) []byte { return dst }

// AppendValue implements rsm.Record.
func (m *TxnMarker) AppendValue(dst []byte) []byte { return dst }

// InTransaction returns a copy of an offset commit record that belongs to the producer's
// transaction. Other records are returned unchanged.
func InTransaction(r Record, producer rsm.Producer) Record {
	if c, ok := r.(*OffsetCommitRecord); ok {
		txnRecord := *c
		txnRecord.TxnProducer = &producer
		return &txnRecord
	}
	return r
}

// NewTxnMarker returns the record that commits or aborts the producer's transaction.
func NewTxnMarker(producer rsm.Producer, commit bool) Record { return &TxnMarker{producer, commit} }

// AppendKey implements rsm.Record.
func (r *GroupMetadataRecord) AppendKey(dst []byte) []byte {
	k := kmsg.GroupMetadataKey{Version: groupKeyVersion, Group: r.ID}
	return k.AppendTo(dst)
}

// AppendValue implements rsm.Record.
func (r *GroupMetadataRecord) AppendValue(dst []byte) []byte {
	if r.Value == nil {
		return dst
	}
	return r.Value.AppendTo(dst)
}

// AppendKey implements rsm.Record.
func (r *ConsumerGroupRecord) AppendKey(dst []byte) []byte {
	return staterecord.AppendGroupKey(dst, r.Kind, r.ID, r.Name)
}

// AppendValue implements rsm.Record.
func (r *ConsumerGroupRecord) AppendValue(dst []byte) []byte {
	if r.Value == nil {
		return dst
	}
	return staterecord.AppendGroupValue(dst, r.Value)
}

// AppendKey implements rsm.Record.
func (r *ShareGroupRecord) AppendKey(dst []byte) []byte {
	return staterecord.AppendGroupKey(dst, r.Kind, r.ID, r.Member)
}

// AppendValue implements rsm.Record.
func (r *ShareGroupRecord) AppendValue(dst []byte) []byte {
	if r.Value == nil {
		return dst
	}
	return staterecord.AppendGroupValue(dst, r.Value)
}

// AppendKey implements rsm.Record.
func (r *StreamsGroupRecord) AppendKey(dst []byte) []byte {
	return staterecord.AppendGroupKey(dst, r.Kind, r.ID, r.Member)
}

// AppendValue implements rsm.Record.
func (r *StreamsGroupRecord) AppendValue(dst []byte) []byte {
	if r.Value == nil {
		return dst
	}
	return staterecord.AppendGroupValue(dst, r.Value)
}

// AppendKey implements rsm.Record.
func (c *OffsetCommitRecord) AppendKey(dst []byte) []byte {
	k := kmsg.OffsetCommitKey{
		Version:   offsetKeyVersion,
		Group:     c.ID,
		Topic:     c.Partition.Topic,
		Partition: c.Partition.Partition,
	}
	return k.AppendTo(dst)
}

// AppendValue implements rsm.Record.
func (c *OffsetCommitRecord) AppendValue(dst []byte) []byte {
	if c.Value == nil {
		return dst
	}
	start := len(dst)
	return appendFirstCount(c.Value.AppendTo(dst), start, c.firstCount)
}

// Decode decodes a record of __consumer_offsets. It does not retain key or value.
//
// known is false, without an error, for the record types of other kinds of groups. It is also false
// for a corrupt record, so that the previous record with the same key stays in effect: a consumer
// that resumes from an older offset loses no data.
func Decode(key, value []byte) (r Record, known bool, err error) {
	if len(key) < 2 {
		return nil, false, fmt.Errorf("key of %d bytes is too short to hold a version", len(key))
	}
	switch binary.BigEndian.Uint16(key) {
	case 0, offsetKeyVersion: // the two versions have the same fields
		r, err = decodeOffsetCommit(key, value)
	case groupKeyVersion:
		r, err = decodeGroupMetadata(key, value)
	default:
		return decodeHeartbeatGroupRecord(key, value)
	}
	return r, err == nil, err
}

// decodeHeartbeatGroupRecord is Decode for consumer, share and streams groups, whose members join
// by sending heartbeats.
func decodeHeartbeatGroupRecord(key, value []byte) (Record, bool, error) {
	kind, group, name, known, err := staterecord.DecodeGroupKey(key)
	if err != nil || !known {
		return nil, false, err
	}
	var v staterecord.GroupValue
	if value != nil {
		v, err = staterecord.DecodeGroupValue(kind, value)
		if err != nil {
			return nil, false, fmt.Errorf("group %q, %q: %w", group, name, err)
		}
	}
	if kind.IsStreams() {
		return &StreamsGroupRecord{ID: group, Kind: kind, Member: name, Value: v}, true, nil
	}
	if kind.IsShare() {
		return &ShareGroupRecord{ID: group, Kind: kind, Member: name, Value: v}, true, nil
	}
	return &ConsumerGroupRecord{ID: group, Kind: kind, Name: name, Value: v}, true, nil
}

func decodeOffsetCommit(key, value []byte) (Record, error) {
	var k kmsg.OffsetCommitKey
	if err := k.ReadFrom(key); err != nil {
		return nil, fmt.Errorf("decode offset commit key: %w", err)
	}
	c := &OffsetCommitRecord{ID: k.Group, Partition: moldau.TopicPartition{Topic: k.Topic, Partition: k.Partition}}
	if value == nil {
		return c, nil
	}
	c.Value = new(kmsg.OffsetCommitValue)
	value, c.firstCount = cutFirstCount(bytes.Clone(value)) // the decoded tags alias it
	if err := c.Value.ReadFrom(value); err != nil {
		return nil, fmt.Errorf("decode offset of group %q for %v: %w", c.ID, c.Partition, err)
	}
	return c, nil
}

func decodeGroupMetadata(key, value []byte) (Record, error) {
	var k kmsg.GroupMetadataKey
	if err := k.ReadFrom(key); err != nil {
		return nil, fmt.Errorf("decode group metadata key: %w", err)
	}
	r := &GroupMetadataRecord{ID: k.Group}
	if value == nil {
		return r, nil
	}
	r.Value = new(kmsg.GroupMetadataValue)
	if err := r.Value.ReadFrom(bytes.Clone(value)); err != nil { // ReadFrom aliases its input
		return nil, fmt.Errorf("group %q: %w", r.ID, err)
	}
	return r, nil
}
