package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/replication/backupsession"
	"github.com/moldau/moldau/internal/proto/backupctl"
	"github.com/moldau/moldau/internal/proto/tombstone"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// fatalError aborts the backup, as a failure to write to the repository does. Most failures to read
// the source only mark one partition as missing.
type fatalError struct{ error }

func (e *fatalError) Unwrap() error { return e.error }

func wrapRepoError(err error) error {
	if err == nil {
		return nil
	}
	return &fatalError{err}
}

// copyPartition copies one log batch by batch or, if it is corrupt, verbatim.
func (c *creator) copyPartition(ctx context.Context, from sourceLog) (Partition, error) {
	listing, err := c.src.list(ctx, from)
	if err != nil {
		return Partition{}, err
	}
	if listing.Corruption == "" {
		p, err := c.copyLog(ctx, from, listing, (*logCopy).copyValidated)
		var corruption *corruptionError
		if !errors.As(err, &corruption) {
			return p, err
		}
		listing.Corruption = corruption.description
	}
	return c.copyLog(ctx, from, listing, (*logCopy).copyVerbatim)
}

// copyLog runs copyFiles, and returns the log's entry for the manifest.
func (c *creator) copyLog(
	ctx context.Context,
	from sourceLog,
	listing backupctl.Listing,
	copyFiles func(*logCopy, context.Context) error,
) (Partition, error) {
	l := logCopy{
		creator: c,
		from:    from,
		listing: listing,
		partition: Partition{
			Topic:      from.name.Topic,
			Partition:  from.name.Partition,
			TopicID:    from.ID.Topic.String(),
			Start:      from.Start,
			End:        from.End,
			Files:      []File{},
			FirstDirty: from.FirstDirty,
			Corruption: listing.Corruption,
		},
	}
	if from.Tombstones != nil && (from.FirstDirty > 0 || *from.Tombstones != tombstone.Removed{}) {
		l.partition.Tombstones = from.Tombstones
	}
	l.stopped, _ = c.src.(*stoppedBroker)
	if err := copyFiles(&l, ctx); err != nil {
		return l.partition, err
	}
	slices.SortFunc(l.partition.Files, func(a, b File) int { return strings.Compare(a.Name, b.Name) })
	return l.partition, wrapRepoError(c.draft.finishDir(from.name.String()))
}

// logCopy is one attempt to copy a log.
type logCopy struct {
	creator   *creator
	from      sourceLog
	listing   backupctl.Listing     // the log's files in the source
	stopped   *stoppedBroker        // the source, or nil if it is running
	partition Partition             // the log's entry in the manifest
	next      moldau.Offset         // offset after the last batch; set by the copy of the last segment
	failure   atomic.Pointer[error] // of the first file that could not be stored
}

// copyValidated copies the batches from the start offset up to the end offset.
func (l *logCopy) copyValidated(ctx context.Context) error {
	if l.from.Error != "" { // the source cannot offer the log
		return errors.New(l.from.Error)
	}
	segments, snapshots := l.selectFiles(l.partition.End)
	if err := l.storeFiles(ctx, l.planFiles(segments, snapshots)); err != nil {
		return err
	}
	if len(segments) == 0 {
		return l.checkEmpty()
	}
	if l.stopped != nil {
		// No leader has reported offsets, so the files decide, once they agree with the
		// checkpoints.
		if err := l.checkEnds(segments[0]); err != nil {
			return err
		}
		l.partition.End = l.next
		l.partition.Start = min(max(l.partition.Start, segments[0].Base), l.partition.End)
	}
	if segments[0].Base > l.partition.Start {
		return fmt.Errorf("the log's files begin at offset %d, but should have %d to %d",
			segments[0].Base, l.partition.Start, l.partition.End)
	}
	return nil
}

// planFiles returns the files that the backup of an intact log needs.
//
// Of the producer snapshots, that is only the one of the first segment, which knows the producers and
// transactions of earlier records. A restore replays all batches, and writes the others again.
func (l *logCopy) planFiles(segments, snapshots []backupctl.File) []plannedFile {
	if len(segments) == 0 {
		return nil
	}
	files := []plannedFile{l.planAuxFile(backupctl.File{Name: commitlog.EpochsName})}
	if len(snapshots) > 0 && snapshots[0].Base == segments[0].Base {
		first := l.planAuxFile(snapshots[0])
		first.source = &Source{Bytes: first.Bytes, ModifiedNs: first.ModifiedNs, End: first.Base}
		files = append(files, first)
	}
	last := len(segments) - 1
	for i, f := range segments[:last] {
		files = append(files, l.planSealedSegment(f, segments[i+1].Base))
	}
	return append(files, l.planLastSegment(segments[last]))
}

// selectFiles returns the segments that may have records from the start offset up to end, and their
// producer snapshots. A running broker may delete the earlier ones at any time.
func (l *logCopy) selectFiles(end moldau.Offset) (segments, snapshots []backupctl.File) {
	segments = slices.DeleteFunc(slices.Clone(l.listing.Segments), func(f backupctl.File) bool {
		return f.Base > end
	})
	for len(segments) > 1 && segments[1].Base <= l.partition.Start {
		segments = segments[1:]
	}
	return segments, slices.DeleteFunc(slices.Clone(l.listing.Snapshots), func(f backupctl.File) bool {
		return f.Base > end || (len(segments) > 0 && f.Base < segments[0].Base)
	})
}

// open returns a reader for a file of the log.
func (l *logCopy) open(ctx context.Context, name string) *sourceFile {
	read := func(position int64, buf []byte) ([]byte, error) {
		return l.creator.src.read(ctx, l.from, name, position, buf)
	}
	return &sourceFile{read: read}
}

// path returns the name of a file of the log, relative to a log directory or a backup.
func (l *logCopy) path(name string) string { return l.from.name.String() + "/" + name }

// checkEmpty handles a log without files, which is valid only if its offset range is empty.
func (l *logCopy) checkEmpty() error {
	if l.stopped != nil {
		l.partition.End = max(l.partition.Start, l.listing.RecoveryPoint)
	}
	if l.partition.Start != l.partition.End {
		return fmt.Errorf("log has no files, but should contain offsets %d to %d", l.partition.Start, l.partition.End)
	}
	return nil
}

// planAuxFile plans the copy of a file other than a segment. It may be missing, because recovery
// rebuilds its content from the batches. Its size need not be known.
func (l *logCopy) planAuxFile(f backupctl.File) plannedFile {
	fill := func(ctx context.Context, w *fileWriter) error {
		for {
			piece, err := l.creator.src.read(ctx, l.from, f.Name, w.at, nil /* buf */)
			if errors.Is(err, fs.ErrNotExist) {
				return errSkipFile
			}
			if err != nil {
				return err
			}
			if err := l.write(ctx, w, piece); err != nil {
				return err
			}
			if isLast := len(piece) < backupsession.ReadBytesMax; isLast {
				return nil
			}
		}
	}
	return plannedFile{File: f, fill: fill}
}

// write appends bytes of the source to w, at the permitted rate.
func (l *logCopy) write(ctx context.Context, w *fileWriter, b []byte) error {
	if err := w.write(b); err != nil {
		return wrapRepoError(err)
	}
	return l.creator.meter.throttle(ctx, int64(len(b)))
}
