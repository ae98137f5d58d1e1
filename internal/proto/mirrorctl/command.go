// Package mirrorctl defines the commands that an operator sends to a mirror, and its replies. A
// mirror copies topics and group offsets from another cluster, the source. Its task runs on one
// broker and carries out the commands.
package mirrorctl

import (
	"time"

	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// CommandTimeout limits the work on a Command.
const CommandTimeout = 45 * time.Second

// Action is the kind of a Command.
type Action string

// The actions. Describe needs DESCRIBE on the cluster, and the others need ALTER.
const (
	Describe Action = "describe" // all mirrors, unless one is named
	Create   Action = "create"
	Alter    Action = "alter"    // replace the patterns
	Promote  Action = "promote"  // copy the last records, then make the topics writable
	Failover Action = "failover" // make the topics writable without the source
	Resume   Action = "resume"   // try to copy stopped partitions again
	Resync   Action = "resync"   // delete topics and copy them from the start
	Delete   Action = "delete"
)

// Command is an operator's request to the task of a mirror.
type Command struct {
	Action Action `json:"action"`
	Mirror string `json:"mirror,omitempty"`
	// Topics limits a promotion, failover, resumption or resync. By default it applies to all topics.
	Topics []string `json:"topics,omitempty"`
	// TopicPatterns and GroupPatterns are the regular expressions of a new or altered mirror. One that
	// starts with "!" excludes names.
	TopicPatterns []string `json:"topicPatterns,omitempty"`
	GroupPatterns []string `json:"groupPatterns,omitempty"`
	// VisibleOnly allows a promotion although the source's ACLs may hide topics or groups.
	VisibleOnly bool `json:"visibleOnly,omitempty"`
	// AllowMissingSchemas allows a promotion although schemas of the source cannot be copied.
	AllowMissingSchemas bool `json:"allowMissingSchemas,omitempty"`
	// Inconsistent makes a failover keep all copied records, instead of returning to the snapshot.
	Inconsistent bool `json:"inconsistent,omitempty"`
	// AllowStale lets a failover return to a snapshot although the mirror may have copied for more
	// than a minute since. The records copied after the snapshot are removed.
	AllowStale bool `json:"allowStale,omitempty"`
	// DeleteTopics lets a deletion include the topics that are not promoted.
	DeleteTopics bool `json:"deleteTopics,omitempty"`
}

// Reply is the outcome of a Command.
type Reply struct {
	Error string `json:"error,omitempty"`
	// Retriable reports that the command may succeed if it is repeated, such as after a leader election.
	Retriable bool `json:"retriable,omitempty"`
	// Obstacles are the reasons for which a promotion has not happened.
	Obstacles []string `json:"obstacles,omitempty"`
	Mirrors   []Report `json:"mirrors,omitempty"`
}

// Report describes a mirror. After a failover, its partitions have the lag that they had before.
type Report struct {
	Name            string   `json:"name"`
	SourceClusterID string   `json:"sourceClusterId"`
	TopicPatterns   []string `json:"topicPatterns"`
	GroupPatterns   []string `json:"groupPatterns"`
	// LastSync is when the task last compared topics, configs and groups with the source. It is zero if
	// the task has not done so since it moved to its broker.
	LastSync time.Time `json:"lastSync,omitzero"`
	// LagRecords is the sum over the topics, and LagSeconds their maximum.
	LagRecords int64   `json:"lagRecords"`
	LagSeconds float64 `json:"lagSeconds"`
	// LagUnknown reports that the lag may exceed LagRecords, because something is not being copied.
	LagUnknown bool           `json:"lagUnknown,omitempty"`
	Topics     []TopicReport  `json:"topics"`
	Groups     []string       `json:"groups"` // whose offsets have been copied
	Snapshot   SnapshotReport `json:"snapshot"`
	// CopiesSchemas reports that the source has sent its schema registry, which only Moldau does.
	CopiesSchemas bool `json:"copiesSchemas"`
	// Differences say what clients find changed when they move to this cluster.
	Differences []string `json:"differences,omitempty"`
	// Problems say what is not being copied, other than partitions.
	Problems []string `json:"problems,omitempty"`
	// Warnings say what has happened in the source since topics were promoted.
	Warnings []string `json:"warnings,omitempty"`
}

// SnapshotReport describes a mirror's snapshot: a set of offsets at which no transaction is copied
// only in part. A consistent failover truncates the topics to it.
type SnapshotReport struct {
	TakenAt time.Time `json:"takenAt,omitzero"`  // zero if there is none
	Problem string    `json:"problem,omitempty"` // why there is no newer one
	// Stopped reports that Problem has lasted for so long that snapshots are missing.
	Stopped bool `json:"stopped,omitempty"`
	// LaterRecords counts the copied offsets that follow the snapshot, which a failover to it removes.
	LaterRecords int64 `json:"laterRecords"`
	// Joining names the topics that were selected again or reversed, and that it does not cover yet.
	Joining []string `json:"joining,omitempty"`
	// FailedOver reports that the mirror has returned to it. Damage says why that was not consistent after all.
	FailedOver bool   `json:"failedOver,omitempty"`
	Damage     string `json:"damage,omitempty"`
}

// TopicReport describes a topic of a mirror.
type TopicReport struct {
	Name  string                  `json:"name"`
	State staterecord.MirrorState `json:"state"`
	// LagRecords is the sum over the partitions, and LagSeconds their maximum.
	LagRecords int64   `json:"lagRecords"`
	LagSeconds float64 `json:"lagSeconds"`
	// LagUnknown reports that the lag may exceed LagRecords, because a partition is not being copied.
	LagUnknown bool `json:"lagUnknown,omitempty"`
	// Detached says why the topic no longer follows one of the source, or is empty. Snapshots,
	// promotions and the mirror's lag leave such a topic out.
	Detached string `json:"detached,omitempty"`
	// Recreated reports that the source has a new topic of this name, which is not copied.
	Recreated bool `json:"recreated,omitempty"`
	// Excluded reports that the topic is detached because the mirror's patterns no longer select it.
	Excluded bool `json:"excluded,omitempty"`
	// Partitions is empty for a topic that was promoted earlier.
	Partitions []wire.MirrorPartitionStatus `json:"partitions"`
}
