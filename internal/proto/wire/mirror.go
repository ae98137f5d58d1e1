package wire

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	records "github.com/moldau/moldau/internal/proto/schema"
)

// A mirror copies topics from another cluster, the source, until a promotion or a failover makes
// them writable. Its snapshot is a set of offsets at which no transaction is copied only in part. A
// consistent failover truncates the topics to that snapshot, and appends abort markers for the
// transactions that are open there.

const (
	// MirrorChangeTag is the tagged field of UpdateFeatures that holds a MirrorChange, and in the
	// response a MirrorResult, as JSON. That request reaches the active controller from any node, and
	// needs ALTER on the cluster.
	MirrorChangeTag = 10090
	// MirrorStatusTag is the tagged field of DescribeLogDirs that holds the name of a mirror, or nothing
	// for all. In the response it holds a JSON array with the MirrorPartitionStatus of each partition
	// that the broker leads.
	MirrorStatusTag = 10311
)

// MirrorOp is the kind of a MirrorChange. Repeating a change does no harm.
type MirrorOp string

// The operations, with the fields of MirrorChange that each reads in addition to Mirror.
const (
	// CreateMirror reads SourceClusterID, TopicPatterns and GroupPatterns.
	CreateMirror MirrorOp = "create"
	// DeleteMirror requires that all topics are promoted or deleted.
	DeleteMirror MirrorOp = "delete"
	// RaiseTaskEpoch sets TaskEpoch, which fences the earlier requests of the mirror's task. The
	// task copies configs and groups' offsets, and runs on the leader of the topic
	// __moldau_mirrors. That topic must still have the TopicID and the LeaderEpoch, so that a
	// former leader cannot do this.
	RaiseTaskEpoch MirrorOp = "raise-task-epoch"
	// AddMirrorTopic creates Topic with SourceTopicID, Partitions and Configs, or adds partitions to it.
	AddMirrorTopic MirrorOp = "add-topic"
	// SetMirrorState sets State and Failover for all Topics, atomically.
	SetMirrorState MirrorOp = "set-state"
	// StopMirrorTopic stops the topic with TopicID for a Reason.
	StopMirrorTopic MirrorOp = "stop-topic"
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
	// CommitMirrorSnapshot stores Snapshot and TopicSnapshots. SnapshotMs identifies the snapshot
	// that they replace, and is 0 if there is none. DeletedTopics are the copies whose originals
	// the source has deleted. Unlike the other operations, it fails if it is repeated.
	CommitMirrorSnapshot MirrorOp = "commit-snapshot"
	// FailOverToSnapshot starts a consistent failover of all topics to the snapshot from SnapshotMs.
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

	TopicID   ident.TopicID `json:"topicId,omitzero"`
	Partition int32         `json:"partition,omitempty"`
	// LeaderEpoch fences a change of one partition, so that a former leader cannot make it.
	LeaderEpoch ident.LeaderEpoch   `json:"leaderEpoch,omitempty"`
	SourceEpoch ident.LeaderEpoch   `json:"sourceEpoch,omitempty"`
	Reason      string              `json:"reason,omitempty"`
	Skipped     records.OffsetRange `json:"skipped,omitzero"`

	Checkpoints []MirrorCheckpoint `json:"checkpoints,omitempty"`

	SnapshotMs     int64                   `json:"snapshotMs,omitempty"` // identifies a snapshot by its TakenMs
	Snapshot       *records.MirrorSnapshot `json:"snapshot,omitempty"`
	TopicSnapshots []records.TopicSnapshot `json:"topicSnapshots,omitempty"`
	DeletedTopics  []ident.TopicID         `json:"deletedTopics,omitempty"`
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

// MirrorResult is the outcome of a MirrorChange.
type MirrorResult struct {
	Code    errcode.Code `json:"code,omitempty"`
	Message string       `json:"message,omitempty"`
}

// Error returns the message of a change that has failed.
func (r *MirrorResult) Error() string { return fmt.Sprintf("%s (%s)", r.Message, r.Code) }

// NewMirrorRequest returns the request that carries c.
func NewMirrorRequest(c *MirrorChange) *kmsg.UpdateFeaturesRequest {
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.Version = 1
	encoded, _ := json.Marshal(c) // strings, integers and UUIDs always encode
	req.UnknownTags.Set(MirrorChangeTag, encoded)
	return req
}

// MirrorError returns the error in the response to a request from NewMirrorRequest, or nil. It is a
// *MirrorResult if the cluster has given an error code.
func MirrorError(response kmsg.Response) error {
	resp := response.(*kmsg.UpdateFeaturesResponse)
	result := &MirrorResult{Code: errcode.Code(resp.ErrorCode)}
	if resp.ErrorMessage != nil {
		result.Message = *resp.ErrorMessage
	}
	if result.Code != errcode.None {
		return result
	}
	encoded := TaggedField(&resp.UnknownTags, MirrorChangeTag)
	if encoded == nil {
		return errors.New("the cluster does not support mirrors; it must run a current build of Moldau")
	}
	if err := json.Unmarshal(encoded, result); err != nil {
		return fmt.Errorf("%w: result of a mirror change: %w", ErrMalformed, err)
	}
	if result.Code != errcode.None {
		return result
	}
	return nil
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
