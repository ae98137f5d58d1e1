package mirror

import (
	"time"

	"github.com/moldau/moldau"
)

const (
	// checkpointsPerRetention is how many checkpoints are stored per delete.retention.ms. The
	// stored checkpoint, from which a new leader starts, is thus up to a tenth of that time out of
	// date.
	checkpointsPerRetention = 10
	// storedRetentionMin is the smallest delete.retention.ms for which checkpoints are stored. With
	// a smaller one, a checkpoint would be too old by the time that a new leader reads it.
	storedRetentionMin = 5 * time.Second
)

// Checkpoint says that at the time At, a copy that reaches the offset End lacked no tombstone or
// transaction marker of the source cluster. The source keeps later ones for at least
// delete.retention.ms, so until that much time after At, compaction has removed none that the copy
// needs.
//
// It never relies on the timestamps of records, because a producer's clock may be ahead.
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
// deleteRetention is the topic's delete.retention.ms, or negative if it is not compacted.
func (c Checkpoint) ShouldReplace(storedAt time.Time, deleteRetention time.Duration) bool {
	return deleteRetention >= storedRetentionMin && c.At.Sub(storedAt) > deleteRetention/checkpointsPerRetention
}
