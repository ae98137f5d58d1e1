package mirror

import (
	"time"

	"github.com/moldau/moldau"
)

const (
	// checkpointsPerRetention is how often per delete.retention.ms a checkpoint is stored. A new leader
	// overestimates the age of its copy by up to that fraction.
	checkpointsPerRetention = 10
	// storedRetentionMin is the delete.retention.ms below which no checkpoint would outlast a leader change.
	storedRetentionMin = 5 * time.Second
)

// Checkpoint says that a copy which reaches End needed no tombstone or transaction marker from the source
// at the time At. The source keeps any later one for at least delete.retention.ms.
//
// Unlike a [Lag], it never relies on the timestamps of records, because a producer's clock may be ahead.
type Checkpoint struct {
	At  time.Time
	End moldau.Offset
}

// LatestCheckpoint returns the latest of the checkpoints that the log reaches.
func LatestCheckpoint(log Log, checkpoints ...Checkpoint) (latest Checkpoint) {
	for _, c := range checkpoints {
		if c.End <= log.End() && c.At.After(latest.At) {
			latest = c
		}
	}
	return latest
}

// ShouldReplace reports whether c should be stored in the metadata, in the place of the one from storedAt.
// deleteRetention is that of a [Copier].
func (c Checkpoint) ShouldReplace(storedAt time.Time, deleteRetention time.Duration) bool {
	return deleteRetention >= storedRetentionMin && c.At.Sub(storedAt) > deleteRetention/checkpointsPerRetention
}
