package commitlog

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// ErrCorrupt is returned by reads of corrupt data, and by every change to a log that contains
// corrupt or missing data. An error that wraps it is a *Corruption or names the location itself.
var ErrCorrupt = errors.New("the log is corrupt")

// ShutdownKind classifies an unclean shutdown. Recovery uses it to distinguish a torn write from
// corruption.
type ShutdownKind int

// The kinds of unclean shutdown.
const (
	// ShutdownUnknown may be either of the other kinds.
	ShutdownUnknown ShutdownKind = iota
	// ShutdownKilled means that only the process died. The page cache preserved every completed
	// write, and possibly a prefix of the last one.
	ShutdownKilled
	// ShutdownRebooted means a power loss or kernel crash. Any unsynced page may be lost,
	// independently of the others.
	ShutdownRebooted
)

// Corruption describes the first corrupt position in a log. The records before it are served, and
// the data after it stays on disk.
type Corruption struct {
	// Offset is the first offset that cannot be served.
	Offset moldau.Offset
	// File is the path of the segment file, and Byte is the position where the corruption begins.
	File string
	Byte int64
	// Reason describes the corruption.
	Reason string
	// HasLaterBatches reports that valid batches follow the corruption.
	HasLaterBatches bool
}

// Error describes the corruption and how to repair it.
func (c *Corruption) Error() string {
	return fmt.Sprintf("corrupt from offset %d, %s at byte %d: %s; earlier records are served, appends are "+
		"rejected and nothing was deleted. Stop the broker and run: moldau log repair %s",
		c.Offset, c.File, c.Byte, c.Reason, humanize.ShellWord(filepath.Dir(c.File)))
}

// Unwrap returns ErrCorrupt.
func (c *Corruption) Unwrap() error { return ErrCorrupt }

// Corruption returns the corruption that Open found, or nil. A corrupt log serves the records
// before the corruption and rejects all changes. It may be called from any goroutine.
func (l *Log) Corruption() *Corruption { return l.corruption }

// corruptionMarkerName is the file that marks a log as corrupt. The corrupt segments are synced
// before it is written. While it exists, Open therefore treats every shutdown as ShutdownKilled, so
// that a reboot does not turn the corruption into a torn write.
const corruptionMarkerName = "moldau.damaged"

// handleInvalidBatch handles a recovery scan that stopped at an invalid batch in segment i, whose
// field next is then the offset after its last valid batch. It truncates a torn write. Otherwise it
// marks the log corrupt and deletes nothing.
func (r *recoverer) handleInvalidBatch(i int) error {
	s := r.segs[i]
	at := min(r.scanner.pos, s.size) // the byte at which the invalid data begins
	following, err := r.findFollowingBatches(i, at)
	if err != nil {
		return fmt.Errorf("search for batches after invalid data in segment %d: %w", s.base, err)
	}
	torn, err := r.isTorn(s, at, following)
	if err != nil {
		return err
	}
	if torn {
		r.report.DiscardedValidBatches = following.later
		return r.truncate(i, at)
	}
	return r.markCorrupt(i, at, following.found)
}

// isTorn reports whether the data in s from byte at onward can be a write torn by the last
// shutdown.
func (r *recoverer) isTorn(s *segment, at int64, following followingBatches) (bool, error) {
	// Everything was synced before a clean shutdown. requireComplete promises that the log was
	// never truncated below its checkpointed recovery point.
	wasSynced := r.clean || (r.requireComplete && s.next < r.recoveryPoint)
	if !mayBeTorn(r.shutdownKind, wasSynced, following.found) || following.durable {
		return false, nil
	}
	if r.shutdownKind != ShutdownKilled {
		return true, nil
	}
	// The validator accepts a header that continues the segment: one from the offset next on. It
	// needs no epoch, because a partial batch is judged by its offsets alone.
	return isBatchPrefixOrZeros(&r.scanner, s.file, at, s.size, batchValidator{base: s.base, next: s.next})
}

// mayBeTorn reports whether invalid data can be a torn write. After ShutdownKilled the caller must
// also check isBatchPrefixOrZeros.
//
// Synced data cannot be torn. For unsynced data the kind of shutdown decides. A killed process
// leaves at most a prefix of its last write, so a valid batch after the data proves corruption. A
// reboot may lose one page and keep a later one, and neither was durable. If the kind is unknown,
// the data counts as torn only if no valid batch follows.
func mayBeTorn(kind ShutdownKind, synced, hasLaterBatches bool) bool {
	return !synced && (!hasLaterBatches || kind == ShutdownRebooted)
}

// isBatchPrefixOrZeros reports whether f, from byte at to size, holds only zeros or the prefix of a
// batch that the validator accepts.
func isBatchPrefixOrZeros(sc *scanner, f io.ReaderAt, at, size int64, validator batchValidator) (bool, error) {
	if size-at < record.HeaderLen {
		return true, nil // too short to contain a batch
	}
	_, isPrefix, err := partialBatchHeader(sc, f, at, size, validator)
	if err != nil {
		return false, err
	}
	if isPrefix {
		return true, nil
	}
	sc.reset(f, at, size)
	return onlyZeros(sc)
}

// onlyZeros reports whether the rest of the scanner's range consists of zeros.
func onlyZeros(sc *scanner) (bool, error) {
	for sc.pos < sc.end {
		n := int(min(sc.end-sc.pos, scanBuffer))
		w, err := sc.peek(n)
		if err != nil {
			return false, err
		}
		if len(bytes.Trim(w, "\x00")) > 0 {
			return false, nil
		}
		sc.skip(n)
	}
	return true, nil
}

// followingBatches summarizes the valid batches found after invalid data.
type followingBatches struct {
	found   bool // there is at least one
	later   bool // one starts above the first lost offset
	durable bool // one proves that the invalid data had been synced
}

// findFollowingBatches searches for valid batches from byte at of segment i to the end of the log.
func (r *recoverer) findFollowingBatches(i int, at int64) (following followingBatches, err error) {
	lost := r.segs[i].next
	visit := func(batch record.Batch) bool {
		following.found = true
		following.later = following.later || batch.BaseOffset() > lost
		// durableAt tells how far the log had been synced when the batch was written. That is at
		// most the batch's base offset, so durable implies later and ends the search.
		following.durable = r.durableAt != nil && r.durableAt(batch) > lost
		// Go on while a further batch could change the result.
		return !following.later || (r.durableAt != nil && !following.durable)
	}
	for j, s := range r.segs[i:] {
		if j == 0 {
			err = forEachBatchAfter(&r.scanner, s.file, at, s.size, batchValidator{base: s.base, next: s.next}, visit)
		} else {
			err = forEachValidBatch(&r.scanner, s.file, 0, s.size, batchValidator{
				base:  s.base,
				next:  s.base,
				epoch: ident.NoEpoch,
			}, visit)
		}
		if err != nil {
			return following, err
		}
		if (following.later && r.durableAt == nil) || following.durable {
			return following, nil
		}
	}
	return following, nil
}

// forEachBatchAfter calls fn with each valid batch of f from byte at to size, until fn returns
// false. validator has the offset that is expected at that position. The offset and epoch of the
// preceding batch may themselves be corrupt, so any valid batch counts, including an out-of-order
// batch that starts exactly at the position.
func forEachBatchAfter(
	sc *scanner, f io.ReaderAt, at, size int64, validator batchValidator, fn func(record.Batch) bool,
) error {
	lenient := batchValidator{base: validator.base, next: validator.base, epoch: ident.NoEpoch}
	h, ok, err := partialBatchHeader(sc, f, at, size, validator)
	if err != nil {
		return err
	}
	if ok { // a partial batch: ignore batches embedded in its record values
		lenient.next = h.LastOffset() + 1
	}
	return forEachValidBatch(sc, f, at, size, lenient, fn)
}

// partialBatchHeader returns the header at byte at if the validator accepts it and the batch
// extends past the end of the file.
func partialBatchHeader(
	sc *scanner, f io.ReaderAt, at, size int64, validator batchValidator,
) (h record.Batch, ok bool, err error) {
	if size-at < record.HeaderLen {
		return nil, false, nil
	}
	sc.reset(f, at, size)
	w, err := sc.peek(record.HeaderLen)
	if err != nil {
		return nil, false, err
	}
	h = record.Batch(w)
	isWellFormed := h.Magic() == 2 && h.LastOffsetDelta() >= 0
	plausible := isWellFormed && !validator.isImplausible(h) && h.LastOffset()-validator.base <= MaxRelativeOffset
	return h, plausible && int64(h.Size()) > size-at, nil
}

// forEachValidBatch calls fn with each valid batch between from and end, skipping invalid data,
// until fn returns false.
func forEachValidBatch(
	sc *scanner,
	file io.ReaderAt,
	from, end int64,
	validator batchValidator,
	fn func(record.Batch) bool,
) error {
	for from < end {
		b, pos, err := findBatch(sc, file, from, end, validator)
		if err != nil {
			return err
		}
		if b == nil {
			return nil
		}
		validator.next = b.LastOffset() + 1
		validator.epoch = max(validator.epoch, b.LeaderEpoch())
		size := b.Size()
		if !fn(b) {
			return nil
		}
		from = pos + int64(size)
	}
	return nil
}

// findBatch searches byte by byte for the first valid batch between from and end, and returns it
// with its position, or nil. It checks the header with the validator and verifies the CRC, to skip
// bytes that merely resemble a header. The batch is valid until the scanner is used again.
func findBatch(sc *scanner, file io.ReaderAt, from, end int64, validator batchValidator) (record.Batch, int64, error) {
	const magicAt, magic = 16, 2 // the position and the value of the magic byte in a batch header
	sc.reset(file, from, end)
	for ; sc.end-sc.pos >= record.HeaderLen; sc.pos++ {
		if _, err := sc.peek(record.HeaderLen); err != nil {
			return nil, 0, err
		}
		ahead := sc.buf[sc.pos-sc.at:] // the buffered bytes from the scanner's position on
		// Skip to the next position at which a header would have the right magic byte.
		i := bytes.IndexByte(ahead[magicAt:], magic)
		if i < 0 {
			sc.pos += int64(len(ahead) - magicAt - 1)
			continue
		}
		sc.pos += int64(i)
		if len(ahead)-i >= record.HeaderLen && validator.isImplausible(record.Batch(ahead[i:])) {
			continue
		}
		h, err := sc.header()
		if err == nil {
			err = validator.checkOrder(h)
		}
		var b record.Batch
		if err == nil {
			b, err = sc.readBatch(h)
		}
		if errors.Is(err, io.EOF) || errors.As(err, new(invalidBatchError)) {
			continue
		}
		if err != nil {
			return nil, 0, err
		}
		if b.CRCValid() {
			return b, sc.pos, nil
		}
	}
	return nil, 0, nil
}

// markCorrupt ends the readable log at byte at of segment i without modifying the segment files. It
// syncs them and writes the corruption marker file, so that no later recovery mistakes the
// corruption for a torn write. It also syncs the earlier segments, which no flush will do.
func (r *recoverer) markCorrupt(i int, at int64, hasLaterBatches bool) error {
	l, s := r.log, r.segs[i]
	corruption := &Corruption{
		Offset:          s.next,
		File:            s.path + logExt,
		Byte:            at,
		Reason:          r.reason,
		HasLaterBatches: hasLaterBatches,
	}
	for _, later := range r.segs[i+1:] {
		corruption.HasLaterBatches = corruption.HasLaterBatches || later.size > 0
	}
	for j, s := range r.segs {
		if j < i && s.next <= r.recoveryPoint {
			continue
		}
		if err := l.syncSegment(s, false /* sealed */); err != nil {
			return err
		}
	}
	if err := env.WriteFile(l.fsys, l.dir, corruptionMarkerName, []byte(corruption.Error()+"\n")); err != nil {
		return fmt.Errorf("write corruption marker: %w", err)
	}
	if s.next <= r.logStart {
		// The partition must go offline instead of appearing empty.
		return fmt.Errorf("%w: no readable records precede the corruption", corruption)
	}
	for _, later := range r.segs[i+1:] {
		later.drop()
	}
	r.segs = slices.Clip(r.segs[:i+1])
	s.size = at
	l.corruption = corruption
	return nil
}

// maybeClearCorruptionMarker removes the corruption marker file if the log is valid again, for
// example after its files were restored.
func (r *recoverer) maybeClearCorruptionMarker() error {
	if !r.markedCorrupt || r.log.corruption != nil {
		return nil
	}
	r.addNote("the previously detected corruption is no longer present")
	return errors.Join(r.log.fsys.Remove(filepath.Join(r.log.dir, corruptionMarkerName)), r.log.fsys.SyncDir(r.log.dir))
}
