package quorum

import (
	"errors"
	"fmt"
	"io/fs"
	"math"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// segmentBytes is much smaller than Kafka's metadata.log.segment.bytes (1 GiB), because only whole
// segments can be deleted after a checkpoint (a metadata snapshot), and startup reads the segments
// that no checkpoint covers.
const segmentBytes = 8 << 20

// CommitLog implements Log, the storage of the Raft entries, with the log type that partitions use.
type CommitLog struct {
	log   *commitlog.Log
	fs    env.FS
	clock env.Clock
}

// OpenLog opens or creates the metadata log in dir, which must equal Options.Dir. It validates
// everything after the newest checkpoint. A tail torn by the last unclean shutdown was never
// acknowledged and is truncated. Any other corruption is an error, because the affected entries may
// have been committed.
func OpenLog(e env.Env, dir string, shutdown commitlog.ShutdownKind) (*CommitLog, error) {
	newest, err := newestCheckpoint(e.FS, dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("open the metadata log: %w", err)
	}
	l, err := commitlog.Open(commitlog.Options{
		FS:        e.FS,
		Now:       e.Clock.Now,
		Dir:       dir,
		Partition: moldau.TopicPartition{Topic: ident.MetadataTopic},
		Config:    logConfig(),
		// Entries covered by a checkpoint were committed and therefore synced.
		RecoveryPoint: newest.end(),
		ShutdownKind:  shutdown,
		DurableAt:     DurableAt, // reads from a batch how much of the log was synced when it was written
	})
	if err != nil {
		return nil, fmt.Errorf("open the metadata log: %w", err)
	}
	if d := l.Corruption(); d != nil {
		_ = l.Close() // would report the same corruption
		return nil, fmt.Errorf("open the metadata log: %w: %s at byte %d, offset %d: %s. The corrupt entries may be "+
			"committed, and dropping them can lose topics and configs. Remedy: %s, restore the file from a backup, "+
			"or discard them and all later entries with: moldau log repair %s --truncate --apply",
			commitlog.ErrCorrupt, d.File, d.Byte, d.Offset, d.Reason, refetchAdvice(dir), humanize.ShellWord(dir))
	}
	return &CommitLog{log: l, fs: e.FS, clock: e.Clock}, nil
}

// refetchAdvice starts the remedy for a corrupt file in dir. A voter must not go on with an older
// or truncated copy, because it could then help to elect a leader that lacks committed entries.
// Without the directory, it rejoins as a new voter and the broker keeps its partitions.
func refetchAdvice(dir string) string {
	return "if other nodes have an active controller, move " + dir + " elsewhere to fetch the metadata from them; " +
		"only otherwise"
}

// logConfig disables retention: the log is only deleted up to a checkpoint.
func logConfig() commitlog.Config {
	c := commitlog.DefaultConfig()
	c.SegmentBytes = segmentBytes
	c.SegmentMs = math.MaxInt64
	c.RetentionMs = -1
	c.RetentionBytes = -1
	c.DeleteEnabled = true
	c.FileDeleteDelayMs = 0 // there are no concurrent readers
	return c
}

// Recovery reports the repairs made when the log was opened.
func (l *CommitLog) Recovery() commitlog.Recovery { return l.log.Recovery() }

// Start implements Log.
func (l *CommitLog) Start() moldau.Offset { return l.log.Start() }

// End implements Log.
func (l *CommitLog) End() moldau.Offset { return l.log.End() }

// Append implements Log.
func (l *CommitLog) Append(b record.Batch) error {
	// Raft has assigned the offset and the epoch, and an append as a follower keeps them.
	_, err := l.log.AppendAsFollower(b)
	return err
}

// Read implements Log.
func (l *CommitLog) Read(at moldau.Offset, bytesMax int) ([]byte, error) {
	r, err := l.log.Read(at, bytesMax, l.log.End(), true /* minOne */)
	if err != nil {
		return nil, err
	}
	defer r.Release()
	return r.Append(nil)
}

// Truncate implements Log. Only uncommitted entries are truncated, so the recovery point, which is
// the end of the newest checkpoint, never has to be lowered.
func (l *CommitLog) Truncate(to moldau.Offset) error {
	if err := l.checkSpaceToTruncate(to); err != nil {
		return err
	}
	end, err := l.log.TruncateTo(to, nil /* no callback to save a lowered recovery point */)
	if err == nil && end != to {
		err = fmt.Errorf("the log ends at offset %d after it was truncated to %d", end, to)
	}
	return err
}

// checkSpaceToTruncate returns commitlog.ErrNoSpace unless the segment that contains offset to can be
// copied. A truncation that runs out of space cannot be rolled back, and stops the node. A full disk
// itself causes one: the active controller resigns, and its successor overwrites its last entries.
func (l *CommitLog) checkSpaceToTruncate(to moldau.Offset) error {
	const marginBytes = 1 << 20 // for the indexes and checkpoints, and for other writers
	needed := l.log.SizeFrom(to) + marginBytes
	_, free, err := l.fs.Space(l.log.Dir())
	if err != nil || free >= needed { // If the free space is unknown, the truncation is still worth trying.
		return nil
	}
	return fmt.Errorf("%w: %d bytes are needed, and %d are free", commitlog.ErrNoSpace, needed, free)
}

// DropPrefix implements Log. It advances the log start offset, and deletes the whole segments below
// it.
func (l *CommitLog) DropPrefix(to moldau.Offset) error {
	if err := l.log.AdvanceStart(to); err != nil {
		return err
	}
	now := l.clock.Now()
	if _, err := l.log.ApplyRetention(now, to); err != nil {
		return err
	}
	err := l.log.DeleteObsoleteFiles(now, l.log.Start())
	if !commitlog.IsTransient(err) { // the next call retries after a lack of space or file descriptors
		return err
	}
	return nil
}

// Reset implements Log. It empties the log and restarts it at the given offset.
func (l *CommitLog) Reset(to moldau.Offset) error { return l.log.TruncateFullyAndStartAt(to) }

// Flush implements Log.
func (l *CommitLog) Flush() error {
	_, err := l.log.Flush()
	return err
}

// Close closes the log, after Quorum.Run has returned.
func (l *CommitLog) Close() error { return l.log.Close() }
