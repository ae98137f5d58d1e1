package schema

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// RemoteTag is the private tagged field of the requests and responses that carry a Message.
const RemoteTag = 10000

// Message is a request or response about remote logs. It travels in the RemoteTag of the Kafka
// request that already has the right route and permissions. A server that does not know the tag
// leaves it out of its response. The fields method both reads and writes a message, depending on
// the codec. In it, tag{number, isWritten, encode} is one tagged field. The one with the number
// ownerTag says which cluster owns the objects.
type Message interface{ fields(c *codec) }

// EncodeMessage returns the encoding of m.
func EncodeMessage(m Message) []byte {
	c := codec{writing: true}
	m.fields(&c)
	return c.buf
}

// DecodeMessage decodes value into m, which must be zero. It does not retain value. The error wraps
// ErrCorrupt.
func DecodeMessage(value []byte, m Message) error {
	c := codec{buf: value}
	m.fields(&c)
	if c.failed || len(c.buf) > 0 {
		return fmt.Errorf("%w: %d bytes are not a valid %T", ErrCorrupt, len(value), m)
	}
	return nil
}

// RemoteCommit is the part of an AlterPartition request that changes remote logs.
type RemoteCommit struct {
	Changes []RemoteLogChange
	Cleaned []ident.TopicID // deleted topics that have no objects left
	Owner   *OwnerChange    // what the broker has found out about the objects' owners; may be nil
}

func (r *RemoteCommit) fields(c *codec) {
	changesField(c, &r.Changes)
	c.uuids(&r.Cleaned)
	c.tags(tag{ownerTag, r.Owner != nil, func(c *codec) {
		if r.Owner == nil {
			r.Owner = new(OwnerChange)
		}
		r.Owner.fields(c)
	}})
}

// changesField reads or writes changes. minBytes, the smallest encoding of an element, bounds the
// length that the input may claim. Reindex marks a change that only replaces the index of a
// segment.
func changesField(c *codec, v *[]RemoteLogChange) {
	array(c, v, 35 /* minBytes */, func(r *RemoteLogChange) {
		r.fields(c)
		c.tags(tag{0, r.Reindex, func(c *codec) { c.bool(&r.Reindex) }})
	})
}

// RemoteCommitResponse is the response to a RemoteCommit.
type RemoteCommitResponse struct {
	Results []RemoteCommitResult // one for each change
	// KnowsOwners is false if the controller is of a release that ignores RemoteCommit.Owner.
	KnowsOwners bool
}

// RemoteCommitResult is the outcome of one RemoteLogChange.
type RemoteCommitResult struct {
	Code    errcode.Code
	Version int64 // of a remote log that includes the change; 0 after an error
}

func (rcr *RemoteCommitResponse) fields(c *codec) {
	array(c, &rcr.Results, 10 /* minBytes */, func(r *RemoteCommitResult) {
		c.int16((*int16)(&r.Code))
		int64Field(c, &r.Version)
	})
	c.tags(tag{ownerTag, rcr.KnowsOwners, func(c *codec) { c.bool(&rcr.KnowsOwners) }})
}

// RemoteAttach is the part of a CreateTopics request that gives its only topic the remote logs that
// were found in remote storage. Logs that are too large for one request are staged by several, and
// the last one attaches them atomically.
type RemoteAttach struct {
	TopicID ident.TopicID
	// Replace allows the topic to exist with the same ID. Its remote logs are then replaced, which
	// needs a takeover unless the topic is read-only.
	Replace bool
	Restart bool              // discard the pages that earlier requests have staged
	Pages   []RemoteLogChange // to stage, in offset order within each partition
	// Partitions describes every partition in the last request, and is empty in the others.
	Partitions     []RemoteAttachPartition
	NextProducerID ident.ProducerID // is above all producer IDs in the logs
	// Takeover makes the cluster the owner of the objects, which is the only cluster that may write
	// and delete them. If it is zero, the topic is read-only.
	Takeover Ownership
	DryRun   bool // only validate the request
}

// MalformedAttach starts the error message for a RemoteAttach that cannot be decoded. Clients
// recognize it, and earlier builds send nothing else, so it must not change.
const MalformedAttach = "the request to attach remote logs is malformed"

// RemoteAttachPartition describes a remote log to attach, as of its manifest, the object in remote
// storage that lists its segments.
type RemoteAttachPartition struct {
	LeaderEpoch ident.LeaderEpoch
	Version     int64
	// Segments and End must match the staged log, which shows that no page is missing.
	Segments int32
	End      moldau.Offset
}

func (a *RemoteAttach) fields(c *codec) {
	c.uuid(&a.TopicID)
	c.bool(&a.Replace)
	c.bool(&a.Restart)
	changesField(c, &a.Pages)
	array(c, &a.Partitions, 24 /* minBytes */, func(p *RemoteAttachPartition) {
		int32Field(c, &p.LeaderEpoch)
		int64Field(c, &p.Version)
		int32Field(c, &p.Segments)
		int64Field(c, &p.End)
	})
	int64Field(c, &a.NextProducerID)
	c.tags()
	// A release that knows no read-only topics must reject the request, so these fields are not tagged.
	a.Takeover.fields(c)
	c.bool(&a.DryRun)
}

// RemoteDescribe is the part of a DescribeTopicPartitions request that asks for remote logs.
type RemoteDescribe struct {
	Topic        string // empty: all topics that have tiered storage or a remote log
	WithSegments bool
	From         RemoteCursor
}

// RemoteCursor is a position in the list of all remote segments. The zero value is its start.
type RemoteCursor struct {
	Topic     string
	Partition int32
	Segment   int32 // an index into the version of the remote log that the last response described
}

func (r *RemoteCursor) fields(c *codec) {
	c.string(&r.Topic)
	int32Field(c, &r.Partition)
	int32Field(c, &r.Segment)
}

func (d *RemoteDescribe) fields(c *codec) {
	c.string(&d.Topic)
	c.bool(&d.WithSegments)
	d.From.fields(c)
	c.tags()
}

// RemoteDescribeResponse is the response to a RemoteDescribe.
type RemoteDescribeResponse struct {
	Code errcode.Code
	Logs []RemoteLogDescription
	Next RemoteCursor // zero in the last response
}

// RemoteLogDescription describes the remote log of one partition.
type RemoteLogDescription struct {
	// Page has the partition's current leader epoch, and the requested segments that fit.
	Page     RemoteLogChange
	Name     string // of the topic
	Tiered   bool   // the topic has remote.storage.enable=true
	Version  int64
	End      moldau.Offset
	Segments int32
	Bytes    int64
	// The highest timestamps in the first and the last segment; -1 if there are none.
	FirstTimestamp, LastTimestamp moldau.Timestamp
	// A cluster shows that it is running by writing heartbeats to remote storage under a random
	// owner ID. A claim is an object there that names the owner of a topic.
	ReadOnly bool       // the cluster does not own the objects
	Owner    ident.UUID // of the cluster's heartbeats; zero before the first
	// Original is the owner ID of the cluster from whose backup or cloned disks this one was
	// started. That cluster is presumed to own a topic that has no claim. It is set only with
	// ReadOnly.
	Original ident.UUID
}

func (r *RemoteDescribeResponse) fields(c *codec) {
	c.int16((*int16)(&r.Code))
	array(c, &r.Logs, 81 /* minBytes */, func(d *RemoteLogDescription) {
		d.Page.fields(c)
		c.string(&d.Name)
		c.bool(&d.Tiered)
		int64Field(c, &d.Version)
		int64Field(c, &d.End)
		int32Field(c, &d.Segments)
		int64Field(c, &d.Bytes)
		int64Field(c, &d.FirstTimestamp)
		int64Field(c, &d.LastTimestamp)
		c.tags(tag{ownerTag, d.ReadOnly || !d.Owner.IsZero(), func(c *codec) {
			c.bool(&d.ReadOnly)
			c.uuid(&d.Owner)
			c.uuid(&d.Original)
		}})
	})
	r.Next.fields(c)
	c.tags()
}
