package group

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/schema"
)

// Record is one record of __consumer_offsets that this package knows: *Stored, *Kept or *Committed, or the marker *Ended.
type Record interface {
	// Group is whose record it is.
	Group() string
	rsm.Record // as Kafka writes it (C-2)
}

// GroupMetadataRecord is a generation of a classic group with its members, or without any; a nil Value ends the group.
type GroupMetadataRecord struct {
	ID    string
	Value *kmsg.GroupMetadataValue
}

// ConsumerGroupRecord is something of a group of consumers, or of a member of it or an expression, by the name of these; a nil Value forgets it.
type ConsumerGroupRecord struct {
	ID    string
	Kind  schema.GroupKind
	Name  string
	Value schema.GroupValue
}

// OffsetCommitRecord is an offset that a group has committed; a nil Value forgets it.
type OffsetCommitRecord struct {
	ID        string
	Partition moldau.TopicPartition
	Value     *kmsg.OffsetCommitValue
	// TxnProducer is whose transaction it belongs to, with whose end it comes to count; nil: it counts at once.
	TxnProducer *rsm.Producer
}

// TxnMarker is the end of a transaction of a producer. It has no key and value: it is the log's own.
type TxnMarker struct {
	Producer rsm.Producer
	Commit   bool
}

// Versions of the keys and values, Kafka's. Readers take the older ones too.
const (
	offsetKeyVersion    = 1
	groupKeyVersion     = 2
	offsetValueVersion  = 3
	offsetExpiryVersion = 1 // of a commit that came with a retention time of its own
	groupValueVersion   = 3
)

// StringBytesMax is the longest text that a key, or a value of a classic group, can hold. Longer ones would be cut off without a word, and whoever
// loads the log could not read it.
const StringBytesMax = 1<<15 - 1

// Group implements Record.
func (s *GroupMetadataRecord) Group() string { return s.ID }

// Group implements Record.
func (k *ConsumerGroupRecord) Group() string { return k.ID }

// Group implements Record.
func (c *OffsetCommitRecord) Group() string { return c.ID }

// Group implements Record: it concerns all in which the transaction has offsets.
func (e *TxnMarker) Group() string { return "" }

// AppendKey implements rsm.Record.
func (e *TxnMarker) AppendKey(dst []byte) []byte { return dst }

// AppendValue implements rsm.Record.
func (e *TxnMarker) AppendValue(dst []byte) []byte { return dst }

// InTransaction makes r part of the transaction of by.
func InTransaction(r Record, producer rsm.Producer) Record {
	if c, ok := r.(*OffsetCommitRecord); ok {
		txnRecord := *c
		txnRecord.TxnProducer = &producer
		return &txnRecord
	}
	return r
}

// NewTxnMarker is the end of the transaction of by.
func NewTxnMarker(producer rsm.Producer, commit bool) Record { return &TxnMarker{producer, commit} }

// AppendKey implements rsm.Record.
func (s *GroupMetadataRecord) AppendKey(dst []byte) []byte {
	k := kmsg.GroupMetadataKey{Version: groupKeyVersion, Group: s.ID}
	return k.AppendTo(dst)
}

// AppendValue implements rsm.Record.
func (s *GroupMetadataRecord) AppendValue(dst []byte) []byte {
	if s.Value == nil {
		return dst
	}
	return s.Value.AppendTo(dst)
}

// AppendKey implements rsm.Record.
func (k *ConsumerGroupRecord) AppendKey(dst []byte) []byte {
	return schema.AppendGroupKey(dst, k.Kind, k.ID, k.Name)
}

// AppendValue implements rsm.Record.
func (k *ConsumerGroupRecord) AppendValue(dst []byte) []byte {
	if k.Value == nil {
		return dst
	}
	return schema.AppendGroupValue(dst, k.Value)
}

// AppendKey implements rsm.Record.
func (c *OffsetCommitRecord) AppendKey(dst []byte) []byte {
	k := kmsg.OffsetCommitKey{Version: offsetKeyVersion, Group: c.ID, Topic: c.Partition.Topic, Partition: c.Partition.Partition}
	return k.AppendTo(dst)
}

// AppendValue implements rsm.Record.
func (c *OffsetCommitRecord) AppendValue(dst []byte) []byte {
	if c.Value == nil {
		return dst
	}
	return c.Value.AppendTo(dst)
}

// Decode reads a record of __consumer_offsets; what it keeps is its own. known is false for a key of a kind that this
// package does not know, which is no error: other kinds of groups write some. Of what cannot be read nothing is known either, so that an
// older record of the same counts: who reads again from an older position loses nothing.
func Decode(key, value []byte) (r Record, known bool, err error) {
	if len(key) < 2 {
		return nil, false, fmt.Errorf("a key of %d bytes, which has no version", len(key))
	}
	switch binary.BigEndian.Uint16(key) {
	case 0, offsetKeyVersion:
		r, err = decodeOffsetCommit(key, value)
	case groupKeyVersion:
		r, err = decodeGroupMetadata(key, value)
	default:
		return decodeConsumerGroupRecord(key, value)
	}
	return r, err == nil, err
}

func decodeConsumerGroupRecord(key, value []byte) (Record, bool, error) {
	kind, group, name, known, err := schema.DecodeGroupKey(key)
	if err != nil || !known {
		return nil, false, err
	}
	k := &ConsumerGroupRecord{ID: group, Kind: kind, Name: name}
	if value != nil {
		if k.Value, err = schema.DecodeGroupValue(kind, value); err != nil {
			return nil, false, fmt.Errorf("group %q, %q: %w", group, name, err)
		}
	}
	return k, true, nil
}

func decodeOffsetCommit(key, value []byte) (Record, error) {
	var k kmsg.OffsetCommitKey
	if err := k.ReadFrom(key); err != nil {
		return nil, fmt.Errorf("key of a committed offset: %w", err)
	}
	c := &OffsetCommitRecord{ID: k.Group, Partition: moldau.TopicPartition{Topic: k.Topic, Partition: k.Partition}}
	if value == nil {
		return c, nil
	}
	c.Value = new(kmsg.OffsetCommitValue)
	if err := c.Value.ReadFrom(value); err != nil {
		return nil, fmt.Errorf("offset of group %q for %v: %w", c.ID, c.Partition, err)
	}
	return c, nil
}

func decodeGroupMetadata(key, value []byte) (Record, error) {
	var k kmsg.GroupMetadataKey
	if err := k.ReadFrom(key); err != nil {
		return nil, fmt.Errorf("key of a group: %w", err)
	}
	s := &GroupMetadataRecord{ID: k.Group}
	if value == nil {
		return s, nil
	}
	s.Value = new(kmsg.GroupMetadataValue)
	if err := s.Value.ReadFrom(bytes.Clone(value)); err != nil { // it keeps parts of what it reads
		return nil, fmt.Errorf("group %q: %w", s.ID, err)
	}
	return s, nil
}
