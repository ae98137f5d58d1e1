// Package staterecord encodes and decodes the records of Apache Kafka's internal topics, byte for byte
// as Kafka does. It covers the metadata log (records.go) and the consumer group records of
// __consumer_offsets (group.go). The records of tiered storage (remote.go) and of the schema registry
// (registry.go) are Moldau's own.
//
// The value of a metadata record starts with three unsigned varints: the frame version (1), the
// record type and the record version. A flexible message with tagged fields follows.
//
// Each record type lists its fields once, in a fields method. That method runs against a codec that
// either reads or writes, so the encoder and the decoder cannot diverge.
package staterecord

import (
	"encoding/binary"
	"errors"
	"fmt"
)

// Type identifies the type of a metadata record. The numbers are Kafka's and are never reused.
type Type uint16

// The metadata record types that Moldau reads and writes.
const (
	RegisterBrokerType           Type = 0
	UnregisterBrokerType         Type = 1
	TopicType                    Type = 2
	PartitionType                Type = 3
	ConfigType                   Type = 4
	PartitionChangeType          Type = 5
	FenceBrokerType              Type = 7
	UnfenceBrokerType            Type = 8
	RemoveTopicType              Type = 9
	DelegationTokenType          Type = 10
	ScramCredentialType          Type = 11
	FeatureLevelType             Type = 12
	ClientQuotaType              Type = 14
	ProducerIDsType              Type = 15
	BrokerRegistrationChangeType Type = 17
	AccessControlType            Type = 18
	RemoveAccessControlType      Type = 19
	NoOpType                     Type = 20
	RemoveScramCredentialType    Type = 22
	RemoveDelegationTokenType    Type = 26
)

// The record types that only Moldau has. They are numbered far above Kafka's.
const (
	RemoteLogType             Type = 10000 // changes the list of a partition's segments in remote storage
	RemoteTombstoneType       Type = 10001 // a deleted topic may still have objects in remote storage
	RemoveRemoteTombstoneType Type = 10002 // those objects are gone
	AttachRemoteLogsType      Type = 10003 // gives a topic the segments that were found in remote storage
	RegistrySchemaType        Type = 10004 // gives a schema of the schema registry its ID
	RegistryVersionType       Type = 10005 // sets or removes a version of a subject
	RegistrySettingsType      Type = 10006 // the config and mode of a subject, a context or the registry
	RegistryContextType       Type = 10007 // the counter of schema IDs of a context, a namespace of subjects
	MirrorType                Type = 10008 // sets or removes a mirror
	MirrorTopicType           Type = 10009 // the source and state of a mirrored topic
	MirrorPartitionType       Type = 10010 // why a mirrored partition has stopped, and what it has skipped
	MirrorSnapshotType        Type = 10011 // the state of its source to which a mirror can fail over
	TopicSnapshotType         Type = 10012 // the offsets of a topic in that state
	GroupSnapshotType         Type = 10013 // the offsets of a group in that state
)

// Record is one metadata record: a pointer to one of the structs of this package.
type Record interface {
	// Type returns the record's type.
	Type() Type
	// fields reads or writes each field in wire order.
	fields(c *codec)
}

var (
	// ErrVersion means that the frame version, type or version of a record is unknown, usually
	// because newer software wrote it.
	ErrVersion = errors.New("unsupported metadata record")
	// ErrCorrupt means that a record is malformed.
	ErrCorrupt = errors.New("corrupt metadata record")
)

const frameVersion = 1

// recordTypes holds each type's newest version, which is the one written, and its constructor.
var recordTypes = map[Type]struct {
	newest    int16
	newRecord func() Record
}{
	RegisterBrokerType:           {4, func() Record { return new(RegisterBroker) }},
	UnregisterBrokerType:         {0, func() Record { return new(UnregisterBroker) }},
	TopicType:                    {0, func() Record { return new(Topic) }},
	PartitionType:                {2, func() Record { return new(Partition) }},
	ConfigType:                   {0, func() Record { return new(Config) }},
	PartitionChangeType:          {2, func() Record { return NewPartitionChange() }},
	FenceBrokerType:              {0, func() Record { return new(FenceBroker) }},
	UnfenceBrokerType:            {0, func() Record { return new(UnfenceBroker) }},
	RemoveTopicType:              {0, func() Record { return new(RemoveTopic) }},
	ScramCredentialType:          {0, func() Record { return new(ScramCredential) }},
	RemoveScramCredentialType:    {0, func() Record { return new(RemoveScramCredential) }},
	DelegationTokenType:          {0, func() Record { return new(DelegationToken) }},
	RemoveDelegationTokenType:    {0, func() Record { return new(RemoveDelegationToken) }},
	ClientQuotaType:              {0, func() Record { return new(ClientQuota) }},
	FeatureLevelType:             {0, func() Record { return new(FeatureLevel) }},
	ProducerIDsType:              {0, func() Record { return new(ProducerIDs) }},
	BrokerRegistrationChangeType: {3, func() Record { return new(BrokerRegistrationChange) }},
	AccessControlType:            {0, func() Record { return new(AccessControl) }},
	RemoveAccessControlType:      {0, func() Record { return new(RemoveAccessControl) }},
	NoOpType:                     {0, func() Record { return new(NoOp) }},
	RemoteLogType:                {0, func() Record { return new(RemoteLog) }},
	RemoteTombstoneType:          {0, func() Record { return new(RemoteTombstone) }},
	RemoveRemoteTombstoneType:    {0, func() Record { return new(RemoveRemoteTombstone) }},
	AttachRemoteLogsType:         {0, func() Record { return new(AttachRemoteLogs) }},
	RegistrySchemaType:           {0, func() Record { return new(RegistrySchema) }},
	RegistryVersionType:          {0, func() Record { return new(RegistryVersion) }},
	RegistrySettingsType:         {0, func() Record { return new(RegistrySettings) }},
	RegistryContextType:          {0, func() Record { return new(RegistryContext) }},
	MirrorType:                   {0, func() Record { return new(Mirror) }},
	MirrorTopicType:              {0, func() Record { return new(MirrorTopic) }},
	MirrorPartitionType:          {0, func() Record { return new(MirrorPartition) }},
	MirrorSnapshotType:           {0, func() Record { return new(MirrorSnapshot) }},
	TopicSnapshotType:            {0, func() Record { return new(TopicSnapshot) }},
	GroupSnapshotType:            {0, func() Record { return new(GroupSnapshot) }},
}

// Append appends the encoding of r, in the newest version of its type, to dst and returns the
// extended slice.
func Append(dst []byte, r Record) []byte {
	return appendVersion(dst, r, recordTypes[r.Type()].newest)
}

// appendVersion is like Append for a given version. It omits the fields that the version lacks.
func appendVersion(dst []byte, r Record, version int16) []byte {
	dst = binary.AppendUvarint(dst, frameVersion)
	dst = binary.AppendUvarint(dst, uint64(r.Type()))
	dst = binary.AppendUvarint(dst, uint64(version))
	c := codec{buf: dst, version: version, writing: true}
	r.fields(&c)
	return c.buf
}

// Decode decodes the value of a metadata record (KIP-746). It does not retain value. The error
// wraps ErrVersion or ErrCorrupt.
func Decode(value []byte) (Record, error) {
	c := codec{buf: value}
	frame := c.uvarint()
	typ := c.uvarint()
	version := c.uvarint()
	if c.failed {
		return nil, fmt.Errorf("%w: %d bytes are too few for a frame header", ErrCorrupt, len(value))
	}
	if frame != frameVersion {
		return nil, fmt.Errorf("%w: frame version %d, only %d is known", ErrVersion, frame, frameVersion)
	}
	kind, ok := recordTypes[Type(typ)]
	if !ok || typ > 0xffff { // the conversion to Type has dropped the higher bits
		return nil, fmt.Errorf("%w: type %d version %d", ErrVersion, typ, version)
	}
	if version > uint64(kind.newest) {
		return nil, fmt.Errorf("%w: type %d version %d, the newest known is %d", ErrVersion, typ, version, kind.newest)
	}
	r := kind.newRecord()
	if Type(typ) == MirrorSnapshotType && version == 0 && isUnnumberedSnapshot(c) {
		r = new(UnnumberedSnapshot)
	}
	c.version = int16(version)
	r.fields(&c)
	if c.failed {
		return nil, fmt.Errorf("%w: type %d version %d (%d bytes) is truncated or has an invalid length",
			ErrCorrupt, typ, version, len(value))
	}
	if len(c.buf) > 0 {
		return nil, fmt.Errorf("%w: type %d version %d is followed by %d stray bytes",
			ErrCorrupt, typ, version, len(c.buf))
	}
	return r, nil
}
