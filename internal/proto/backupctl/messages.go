// Package backupctl defines the requests that the backup tool sends to a broker, and their responses.
package backupctl

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/tombstone"
)

// Op is an operation of a session, which is the state of one backup on one broker. A session pins
// logs, that is, it keeps compaction and retention from changing their files.
type Op string

// The operations, in the order of their use.
const (
	// OpOpen creates a session and pins the logs that the broker leads. It returns Session.
	OpOpen Op = "open"
	// OpPause pauses the transaction markers of the broker's coordinators. A marker would refer to
	// an earlier Stage: the backup could have it without the commit or abort in
	// __transaction_state.
	OpPause Op = "pause"
	// OpOffsets returns Logs and MetadataEnd for the partitions of Stage that the broker leads.
	OpOffsets Op = "offsets"
	// OpResume resumes the markers. It fails if the pause has already timed out.
	OpResume Op = "resume"
	// OpMetadata waits for the metadata up to MetadataEnd. It returns MetadataEnd, and the records of
	// the broker's image in Data.
	OpMetadata Op = "metadata"
	// OpList returns the Listing of a log.
	OpList Op = "list"
	// OpRead returns the next bytes of a listed file in Data.
	OpRead Op = "read"
	// OpRelease unpins a log. With Corruption, the broker replaces it with a copy of another replica.
	OpRelease Op = "release"
	// OpKeepAlive only extends the session, as every operation does.
	OpKeepAlive Op = "keep-alive"
	// OpClose ends the session.
	OpClose Op = "close"
)

// Stage is a set of partitions whose end offsets are read together. A record refers only to records
// of later stages, so reading the stages in order includes everything that a record refers to.
type Stage int

// The stages, in order.
const (
	StageTransactions Stage = iota // __transaction_state
	StageOffsets                   // __consumer_offsets and __share_group_state
	StageTopics                    // all other topics
)

// StageOf returns the stage of a topic's partitions.
func StageOf(topic string) Stage {
	switch topic {
	case ident.TransactionTopic:
		return StageTransactions
	case ident.OffsetsTopic, ident.ShareTopic:
		return StageOffsets
	}
	return StageTopics
}

// LogID identifies a partition, also across a deletion of its topic.
type LogID struct {
	Topic     ident.TopicID `json:"topic_id"`
	Partition int32         `json:"partition"`
}

// Request is a request of the backup tool. Op determines which fields are used.
type Request struct {
	Op          Op            `json:"op"`
	Session     ident.UUID    `json:"session,omitzero"`
	Stage       Stage         `json:"stage,omitzero"`
	MetadataEnd moldau.Offset `json:"metadata_end,omitzero"`
	Log         LogID         `json:"log,omitzero"`
	File        string        `json:"file,omitzero"`
	Position    int64         `json:"position,omitzero"`   // in bytes
	Corruption  string        `json:"corruption,omitzero"` // that the tool has found in Log
}

// Response is the result of a Request.
type Response struct {
	// Error is set if the operation failed. Cause then says what the failure affects.
	Error string `json:"error,omitzero"`
	Cause Cause  `json:"cause,omitzero"`

	Session     ident.UUID    `json:"session,omitzero"`
	MetadataEnd moldau.Offset `json:"metadata_end,omitzero"` // exclusive
	Logs        []Log         `json:"logs,omitzero"`
	Listing     Listing       `json:"listing,omitzero"`
	Data        []byte        `json:"-"`
}

// Payload returns the bytes that travel outside the JSON.
func (r *Response) Payload() *[]byte { return &r.Data }

// Cause classifies a failed operation.
type Cause string

// The causes.
const (
	// Interrupted means that the backup cannot continue in this session, but may succeed in a new one.
	Interrupted Cause = ""
	// Unreadable means that this log cannot be copied.
	Unreadable Cause = "unreadable"
	// NoFile means that the file does not exist.
	NoFile Cause = "no-file"
)

// Log is the state of a partition on its leader.
type Log struct {
	ID          LogID             `json:"id"`
	LeaderEpoch ident.LeaderEpoch `json:"leader_epoch"`
	Start       moldau.Offset     `json:"start"`
	End         moldau.Offset     `json:"end"` // exclusive; no record from here on is committed
	Compacted   bool              `json:"compacted,omitzero"`
	// FirstDirty is the first offset that has not been compacted, or 0 if unknown. Every transaction
	// that began below it has ended below End.
	FirstDirty moldau.Offset `json:"first_dirty,omitzero"`
	// Tombstones are those that the log lacks. It is nil from earlier releases.
	Tombstones *tombstone.Removed `json:"removed_tombstones,omitzero"`
	// Error says why End is unknown. Temporary reports that a later attempt may succeed.
	Error     string `json:"error,omitzero"`
	Temporary bool   `json:"temporary,omitzero"`
}

// Listing describes the directory of a log. The files are sorted by offset.
type Listing struct {
	Segments  []File `json:"segments"`
	Snapshots []File `json:"snapshots"` // of the producer state
	// Corruption describes the corruption that the broker recorded when it opened the log, if any.
	Corruption string `json:"corruption"`
	// CheckpointedStart and RecoveryPoint come from the checkpoint files. A running broker reports
	// them only for a corrupt log.
	CheckpointedStart moldau.Offset `json:"checkpointed_start"`
	RecoveryPoint     moldau.Offset `json:"recovery_point"`
}

// File is a segment or a producer snapshot.
type File struct {
	Name       string        `json:"name"`
	Base       moldau.Offset `json:"base"`
	Bytes      int64         `json:"bytes"`
	ModifiedNs int64         `json:"modified_ns"`
}
