package partition

import (
	"errors"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// ReadRequest is the part of a fetch request that concerns one partition.
type ReadRequest struct {
	Offset           moldau.Offset
	Epoch            ident.LeaderEpoch // the client's current leader epoch, or NoEpoch
	LastFetchedEpoch ident.LeaderEpoch // epoch of the client's last record, or NoEpoch (KIP-595)
	MaxBytes         int
	// MinOneBatch returns the first batch even if it exceeds MaxBytes (KIP-74).
	MinOneBatch bool
	// Committed reads up to the last stable offset (read_committed).
	Committed bool
	// AnyReplica lets a consumer read from this replica even if it is not the leader (KIP-392).
	AnyReplica bool
	// Replica is set for a follower's fetch, which reads up to the log end offset and reports the
	// follower's progress.
	Replica *ReplicaRead
}

// ReadResult is the fetch result for one partition. The offsets are -1 if Code is an error, except
// that OFFSET_OUT_OF_RANGE tells a follower the valid range.
type ReadResult struct {
	Code                                            errcode.Code
	HighWatermark, LastStableOffset, LogStartOffset moldau.Offset
	Region                                          commitlog.Region // the caller releases it unless Len is 0
	Aborted                                         []commitlog.AbortedTxn
	// Remote is set if the records must be read from the remote log. Only a consumer's read sets it.
	Remote *Tiers
	// Diverging is true if the client's last record is not in this log. DivergeEpoch ends at
	// DivergeEnd in this log.
	Diverging    bool
	DivergeEpoch ident.LeaderEpoch
	DivergeEnd   moldau.Offset
	// End is the offset up to which this client may read.
	End moldau.Offset
	// OutOfSync is true if the follower is not in the ISR. It can join only during a read, so the
	// caller must repeat the read periodically even if the partition is idle.
	OutOfSync bool
	// IsBacklog is true if the high watermark does not wait for the follower.
	IsBacklog bool
	// ISRUnsettled is true if the caller must arrange for ProposeISR to be called.
	ISRUnsettled bool
	// CompactionRemovals tells a follower which tombstones and markers this log may lack.
	CompactionRemovals replica.CompactionRemovals
	Tombstones         []byte // the value of wire.TombstonesTag for a follower, or nil
}

// ErrorResult returns a ReadResult that carries only an error code.
func ErrorResult(code errcode.Code) ReadResult {
	return ReadResult{Code: code, HighWatermark: -1, LastStableOffset: -1, LogStartOffset: -1}
}

// Read locates the records for r without copying them. A consumer's read takes no lock that is held
// across a write.
func (p *Partition) Read(r ReadRequest) ReadResult {
	for {
		if code := p.unavailableCode(); code != errcode.None {
			return ErrorResult(code)
		}
		log := p.log.Load()
		l := p.Leadership()
		removalCount := p.removals.count.Load() // changes when compaction removes tombstones or markers
		res, err := p.readFrom(log, l, r)
		if r.Replica != nil {
			res.CompactionRemovals = replica.CompactionRemovals{
				Count: removalCount,
				End:   moldau.Offset(p.removals.end.Load()),
			}
			res.Tombstones = tombstonesForFollower(log, r.Offset, res.CompactionRemovals)
		}
		switch {
		case r.Replica != nil && p.removals.count.Load() != removalCount:
			res.Region.Release() // the count must describe the segment that was read
		case !p.InEpoch(l):
			res.Region.Release() // the log may have been truncated during the read
		case r.Replica == nil && p.HighWatermark() < res.HighWatermark:
			res.Region.Release() // a truncation has lowered the high watermark during the read
		case err == nil:
			return res
		case p.log.Load() == log:
			return p.handleReadError(err)
		}
		// Retry in the new state. The log may also have moved to another directory.
	}
}

// checkPosition validates the client's offset and last fetched epoch against tiers, a view of the
// local and the remote log. The result is final if it has an error or is diverging. A follower
// copies only the local log.
func checkPosition(tiers Tiers, r ReadRequest) (res ReadResult) {
	log := tiers.Local
	res.LogStartOffset = tiers.Start
	if r.Offset >= log.End() && log.Corruption() != nil {
		// The true end of a corrupt log is unknown. An empty response would make the client wait
		// forever, and OffsetOutOfRange would make it skip records that a repair can restore.
		res.Code = errcode.KafkaStorageError
		return res
	}
	inRange := r.Offset >= tiers.Start && (r.Replica == nil || r.Offset >= tiers.LocalStart)
	if inRange && r.LastFetchedEpoch != ident.NoEpoch {
		epoch, end := tiers.EpochEnd(r.LastFetchedEpoch)
		switch {
		case end < 0: // unknown epoch: the divergence point cannot be determined
			inRange = false
		case epoch < r.LastFetchedEpoch || end < r.Offset:
			res.Diverging = true
			res.DivergeEpoch = epoch
			res.DivergeEnd = end
			return res
		}
	}
	if !inRange || r.Offset > log.End() {
		res.Code = errcode.OffsetOutOfRange
	}
	return res
}

func (p *Partition) readFrom(log *commitlog.Log, l *Leadership, r ReadRequest) (ReadResult, error) {
	leaderOnly := r.Replica != nil || !r.AnyReplica
	if code := l.Check(r.Epoch, leaderOnly); code != errcode.None {
		return ErrorResult(code), nil
	}
	tiers := p.Tiers(log)
	res := checkPosition(tiers, r)
	withheld := false // the follower gets the offsets, but no records
	switch {
	case res.Diverging && !l.isLeader(): // this follower may merely be behind the consumer
		return ErrorResult(errcode.NotLeaderOrFollower), nil
	case res.Code == errcode.None && !res.Diverging && r.Replica != nil:
		// A follower for which the high watermark waits is never throttled.
		waitsFor, code := p.recordFetch(l.Epoch, r, &res)
		res.Code = code
		withheld = r.Replica.DiskFull || (r.Replica.Throttled && !waitsFor)
	}
	if res.Code != errcode.None {
		return p.positionError(log, r, res.Code), nil
	}
	// Load these offsets before reading the log: the records below them were published first.
	stable := moldau.Offset(p.offsets.lastStable.Load())
	res.HighWatermark = p.HighWatermark()
	res.LastStableOffset = min(stable, res.HighWatermark)
	switch {
	case r.Replica != nil:
		res.End = log.End()
	case r.Committed:
		res.End = res.LastStableOffset
	default:
		res.End = res.HighWatermark
	}
	// An offset between the high watermark and the log end offset is not out of range. A consumer
	// may have reached it before a leader change, and must wait for the high watermark instead of
	// resetting its position.
	if r.Offset >= res.End || res.Diverging || withheld {
		return res, nil
	}
	if r.Offset < tiers.LocalStart {
		if !l.isLeader() && tiers.Remote.End() < tiers.LocalStart {
			return ErrorResult(errcode.NotLeaderOrFollower), nil // its metadata may lack the segments in between
		}
		res.Remote = new(tiers)
		return res, nil
	}
	region, err := log.Read(r.Offset, r.MaxBytes, res.End, r.MinOneBatch)
	if err == nil {
		// The server can only break off a response, so stop before known corruption.
		region, err = region.TrimAtCorruption()
	}
	switch {
	case errors.Is(err, commitlog.ErrOutOfRange) && tiers.Changed(): // the local log start has advanced
		return p.readFrom(log, l, r) // the records may have moved to the remote log (KAFKA-15352)
	case errors.Is(err, commitlog.ErrOutOfRange):
		return p.positionError(log, r, errcode.OffsetOutOfRange), nil
	case err != nil:
		return ReadResult{}, err
	}
	res.Region = region
	if r.Committed && r.Replica == nil && region.Len > 0 {
		if res.Aborted, err = log.AbortedIn(r.Offset, region.Next); err != nil {
			region.Release()
			return ReadResult{}, err
		}
		if tiers.Changed() { // markers may have been deleted with their segments
			region.Release()
			return p.readFrom(log, l, r)
		}
	}
	return res, nil
}

// positionError returns the result for code, with the offsets that a follower needs to recover from
// OFFSET_OUT_OF_RANGE.
func (p *Partition) positionError(log *commitlog.Log, r ReadRequest, code errcode.Code) ReadResult {
	res := ErrorResult(code)
	if code == errcode.OffsetOutOfRange && r.Replica != nil {
		// The code becomes OFFSET_MOVED_TO_TIERED_STORAGE if the offset is only in the remote log.
		res.Code, res.LogStartOffset = replica.RejectFetch(r.Offset, log.Start(), p.RemoteLog())
		res.HighWatermark = p.HighWatermark()
	}
	return res
}

// handleReadError converts a read error to a result and takes the partition offline if it is still
// online. Two kinds of error leave it online: corruption, since the batches before and after it are
// readable, and temporary errors such as the open file limit.
func (p *Partition) handleReadError(err error) ReadResult {
	switch {
	case errors.Is(err, commitlog.ErrCorrupt):
		p.ReportCorruption(err)
		return ErrorResult(errcode.KafkaStorageError)
	case commitlog.IsTransient(err):
		p.flusher().logger.Warn("read failed to open segment file", "partition", p.Name.String(), "error", err)
		return ErrorResult(errcode.KafkaStorageError)
	}
	if p.Online() {
		p.Fail(err)
		p.flusher().logger.Error("read failed; partition is offline", "partition", p.Name.String(), "error", err)
	}
	return ErrorResult(p.unavailableCode())
}

// ReportCorruption records that a reader of the log found corrupt data. The partition stays online.
func (p *Partition) ReportCorruption(err error) {
	before := p.faults.foundByRead.Swap(&err)
	if before == nil || (*before).Error() != err.Error() { // log once, although clients retry
		p.flusher().logger.Error("read found corrupt data", "partition", p.Name.String(), "error", err)
		p.notifyFault() // schedules a repair from another replica
	}
}
