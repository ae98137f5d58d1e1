package commitlog

import (
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// CorruptRange is a range of bytes in a segment file that holds no valid batch.
type CorruptRange struct {
	From, To int64 // byte positions; To is exclusive
	// Offset is the first offset that may be lost. Next is the base offset of the next valid batch,
	// or -1 if none follows in this file.
	Offset, Next moldau.Offset
	Epoch        ident.LeaderEpoch // of the preceding batch
	Reason       string
}

// Inspector reads segments batch by batch with the same checks as recovery. Unlike recovery, it
// continues after corrupt data.
type Inspector struct {
	scanner scanner
	// Read, if not nil, is called with the size of each valid batch read. Its error aborts the
	// inspection.
	Read func(n int64) error
	// KnownEnd, if not 0, is an offset at which the log or the segment once ended, such as the recovery point.
	KnownEnd moldau.Offset
}

// Segment scans the first size bytes of a segment file. It calls fn with each valid batch and its
// position, and onCorrupt with each corrupt range. base is the segment's base offset and epoch the
// leader epoch of the preceding batch. A batch is valid only during the call to fn. Segment returns
// the offset after the last valid batch, and that batch's epoch.
func (in *Inspector) Segment(
	f io.ReaderAt,
	size int64,
	base moldau.Offset,
	epoch ident.LeaderEpoch,
	fn func(pos int64, b record.Batch) error,
	onCorrupt func(CorruptRange) error,
) (moldau.Offset, ident.LeaderEpoch, error) {
	validator := batchValidator{base: base, next: base, epoch: epoch, knownEnd: in.KnownEnd}
	sc := &in.scanner
	for sc.reset(f, 0, size); ; {
		b, err := in.checkWithLookahead(validator)
		if errors.Is(err, io.EOF) {
			return validator.next, validator.epoch, nil
		}
		var invalid invalidBatchError
		if errors.As(err, &invalid) {
			at, err := in.skipCorruptRange(f, size, &validator, invalid.reason, onCorrupt)
			if err != nil {
				return validator.next, validator.epoch, err
			}
			sc.reset(f, at, size)
			continue
		}
		if err == nil {
			pos := sc.pos
			sc.skip(b.Size())
			validator.advance(b)
			err = fn(pos, b)
			if err == nil && in.Read != nil {
				err = in.Read(int64(b.Size()))
			}
		}
		if err != nil {
			return validator.next, validator.epoch, err
		}
	}
}

// checkWithLookahead extends batchValidator.check. The CRC does not cover the base offset and
// epoch. If one of them jumps up and the next batch continues from the old value, this batch is
// corrupt rather than all the following ones.
func (in *Inspector) checkWithLookahead(validator batchValidator) (record.Batch, error) {
	sc := &in.scanner
	// The validator compares the batch with its predecessor, whose end offset is validator.next.
	b, err := validator.check(sc, checkAllCRCs)
	if err != nil {
		return b, err
	}
	if b.BaseOffset() == validator.next && b.LeaderEpoch() <= validator.epoch {
		return b, nil
	}
	base := b.BaseOffset()
	endWithoutJump := validator.next + b.LastOffset() + 1 - base
	epoch := b.LeaderEpoch()
	at := sc.pos
	size := b.Size()
	sc.skip(size)
	nextHeader, err := sc.header()
	sc.pos = at
	if err == nil && validator.checkOrder(nextHeader) == nil {
		switch {
		case nextHeader.BaseOffset() < base:
			return nil, invalidBatchError{fmt.Sprintf("offset %d is above offset %d of the next batch",
				base, nextHeader.BaseOffset())}
		case base > validator.next && nextHeader.BaseOffset() == endWithoutJump:
			return nil, invalidBatchError{fmt.Sprintf("offset %d should be %d, to fit between its neighbors",
				base, validator.next)}
		case validator.epoch >= 0 && nextHeader.LeaderEpoch() >= 0 && nextHeader.LeaderEpoch() < epoch:
			return nil, invalidBatchError{fmt.Sprintf("leader epoch %d is above epoch %d of the next batch",
				epoch, nextHeader.LeaderEpoch())}
		}
	}
	return validator.check(sc, checkAllCRCs) // reading the next header may have overwritten b
}

// skipCorruptRange finds the next valid batch, reports the bytes before it to onCorrupt and returns
// its position.
func (in *Inspector) skipCorruptRange(
	f io.ReaderAt, size int64, validator *batchValidator, reason string, onCorrupt func(CorruptRange) error,
) (int64, error) {
	bad := CorruptRange{
		From:   in.scanner.pos,
		To:     size,
		Offset: validator.next,
		Next:   -1,
		Epoch:  validator.epoch,
		Reason: reason,
	}
	b, pos, err := findBatch(&in.scanner, f, bad.From+1, size, *validator)
	if err != nil {
		return 0, err
	}
	if b != nil {
		bad.To, bad.Next = pos, b.BaseOffset()
		validator.next = bad.Next // the offsets before it are reported as lost
	}
	return bad.To, onCorrupt(bad)
}

// RangeContext is what Inspector.IsTornWrite must know about a corrupt range and its log.
type RangeContext struct {
	ShutdownKind ShutdownKind // whether only the process died, or the page cache was lost too
	Synced       bool         // the range begins below the recovery point, or the shutdown was clean
	LastSegment  bool         // the segment is the last of its log
	LastRange    bool         // the range is the last corrupt one of its segment
	// DurableAt, if not nil, returns the offset up to which the log was synced when a batch was
	// written.
	DurableAt func(record.Batch) moldau.Offset
}

// IsTornWrite reports whether recovery would truncate r as a torn write instead of treating it as
// corruption. r is a range that Segment reported for f, the open file of s.
func (in *Inspector) IsTornWrite(f env.File, s SegmentFile, r CorruptRange, c RangeContext) (bool, error) {
	validator := batchValidator{base: s.Base, next: r.Offset, epoch: r.Epoch}
	hasLaterBatches := !c.LastRange || !c.LastSegment
	if !hasLaterBatches {
		err := forEachBatchAfter(&in.scanner, f, r.From, s.Size, validator, func(record.Batch) bool {
			hasLaterBatches = true
			return false
		})
		if err != nil {
			return false, err
		}
	}
	if !mayBeTorn(c.ShutdownKind, c.Synced, hasLaterBatches) {
		return false, nil
	}
	if c.DurableAt != nil && hasLaterBatches {
		// Data that was synced cannot be torn. A later batch may say that it was. Recovery would
		// search the later segments for such a batch too. Only f is at hand here, so a later
		// segment is assumed to have one.
		durable := !c.LastSegment
		err := forEachBatchAfter(&in.scanner, f, r.From, s.Size, validator, func(b record.Batch) bool {
			durable = durable || c.DurableAt(b) > r.Offset
			return !durable
		})
		if err != nil || durable {
			return false, err
		}
	}
	if c.ShutdownKind == ShutdownKilled { // only the last write can be incomplete
		return isBatchPrefixOrZeros(&in.scanner, f, r.From, s.Size, batchValidator{base: s.Base, next: r.Offset})
	}
	return true, nil
}

// SegmentFile is a .log file in a partition directory.
type SegmentFile struct {
	Base moldau.Offset
	Path string
	Size int64
}

// SegmentFiles lists the segments in a partition directory, and the names of its other files.
func SegmentFiles(fsys env.FS, dir string) (segments []SegmentFile, others []string, err error) {
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		return nil, nil, err
	}
	for _, e := range entries {
		base, ext, ok := parseName(e.Name())
		if e.IsDir() {
			continue
		}
		if !ok || ext != logExt {
			others = append(others, e.Name())
			continue
		}
		info, err := fsys.Stat(filepath.Join(dir, e.Name())) // the entry may be outdated
		if err != nil {
			return nil, nil, err
		}
		segments = append(segments, SegmentFile{base, filepath.Join(dir, e.Name()), info.Size()})
	}
	return segments, others, nil
}

// BaseOf returns the offset and extension in the name of a segment, index or snapshot file.
func BaseOf(path string) (base moldau.Offset, ext string, ok bool) {
	return parseName(filepath.Base(path))
}

// FileName returns the name of the segment, index or snapshot file with the given offset and
// extension. It is the inverse of BaseOf.
func FileName(base moldau.Offset, ext string) string { return filePrefix(base) + ext }

// IndexEntry is an entry of an offset index: the batch whose last offset is Offset begins at byte
// Position.
type IndexEntry struct {
	Offset   moldau.Offset
	Position int64
}

// ReadIndex reads an offset index.
func ReadIndex(fsys env.FS, path string) ([]IndexEntry, error) {
	return readEntries(fsys, path, offsetIndex, func(base moldau.Offset, e indexEntry) IndexEntry {
		return IndexEntry{base + moldau.Offset(e.rel), int64(e.pos)}
	})
}

// TimeEntry is an entry of a time index. Timestamp is the maximum up to the batch that contains
// Offset, and occurs in that batch.
type TimeEntry struct {
	Timestamp moldau.Timestamp
	Offset    moldau.Offset
}

// ReadTimeIndex reads a time index.
func ReadTimeIndex(fsys env.FS, path string) ([]TimeEntry, error) {
	return readEntries(fsys, path, timeIndex, func(base moldau.Offset, e indexEntry) TimeEntry {
		return TimeEntry{e.ts, base + moldau.Offset(e.rel)}
	})
}

// readEntries reads an index file. Apache Kafka preallocates the indexes of the active segment with
// zeros, so an all-zero entry after the first ends the index.
func readEntries[T any](
	fsys env.FS, path string, kind indexKind, convert func(moldau.Offset, indexEntry) T,
) (list []T, err error) {
	base, _, ok := BaseOf(path)
	if !ok {
		return nil, fmt.Errorf("%s is not a valid segment file name", path)
	}
	b, err := env.ReadFile(fsys, path, indexFileMax)
	if err != nil {
		return nil, err
	}
	var zero indexEntry
	width := kind.entryLen()
	if len(b)%width != 0 {
		return nil, fmt.Errorf("file size %d is not a multiple of %d", len(b), width)
	}
	for i := 0; i < len(b); i += width {
		e := kind.parse(b[i:])
		if e == zero && i > 0 {
			break
		}
		list = append(list, convert(base, e))
	}
	if len(list) == 1 && len(b) > width && kind.parse(b) == zero { // preallocated and still empty
		list = nil
	}
	return list, nil
}

// indexFileMax is the maximum size of an index file in bytes.
const indexFileMax = 1 << 31

// ReadAborted reads a transaction index.
func ReadAborted(fsys env.FS, path string) ([]AbortedTxn, error) {
	base, _, _ := BaseOf(path)
	b, err := env.ReadFile(fsys, path, txnIndexMax)
	if err != nil {
		return nil, err
	}
	return decodeAborted(b, base)
}

// ReadProducers reads a producer state snapshot.
func ReadProducers(fsys env.FS, path string) ([]Producer, error) {
	at, _, _ := BaseOf(path)
	b, err := env.ReadFile(fsys, path, snapshotBytesMax)
	if err != nil {
		return nil, err
	}
	var lastActive time.Time // matters only for the expiry of producers
	t, err := decodeSnapshot(b, at, lastActive)
	if err != nil {
		return nil, err
	}
	return t.list(), nil
}

// Epoch is a leader epoch and its start offset.
type Epoch struct {
	Epoch ident.LeaderEpoch
	Start moldau.Offset
}

// ReadEpochs reads leader-epoch-checkpoint in a partition directory.
func ReadEpochs(fsys env.FS, dir string) ([]Epoch, error) {
	t, err := readEpochs(fsys, dir)
	if err != nil {
		return nil, err
	}
	list := make([]Epoch, len(t))
	for i, e := range t {
		list[i] = Epoch{e.epoch, e.start}
	}
	return list, nil
}

// IsTemporaryFile reports whether name belongs to an interrupted compaction or file replacement,
// which Open cleans up. It excludes *.deleted files, which are normal while file.delete.delay.ms
// elapses.
func IsTemporaryFile(name string) bool {
	ext := filepath.Ext(name)
	return ext == cleanedExt || ext == tmpExt || ext == swapExt
}
