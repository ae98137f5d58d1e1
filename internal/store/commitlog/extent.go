package commitlog

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Extent is a copy of consecutive batches of a segment. A journal keeps such copies, which makes their
// records durable before the segment is synced. After a crash, Restore writes them back before the log is
// opened, so that recovery finds the files as if they had been synced.
//
// An extent is valid only as long as the log has changed by appends alone. A truncation or a compaction
// therefore fails with ErrJournaled until the journal has forgotten it.
type Extent struct {
	Segment  moldau.Offset // the base offset
	Position int64         // in the segment's file
	Batches  []byte
}

// Tail is the Extent with the batches of a log that are not durable.
type Tail struct {
	Extent
	End moldau.Offset // of its records

	segment       *segment
	bytesAppended int64
}

// Durable returns the offset below which all records survive a power loss, because they are flushed or
// MarkDurable was called for them. It may be called from any goroutine.
func (l *Log) Durable() moldau.Offset {
	if l.corruption != nil {
		return l.End() // recovery has synced the log, but keeps its recovery point
	}
	flushed, v := l.RecoveryPoint(), l.view.Load()
	return max(flushed, moldau.Offset(v.segs[v.find(flushed)].durableNext.Load())) // later ones need a flush
}

// ReadTail reads the batches that are not durable into the start of buf. It returns false if they do not fit,
// or if the log needs a Flush instead. It may be called from any goroutine.
func (l *Log) ReadTail(buf []byte) (Tail, bool) {
	t := Tail{bytesAppended: l.bytesAppended.Load()} // first, so that the tail has all of these bytes
	v := l.view.Load()
	s, end := v.active(), v.tail.end()
	// Each later segment needs one flush, which syncs its name and its predecessor. The tail thus never
	// spans segments, and Restore has to create no file but the first.
	isAnchored := s.base == 0 || l.RecoveryPoint() > s.base
	from := min(s.durableSize.Load(), end.pos) // a flush may have passed end
	if !isAnchored || end.pos-from > int64(len(buf)) || !l.IsWritable() {
		return Tail{}, false
	}
	buf = buf[:end.pos-from]
	if n, _ := s.file.ReadAt(buf, from); n < len(buf) { // a flush reports what is wrong with the file
		return Tail{}, false
	}
	t.Extent = Extent{Segment: s.base, Position: from, Batches: buf}
	t.End = end.next
	t.segment = s
	return t, true
}

// MarkDurable records that a journal has made t durable, in the commit with the given sequence number. It may be
// called from any goroutine.
func (l *Log) MarkDurable(t Tail, commit uint64) {
	t.segment.commitsEnd.Store(int64(commit) + 1)
	// A truncation replaces the segment, so a late call does not count for the records that follow it.
	t.segment.markDurable(boundary{next: t.End, pos: t.Position + int64(len(t.Batches))})
	raise(&l.bytesDurable, t.bytesAppended)
}

// MarkReleased records that no replay will apply the log's extents of the commits before end. It may be called from
// any goroutine.
func (l *Log) MarkReleased(end uint64) { raise(&l.releasedCommitsEnd, int64(end)) }

// ErrJournaled refuses a change after which a replay of the journal could bring removed records back.
var ErrJournaled = errors.New("the journal has not released the segment")

// checkReleased must precede each change of segs other than an append or their deletion by retention.
func (l *Log) checkReleased(segs []*segment) error {
	for _, s := range segs {
		if s.commitsEnd.Load() > l.releasedCommitsEnd.Load() {
			return fmt.Errorf("change segment %d of log %v: %w", s.base, l.partition, ErrJournaled)
		}
	}
	return nil
}

func (s *segment) markDurable(end boundary) {
	raise(&s.durableNext, int64(end.next))
	raise(&s.durableSize, end.pos)
}

// raise sets v to n, unless it is higher.
func raise(v *atomic.Int64, n int64) {
	for {
		old := v.Load()
		if old >= n || v.CompareAndSwap(old, n) {
			return
		}
	}
}

// ErrExtentMismatch means that a segment is not the one from which an Extent was copied. Someone has
// replaced or shortened its file.
var ErrExtentMismatch = errors.New("the segment does not match the journal")

// Restore makes e durable in the closed log in dir, and reports whether the segment lacked any of it. It may
// be repeated after a crash. It returns ErrExtentMismatch rather than overwrite other records.
func (e Extent) Restore(fsys env.FS, dir string) (wasMissing bool, err error) {
	f, err := e.openSegment(fsys, dir, fsys.Open)
	if errors.Is(err, errNeverSynced) {
		f, err = fsys.Create(filepath.Join(dir, logName(e.Segment)))
	}
	if f == nil || err != nil {
		return false, err
	}
	defer f.Close()
	wasMissing, err = e.differsFrom(f)
	if err == nil && wasMissing {
		_, err = f.WriteAt(e.Batches, e.Position)
	}
	if err == nil {
		err = f.Sync() // also if it had them, because a killed process leaves them in the page cache
	}
	if err == nil && e.Segment == 0 {
		err = fsys.SyncDir(dir)
	}
	return wasMissing, err
}

// IsMissing reports whether Restore would change the log in dir.
func (e Extent) IsMissing(fsys env.FS, dir string) (bool, error) {
	f, err := e.openSegment(fsys, dir, fsys.OpenRead)
	if errors.Is(err, errNeverSynced) {
		return true, nil
	}
	if f == nil || err != nil {
		return false, err
	}
	defer f.Close()
	return e.differsFrom(f)
}

// errNeverSynced means that a power loss has taken the file of a log's first segment.
var errNeverSynced = errors.New("the log has no segment")

// openSegment returns no file and no error if retention has deleted the segment.
func (e Extent) openSegment(fsys env.FS, dir string, open func(string) (env.File, error)) (env.File, error) {
	f, err := open(filepath.Join(dir, logName(e.Segment)))
	if !errors.Is(err, fs.ErrNotExist) {
		return f, err
	}
	segments, _, err := SegmentFiles(fsys, dir)
	if err == nil && len(segments) == 0 && e.Segment == 0 && e.Position == 0 {
		return nil, errNeverSynced
	}
	return nil, err
}

// differsFrom reports whether the segment file f lacks some of the bytes of e.
func (e Extent) differsFrom(f env.File) (bool, error) {
	size, err := f.Size()
	if err != nil {
		return false, err
	}
	if size < e.Position {
		return false, fmt.Errorf("%w: %s ends at byte %d, before byte %d",
			ErrExtentMismatch, f.Name(), size, e.Position)
	}
	found, err := readUpTo(f, make([]byte, len(e.Batches)), e.Position)
	if err != nil || bytes.Equal(found, e.Batches) {
		return false, err
	}
	// A power loss leaves zeros, noise and parts of these batches, but no other batch.
	const crcFrom, crcEnd = 17, 21 // the bytes of a header that identify a batch's content
	anyBatch := batchValidator{base: e.Segment, next: e.Segment, epoch: ident.NoEpoch}
	var sc scanner
	for at := 0; at < len(found); {
		b, pos, err := findBatch(&sc, bytes.NewReader(found), int64(at), int64(len(found)), anyBatch)
		if b == nil || err != nil {
			return true, err
		}
		if !slices.Equal(b[crcFrom:crcEnd], e.Batches[pos:][crcFrom:crcEnd]) {
			return false, fmt.Errorf("%w: %s has other records at byte %d", ErrExtentMismatch, f.Name(), e.Position+pos)
		}
		at = int(pos) + len(b)
	}
	return true, nil
}
