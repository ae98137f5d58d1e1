package commitlog

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/plant"
)

// A ResumePoint is what a start after a kill would learn of the active segment by reading it from its beginning to the log's end: the
// entries of its indexes, its aborted transactions, and the state of the producers. It is saved in the file resumeName while the log is
// appended to, so that such a start reads only what came after the last one that lies below the recovery point. Each adds a section
// to the file, with what came since the one before:
//
//	section  length:u32 crc:u32 head, the head's numbers of entries as in the files of the indexes, producers as in a snapshot
//
// What is wrong in any way is of no use, and nothing is lost by that: the segment is read as a whole then.
type ResumePoint struct {
	truncations int64
	prev        *resumeExtent
	from        resumeExtent // what it goes on from: before, or nothing where that is of another segment
	covered     resumeExtent
	section     []byte
}

const (
	resumeName           = "moldau.resume"
	resumeBytesMax       = 1 << 30
	resumeVersion        = 1
	resumeFrameLen       = 8 // length and CRC
	resumeHeadLen        = 74
	producersPerInterval = 64 // what is written of so many is 1.4 % of a MiB at most
)

// resumeExtent says how far resumeName reaches.
type resumeExtent struct {
	base                    moldau.Offset // of the segment
	pos                     int64         // a start reads the segment from this byte on
	offsets, times, aborted int           // entries
	size                    int64         // of the file
}

// uncoveredBytes is how many bytes a start would read of an active segment that ends at end.
func (r *resumeExtent) uncoveredBytes(s *segment, end boundary) int64 {
	if r == nil || r.base != s.base {
		return end.pos
	}
	return end.pos - r.pos
}

// BytesSinceResumePoint is how many bytes of the active segment a start after a kill would have to read. It may be called from any goroutine.
func (l *Log) BytesSinceResumePoint() int64 {
	v := l.view.Load()
	return l.resumeExtent.Load().uncoveredBytes(v.active(), v.tail.end())
}

// ResumePoint returns one of the log's end for SaveResumePoint; nil while a start would read less than after bytes, and as many more for each
// producersPerInterval producers that are to be written down.
func (l *Log) ResumePoint(intervalBytes int64) *ResumePoint {
	v, before := l.view.Load(), l.resumeExtent.Load()
	s, end := v.active(), v.tail.end()
	if l.checkWritable() != nil || l.NeedsCreate() || before.uncoveredBytes(s, end) < intervalBytes*int64(1+len(l.producers.byID)/producersPerInterval) {
		return nil
	}
	aborted, err := s.loadAborted()
	if err != nil {
		return nil // whoever reads them is told
	}
	p := &ResumePoint{truncations: l.truncations.Load(), prev: before}
	if before != nil && before.base == s.base {
		p.from = *before
	}
	offsets, times := s.offsets.mem.Load(), s.times.mem.Load()
	p.covered = resumeExtent{base: s.base, pos: end.pos, offsets: offsets.len(), times: times.len(), aborted: len(aborted)}
	producers := l.producers.encode()

	b := make([]byte, resumeFrameLen, resumeFrameLen+resumeHeadLen+len(producers)+
		(p.covered.offsets-p.from.offsets)*offsetEntryLen+(p.covered.times-p.from.times)*timeEntryLen+(len(aborted)-p.from.aborted)*abortedEntryLen)
	b = binary.BigEndian.AppendUint16(b, resumeVersion)
	b = binary.BigEndian.AppendUint64(b, uint64(s.base))
	b = binary.BigEndian.AppendUint64(b, uint64(end.next))
	b = binary.BigEndian.AppendUint64(b, uint64(end.pos))
	b = binary.BigEndian.AppendUint32(b, uint32(l.epochs.Load().at(end.next-1)))
	b = binary.BigEndian.AppendUint64(b, uint64(s.firstTimestamp))
	b = binary.BigEndian.AppendUint64(b, uint64(s.maxTimestamp.Load()))
	b = binary.BigEndian.AppendUint32(b, uint32(s.maxTimestampRel))
	b = binary.BigEndian.AppendUint64(b, uint64(s.bytesSinceIndex))
	b = binary.BigEndian.AppendUint32(b, uint32(p.covered.offsets-p.from.offsets))
	b = binary.BigEndian.AppendUint32(b, uint32(p.covered.times-p.from.times))
	b = binary.BigEndian.AppendUint32(b, uint32(p.covered.aborted-p.from.aborted))
	b = binary.BigEndian.AppendUint32(b, uint32(len(producers)))
	for i := p.from.offsets; i < p.covered.offsets; i++ {
		b = offsets.at(i).append(b)
	}
	for i := p.from.times; i < p.covered.times; i++ {
		b = times.at(i).append(b)
	}
	for _, a := range aborted[p.from.aborted:] {
		b = a.append(b)
	}
	b = append(b, producers...)
	binary.BigEndian.PutUint32(b, uint32(len(b)-resumeFrameLen))
	binary.BigEndian.PutUint32(b[4:], crc32.Checksum(b[resumeFrameLen:], castagnoli))
	p.section = b
	return p
}

// SaveResumePoint writes p down. It may be called from any goroutine, also during an Append. The file is not synced: its CRCs tell what a
// loss of power has left of it. After an error a start reads the whole segment.
func (l *Log) SaveResumePoint(p *ResumePoint) error {
	l.flushMu.Lock()
	defer l.flushMu.Unlock()
	if l.checkWritable() != nil || l.truncations.Load() != p.truncations || l.resumeExtent.Load() != p.prev {
		return nil // what it tells of may be gone, or another was faster
	}
	if err := l.addResumeSection(p); err != nil {
		l.resumeExtent.Store(nil)
		return rollBack(fmt.Errorf("save a resume point of log %v: %w", l.partition, err), l.removeResumePoints)
	}
	covered := p.covered
	covered.size = p.from.size + int64(len(p.section))
	l.resumeExtent.Store(&covered)
	return nil
}

func (l *Log) addResumeSection(p *ResumePoint) error {
	name := filepath.Join(l.dir, resumeName)
	var f env.File
	var err error
	if p.from.size > 0 {
		f, err = l.fsys.Open(name)
	} else if err = l.removeResumePoints(); err == nil {
		f, err = l.fsys.Create(name)
		l.dirDirty.Store(true)
	}
	if err != nil {
		return err
	}
	_, err = f.WriteAt(p.section, p.from.size)
	return errors.Join(err, f.Close())
}

// keepResumePointsIfValid goes on behind those that a start has found, nil for none, unless they tell of more than there is: that would be believed once
// the recovery point has passed it, whatever stands there by then. Nor can it where the entries of s are others, as after a change of
// index.interval.bytes.
func (l *Log) keepResumePointsIfValid(found *resumeState, s *segment) error {
	if found == nil || found.base != s.base || found.next > s.next || found.checkAborted(s) != nil ||
		!hasPrefix(s.offsets.mem.Load(), found.offsets) || !hasPrefix(s.times.mem.Load(), found.times) {
		return l.removeResumePoints()
	}
	l.resumeExtent.Store(&resumeExtent{found.base, found.pos, len(found.offsets), len(found.times), len(found.aborted), found.size})
	return nil
}

// hasPrefix reports whether the first entries of c are those.
func hasPrefix[E comparable](c *entryList[E], entries []E) bool {
	if c.len() < len(entries) {
		return false
	}
	for i, e := range entries {
		if c.at(i) != e {
			return false
		}
	}
	return true
}

// removeResumePoints removes them. Their name is gone durably before the recovery point moves on, so that none of them is believed once
// other records may stand where those were of which it tells.
func (l *Log) removeResumePoints() error {
	if plant.Has(plant.ResumePointsKept) {
		return nil
	}
	l.resumeExtent.Store(nil)
	err := l.fsys.Remove(filepath.Join(l.dir, resumeName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	l.dirDirty.Store(true)
	return err
}

// errResumePoint says that a file has something else than resume points of the last segment.
var errResumePoint = errors.New("no resume point of the last segment")

// resumeState is what a start finds of the resume points of a segment.
type resumeState struct {
	base, next                   moldau.Offset
	pos                          int64
	epoch                        moldau.LeaderEpoch
	firstTimestamp, maxTimestamp moldau.Timestamp
	maxRel                       int32
	sinceIndex                   int64
	offsets                      []offsetEntry
	times                        []timeEntry
	aborted                      []AbortedTxn
	snapshot                     []byte
	producers                    producerTable // once it fits
	size                         int64         // of the sections
}

// readResumeFile returns what the resume points of s tell up to the last that is not above point, and what all of them tell; nil where there
// is none. An error says that all is not all that stands in the file.
func (l *Log) readResumeFile(s *segment, point moldau.Offset) (below, all *resumeState, err error) {
	b, err := env.ReadFile(l.fsys, filepath.Join(l.dir, resumeName), resumeBytesMax)
	if err != nil {
		return nil, nil, err
	}
	for len(b) > 0 {
		section, rest, ok := cutResumeSection(b)
		next := resumeState{}
		if all != nil {
			next = *all
		}
		if !ok || next.applySection(section) != nil || next.base != s.base {
			return below, all, errResumePoint
		}
		next.size += int64(len(b) - len(rest))
		all, b = &next, rest
		if next.next <= point && next.pos <= s.size {
			below = all
		}
	}
	return below, all, nil
}

// cutResumeSection takes the first section, without its frame, off b.
func cutResumeSection(b []byte) (section, rest []byte, ok bool) {
	if len(b) < resumeFrameLen+resumeHeadLen {
		return nil, nil, false
	}
	n := int64(binary.BigEndian.Uint32(b))
	if n < resumeHeadLen || n > int64(len(b)-resumeFrameLen) {
		return nil, nil, false
	}
	section, rest = b[resumeFrameLen:][:n], b[resumeFrameLen:][n:]
	return section, rest, crc32.Checksum(section, castagnoli) == binary.BigEndian.Uint32(b[4:])
}

// applySection makes r what it is together with a section.
func (r *resumeState) applySection(b []byte) error {
	if v := binary.BigEndian.Uint16(b); v != resumeVersion {
		return fmt.Errorf("version %d is unknown", v)
	}
	r.base = moldau.Offset(binary.BigEndian.Uint64(b[2:]))
	r.next = moldau.Offset(binary.BigEndian.Uint64(b[10:]))
	r.pos = int64(binary.BigEndian.Uint64(b[18:]))
	r.epoch = moldau.LeaderEpoch(binary.BigEndian.Uint32(b[26:]))
	r.firstTimestamp = moldau.Timestamp(binary.BigEndian.Uint64(b[30:]))
	r.maxTimestamp = moldau.Timestamp(binary.BigEndian.Uint64(b[38:]))
	r.maxRel = int32(binary.BigEndian.Uint32(b[46:]))
	r.sinceIndex = int64(binary.BigEndian.Uint64(b[50:]))
	offsets, times := int64(binary.BigEndian.Uint32(b[58:])), int64(binary.BigEndian.Uint32(b[62:]))
	aborted, producers := int64(binary.BigEndian.Uint32(b[66:])), int64(binary.BigEndian.Uint32(b[70:]))
	b = b[resumeHeadLen:]
	if int64(len(b)) != offsets*offsetEntryLen+times*timeEntryLen+aborted*abortedEntryLen+producers {
		return errors.New("its parts are not as long as its head says")
	}
	for range offsets {
		r.offsets, b = append(r.offsets, offsetEntry{}.parse(b)), b[offsetEntryLen:]
	}
	for range times {
		r.times, b = append(r.times, timeEntry{}.parse(b)), b[timeEntryLen:]
	}
	list, err := decodeAborted(b[:aborted*abortedEntryLen], r.base)
	r.aborted, r.snapshot = append(r.aborted, list...), b[aborted*abortedEntryLen:]
	return err
}

// validate reports whether r is of use: the batches of s lead from the last index entry to where it ends.
func (r *resumeState) validate(s *segment, sc *scanner, now time.Time) (ok bool, err error) {
	if r.producers, err = decodeSnapshot(r.snapshot, r.next, now); err != nil {
		return false, nil
	}
	at, next := int64(0), r.base
	if n := len(r.offsets); n > 0 {
		at = int64(r.offsets[n-1].pos)
	}
	for sc.reset(s.file, at, r.pos); ; {
		h, err := sc.header()
		if errors.Is(err, io.EOF) {
			return next == r.next, nil
		}
		if reason := (invalidBatchError{}); errors.As(err, &reason) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		next = h.LastOffset() + 1
		sc.skip(h.Size())
	}
}

// checkAborted returns an error where the transaction index of s lacks some of what r, which may be nil, tells of.
func (r *resumeState) checkAborted(s *segment) error {
	if r == nil || len(r.aborted) == 0 {
		return nil
	}
	aborted, err := s.loadAborted()
	if err == nil && len(aborted) < len(r.aborted) {
		return fmt.Errorf("its transaction index has %d entries, and had %d", len(aborted), len(r.aborted))
	}
	return err
}

// restoreSegment makes s what a scan up to r would have made of it.
func (r *resumeState) restoreSegment(s *segment) {
	offsets, times := s.offsets.mem.Load(), s.times.mem.Load()
	for _, e := range r.offsets {
		offsets.add(e)
	}
	for _, e := range r.times {
		times.add(e)
	}
	s.firstTimestamp, s.maxTimestampRel, s.bytesSinceIndex, s.next = r.firstTimestamp, r.maxRel, r.sinceIndex, r.next
	s.maxTimestamp.Store(int64(r.maxTimestamp))
}
