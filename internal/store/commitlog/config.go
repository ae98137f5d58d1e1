package commitlog

import (
	"hash/fnv"
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/filecache"
)

// Config is the configuration of one log. As in Kafka, times are in milliseconds and sizes in
// bytes.
type Config struct {
	SegmentBytes         int64 // segment.bytes; a segment holds at most 2³¹-1
	SegmentMs            int64 // segment.ms
	RetentionRollMs      int64 // the age, by the clock, at which a retention check rolls a segment; 0: never
	SegmentJitterMs      int64 // segment.jitter.ms
	IndexIntervalBytes   int64 // index.interval.bytes
	IndexBytesMax        int64 // segment.index.bytes
	RetentionMs          int64 // retention.ms; -1: no limit
	RetentionBytes       int64 // retention.bytes; -1: no limit
	DeleteEnabled        bool  // cleanup.policy has "delete"
	CompactEnabled       bool  // cleanup.policy has "compact"
	MinCompactionLagMs   int64 // min.compaction.lag.ms
	MaxCompactionLagMs   int64 // max.compaction.lag.ms
	DeleteRetentionMs    int64 // delete.retention.ms
	FileDeleteDelayMs    int64 // file.delete.delay.ms
	ProducerExpirationMs int64 // producer.id.expiration.ms
}

// Retention limits the age and the size of a log. -1 means no limit.
type Retention struct {
	Ms, Bytes int64
	// FromWrite keeps a segment for Ms after its last record was written, however old its timestamps are.
	FromWrite bool
	// HeldFrom, unless it is nil, is the first offset that Ms must not delete.
	HeldFrom *moldau.Offset
	// IgnoreFuture makes a segment with a timestamp in the future expire by the time of its last
	// append. That is right if the deletion removes only a copy of the records.
	IgnoreFuture bool
	// RollBelowStart deletes the active segment too if all its records are below the log start offset.
	RollBelowStart bool
}

// Unlimited is the Retention that deletes only the segments below the log start offset.
func Unlimited() Retention { return Retention{Ms: -1, Bytes: -1} }

// Retention returns retention.ms and retention.bytes, if cleanup.policy applies them.
func (c Config) Retention() Retention {
	if !c.DeleteEnabled {
		return Unlimited()
	}
	return Retention{Ms: c.RetentionMs, Bytes: c.RetentionBytes, FromWrite: true}
}

// DefaultConfig returns Kafka's defaults.
func DefaultConfig() Config {
	return Config{
		SegmentBytes:         1 << 30,
		SegmentMs:            7 * 24 * 3600 * 1000,
		IndexIntervalBytes:   4096,
		IndexBytesMax:        10 << 20,
		RetentionMs:          7 * 24 * 3600 * 1000,
		RetentionBytes:       -1,
		DeleteEnabled:        true,
		MaxCompactionLagMs:   math.MaxInt64,
		DeleteRetentionMs:    24 * 3600 * 1000,
		FileDeleteDelayMs:    60_000,
		ProducerExpirationMs: 24 * 3600 * 1000,
	}
}

// clamped returns c restricted to the limits of the file formats.
func (c Config) clamped() Config {
	c.SegmentBytes = min(c.SegmentBytes, math.MaxInt32)
	c.IndexBytesMax = max(c.IndexBytesMax, timeEntryLen)
	return c
}

// rollMs is the age at which the active segment rolls, before jitter.
func (c Config) rollMs() int64 {
	if c.CompactEnabled {
		return min(c.SegmentMs, c.MaxCompactionLagMs) // the active segment cannot be compacted
	}
	return c.SegmentMs
}

// jitter returns how many milliseconds before segment.ms the segment rolls, so that partitions
// created together do not roll together. It hashes the partition and base offset, so it is stable
// across restarts and test runs.
func (c Config) jitter(tp moldau.TopicPartition, base moldau.Offset) int64 {
	limit := min(c.SegmentJitterMs, c.rollMs())
	if limit <= 0 {
		return 0
	}
	h := fnv.New64a()
	h.Write([]byte(logName(base)))
	h.Write([]byte(tp.String()))
	return int64(h.Sum64()>>1) % limit // the shift keeps it from being negative
}

// Options identifies the log to open and carries its checkpointed state.
type Options struct {
	FS env.FS
	// Files is the cache of open files that all logs share. If nil, the log keeps its files open.
	Files *filecache.Cache
	// Pools holds buffers that all logs share. If nil, the log allocates its own.
	Pools *Pools
	Now   func() time.Time
	// Dir is the partition directory. It is created if it does not exist.
	Dir       string
	Partition moldau.TopicPartition
	// TopicID is checked against partition.metadata, or written there if the file is missing. The
	// zero ID skips both.
	TopicID ident.TopicID
	Config  Config
	// Clean reports that the last shutdown was clean, so the files are as Close left them.
	Clean bool
	// RecoveryPoint is the checkpointed offset below which all records were synced, or 0 if
	// unknown.
	RecoveryPoint moldau.Offset
	// FirstDirty is the checkpointed first offset that has not been compacted, or 0 if unknown.
	FirstDirty moldau.Offset
	// RequireComplete promises that the log was never truncated below RecoveryPoint (TruncateTo
	// lowers the checkpoint first). Open then treats batches missing below it as corruption instead
	// of truncating. Compaction does not trigger this, because it keeps the last batch of each
	// segment.
	RequireComplete bool
	// Linked holds the base offsets of the segments whose files still have a hard link from an
	// earlier run, which kept a copy of records that it was about to truncate. A truncation
	// replaces such a file instead of shrinking it.
	Linked []moldau.Offset
	// ReplayExpiresProducers lets a replay of the producer state expire producers by the timestamps of
	// their records. It is for a restore, which replays years: each segment's snapshot would otherwise
	// have all producers that have ever written.
	ReplayExpiresProducers bool
	// ShutdownKind classifies the last shutdown if it was unclean.
	ShutdownKind ShutdownKind
	// DurableAt, if not nil, extracts from a batch the offset up to which the log was synced when
	// the batch was written. Invalid data below that offset is corruption, not a torn write.
	DurableAt func(record.Batch) moldau.Offset
	// LogStart is the checkpointed log start offset, or 0 if unknown. LogStartKnown reports that it
	// comes from a checkpoint, which is written before segments are deleted. With RequireComplete,
	// a log that begins above a known LogStart has lost records.
	LogStart      moldau.Offset
	LogStartKnown bool
	// Progress, if not nil, is called during recovery with the bytes scanned, the total bytes to
	// scan and the number of segments remaining.
	Progress func(done, total int64, segments int)
}
