package staterecord

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
)

// RemoteSegment describes one object of a partition's remote log. It has no pointers, so the
// garbage collector does not scan the millions of them that the metadata image can hold. Unlike
// Kafka, Moldau keeps the segments of tiered storage in the metadata log, with the records of this
// file.
type RemoteSegment struct {
	// The data begins with the batch that contains Base, and End is exclusive. Compaction before a
	// change of the cleanup policy may have left holes, also at the end.
	Base, End    moldau.Offset
	FirstOpen    moldau.Offset // first offset of the oldest transaction that is open at End; End if none
	MaxTimestamp moldau.Timestamp
	Modified     moldau.Timestamp  // retention counts from it, or from a later MaxTimestamp
	Nonce        uint64            // random; makes the object's key unique
	Epoch        ident.LeaderEpoch // of the leader that uploaded the object
	// The object consists of Bytes of batches and IndexBytes of index, whose CRC-32C is IndexCRC.
	Bytes, IndexBytes, IndexCRC uint32
	// SavedBytes is by how much compression has shrunk the batches in the object.
	SavedBytes uint32 `json:",omitempty"`
}

// IsCompressed reports whether the object has compressed chunks.
func (s RemoteSegment) IsCompressed() bool { return s.SavedBytes > 0 }

// StoredBytes returns the size of the object without its index.
func (s RemoteSegment) StoredBytes() int64 { return int64(s.Bytes) - int64(s.SavedBytes) }

// ObjectBytes returns the size of the object.
func (s RemoteSegment) ObjectBytes() int64 { return s.StoredBytes() + int64(s.IndexBytes) }

// SameObject reports whether s and other, which belong to one partition, have the same key.
func (s RemoteSegment) SameObject(other RemoteSegment) bool {
	return s.Base == other.Base && s.End == other.End && s.Epoch == other.Epoch && s.Nonce == other.Nonce
}

// SameBatches reports whether s and other differ at most in their indexes and their compression.
func (s RemoteSegment) SameBatches(other RemoteSegment) bool {
	other.IndexBytes = s.IndexBytes
	other.IndexCRC = s.IndexCRC
	other.SavedBytes = s.SavedBytes
	return s == other
}

// EpochStart is the first offset of a leader epoch (KIP-101).
type EpochStart struct {
	Epoch ident.LeaderEpoch
	Start moldau.Offset
}

// RemoteLogChange is a change that a partition's leader makes to the remote log. The segments are
// appended first, and then the log start offset is raised.
type RemoteLogChange struct {
	Topic       ident.TopicID
	Partition   int32
	LeaderEpoch ident.LeaderEpoch
	Start       moldau.Offset // ignored unless it is above the current log start offset
	Append      []RemoteSegment
	// Epochs are the leader epochs of the appended records, in ascending order. They may also cover
	// other offsets, which are ignored.
	Epochs []EpochStart
	// Reindex means that Append has one committed segment, whose object gets another index. Only
	// the leader's request to the controller (RemoteCommit) carries it, and no record does.
	Reindex bool
	// Expiries replace those of the log if there are any, or if Start raises its log start offset. A trim
	// has none, so that all objects below it are deleted at once.
	Expiries []RemoteExpiry
}

// RemoteExpiry records that retention has dropped the offsets from From up to the next RemoteExpiry, or
// up to the log start offset. Their objects are kept for moldau.undelete.retention.ms.
type RemoteExpiry struct {
	From moldau.Offset
	AtMs int64 // when the last of them was dropped, in Unix milliseconds
}

// fields reads or writes the fields in wire order, depending on c.
func (r *RemoteLogChange) fields(c *codec) {
	c.uuid(&r.Topic)
	int32Field(c, &r.Partition)
	int32Field(c, &r.LeaderEpoch)
	int64Field(c, &r.Start)
	array(c, &r.Append, 65 /* minBytes */, func(s *RemoteSegment) {
		int64Field(c, &s.Base)
		int64Field(c, &s.End)
		int64Field(c, &s.FirstOpen)
		int64Field(c, &s.MaxTimestamp)
		int64Field(c, &s.Modified)
		int64Field(c, &s.Nonce)
		int32Field(c, &s.Epoch)
		int32Field(c, &s.Bytes)
		int32Field(c, &s.IndexBytes)
		int32Field(c, &s.IndexCRC)
		c.tags(tag{0, s.IsCompressed(), func(c *codec) { int32Field(c, &s.SavedBytes) }})
	})
	array(c, &r.Epochs, 12 /* minBytes */, func(e *EpochStart) {
		int32Field(c, &e.Epoch)
		int64Field(c, &e.Start)
	})
}

// RemoteLog changes the remote log of a partition, and creates it if there is none.
type RemoteLog struct {
	RemoteLogChange
	Version int64 // of the remote log after the change
	Clear   bool  // drop all segments before the change, and keep the log start offset
	Staged  bool  // change the staged remote log, which a restore builds up before its topic need exist
}

// Type is RemoteLogType.
func (*RemoteLog) Type() Type { return RemoteLogType }

func (r *RemoteLog) fields(c *codec) {
	r.RemoteLogChange.fields(c)
	int64Field(c, &r.Version)
	c.bool(&r.Clear)
	c.bool(&r.Staged)
	c.tags(tag{0, len(r.Expiries) > 0, func(c *codec) {
		array(c, &r.Expiries, 16 /* minBytes */, func(e *RemoteExpiry) {
			int64Field(c, &e.From)
			int64Field(c, &e.AtMs)
		})
	}})
}

// AttachRemoteLogs completes a restore from remote storage. It replaces the remote logs of some
// partitions with the staged ones, and raises their leader epochs. It discards all other staged
// remote logs of the topic.
type AttachRemoteLogs struct {
	TopicID    ident.TopicID
	Partitions []AttachedPartition
}

// AttachedPartition is the state of a partition after AttachRemoteLogs.
type AttachedPartition struct {
	Partition      int32
	MinLeaderEpoch ident.LeaderEpoch
	Version        int64 // of the remote log
}

// Type is AttachRemoteLogsType.
func (*AttachRemoteLogs) Type() Type { return AttachRemoteLogsType }

func (r *AttachRemoteLogs) fields(c *codec) {
	c.uuid(&r.TopicID)
	array(c, &r.Partitions, 16 /* minBytes */, func(p *AttachedPartition) {
		int32Field(c, &p.Partition)
		int32Field(c, &p.MinLeaderEpoch)
		int64Field(c, &p.Version)
	})
	c.tags()
}

// RemoteTombstone records that a deleted topic may still have objects in remote storage. They are
// deleted once the topic can no longer be restored.
type RemoteTombstone struct {
	TopicID  ident.TopicID
	Name     string
	Versions []int64 // the last version of each partition's remote log, by partition
}

// Type is RemoteTombstoneType.
func (*RemoteTombstone) Type() Type { return RemoteTombstoneType }

func (r *RemoteTombstone) fields(c *codec) {
	c.uuid(&r.TopicID)
	c.string(&r.Name)
	array(c, &r.Versions, 8 /* minBytes */, func(v *int64) { int64Field(c, v) })
	c.tags()
}

// RemoveRemoteTombstone records that the objects of a deleted topic are gone.
type RemoveRemoteTombstone struct {
	TopicID ident.TopicID
}

// Type is RemoveRemoteTombstoneType.
func (*RemoveRemoteTombstone) Type() Type { return RemoveRemoteTombstoneType }

func (r *RemoveRemoteTombstone) fields(c *codec) {
	c.uuid(&r.TopicID)
	c.tags()
}
