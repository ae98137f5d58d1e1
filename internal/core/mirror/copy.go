// Package mirror decides how the leader of a mirrored partition copies it from another cluster
// (docs/internals/mirrors.md).
//
// A [Copier] keeps the source's offsets, timestamps and record bytes. It changes the leader epoch and the
// producer ID of each batch, and never decompresses one. It fills the source's offset gaps with empty
// batches, so that recovery, replication, backups and tiered storage see a log without holes.
//
// A Copier never truncates. If the source has lost records that were copied, the copy may be the last
// one, so the partition stops.
package mirror

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// gapMax is the largest gap in the source's offsets that is filled. A larger one is taken for a
// corrupt base offset, which no CRC covers. Filling it would take a segment for every 2³¹ offsets.
const gapMax = 1 << 43

// StopError means that copying must end until an operator acts. Any other error is worth another attempt.
type StopError struct {
	Reason     string
	WholeTopic bool // the source has deleted or recreated the topic, or is another cluster
}

func (e *StopError) Error() string { return e.Reason }

func stopf(format string, args ...any) error { return &StopError{Reason: fmt.Sprintf(format, args...)} }

// Log is a read-only view of the local log.
type Log interface {
	Start() moldau.Offset
	End() moldau.Offset
	// HeaderAt returns the header of the batch that holds an offset.
	HeaderAt(moldau.Offset) (record.Batch, error)
	// OpenProducers returns the producers that have an open transaction.
	OpenProducers() []Producer
}

// Producer is a producer as the local log knows it.
type Producer struct {
	ID               ident.ProducerID
	Epoch            ident.ProducerEpoch
	CoordinatorEpoch int32 // of its last marker, or -1
}

// AbortMarker returns the marker that aborts the producer's open transaction.
func (p Producer) AbortMarker(at moldau.Offset, epoch ident.LeaderEpoch, now time.Time) record.Batch {
	marker := record.Marker{CoordinatorEpoch: max(p.CoordinatorEpoch, 0)}
	b := record.BuildMarker(at, moldau.Timestamp(now.UnixMilli()), p.ID, p.Epoch, marker)
	b.SetLeaderEpoch(epoch)
	return b
}

// Copier decides what the leader of one epoch fetches from the source, and what it appends.
type Copier struct {
	Epoch        ident.LeaderEpoch // the local one
	ProducerMask int64             // XORed with the source's producer IDs, so that they differ from local ones
	// CommonEnd is the offset from which a reversed mirror has continued, or 0. The batches below it
	// have other producer IDs than this mirror would give them, and are not compared.
	CommonEnd moldau.Offset
	// DeleteRetention is delete.retention.ms for a compacted topic, and negative for any other.
	DeleteRetention time.Duration
	Lag             Lag        // how far the copy is behind, in time
	Checkpoint      Checkpoint // when the copy last lacked none of the source's tombstones and markers

	// verified means that, since the last Distrust, a response has shown that the source's log
	// continues the local one.
	verified bool
	// sourceStart is the source's log start offset, if a fetch below it has failed.
	sourceStart moldau.Offset
}

// Distrust makes the next fetch read the last copied batch again. The caller calls it whenever the
// source's log may have changed: after a leader change there, and after any error.
func (c *Copier) Distrust() { c.verified = false }

// IsVerified reports whether a response since the last Distrust has shown that the source continues the
// local log.
func (c *Copier) IsVerified() bool { return c.verified }

// FetchOffset returns the offset of the next fetch.
func (c *Copier) FetchOffset(log Log) moldau.Offset {
	if c.isVerifying(log) {
		return log.End() - 1
	}
	return max(log.End(), c.sourceStart)
}

// isVerifying reports whether the next fetch must read the last copied batch again, to compare it.
// That is possible only if both logs still have its offset.
func (c *Copier) isVerifying(log Log) bool {
	return !c.verified && max(log.Start(), c.sourceStart, c.CommonEnd) < log.End()
}

// CheckEpochEnd handles the source's answer to OffsetForLeaderEpoch for the last epoch in which records
// were copied. Unlike the comparison of batches, it finds replaced records even after compaction has
// removed the replacements (KIP-320). end is -1 if the source does not know.
func CheckEpochEnd(log Log, end moldau.Offset) error {
	if end < 0 || end >= log.End() {
		return nil
	}
	lost := staterecord.OffsetRange{Start: end, End: log.End()}
	return stopf("the source has lost the offsets %v, which were copied", lost)
}

// HandleOutOfRange handles OFFSET_OUT_OF_RANGE. sourceStart is the log start offset that the source has
// reported afterwards.
func (c *Copier) HandleOutOfRange(log Log, sourceStart moldau.Offset) error {
	if c.FetchOffset(log) >= sourceStart {
		return stopf("the source's log ends below offset %d, so it has lost records", c.FetchOffset(log))
	}
	c.sourceStart = sourceStart
	return nil
}

// Response is the source's response, without an error, to a read_uncommitted fetch at FetchOffset.
type Response struct {
	LogStart      moldau.Offset // -1 if the source does not report it
	HighWatermark moldau.Offset
	Records       []byte // batches, of which the last may be incomplete
	// EndsInGap means that the source is known to have no batch from FetchOffset to HighWatermark.
	EndsInGap bool
}

// MayEndInGap reports whether r may lack records because compaction has removed the end of the source's log.
// Before it sets EndsInGap, the caller must rule out that other partitions have used up the size
// limit of the fetch, and that the source is slow to read the records, as from tiered storage.
func (c *Copier) MayEndInGap(log Log, r Response) bool {
	isCompacted := c.DeleteRetention >= 0
	return isCompacted && len(r.Records) == 0 && c.FetchOffset(log) < r.HighWatermark
}

// NextTimestamp returns the first timestamp after those of the last batch, or 0 if that is unknown.
// The caller looks it up in the source, to check for later records before it sets EndsInGap.
func NextTimestamp(log Log) moldau.Timestamp {
	if log.Start() == log.End() {
		return 0
	}
	last, err := log.HeaderAt(log.End() - 1)
	if err != nil {
		return 0 // the comparison with the source reports it
	}
	return max(last.MaxTimestamp()+1, 0)
}

// Append is the outcome of a Response.
type Append struct {
	// Runs hold batches that continue the local log without a gap. They may alias Response.Records.
	Runs [][]byte
	// Skipped are offsets in Runs that the source deleted before they were copied. The caller must record
	// them durably before it appends.
	Skipped staterecord.OffsetRange
	// GapEnd follows the last offset in Runs whose record the source may have removed. It is 0 if there is none.
	GapEnd moldau.Offset
	// LogStart is the offset to which the local log start offset may advance.
	LogStart moldau.Offset
}

// HandleResponse checks r, and rewrites its batches in place. After an error nothing may be appended.
func (c *Copier) HandleResponse(log Log, r Response, now time.Time) (Append, error) {
	records := r.Records
	if c.isVerifying(log) {
		var err error
		if records, err = c.verify(log, r); err != nil || !c.verified {
			return Append{}, err
		}
	}
	a := Append{LogStart: max(r.LogStart, c.sourceStart)}
	end, err := c.skip(&a, log, r, now)
	if err != nil {
		return Append{}, err
	}
	if r.EndsInGap {
		err = c.fill(&a, end, r.HighWatermark)
	} else {
		err = c.rewrite(&a, end, records, r.HighWatermark)
	}
	if err != nil {
		return Append{}, err
	}
	keepsRecords := max(log.Start(), a.LogStart) < log.End()
	if !keepsRecords {
		c.Checkpoint = Checkpoint{At: now, End: log.End()} // no record is left that a tombstone could delete
	}
	age := now.Sub(c.Checkpoint.At)
	isTooLate := c.DeleteRetention >= 0 && age > c.DeleteRetention
	if a.GapEnd > 0 && isTooLate {
		return Append{}, stopf("the source has compacted records after offset %d while the mirror lagged by %v, "+
			"so tombstones and transaction markers may be gone; raise delete.retention.ms there, and resync",
			log.End()-1, age.Round(time.Millisecond))
	}
	c.verified = true
	return a, nil
}

// Observe notes that the source's log ended at sourceEnd at the time now. The caller calls it once it has
// appended the outcome of a response.
func (c *Copier) Observe(log Log, sourceEnd moldau.Offset, now time.Time) {
	hasAdvanced := c.Lag.Observe(now, sourceEnd, log.End())
	if hasAdvanced && c.Lag.CaughtUp.After(c.Checkpoint.At) {
		c.Checkpoint = Checkpoint{At: c.Lag.CaughtUp, End: log.End()}
	}
}

// verify compares the last local batch with the source's, and returns the records that follow it. It
// leaves c.verified false if the size limit of the fetch has left no room for that batch.
func (c *Copier) verify(log Log, r Response) ([]byte, error) {
	last := log.End() - 1
	if r.HighWatermark <= last {
		return nil, fmt.Errorf("the source has committed only %d of the %d offsets that were copied",
			r.HighWatermark, log.End())
	}
	theirs, rest, err := splitBatch(r.Records, last)
	if theirs == nil && !r.EndsInGap {
		return nil, err
	}
	if r.EndsInGap || theirs.BaseOffset() > last { // compaction has removed the batch
		c.verified = true
		return r.Records, nil
	}
	ours, err := log.HeaderAt(last)
	if err != nil {
		return nil, err
	}
	c.translate(theirs)
	if !isSameBatch(ours, theirs) {
		return nil, stopf("the source has other records at offset %d than those that were copied", last)
	}
	c.verified = true
	return rest, nil
}

// isSameBatch reports whether two headers can belong to one batch, which either side may have compacted.
func isSameBatch(ours, theirs record.Batch) bool {
	if ours.LastOffset() != theirs.LastOffset() {
		return false
	}
	// If the source is a mirror itself, an empty batch without a producer is its filling of a gap.
	if theirs.Count() == 0 && !theirs.HasProducer() {
		return true
	}
	sameProducer := ours.ProducerID() == theirs.ProducerID() && ours.BaseSequence() == theirs.BaseSequence()
	if !sameProducer || ours.BaseOffset() != theirs.BaseOffset() {
		return false
	}
	isCompacted := func(b record.Batch) bool { return b.IsSparse() || b.HasDeleteHorizon() }
	return isCompacted(ours) || isCompacted(theirs) || ours.CRC() == theirs.CRC()
}

// splitBatch returns the first batch of records, which must reach the offset next. It returns no batch
// and no error if records hold only a part of one.
func splitBatch(records []byte, next moldau.Offset) (b record.Batch, rest []byte, err error) {
	b, rest, err = record.Split(records)
	switch {
	case errors.Is(err, record.ErrShort):
		return nil, nil, nil
	case errors.Is(err, record.ErrMagic):
		return nil, nil, fmt.Errorf("the source has message format 0 or 1 at offset %d, which cannot be copied: "+
			"leave the topic out with 'moldau mirror alter --exclude-topics', "+
			"delete it here, and copy it with a client", next)
	case err != nil:
		return nil, nil, fmt.Errorf("the source has sent a corrupt batch at offset %d: %w", next, err)
	case !b.CRCValid():
		return nil, nil, fmt.Errorf("the source has sent a batch with a wrong CRC at offset %d", next)
	case b.LastOffsetDelta() < 0 || b.LastOffset() < next:
		return nil, nil, fmt.Errorf("the source has sent offset %d where offset %d was due", b.LastOffset(), next)
	}
	return b, rest, nil
}

// translate gives a batch of the source its local leader epoch and producer ID.
func (c *Copier) translate(b record.Batch) {
	b.SetLeaderEpoch(c.Epoch)
	if b.HasProducer() {
		b.SetProducerID(b.ProducerID() ^ ident.ProducerID(c.ProducerMask))
	}
}

// skip handles offsets that the source deleted before they were copied: those from the local log
// end to the source's log start offset. It adds empty batches for them to a, and returns the offset
// that follows.
//
// The markers of the open transactions may have been among them, so it aborts these transactions.
// No record is hidden by that, because the log start offset is about to pass them all.
func (c *Copier) skip(a *Append, log Log, r Response, now time.Time) (moldau.Offset, error) {
	from, to := log.End(), c.sourceStart
	if to <= from {
		return from, nil
	}
	// The source's log start offset may lie inside its first batch, which is copied whole. So skip
	// only up to that batch, and wait for it if the source has records but has sent none.
	if len(r.Records) >= record.HeaderLen {
		to = min(to, record.Batch(r.Records).BaseOffset())
	} else if to < r.HighWatermark && !r.EndsInGap {
		return from, nil
	}
	if to <= from {
		return from, nil
	}
	open := log.OpenProducers()
	firstMarker := to - moldau.Offset(len(open))
	if firstMarker < from {
		return 0, stopf("the source has deleted the offsets %v, which may have ended open transactions",
			staterecord.OffsetRange{Start: from, End: to})
	}
	if err := c.fill(a, from, firstMarker); err != nil {
		return 0, err
	}
	for i, p := range open {
		a.Runs = append(a.Runs, p.AbortMarker(firstMarker+moldau.Offset(i), c.Epoch, now))
	}
	if from > 0 { // a new mirror begins wherever the source does
		a.Skipped = staterecord.OffsetRange{Start: from, End: to}
	}
	return to, nil
}

// fill adds empty batches for the offsets from start to end.
func (c *Copier) fill(a *Append, start, end moldau.Offset) error {
	if end-start > gapMax {
		return fmt.Errorf("the source has sent offset %d where offset %d was due", end, start)
	}
	for start < end {
		next := min(end, start+math.MaxInt32)
		a.Runs = append(a.Runs, record.BuildEmptyBatch(start, next-1, c.Epoch))
		a.GapEnd = next
		start = next
	}
	return nil
}

// rewrite translates the complete batches of records and adds them to a, with empty batches for any
// gaps. end is the offset at which the local log will continue.
func (c *Copier) rewrite(a *Append, end moldau.Offset, records []byte, highWatermark moldau.Offset) error {
	run := records[:0] // the batches since the last gap
	for {
		b, rest, err := splitBatch(records, end)
		switch {
		case err != nil:
			return err
		case b == nil || b.LastOffset() >= highWatermark: // the source may yet replace an uncommitted batch
			a.addRun(run)
			return nil
		case b.BaseOffset() < end:
			return fmt.Errorf("the source has sent offset %d where offset %d was due", b.BaseOffset(), end)
		case b.BaseOffset() > end:
			a.addRun(run)
			run = records[:0]
			if err := c.fill(a, end, b.BaseOffset()); err != nil {
				return err
			}
		}
		c.translate(b)
		if b.IsSparse() {
			a.GapEnd = b.LastOffset() + 1
		}
		run = run[:len(run)+len(b)]
		end = b.LastOffset() + 1
		records = rest
	}
}

func (a *Append) addRun(run []byte) {
	if len(run) > 0 {
		a.Runs = append(a.Runs, run)
	}
}
