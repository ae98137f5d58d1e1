package backup

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// copyAttemptsMax bounds how often a partition is looked at whose segments change in that moment. The pauses between double, to five seconds in all.
const (
	copyAttemptsMax = 10
	initialBackoff  = 10 * time.Millisecond
)

// auxFileBytesMax bounds what is read of a leader-epoch-checkpoint, in bytes.
const auxFileBytesMax = 64 << 20

var (
	// errChanged is the end of a try during which compaction or retention replaced segments.
	errChanged    = errors.New("its segments changed each time that they were looked at; where no broker runs, a start of one ends that")
	errReachedEnd = errors.New("enough")
)

// repoError is a failure of the repository, which ends the backup; one of the source costs a partition.
type repoError struct{ err error }

func (e *repoError) Error() string { return e.err.Error() }
func (e *repoError) Unwrap() error { return e.err }

func wrapRepoError(err error) error {
	if err == nil {
		return nil
	}
	return &repoError{err}
}

// copyPartition takes one log. All its segments are opened at one moment, so that it does not matter what compaction and retention make
// of them while they are copied.
func (t *creator) copyPartition(ctx context.Context, tp moldau.TopicPartition, id moldau.TopicID) (p Partition, err error) {
	corruption := &corruptionError{}
	to := filepath.Join(t.dir, tp.String())
	for try := range copyAttemptsMax {
		if try > 0 {
			if err := env.Sleep(ctx, t.o.Env.Clock, initialBackoff<<(try-1)); err != nil {
				return p, err
			}
			if err := t.locatePartitions(); err != nil { // it may have moved to another directory
				return p, err
			}
		}
		if err := wrapRepoError(errors.Join(t.fsys.RemoveAll(to), t.fsys.MkdirAll(to))); err != nil {
			return p, err
		}
		l := logCopy{
			t: t, tp: tp, from: t.partitionDirs[tp].Dir, to: to,
			p: Partition{Topic: tp.Topic, Partition: tp.Partition, TopicID: id.String(), Files: []File{}, Corruption: corruption.description},
		}
		if err = l.copy(ctx); !errors.As(err, &corruption) && !errors.Is(err, errChanged) && !errors.Is(err, fs.ErrNotExist) {
			slices.SortFunc(l.p.Files, func(a, b File) int { return strings.Compare(a.Name, b.Name) })
			return l.p, errors.Join(err, wrapRepoError(t.fsys.SyncDir(to)))
		}
	}
	return p, err
}

// logCopy is one try to copy a log.
type logCopy struct {
	t        *creator
	tp       moldau.TopicPartition
	from, to string
	p        Partition
	next     moldau.Offset // behind the last batch copied
}

func (l *logCopy) copy(ctx context.Context) (err error) {
	if l.p.Corruption != "" {
		return l.copyVerbatim(ctx)
	}
	if err := l.checkRecordedCorruption(); err != nil {
		return err
	}
	if l.p.Start, l.p.End, err = l.t.offsetRange(l.tp); err != nil {
		return err
	}
	if l.from == "" {
		return l.checkEmpty()
	}
	opened, err := l.acquireSegments()
	defer opened.release()
	if err != nil {
		return err
	}
	if len(opened.segments) == 0 {
		if opened.hasLaterSegments {
			l.p.Start = l.p.End // retention took all that there was
		}
		return l.checkEmpty()
	}
	if err := l.copyAuxFiles(opened.snapshots); err != nil {
		return err
	}
	for i, f := range opened.segments {
		if i+1 < len(opened.segments) {
			err = l.copySealed(ctx, f, opened.files[i], opened.segments[i+1].Base)
		} else {
			err = l.writeSegment(f, nil, func(w *segmentWriter) error { return l.copyBatches(ctx, opened.files[i], f, false, w) })
		}
		if err != nil {
			return err
		}
	}
	if err := l.checkSameTopic(); err != nil {
		return err
	}
	if l.t.offline {
		if err := l.checkEnds(opened.segments[0]); err != nil {
			return err
		}
		l.p.End = l.next
	}
	if l.next < l.p.End {
		return fmt.Errorf("%w: it ends at offset %d, below its high watermark %d", errChanged, l.next, l.p.End)
	}
	l.p.Start = min(max(l.p.Start, opened.segments[0].Base), l.p.End)
	return nil
}

// checkSameTopic returns an error where the log is not in its place any more: its topic was deleted, and another of the same name may have
// come, or it has moved to another directory.
func (l *logCopy) checkSameTopic() error {
	_, err := l.t.fsys.Stat(l.from)
	if err != nil {
		return err
	}
	id, err := commitlog.ReadTopicID(l.t.fsys, l.from)
	if err == nil && id.String() != l.p.TopicID {
		return errChanged
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil // it was never written, or lost
	}
	return err
}

// checkEmpty is a log without files: one that was never written.
func (l *logCopy) checkEmpty() error {
	if l.t.offline {
		l.p.End = max(l.p.Start, l.t.recoveryPoints[l.tp])
	}
	if l.p.Start != l.p.End {
		return fmt.Errorf("it has no files, and reaches from offset %d to %d", l.p.Start, l.p.End)
	}
	return nil
}

// copySealed takes a whole segment, which is to reach end, the base of the next: shared with the backup before where it can be.
func (l *logCopy) copySealed(ctx context.Context, f commitlog.LogFile, in env.File, end moldau.Offset) error {
	source := &Source{f.Info.Size(), f.Info.ModTime().UnixNano(), end}
	if old, ok := l.t.reuse[l.p.TopicID+" "+l.tp.String()+"/"+f.Name]; ok && *old.Source == *source && l.linkFromPrevious(f, old) {
		return nil
	}
	err := l.writeSegment(f, source, func(w *segmentWriter) error { return l.copyBatches(ctx, in, f, true, w) })
	if err == nil && l.next != end {
		return corruptionf("segment %s ends at offset %d, and the next one begins at %d", filepath.Join(l.from, f.Name), l.next, end)
	}
	return err
}

// writeSegment makes the file of a segment of what fill writes. One without a source is shared with no later backup.
func (l *logCopy) writeSegment(f commitlog.LogFile, source *Source, fill func(*segmentWriter) error) error {
	out, err := l.t.fsys.Create(filepath.Join(l.to, f.Name))
	if err != nil {
		return wrapRepoError(err)
	}
	w := &segmentWriter{out: out, sum: sha256.New()}
	if err := errors.Join(fill(w), w.close()); err != nil {
		return err
	}
	l.p.Files = append(l.p.Files, File{l.tp.String() + "/" + f.Name, w.at, hex.EncodeToString(w.sum.Sum(nil)), source})
	return nil
}

// linkFromPrevious gives a file of the backup before a second name here. It does not where the file is gone there or has another size, or
// where the volume has no links: then it is copied again.
func (l *logCopy) linkFromPrevious(f commitlog.LogFile, old File) bool {
	path := filepath.Join(l.t.previousDir, filepath.FromSlash(old.Name))
	info, err := l.t.fsys.Stat(path)
	if err != nil || info.Size() != old.Bytes || l.t.fsys.Link(path, filepath.Join(l.to, f.Name)) != nil {
		return false
	}
	l.t.shared += old.Bytes
	l.p.Files = append(l.p.Files, old)
	l.next = max(l.next, f.Base)
	return true
}

// copyBatches copies the batches of a segment, each checked: all of a sealed one, those below the end of the last.
func (l *logCopy) copyBatches(ctx context.Context, in env.File, f commitlog.LogFile, whole bool, w *segmentWriter) error {
	size, err := in.Size()
	if err != nil {
		return err
	}
	l.next = max(l.next, f.Base)
	if !whole && l.next >= l.p.End {
		return nil
	}
	_, err = commitlog.Walk(in, 0, size, func(_ int64, b record.Batch) error {
		if b.BaseOffset() < l.next {
			return corruptionf("segment %s: offset %d stands behind %d", filepath.Join(l.from, f.Name), b.BaseOffset(), l.next)
		}
		if !whole && b.LastOffset() >= l.p.End {
			return errReachedEnd
		}
		if err := w.write(b); err != nil {
			return wrapRepoError(err)
		}
		l.next = b.LastOffset() + 1
		if err := l.t.throttle(ctx, int64(len(b))); err != nil {
			return err
		}
		if !whole && l.next >= l.p.End { // what follows may be a write under way
			return errReachedEnd
		}
		return nil
	})
	switch path := filepath.Join(l.from, f.Name); {
	case err == nil, errors.Is(err, errReachedEnd):
		return nil
	case !errors.Is(err, commitlog.ErrInvalidBatch):
		return fmt.Errorf("segment %s: %w", path, err)
	case l.t.offline && !whole:
		return l.checkTail()
	default:
		return corruptionf("segment %s: %v", path, err)
	}
}

// copyAuxFiles copies what is beside the segments: where leader epochs began, and what was known of producers where segments begin.
// A snapshot that retention has taken meanwhile was of a segment that is gone.
func (l *logCopy) copyAuxFiles(snapshots []commitlog.LogFile, more ...string) error {
	names := append([]string{commitlog.EpochsName}, more...)
	for _, f := range snapshots {
		names = append(names, f.Name)
	}
	for _, name := range names {
		b, err := env.ReadFile(l.t.fsys, filepath.Join(l.from, name), auxFileBytesMax)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		if err := wrapRepoError(writeNew(l.t.fsys, filepath.Join(l.to, name), b)); err != nil {
			return err
		}
		l.t.copied += int64(len(b))
		l.p.Files = append(l.p.Files, File{Name: l.tp.String() + "/" + name, Bytes: int64(len(b)), SHA256: sha256Hex(b)})
	}
	return nil
}

// writeNew writes a file of a backup that is not finished, durably but for its name.
func writeNew(fsys env.FS, path string, b []byte) error {
	f, err := fsys.Create(path)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(b, 0); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// throttle counts n bytes, and waits where they came faster than they may.
func (t *creator) throttle(ctx context.Context, n int64) error {
	t.copied += n
	if mib := int(t.copied >> 20); mib > t.reportedMiB {
		t.reportedMiB = mib
		t.reportProgress()
	}
	if t.o.BytesPerSecond <= 0 {
		return ctx.Err()
	}
	due := t.started.Add(time.Duration(float64(t.copied) / float64(t.o.BytesPerSecond) * float64(time.Second)))
	if ahead := due.Sub(t.o.Env.Clock.Now()); ahead > 10*time.Millisecond {
		return env.Sleep(ctx, t.o.Env.Clock, ahead)
	}
	return ctx.Err()
}

// writeBuffer is how many bytes of batches are written at once.
const writeBuffer = 1 << 20

// segmentWriter writes batches into a file of the backup and sums them up.
type segmentWriter struct {
	out env.File
	sum hash.Hash
	buf []byte
	at  int64 // bytes written or in buf
}

func (w *segmentWriter) write(b []byte) error {
	w.buf = append(w.buf, b...)
	w.at += int64(len(b))
	if len(w.buf) < writeBuffer {
		return nil
	}
	return w.flush()
}

func (w *segmentWriter) flush() error {
	w.sum.Write(w.buf) // a hash returns no error
	_, err := w.out.WriteAt(w.buf, w.at-int64(len(w.buf)))
	w.buf = w.buf[:0]
	return err
}

// close writes what is left, makes it durable and closes the file.
func (w *segmentWriter) close() error {
	err := w.flush()
	if err == nil {
		err = w.out.Sync()
	}
	return wrapRepoError(errors.Join(err, w.out.Close()))
}
