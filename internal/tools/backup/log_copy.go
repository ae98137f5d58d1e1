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

// copyAttemptsMax limits the attempts to copy a log whose segments keep changing. The backoff
// starts at initialBackoff and doubles, for a total of five seconds.
const (
	copyAttemptsMax = 10
	initialBackoff  = 10 * time.Millisecond
)

// auxFileBytesMax limits the size of a leader epoch checkpoint or other auxiliary file.
const auxFileBytesMax = 64 << 20

var (
	// errChanged aborts an attempt during which compaction or retention replaced segments.
	errChanged = errors.New("segments changed during every attempt to copy them; if the broker is stopped, start it " +
		"once to finish the pending change")
	errReachedEnd = errors.New("reached the end offset")
)

// repoError is a failure to write to the repository, which aborts the backup. A failure to read the
// source only marks one partition as missing.
type repoError struct{ err error }

func (e *repoError) Error() string { return e.err.Error() }
func (e *repoError) Unwrap() error { return e.err }

func wrapRepoError(err error) error {
	if err == nil {
		return nil
	}
	return &repoError{err}
}

// copyPartition copies one log. It opens all segments up front, so compaction and retention cannot
// affect the copy.
func (t *creator) copyPartition(ctx context.Context, tp moldau.TopicPartition, id moldau.TopicID) (p Partition, err error) {
	corruption := &corruptionError{}
	to := filepath.Join(t.dir, tp.String())
	for try := range copyAttemptsMax {
		if try > 0 {
			if err := env.Sleep(ctx, t.o.Env.Clock, initialBackoff<<(try-1)); err != nil {
				return p, err
			}
			if err := t.locatePartitions(); err != nil { // the log may have moved to another directory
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

// logCopy is one attempt to copy a log.
type logCopy struct {
	t        *creator
	tp       moldau.TopicPartition
	from, to string
	p        Partition
	next     moldau.Offset // offset after the last copied batch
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
			l.p.Start = l.p.End // retention deleted all records below the end offset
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
		return fmt.Errorf("%w: log ends at offset %d, below its high watermark %d", errChanged, l.next, l.p.End)
	}
	l.p.Start = min(max(l.p.Start, opened.segments[0].Base), l.p.End)
	return nil
}

// checkSameTopic returns an error if the log is no longer at its path, because it moved to another
// directory or its topic was deleted and possibly recreated.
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
		return nil // the topic ID file was never written or was lost
	}
	return err
}

// checkEmpty handles a log without files, which is valid only if its offset range is empty.
func (l *logCopy) checkEmpty() error {
	if l.t.offline {
		l.p.End = max(l.p.Start, l.t.recoveryPoints[l.tp])
	}
	if l.p.Start != l.p.End {
		return fmt.Errorf("log has no files, but should contain offsets %d to %d", l.p.Start, l.p.End)
	}
	return nil
}

// copySealed copies a sealed segment, or links it from the previous backup if it is unchanged. The
// segment must reach end, the base offset of the next segment.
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

// writeSegment creates a segment file in the backup, calls fill to write it, and adds it to the
// manifest. If source is nil, later backups cannot reuse the file.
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

// linkFromPrevious hard-links a file from the previous backup. It returns false if that file is
// missing or has the wrong size, or if the file system does not support links.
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

// copyBatches validates and copies the batches of a segment: all of them if whole is true,
// otherwise those below the backup's end offset.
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
			return corruptionf("segment %s: batch at offset %d is out of order, expected at least %d", filepath.Join(l.from, f.Name), b.BaseOffset(), l.next)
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
		if !whole && l.next >= l.p.End { // the following bytes may be a write in progress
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

// copyAuxFiles copies the leader epoch checkpoint, the producer snapshots and the files named in
// more. Missing files are skipped: retention deletes a snapshot only together with its segment.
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

// writeNew creates and syncs a file in an unfinished backup. The caller syncs the directory.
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

// throttle counts n copied bytes, reports progress, and sleeps to enforce BytesPerSecond.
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

// writeBuffer is the number of bytes buffered before a write.
const writeBuffer = 1 << 20

// segmentWriter buffers writes to a backup file and computes its checksum.
type segmentWriter struct {
	out env.File
	sum hash.Hash
	buf []byte
	at  int64 // total bytes, including those in buf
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

// close flushes, syncs and closes the file.
func (w *segmentWriter) close() error {
	err := w.flush()
	if err == nil {
		err = w.out.Sync()
	}
	return wrapRepoError(errors.Join(err, w.out.Close()))
}
