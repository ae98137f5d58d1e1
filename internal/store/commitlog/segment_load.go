package commitlog

import (
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

// checkIndexes does a cheap sanity check of a sealed segment's index files: they must exist,
// consist of complete entries and end within the segment, whose base offset their offsets (rel) are
// relative to. It returns the last offset index entry, or the zero entry if that index is empty.
func (s *segment) checkIndexes() (indexEntry, error) {
	e, ok, err := s.offsets.lastOnDisk(s.fsys)
	if err != nil {
		return e, err
	}
	// The first batch never gets an index entry, so position 0 is invalid.
	if ok && (e.rel < 0 || int64(e.pos) >= s.size || e.pos <= 0) {
		return e, fmt.Errorf("index %s ends with position %d, but the segment has %d bytes",
			s.offsets.name(), e.pos, s.size)
	}
	t, ok, err := s.times.lastOnDisk(s.fsys)
	if err != nil {
		return e, err
	}
	if ok && (t.rel < 0 || s.base+moldau.Offset(t.rel) >= s.next) {
		return e, fmt.Errorf("index %s ends with offset %d, outside the segment",
			s.times.name(), s.base+moldau.Offset(t.rel))
	}
	return e, nil
}

// lastOnDisk returns the last entry of the index file after checking the file size.
func (ix *index) lastOnDisk(fsys env.FS) (e indexEntry, ok bool, err error) {
	f, err := fsys.Open(ix.name())
	if err != nil {
		return e, false, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return e, false, err
	}
	if size == 0 {
		return e, false, nil
	}
	if width := ix.kind.entryLen(); size%int64(width) != 0 {
		return e, false, fmt.Errorf("index %s has %d bytes, not a multiple of %d", ix.name(), size, width)
	}
	return ix.kind.lastEntry(f, size)
}

// loadActive restores the active segment after a clean shutdown. It checks the index files and finds
// the end offset by reading the batch headers after the last index entry.
func (s *segment) loadActive(sc *scanner, knownEnd moldau.Offset) error {
	if s.size == 0 {
		s.clearIndexes() // it may have no index files yet
		return nil
	}
	err := s.offsets.load(func(before, e indexEntry, first bool) bool {
		// The first batch, at position 0, never gets an entry.
		isInSegment := e.pos > 0 && int64(e.pos) < s.size && e.rel >= 0
		ascends := first || (e.rel > before.rel && e.pos > before.pos)
		return isInSegment && ascends
	})
	if err != nil {
		return err
	}
	err = s.times.load(func(before, e indexEntry, first bool) bool {
		ascends := first || (e.ts > before.ts && e.rel > before.rel)
		return e.rel >= 0 && e.ts >= 0 && ascends
	})
	if err != nil {
		return err
	}
	lastIndexed, hasEntries := s.offsets.recent.Load().last()
	lastTime, hasTimes := s.times.recent.Load().last()
	s.maxTimestamp.Store(int64(moldau.NoTimestamp))
	if hasTimes {
		s.maxTimestamp.Store(int64(lastTime.ts))
		s.maxTimestampRel = lastTime.rel
	}
	at := int64(lastIndexed.pos)
	s.next = s.base
	for sc.reset(s.file, at, s.size); ; {
		h, err := sc.header()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return fmt.Errorf("segment %d at byte %d: %w", s.base, sc.pos, err)
		}
		validator := batchValidator{base: s.base, next: s.next, epoch: ident.NoEpoch}
		if sc.pos == 0 || sc.pos > at { // s.next is the end of the preceding batch
			validator.knownEnd = knownEnd
		}
		if err := validator.checkOrder(h); err != nil {
			return fmt.Errorf("segment %d at byte %d: %w", s.base, sc.pos, err)
		}
		isIndexedBatch := hasEntries && sc.pos == at
		indexedOffset := s.base + moldau.Offset(lastIndexed.rel)
		// An offset that is too low makes lookups skip batches. A higher one only slows them down.
		if isIndexedBatch && indexedOffset < h.LastOffset() {
			return fmt.Errorf("index %s does not match the batch at byte %d", s.offsets.name(), at)
		}
		s.indexBatch(h, sc.pos, math.MaxInt64) // update the timestamps only; the entries exist
		s.next = h.LastOffset() + 1
		sc.skip(h.Size())
	}
	if hasTimes && s.base+moldau.Offset(lastTime.rel) >= s.next {
		return fmt.Errorf("index %s points past the end of the segment", s.times.name())
	}
	s.indexSaved = true
	return s.loadFirstTimestamp(sc)
}

// loadFirstTimestamp reads the timestamp of the first batch, from which segment.ms is measured.
func (s *segment) loadFirstTimestamp(sc *scanner) error {
	sc.reset(s.file, 0, s.size)
	h, err := sc.header()
	if err != nil {
		return fmt.Errorf("segment %d at byte 0: %w", s.base, err)
	}
	s.firstTimestamp = h.MaxTimestamp()
	return nil
}
