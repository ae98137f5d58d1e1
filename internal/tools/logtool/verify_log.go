package logtool

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"slices"
	"sort"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/logdir"
)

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
	ShutdownKind commitlog.ShutdownKind
	// DurableAt, if not nil, returns the offset below which the log was synced when a batch was written.
	DurableAt func(record.Batch) moldau.Offset
	// Records also decodes the records of every batch, to find undecodable batches and wrong max
	// timestamps.
	Records bool
	// Read, if not nil, is called with the size of each valid batch read. Its error aborts the
	// verification.
	Read func(n int64) error
}

// VerifyLog checks every batch of a log and its indexes, snapshots and other files without
// modifying anything. Problems in the files are reported as findings. An error means that reading
// could not continue.
func VerifyLog(o VerifyOptions) (LogReport, error) {
	v := &logVerifier{
		opt:       o,
		inspector: commitlog.Inspector{Read: o.Read, KnownEnd: o.RecoveryPoint},
		report:    LogReport{Dir: o.Dir},
		epoch:     ident.NoEpoch,
	}
	v.aborted.reset()
	segments, others, err := commitlog.SegmentFiles(o.FS, o.Dir)
	if err != nil {
		return v.report, err
	}
	v.epochs, v.epochsErr = commitlog.ReadEpochs(o.FS, o.Dir)
	v.markedCorrupt = slices.Contains(others, commitlog.CorruptionMarkerName)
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

type logVerifier struct {
	opt           VerifyOptions
	inspector     commitlog.Inspector
	report        LogReport
	epoch         ident.LeaderEpoch // of the last batch of the verified segments
	end           moldau.Offset     // end offset of the last verified segment
	epochs        []commitlog.Epoch // from the leader epoch checkpoint
	epochsErr     error
	markedCorrupt bool            // the corruption marker file exists
	epochMismatch bool            // already reported
	aborted       txnIndexChecker // compares the abort markers with the transaction indexes
	codecs        record.Codecs
}

func (v *logVerifier) add(f Finding) { v.report.Findings = append(v.report.Findings, f) }

// addFileFinding adds a finding that concerns a whole file. In a finding, From and To are byte
// positions, Offset is the first lost offset and Next the first after the loss. -1 means none.
func (v *logVerifier) addFileFinding(kind Kind, file, format string, args ...any) {
	v.add(Finding{
		Kind:        kind,
		File:        file,
		From:        -1,
		To:          -1,
		Offset:      -1,
		Next:        -1,
		Description: fmt.Sprintf(format, args...),
	})
}

// isTrusted reports whether recovery trusts the data below offset o without scanning it.
func (v *logVerifier) isTrusted(o moldau.Offset) bool { return v.opt.Clean || o <= v.opt.RecoveryPoint }

// verifySegment checks one segment. next is the base offset of the following one, or math.MaxInt64.
func (v *logVerifier) verifySegment(s commitlog.SegmentFile, next moldau.Offset) error {
	f, err := v.opt.FS.Open(s.Path)
	if err != nil {
		return err
	}
	defer f.Close()
	isLast := next == math.MaxInt64
	var damaged []commitlog.CorruptRange
	misdated := 0 // batches with a wrong max timestamp
	check := newIndexChecker(v.opt.FS, s)
	v.aborted.beginSegment()
	end, epoch, err := v.inspector.Segment(f, s.Size, s.Base, v.epoch, func(pos int64, b record.Batch) error {
		v.report.Batches++
		v.report.Records += int64(b.Count())
		v.report.Bytes += int64(b.Size())
		check.observe(pos, b)
		v.aborted.observe(b)
		v.checkEpoch(b)
		if v.opt.Records && !v.checkRecords(s, pos, b) {
			misdated++
		}
		return nil
	}, func(damage commitlog.CorruptRange) error {
		damaged = append(damaged, damage)
		// The damage may hide transactions and markers, so forget the open ones.
		v.aborted.reset()
		return nil
	})
	if err != nil {
		return err
	}
	if misdated > 0 {
		v.addFileFinding(BadMaxTimestamp, s.Path,
			"%d batches have a wrong max timestamp, which misleads retention and timestamp lookups", misdated)
	}
	v.epoch, v.end = epoch, end
	v.report.End = max(v.report.End, end)
	for i, damage := range damaged {
		kind, err := v.classifyRange(damage, f, s, isLast, i == len(damaged)-1)
		if err != nil {
			return err
		}
		switch {
		case damage.Next >= 0: // a valid batch follows in this segment
		case !isLast:
			damage.Next = next
		case v.opt.RecoveryPoint > damage.Offset:
			damage.Next = v.opt.RecoveryPoint
		}
		v.add(Finding{
			Kind:        kind,
			File:        s.Path,
			From:        damage.From,
			To:          damage.To,
			Offset:      damage.Offset,
			Next:        damage.Next,
			Description: damage.Reason,
			epoch:       damage.Epoch, // for the empty batches with which a repair fills the loss
		})
	}
	endsInDamage := len(damaged) > 0 && damaged[len(damaged)-1].To >= s.Size
	// Compaction leaves gaps, and so does a roll for an offset that does not fit the segment's index.
	mayHaveGap := v.opt.Compacted || next-end > commitlog.MaxRelativeOffset
	switch {
	case isLast:
	case end > next:
		v.add(Finding{
			Kind:        CorruptData,
			File:        s.Path,
			From:        s.Size,
			To:          s.Size,
			Offset:      next,
			Next:        next,
			Description: fmt.Sprintf("segment ends at offset %d, above the next segment's base offset %d", end, next),
			epoch:       v.epoch,
		})
	case end < next && !endsInDamage && !mayHaveGap:
		v.add(Finding{
			Kind:        Gap,
			File:        s.Path,
			From:        s.Size,
			To:          s.Size,
			Offset:      end,
			Next:        next,
			Description: fmt.Sprintf("segment ends at offset %d, but the next one begins at %d", end, next),
			epoch:       v.epoch,
		})
	}
	// Recovery rebuilds the indexes of the segments that it scans, so those may be incomplete.
	// After an unclean shutdown it scans the last segment. The indexes of another one are durable
	// if the recovery point is above its end, or has reached the next segment.
	keepsIndexes := v.isTrusted(min(next, end+1)) && (!isLast || v.opt.Clean)
	if len(damaged) == 0 && keepsIndexes {
		v.verifyIndexes(s, check)
	}
	return nil
}

// checkRecords adds a finding if b is unreadable. It returns false if b is readable and its max
// timestamp is wrong.
func (v *logVerifier) checkRecords(s commitlog.SegmentFile, pos int64, b record.Batch) bool {
	highest, err := b.CheckRecords(&v.codecs)
	if err != nil {
		v.add(Finding{
			Kind:        Unreadable,
			File:        s.Path,
			From:        pos,
			To:          pos + int64(len(b)),
			Offset:      b.BaseOffset(),
			Next:        b.LastOffset() + 1,
			Description: err.Error(),
			epoch:       b.LeaderEpoch(),
		})
		return true // the maximum timestamp is not known to be wrong
	}
	return highest == b.MaxTimestamp()
}

// classifyRange distinguishes a torn write, which recovery would truncate, from corruption.
func (v *logVerifier) classifyRange(
	damage commitlog.CorruptRange, f env.File, s commitlog.SegmentFile, lastSegment, lastRange bool,
) (Kind, error) {
	c := commitlog.RangeContext{
		ShutdownKind: v.opt.ShutdownKind,
		Synced:       v.isTrusted(damage.Offset + 1),
		LastSegment:  lastSegment,
		LastRange:    lastRange,
		DurableAt:    v.opt.DurableAt,
	}
	if v.markedCorrupt { // recovery does not reclassify recorded corruption after a reboot
		c.ShutdownKind = commitlog.ShutdownKilled // the kind in which the page cache survives
	}
	torn, err := v.inspector.IsTornWrite(f, s, damage, c)
	if err != nil {
		return CorruptData, err
	}
	if !torn {
		return CorruptData, nil
	}
	return TornTail, nil
}

// verifyIndexes reports problems in the indexes of a segment whose batches are all valid.
func (v *logVerifier) verifyIndexes(s commitlog.SegmentFile, check *indexChecker) {
	prefix := strings.TrimSuffix(s.Path, commitlog.SegmentExt)
	if s.Size > 0 {
		for ext, problem := range map[string]string{
			commitlog.IndexExt:     check.offsetProblem(),
			commitlog.TimeIndexExt: check.timeProblem(),
		} {
			if problem != "" {
				v.addFileFinding(BadIndex, prefix+ext, "%s", problem)
			}
		}
	}
	list, err := commitlog.ReadAborted(v.opt.FS, prefix+commitlog.TxnIndexExt)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		v.addFileFinding(BadTxnIndex, prefix+commitlog.TxnIndexExt, "%v", err)
	} else if problem := v.aborted.findMismatch(list); problem != "" {
		v.addFileFinding(BadTxnIndex, prefix+commitlog.TxnIndexExt, "%s", problem)
	}
}

// checkEpoch compares a batch with the leader epoch checkpoint. It reports only the first mismatch.
func (v *logVerifier) checkEpoch(b record.Batch) {
	if v.epochMismatch || v.epochsErr != nil {
		return
	}
	isInCheckpoint := b.LeaderEpoch() >= 0 && b.LastOffset() >= v.opt.LogStart && v.isTrusted(b.LastOffset()+1)
	if !isInCheckpoint {
		return
	}
	if at := max(v.opt.LogStart, b.BaseOffset()); epochAt(v.epochs, at) != b.LeaderEpoch() {
		v.epochMismatch = true
		v.addFileFinding(BadEpochs, filepath.Join(v.opt.Dir, commitlog.EpochsName),
			"checkpoint maps offset %d to epoch %d, but the batch has epoch %d",
			at, epochAt(v.epochs, at), b.LeaderEpoch())
	}
}

// epochAt returns the leader epoch that the checkpoint assigns to offset o, or NoEpoch.
func epochAt(epochs []commitlog.Epoch, o moldau.Offset) ident.LeaderEpoch {
	i := sort.Search(len(epochs), func(i int) bool { return epochs[i].Start > o })
	if i == 0 {
		return ident.NoEpoch
	}
	return epochs[i-1].Epoch
}

// verifyBounds checks for records missing at either end of the log.
func (v *logVerifier) verifyBounds(segments []commitlog.SegmentFile) {
	end := moldau.Offset(0)
	file := v.opt.Dir
	size := int64(-1)
	if n := len(segments); n > 0 {
		end = v.end
		file = segments[n-1].Path
		size = segments[n-1].Size
		if v.opt.LogStartKnown && segments[0].Base > v.opt.LogStart {
			v.add(Finding{
				Kind:   MissingStart,
				File:   v.opt.Dir,
				From:   -1,
				To:     -1,
				Offset: v.opt.LogStart,
				Next:   segments[0].Base,
				Description: fmt.Sprintf("first segment begins at offset %d, above log start offset %d (%s)",
					segments[0].Base, v.opt.LogStart, logdir.LogStarts),
			})
		}
	}
	isExplained := false // a CorruptData finding already explains the missing end
	for _, f := range v.report.Findings {
		isExplained = isExplained || (f.Kind == CorruptData && f.Next >= v.opt.RecoveryPoint)
	}
	switch {
	case isExplained:
	case end < v.opt.RecoveryPoint:
		v.add(Finding{
			Kind:   MissingEnd,
			File:   file,
			From:   size,
			To:     size,
			Offset: end,
			Next:   v.opt.RecoveryPoint,
			Description: fmt.Sprintf("the log ends at offset %d, but was synced up to offset %d",
				end, v.opt.RecoveryPoint),
			epoch: v.epoch,
		})
	case v.opt.Clean && end < v.opt.LogStart:
		v.add(Finding{
			Kind:   MissingEnd,
			File:   file,
			From:   size,
			To:     size,
			Offset: end,
			Next:   v.opt.LogStart,
			Description: fmt.Sprintf("the log ends at offset %d, below log start offset %d (%s)",
				end, v.opt.LogStart, logdir.LogStarts),
			epoch: v.epoch,
		})
	}
}

// verifyOtherFiles checks the files that do not belong to a segment.
func (v *logVerifier) verifyOtherFiles(names []string) {
	if v.epochsErr != nil && !errors.Is(v.epochsErr, fs.ErrNotExist) {
		v.addFileFinding(BadEpochs, filepath.Join(v.opt.Dir, commitlog.EpochsName), "%v", v.epochsErr)
	}
	if _, err := commitlog.ReadTopicID(v.opt.FS, v.opt.Dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		v.addFileFinding(BadTopicID, filepath.Join(v.opt.Dir, commitlog.TopicIDName), "%v", err)
	}
	for _, name := range names {
		if _, ext, ok := commitlog.BaseOf(name); ok && ext == commitlog.SnapshotExt {
			path := filepath.Join(v.opt.Dir, name)
			if _, err := commitlog.ReadProducers(v.opt.FS, path); err != nil {
				v.addFileFinding(BadSnapshot, path, "%v", err)
			}
		}
	}
	for _, name := range names {
		if commitlog.IsTemporaryFile(name) {
			v.addFileFinding(TemporaryFile, filepath.Join(v.opt.Dir, name),
				"left by an interrupted file replacement or compaction")
		}
	}
}
