package wire

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	records "github.com/moldau/moldau/internal/proto/staterecord"
)

// A mirror copies topics from another cluster, the source, until a promotion or a failover makes
// them writable. Its snapshot is a set of offsets at which no transaction is copied only in part. A
// consistent failover truncates the topics to that snapshot, and appends abort markers for the
// transactions that are open there.

// MirrorOp is the kind of a MirrorChange. Repeating a change does no harm.
type MirrorOp string

// The operations, with the fields of MirrorChange that each reads in addition to Mirror.
const (
	// CreateMirror reads SourceClusterID, TopicPatterns and GroupPatterns.
	CreateMirror MirrorOp = "create"
	// AlterMirror sets TopicPatterns and GroupPatterns, and stops or resumes topics accordingly.
	AlterMirror MirrorOp = "alter"
	// DeleteMirror requires that all topics are promoted or deleted.
	DeleteMirror MirrorOp = "delete"
	// RaiseTaskEpoch sets TaskEpoch, which fences the earlier requests of the mirror's task. The
	// task copies configs and groups' offsets, and runs on the leader of the topic
	// __moldau_mirrors. That topic must still have the TopicID and the LeaderEpoch, so that a
	// former leader cannot do this.
	RaiseTaskEpoch MirrorOp = "raise-task-epoch"
	// NoteMoldauSource notes that the source is a Moldau cluster.
	NoteMoldauSource MirrorOp = "moldau-source"
	// AddMirrorTopic creates Topic with SourceTopicID, Partitions and Configs, or adds partitions to it.
	AddMirrorTopic MirrorOp = "add-topic"
	// ReverseMirrorTopic makes a local topic follow its promoted Copy in the source.
	ReverseMirrorTopic MirrorOp = "reverse-topic"
	// SetMirrorState sets State and Failover for all Topics, atomically. A promotion stores their Ends.
	SetMirrorState MirrorOp = "set-state"
	// StopMirrorTopic stops the topic with TopicID for a Reason.
	StopMirrorTopic MirrorOp = "stop-topic"
	// ExpireMirrorTopic applies the retention to the topic with TopicID, if the source has deleted it.
	ExpireMirrorTopic MirrorOp = "expire-topic"
	// StopMirrorPartition stops Partition of the topic with TopicID for a Reason.
	StopMirrorPartition MirrorOp = "stop-partition"
	// SkipMirrorOffsets notes that Partition of the topic with TopicID lacks the offsets Skipped.
	SkipMirrorOffsets MirrorOp = "skip"
	// NoteSourceEpoch notes that Partition of the topic with TopicID gets records from the source's
	// leader epochs up to SourceEpoch.
	NoteSourceEpoch MirrorOp = "source-epoch"
	// StoreMirrorCheckpoints stores those Checkpoints that are later than the ones of their partitions.
	StoreMirrorCheckpoints MirrorOp = "checkpoints"
	// ResumeMirrorTopics clears the stop reasons of Topics. A cause that persists stops them again.
	ResumeMirrorTopics MirrorOp = "resume"
	// CommitMirrorSnapshot stores Snapshot and TopicSnapshots, and the GroupSnapshots that differ
	// from those of the snapshot with the previous number. DeletedTopics are the copies whose
	// originals the source has deleted. Unlike the other operations, it fails if it is repeated.
	CommitMirrorSnapshot MirrorOp = "commit-snapshot"
	// FailOverToSnapshot starts a consistent failover of all topics to the snapshot with SnapshotNumber.
	FailOverToSnapshot MirrorOp = "fail-over-to-snapshot"
	// ReportSnapshotDamage notes the Reason why that failover has not been consistent.
	ReportSnapshotDamage MirrorOp = "report-snapshot-damage"
)

// MirrorChange asks the active controller to change a mirror or its topics.
type MirrorChange struct {
	Op     MirrorOp `json:"op"`
	Mirror string   `json:"mirror"`
	// TaskEpoch is that of the mirror's task, which cannot make a change with an outdated one. It is 0 if
	// the change is not the task's.
	TaskEpoch int64 `json:"taskEpoch,omitempty"`

	SourceClusterID string   `json:"sourceClusterId,omitempty"`
	TopicPatterns   []string `json:"topicPatterns,omitempty"`
	GroupPatterns   []string `json:"groupPatterns,omitempty"`

	Topic         string            `json:"topic,omitempty"`
	SourceTopicID ident.TopicID     `json:"sourceTopicId,omitzero"`
	Partitions    int32             `json:"partitions,omitempty"`
	Configs       map[string]string `json:"configs,omitempty"`
	// SourceReplicas is the replication factor in the source. A new topic gets as many replicas if there are
	// enough brokers, and at least default.replication.factor.
	SourceReplicas int `json:"sourceReplicas,omitempty"`

	Topics   []string            `json:"topics,omitempty"`
	State    records.MirrorState `json:"state,omitempty"`
	Failover bool                `json:"failover,omitempty"`

	Ends map[string][]moldau.Offset `json:"ends,omitempty"` // by topic and partition
	Copy MirrorCopy                 `json:"copy,omitzero"`

	TopicID   ident.TopicID `json:"topicId,omitzero"`
	Partition int32         `json:"partition,omitempty"`
	// LeaderEpoch fences a change of one partition, so that a former leader cannot make it.
	LeaderEpoch ident.LeaderEpoch   `json:"leaderEpoch,omitempty"`
	SourceEpoch ident.LeaderEpoch   `json:"sourceEpoch,omitempty"`
	Reason      string              `json:"reason,omitempty"`
	Skipped     records.OffsetRange `json:"skipped,omitzero"`

	Checkpoints []MirrorCheckpoint `json:"checkpoints,omitempty"`

	SnapshotNumber int64                   `json:"snapshotNumber,omitempty"`
	Snapshot       *records.MirrorSnapshot `json:"snapshot,omitempty"`
	TopicSnapshots []records.TopicSnapshot `json:"topicSnapshots,omitempty"`
	GroupSnapshots []records.GroupSnapshot `json:"groupSnapshots,omitempty"`
	DeletedTopics  []ident.TopicID         `json:"deletedTopics,omitempty"`
}

// MirrorCopy describes a topic that a mirror copies or has copied, for a mirror in the other
// direction. The fields are those of the topic's MirrorTopic record.
type MirrorCopy struct {
	TopicID    ident.TopicID       `json:"topicId"`
	OriginalID ident.TopicID       `json:"originalId"` // the record's SourceTopicID
	State      records.MirrorState `json:"state"`
	ChangedMs  int64               `json:"changedMs"`
	CommonEnds []records.CommonEnd `json:"commonEnds,omitempty"`
	Reversals  int32               `json:"reversals,omitempty"`
}

// MirrorCheckpoint says that at the time AtMs, a copy of a partition that reaches End lacked no
// tombstone or transaction marker of the source. The source keeps later ones for
// delete.retention.ms, so a copy that continues within that time misses none.
type MirrorCheckpoint struct {
	TopicID   ident.TopicID `json:"topicId"`
	Partition int32         `json:"partition"`
	AtMs      int64         `json:"atMs"`
	End       moldau.Offset `json:"end"`
}

// MirrorPartitionStatus is a leader's view of a partition of a mirror.
type MirrorPartitionStatus struct {
	Mirror      string              `json:"mirror"`
	Topic       string              `json:"topic"`
	Partition   int32               `json:"partition"`
	Leader      ident.BrokerID      `json:"leader"`
	LeaderEpoch ident.LeaderEpoch   `json:"leaderEpoch"`
	State       records.MirrorState `json:"state"`

	LogStart      moldau.Offset `json:"logStartOffset"`
	HighWatermark moldau.Offset `json:"highWatermark"`
	LogEnd        moldau.Offset `json:"logEndOffset"`
	// CopiedEnd is LogEnd without the abort markers of a consistent failover.
	CopiedEnd moldau.Offset `json:"copiedEndOffset"`
	// IntactEnd is the end offset of this cluster's leader epoch in which the snapshot was
	// committed. The log reached the snapshot's end in that epoch, so a lower value means that it
	// has lost records since, even if a later leader has copied them again. It is LogEnd if there
	// is no snapshot.
	IntactEnd moldau.Offset `json:"intactEndOffset"`
	// Settled reports that all records of the log are committed, and no transaction is open.
	Settled bool `json:"settled"`

	// SourceEnd is the source's high watermark at LastContact. It is -1, and LastContact is zero, if
	// this broker has had no response for the partition since it became the leader.
	SourceEnd   moldau.Offset `json:"sourceEndOffset"`
	LastContact time.Time     `json:"lastContact,omitzero"`
	// LastGap is when this leader last copied offsets whose records the source had removed.
	LastGap time.Time `json:"lastGap,omitzero"`
	// LagRecords is the number of offsets from HighWatermark to SourceEnd, or 0 if that is unknown.
	LagRecords int64 `json:"lagRecords"`
	// LagSeconds is the time since the source was last known to have nothing beyond LogEnd. It
	// keeps growing while the source is unreachable.
	LagSeconds float64 `json:"lagSeconds"`

	Skipped []records.OffsetRange `json:"skipped,omitempty"` // deleted by the source before they were copied
	Stopped string                `json:"stopped,omitempty"` // why copying has ended until an operator acts
	Problem string                `json:"problem,omitempty"` // why the last attempt failed; it is repeated
}
