package commitlog

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/record"
)

// Kind classifies a Finding and determines how it can be repaired.
type Kind string

// The kinds of findings. The first group means that records are lost or unreadable.
const (
	BadBytes    Kind = "bad bytes"    // data that is not a valid batch
	MissingEnd  Kind = "missing end"  // the log ends before its recovery point
	MissingHead Kind = "missing head" // the log begins above its checkpointed start offset
	Gap         Kind = "gap"          // a segment ends before the next one begins
	// Unreadable is a batch with a valid CRC whose records cannot be decoded.
	Unreadable Kind = "unreadable batch"

	// BadMaxTimestamp is a segment with batches whose header misstates the highest timestamp.
	BadMaxTimestamp Kind = "max timestamp"

	BadIndex    Kind = "index" // offset or time index
	BadAborted  Kind = "transaction index"
	BadSnapshot Kind = "snapshot" // producer state snapshot
	BadEpochs   Kind = "leader epochs"
	BadTopicID  Kind = "topic id" // partition.metadata

	TornTail Kind = "torn tail" // an incomplete write, which recovery truncates
	Leftover Kind = "leftover"  // a temporary file, which Open cleans up
)

// IsDataLoss reports whether findings of this kind mean that records are lost or unreadable.
func (k Kind) IsDataLoss() bool {
	return k == BadBytes || k == MissingEnd || k == MissingHead || k == Gap || k == Unreadable
}

// IsHarmless reports whether Open handles findings of this kind without operator action.
func (k Kind) IsHarmless() bool { return k == TornTail || k == Leftover }

// Finding is a problem found by Verify.
type Finding struct {
	Kind Kind   `json:"kind"`
	File string `json:"file"`
	// From and To are the affected byte range in File. Offset is the first lost offset, and Next
	// the first readable offset after it. Each is -1 if it does not apply.
	From   int64         `json:"from"`
	To     int64         `json:"to"`
	Offset moldau.Offset `json:"offset"`
	Next   moldau.Offset `json:"next"`
	What   string        `json:"what"`

	epoch moldau.LeaderEpoch // of the preceding batch
}

// LogReport is the result of verifying one log.
type LogReport struct {
	Dir      string        `json:"dir"`
	Segments int           `json:"segments"`
	Batches  int64         `json:"batches"`
	Records  int64         `json:"records"` // according to the batch headers
	Bytes    int64         `json:"bytes"`
	Start    moldau.Offset `json:"start"`
	End      moldau.Offset `json:"end"`
	Findings []Finding     `json:"findings"`
}

// VerifyOptions identifies the log to verify and carries its checkpointed state.
type VerifyOptions struct {
	FS  env.FS
	Dir string
	// RecoveryPoint is the offset below which all records were synced and none may be missing. Data
	// above it need not have indexes. Clean extends it to the log end.
	RecoveryPoint moldau.Offset
	Clean         bool
	// LogStart is the checkpointed log start offset. LogStartKnown reports that a checkpoint
	// exists.
	LogStart      moldau.Offset
	LogStartKnown bool
	// Compacted allows offset gaps between segments.
	Compacted bool
	// ShutdownKind classifies the last shutdown if it was unclean. It determines whether invalid
	// data at the end is a torn write.
	ShutdownKind ShutdownKind
	// DurableAt is as in Options.
	DurableAt func(record.Batch) moldau.Offset
	// Records also decodes the records of every batch, to find Unreadable and BadMaxTimestamp.
	Records bool
	// Read, if not nil, is called with the size of each valid batch read. Its error aborts the
	// verification.
	Read func(n int64) error
}

// Verify checks every batch of a log and all its auxiliary files without modifying anything.
// Problems in the files are reported as findings. An error means that reading could not continue.
func Verify(o VerifyOptions) (LogReport, error) {
	v := &verifier{o: o, in: Inspector{Read: o.Read}, report: LogReport{Dir: o.Dir}, epoch: moldau.NoEpoch}
	v.aborted.reset()
	segments, others, err := SegmentFiles(o.FS, o.Dir)
	if err != nil {
		return v.report, err
	}
	v.epochs, v.epochsErr = readEpochs(o.FS, o.Dir)
	v.markedCorrupt = slices.Contains(others, corruptionMarkerName)
	v.report.Segments = len(segments)
	v.report.Start, v.report.End = o.LogStart, o.LogStart
	if len(segments) > 0 {
		v.report.Start = max(o.LogStart, segments[0].Base)
	}
	for i, s := range segments {
		next := moldau.Offset(math.MaxInt64)
		if i+1 < len(segments) {
			next = segments[i+1].Base
		}
		if err := v.verifySegment(s, next); err != nil {
			return v.report, fmt.Errorf("verify %s: %w", s.Path, err)
		}
	}
	v.verifyBounds(segments)
	v.verifyOtherFiles(others)
	return v.report, nil
}

type verifier struct {
	o             VerifyOptions
	in            Inspector
	report        LogReport
	epoch         moldau.LeaderEpoch
	end           moldau.Offset // end offset of the last verified segment
	epochs        epochTable
	epochsErr     error
	markedCorrupt bool // the corruption marker file exists
	epochMismatch bool // already reported
	aborted       txnIndexChecker
	codecs        record.Codecs
}

func (v *verifier) add(f Finding) { v.report.Findings = append(v.report.Findings, f) }

// addFileFinding adds a finding that concerns a whole file.
func (v *verifier) addFileFinding(kind Kind, file, format string, args ...any) {
	v.add(Finding{Kind: kind, File: file, From: -1, To: -1, Offset: -1, Next: -1, What: fmt.Sprintf(format, args...)})
}

// isTrusted reports whether recovery trusts the data below offset o without scanning it.
func (v *verifier) isTrusted(o moldau.Offset) bool { return v.o.Clean || o <= v.o.RecoveryPoint }

func (v *verifier) verifySegment(s SegmentFile, next moldau.Offset) error {
	f, err := v.o.FS.Open(s.Path)
	if err != nil {
		return err
	}
	defer f.Close()
	last := next == math.MaxInt64
	var bad []CorruptRange
	misdated := 0
	check := newIndexChecker(v.o.FS, s)
	v.aborted.markers = nil
	end, epoch, err := v.in.Segment(f, s.Size, s.Base, v.epoch, func(pos int64, b record.Batch) error {
		v.report.Batches++
		v.report.Records += int64(b.Count())
		v.report.Bytes += int64(b.Size())
		check.observe(pos, b)
		v.aborted.observe(b)
		v.checkEpoch(b)
		if v.o.Records && !v.checkRecords(s, pos, b) {
			misdated++
		}
		return nil
	}, func(st CorruptRange) error { bad = append(bad, st); v.aborted.reset(); return nil })
	if err != nil {
		return err
	}
	if misdated > 0 {
		v.addFileFinding(BadMaxTimestamp, s.Path, "%d batches have a wrong max timestamp, which misleads retention and timestamp lookups", misdated)
	}
	v.epoch, v.end = epoch, end
	v.report.End = max(v.report.End, end)
	for i, st := range bad {
		kind, err := v.classifyRange(st, f, s, last, i == len(bad)-1)
		if err != nil {
			return err
		}
		switch {
		case st.Next >= 0:
		case !last:
			st.Next = next
		case v.o.RecoveryPoint > st.Offset:
			st.Next = v.o.RecoveryPoint
		}
		v.add(Finding{kind, s.Path, st.From, st.To, st.Offset, st.Next, st.Reason, st.Epoch})
	}
	switch {
	case last:
	case end > next:
		v.add(Finding{BadBytes, s.Path, s.Size, s.Size, next, next, fmt.Sprintf("segment ends at offset %d, above the next segment's base offset %d", end, next), v.epoch})
	case end < next && (len(bad) == 0 || bad[len(bad)-1].To < s.Size) && !v.o.Compacted && next-end <= maxRelativeOffset:
		v.add(Finding{Gap, s.Path, s.Size, s.Size, end, next, fmt.Sprintf("segment ends at offset %d, but the next one begins at %d", end, next), v.epoch})
	}
	if len(bad) == 0 && v.isTrusted(min(next, end+1)) && (!last || v.o.Clean) {
		v.verifyIndexes(s, check)
	}
	return nil
}

// checkRecords adds a finding if b is unreadable. It returns false if b is readable and its max
// timestamp is wrong.
func (v *verifier) checkRecords(s SegmentFile, pos int64, b record.Batch) bool {
	highest, err := b.CheckRecords(&v.codecs)
	if err != nil {
		v.add(Finding{Unreadable, s.Path, pos, pos + int64(len(b)), b.BaseOffset(), b.LastOffset() + 1, err.Error(), b.LeaderEpoch()})
	}
	return err != nil || highest == b.MaxTimestamp()
}

// classifyRange distinguishes a torn write, which recovery would truncate, from corruption.
func (v *verifier) classifyRange(st CorruptRange, f env.File, s SegmentFile, lastSegment, lastRange bool) (Kind, error) {
	shutdown := v.o.ShutdownKind
	if v.markedCorrupt {
		shutdown = ShutdownKilled
	}
	hasLaterBatches := !lastRange || !lastSegment
	if !hasLaterBatches {
		validator := batchValidator{base: s.Base, next: st.Offset, epoch: st.Epoch}
		err := forEachBatchAfter(&v.in.sc, f, st.From, s.Size, validator, func(record.Batch) bool { hasLaterBatches = true; return false })
		if err != nil {
			return BadBytes, err
		}
	}
	if !mayBeTorn(shutdown, v.isTrusted(st.Offset+1), hasLaterBatches) {
		return BadBytes, nil
	}
	if v.o.DurableAt != nil && hasLaterBatches {
		durable := !lastSegment
		validator := batchValidator{base: s.Base, next: st.Offset, epoch: st.Epoch}
		err := forEachBatchAfter(&v.in.sc, f, st.From, s.Size, validator, func(b record.Batch) bool {
			durable = durable || v.o.DurableAt(b) > st.Offset
			return !durable
		})
		if err != nil || durable {
			return BadBytes, err
		}
	}
	if shutdown == ShutdownKilled {
		torn, err := isBatchPrefixOrZeros(&v.in.sc, f, st.From, s.Size, batchValidator{base: s.Base, next: st.Offset})
		if err != nil || !torn {
			return BadBytes, err
		}
	}
	return TornTail, nil
}

// verifyIndexes reports problems in the indexes of a segment whose batches are all valid.
func (v *verifier) verifyIndexes(s SegmentFile, check *indexChecker) {
	prefix := strings.TrimSuffix(s.Path, logExt)
	if s.Size > 0 {
		for ext, problem := range map[string]string{indexExt: check.offsetProblem(), timeExt: check.timeProblem()} {
			if problem != "" {
				v.addFileFinding(BadIndex, prefix+ext, "%s", problem)
			}
		}
	}
	list, err := ReadAborted(v.o.FS, prefix+txnExt)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		v.addFileFinding(BadAborted, prefix+txnExt, "%v", err)
	} else if problem := v.aborted.findMismatch(list); problem != "" {
		v.addFileFinding(BadAborted, prefix+txnExt, "%s", problem)
	}
}

// checkEpoch compares a batch with the leader epoch checkpoint. It reports only the first mismatch.
func (v *verifier) checkEpoch(b record.Batch) {
	if v.epochMismatch || v.epochsErr != nil || b.LeaderEpoch() < 0 || b.LastOffset() < v.o.LogStart || !v.isTrusted(b.LastOffset()+1) {
		return
	}
	if at := max(v.o.LogStart, b.BaseOffset()); v.epochs.at(at) != b.LeaderEpoch() {
		v.epochMismatch = true
		v.addFileFinding(BadEpochs, filepath.Join(v.o.Dir, epochsName), "checkpoint maps offset %d to epoch %d, but the batch has epoch %d", at, v.epochs.at(at), b.LeaderEpoch())
	}
}

// verifyBounds checks for records missing at either end of the log.
func (v *verifier) verifyBounds(segments []SegmentFile) {
	end, file, size := moldau.Offset(0), v.o.Dir, int64(-1)
	if n := len(segments); n > 0 {
		end, file, size = v.end, segments[n-1].Path, segments[n-1].Size
		if v.o.LogStartKnown && segments[0].Base > v.o.LogStart {
			v.add(Finding{MissingHead, v.o.Dir, -1, -1, v.o.LogStart, segments[0].Base,
				fmt.Sprintf("first segment begins at offset %d, above log start offset %d (%s)", segments[0].Base, v.o.LogStart, LogStartCheckpointName), v.epoch})
		}
	}
	covered := false // a BadBytes finding already explains the missing end
	for _, f := range v.report.Findings {
		covered = covered || f.Kind == BadBytes && f.Next >= v.o.RecoveryPoint
	}
	switch {
	case covered:
	case end < v.o.RecoveryPoint:
		v.add(Finding{MissingEnd, file, size, size, end, v.o.RecoveryPoint,
			fmt.Sprintf("the log ends at offset %d, but was synced up to offset %d", end, v.o.RecoveryPoint), v.epoch})
	case v.o.Clean && end < v.o.LogStart:
		v.add(Finding{MissingEnd, file, size, size, end, v.o.LogStart,
			fmt.Sprintf("the log ends at offset %d, below log start offset %d (%s)", end, v.o.LogStart, LogStartCheckpointName), v.epoch})
	}
}

// verifyOtherFiles checks the files that do not belong to a segment.
func (v *verifier) verifyOtherFiles(names []string) {
	if v.epochsErr != nil && !errors.Is(v.epochsErr, fs.ErrNotExist) {
		v.addFileFinding(BadEpochs, filepath.Join(v.o.Dir, epochsName), "%v", v.epochsErr)
	}
	if _, err := ReadTopicID(v.o.FS, v.o.Dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		v.addFileFinding(BadTopicID, filepath.Join(v.o.Dir, metadataName), "%v", err)
	}
	for _, name := range names {
		if _, ext, ok := parseName(name); ok && ext == snapshotExt {
			path := filepath.Join(v.o.Dir, name)
			if _, err := ReadProducers(v.o.FS, path); err != nil {
				v.addFileFinding(BadSnapshot, path, "%v", err)
			}
		}
	}
	for _, name := range leftoverFiles(names) {
		v.addFileFinding(Leftover, filepath.Join(v.o.Dir, name), "left by an interrupted file replacement or compaction")
	}
}

// indexChecker compares the offset and time indexes of a segment with its batches, in order.
type indexChecker struct {
	offsets         []IndexEntry
	times           []TimeEntry
	offsetReadErr   string // why the index is unreadable
	timeReadErr     string
	offsetMismatch  string
	timeMismatch    string
	nextOffsetEntry int
	nextTimeEntry   int
	highest         moldau.Timestamp // maximum record timestamp so far
	highestEmpty    moldau.Timestamp // of batches emptied by compaction, which Apache Kafka indexes
}

func newIndexChecker(fsys env.FS, s SegmentFile) *indexChecker {
	prefix := strings.TrimSuffix(s.Path, logExt)
	c := &indexChecker{highest: moldau.NoTimestamp, highestEmpty: moldau.NoTimestamp}
	var err error
	if c.offsets, err = ReadIndex(fsys, prefix+indexExt); err != nil {
		c.offsetReadErr = err.Error()
	}
	if c.times, err = ReadTimeIndex(fsys, prefix+timeExt); err != nil {
		c.timeReadErr = err.Error()
	}
	return c
}

func (c *indexChecker) observe(pos int64, b record.Batch) {
	for ; c.nextOffsetEntry < len(c.offsets) && c.offsets[c.nextOffsetEntry].Position <= pos; c.nextOffsetEntry++ {
		if e := c.offsets[c.nextOffsetEntry]; c.offsetMismatch == "" && (e.Position < pos || e.Offset != b.LastOffset()) {
			c.offsetMismatch = fmt.Sprintf("entry %d maps offset %d to byte %d, where no batch with that last offset begins", c.nextOffsetEntry, e.Offset, e.Position)
		}
	}
	if b.Count() > 0 {
		c.highest = max(c.highest, b.MaxTimestamp())
	} else {
		c.highestEmpty = max(c.highestEmpty, b.MaxTimestamp())
	}
	for ; c.nextTimeEntry < len(c.times) && c.times[c.nextTimeEntry].Offset <= b.LastOffset(); c.nextTimeEntry++ {
		if e := c.times[c.nextTimeEntry]; c.timeMismatch == "" && e.Timestamp != c.highest && e.Timestamp != max(c.highest, c.highestEmpty) {
			c.timeMismatch = fmt.Sprintf("entry %d says that the maximum timestamp up to offset %d is %d, but it is %d", c.nextTimeEntry, e.Offset, e.Timestamp, c.highest)
		}
	}
}

func (c *indexChecker) offsetProblem() string {
	switch {
	case c.offsetReadErr != "":
		return c.offsetReadErr
	case c.offsetMismatch == "" && c.nextOffsetEntry < len(c.offsets):
		return fmt.Sprintf("entry %d points past the end of the segment", c.nextOffsetEntry)
	}
	return c.offsetMismatch
}

func (c *indexChecker) timeProblem() string {
	switch {
	case c.timeReadErr != "":
		return c.timeReadErr
	case c.timeMismatch == "" && c.nextTimeEntry < len(c.times):
		return fmt.Sprintf("entry %d has an offset past the end of the segment", c.nextTimeEntry)
	}
	return c.timeMismatch
}
