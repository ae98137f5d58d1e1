package replica

import (
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Log is a follower's read-only view of its own log. See commitlog.Log for the methods.
type Log interface {
	Start() moldau.Offset
	End() moldau.Offset
	Durable() moldau.Offset
	EpochAt(moldau.Offset) ident.LeaderEpoch
	EpochEnd(ident.LeaderEpoch) (ident.LeaderEpoch, moldau.Offset)
	HeaderAt(moldau.Offset) (record.Batch, error)
}

// Follower decides what a replica fetches from the leader of one epoch, and what it does with each
// response.
//
// A follower truncates only where the leader reports a divergence by leader epoch, never to its own
// high watermark (R-2, KIP-101, KIP-279).
//
// Compaction eventually removes tombstones and transaction markers. A follower that had copied the
// records before them, and then missed them, would keep deleted keys and unfinished transactions.
// Such a follower always meets a gap in the leader's offsets below CompactionRemovals.End, so it discards its
// log at such a gap and copies the leader's from the start. During that copy gaps are harmless, as
// long as the leader removes no further tombstone or marker (docs/internals/replication.md).
type Follower struct {
	Local // the caller keeps it current

	epoch    ident.LeaderEpoch
	failures int // consecutive responses that could not be used
	// leaderHighWatermark is from this leader's last response that did not reject the position.
	leaderHighWatermark moldau.Offset

	// restartedAt is the offset of the last Restart; a log that ends at 0 needs none. While the log
	// is empty there, the follower fetches from fetchAfterRestart, which is higher if the leader's
	// log start offset lies inside a batch.
	restartedAt, fetchAfterRestart moldau.Offset
	// isCleanCopy is true if the whole log comes from this leader, and compaction there has removed
	// no tombstone or marker meanwhile. removalCount is the leader's count of removals when the
	// copy began.
	isCleanCopy  bool
	removalCount int64
}

// Local is the state of a follower's replica, apart from its log.
type Local struct {
	// Electable reports that the metadata lists the replica in the ISR or ELR.
	Electable bool
	// Compacted reports that cleanup.policy includes compact.
	Compacted bool
	// Mirrored reports that the topic is a copy of one in another cluster. Its batches may have
	// been compacted there, before the leader appended them.
	Mirrored bool
	// Committed is the offset below which the replica has seen the records committed, and may have
	// compacted them.
	Committed moldau.Offset
	// DiskFull reports that the replica can take no records.
	DiskFull bool
	// Remote is the remote log in this broker's metadata, which may be older than the leader's.
	Remote *metadata.RemoteLog
	// Elections are the partition's last elections from outside the ISR, in this broker's metadata.
	Elections staterecord.Elections
	// Unverified reports that the log was written under metadata that the cluster has lost, and has
	// not been compared with a leader's since.
	Unverified bool
	// Snapshot holds the offsets to which a failover returns a mirrored partition. Otherwise it is
	// zero.
	Snapshot staterecord.PartitionSnapshot
}

// CompactionRemovals describes the tombstones and markers that compaction has removed from a log.
type CompactionRemovals struct {
	Count int64         // changes with every removal
	End   moldau.Offset // none was removed at or above this offset
}

// NewFollower returns the state for following the leader of the given epoch.
func NewFollower(epoch ident.LeaderEpoch) *Follower { return &Follower{epoch: epoch} }

// Epoch is the leader epoch.
func (f *Follower) Epoch() ident.LeaderEpoch { return f.epoch }

// FetchPosition is the state of a follower's log in a fetch request.
type FetchPosition struct {
	Epoch            ident.LeaderEpoch // the current leader epoch
	Offset           moldau.Offset
	LastFetchedEpoch ident.LeaderEpoch // of the record before Offset, or NoEpoch
	LogStart         moldau.Offset
	DiskFull         bool // the follower asks only for the leader's offsets
}

// NextFetch returns the position to fetch from. The leader takes it as proof that the follower has
// all earlier records. For a durable topic they must be on disk, so ok is false until the
// caller has synced the log. That does not hold below the leader's high watermark: such a position neither
// commits a record nor brings the follower into the ISR, so a copy of a backlog need not wait.
func (f *Follower) NextFetch(log Log, durable bool) (pos FetchPosition, ok bool) {
	pos = FetchPosition{
		Epoch:            f.epoch,
		Offset:           f.fetchOffset(log),
		LastFetchedEpoch: ident.NoEpoch,
		LogStart:         log.Start(),
		DiskFull:         f.DiskFull,
	}
	end := log.End()
	if pos.LogStart < end {
		pos.LastFetchedEpoch = log.EpochAt(end - 1)
	}
	return pos, !durable || log.Durable() >= end || end < f.leaderHighWatermark
}

func (f *Follower) fetchOffset(log Log) moldau.Offset {
	if f.isRestarted(log) {
		return f.fetchAfterRestart
	}
	if f.isVerifying(log) { // an unverified log fetches its own last batch, to compare it
		return log.End() - 1
	}
	return log.End()
}

// isRestarted reports whether the log has neither records nor state derived from earlier ones.
func (f *Follower) isRestarted(log Log) bool {
	return log.End() == f.restartedAt && log.Start() == f.restartedAt
}

// FetchResponse is the leader's response for one partition.
type FetchResponse struct {
	Code errcode.Code
	// HighWatermark and LogStart are the leader's. They are also set with OffsetOutOfRange and
	// OffsetMovedToTieredStorage. With the latter, LogStart is that of the leader's local log.
	HighWatermark, LogStart moldau.Offset
	// Diverging reports that the follower's last record is not in the leader's log, where
	// DivergingEpoch ends at DivergingEnd.
	Diverging          bool
	DivergingEpoch     ident.LeaderEpoch
	DivergingEnd       moldau.Offset
	CompactionRemovals CompactionRemovals // of the leader's log
	// Tombstones is the value of wire.TombstonesTag, or nil.
	Tombstones []byte
	// Written is the time by which the leader had got the records, or 0 if they are new.
	Written moldau.Timestamp
	// Records holds batches, of which the last may be incomplete.
	Records []byte
}

// ActionKind is the kind of action that a fetch response requires.
type ActionKind int

const (
	// Retry leaves the log unchanged. The follower fetches again after Action.Delay.
	Retry ActionKind = iota
	// Append appends Action.Records, which may be empty. It then raises the high watermark to
	// Action.HighWatermark and the log start offset to Action.LogStart, where those are higher.
	Append
	// Truncate removes the records from Action.Offset on, and lowers the high watermark to the new
	// log end offset if it is higher.
	Truncate
	// Restart discards the whole log. The log and the high watermark restart at Action.Offset.
	Restart
	// AwaitSnapshot is a Retry during which the caller gets the producer snapshot of Action.Segment.
	// It then restarts the log at the end of that segment and calls RestartedFromRemote.
	AwaitSnapshot
	// Verified leaves the log unchanged. It matches the leader's, which ends Local.Unverified.
	Verified
)

// Action is the outcome of HandleResponse.
type Action struct {
	Kind                    ActionKind
	Records                 []byte // complete, verified batches; part of FetchResponse.Records
	Offset                  moldau.Offset
	Segment                 metadata.RemoteSegment
	HighWatermark, LogStart moldau.Offset
	Delay                   time.Duration
	Err                     error   // the reason for a Retry or Restart
	Discard                 Discard // records that a Truncate or Restart must first save for an operator
}

// ErrCorruptBatch means that a batch from the leader has a wrong CRC, size, offset or epoch.
var ErrCorruptBatch = errors.New("the leader sent a corrupt batch")

// LeaderError is an error code in the leader's response.
type LeaderError errcode.Code

func (e LeaderError) Error() string { return "the leader responded with " + errcode.Code(e).String() }

// The reasons for a Restart.
var (
	errBehindLogStart = errors.New("the leader has deleted the records that follow the local log")
	errNothingShared  = errors.New("the local log has no record in common with the leader's")
	errCompacted      = errors.New("the leader may have removed tombstones or markers that follow the local log")
	errSuperseded     = errors.New("compaction may have replaced local records with ones that the leader does not have")
)

// HandleResponse returns the action for the response r to a fetch at fetchOffset in the follower's
// epoch. The caller may skip the action, for example on a full disk, and fetch again. What it notes
// about a Restart applies only once the log is empty at that offset.
func (f *Follower) HandleResponse(log Log, fetchOffset moldau.Offset, r FetchResponse) Action {
	switch {
	case fetchOffset != f.fetchOffset(log):
		return Action{Kind: Retry} // the log has changed since the request
	case r.Code == errcode.OffsetMovedToTieredStorage && fetchOffset < r.LogStart:
		// The next records are only in remote storage; see AwaitSnapshot.
		return f.awaitSnapshot(r.LogStart)
	case r.Code == errcode.OffsetOutOfRange && log.EpochAt(log.End()-1) > f.epoch:
		// The epoch is from lost metadata, or it is corrupt: the CRC of a batch does not cover it.
		_, end := log.EpochEnd(f.epoch)
		return f.truncate(log, end, r)
	case f.isVerifying(log) && !r.Diverging:
		// The log is unverified, and has fetched its own last batch to compare it with the
		// leader's.
		return f.verify(log, r)
	case r.Code == errcode.OffsetOutOfRange && fetchOffset < r.LogStart:
		return f.restart(r.LogStart, errBehindLogStart)
	case r.Code == errcode.OffsetOutOfRange && r.HighWatermark >= 0 && log.EpochAt(fetchOffset-1) == ident.NoEpoch:
		return f.truncate(log, r.HighWatermark, r) // beyond the leader's log, with no epoch to compare
	case r.Code != errcode.None:
		return f.Fail(LeaderError(r.Code))
	case r.Diverging:
		// The high watermark of this response says nothing about the local records (KAFKA-14704).
		to := r.DivergingEnd
		if _, end := log.EpochEnd(r.DivergingEpoch); end >= 0 {
			to = min(to, end)
		}
		return f.truncate(log, to, r)
	}
	f.leaderHighWatermark = r.HighWatermark
	return f.append(log, r)
}

// truncate returns the action for a log that diverges from the leader's at offset to. JudgeTail
// decides whether the removed records may have been committed, and so must be saved.
func (f *Follower) truncate(log Log, to moldau.Offset, r FetchResponse) Action {
	// Two of the cases below restart the log at the leader's log start offset, so they need one.
	isUsable := to >= 0 && to < log.End() && r.LogStart >= 0
	switch {
	case !isUsable:
		return f.Fail(fmt.Errorf("the leader rejects the log end offset %d, but its own log diverges at offset %d",
			log.End(), to))
	case to < log.Start():
		return f.discardAll(log, r.LogStart, errNothingShared)
	case TailOf(log, to).isVoidedBy(f.Snapshot):
		// A mirror's failover has given up these records. Compaction was kept away from them.
	case f.Compacted && to < f.Committed: // only after an unclean election
		// The records to remove may have replaced older ones of their keys, which a truncation
		// would not bring back.
		a := f.restart(r.LogStart, errSuperseded)
		a.Discard = JudgeTail(TailOf(log, to), f.Local)
		return a
	}
	return Action{Kind: Truncate, Offset: to, Discard: JudgeTail(TailOf(log, to), f.Local)}
}

// restart returns the action that discards the log and starts an empty one at offset at.
func (f *Follower) restart(at moldau.Offset, reason error) Action {
	f.noteRestart(at)
	return Action{Kind: Restart, Offset: at, Err: reason}
}

// restartAtBatch restarts the log at the base offset of the batch that holds the leader's log start
// offset. The next fetch asks for leaderStart, because the leader rejects lower offsets.
func (f *Follower) restartAtBatch(base, leaderStart moldau.Offset) Action {
	a := f.restart(base, errBehindLogStart)
	f.fetchAfterRestart = leaderStart
	return a
}

func (f *Follower) noteRestart(at moldau.Offset) {
	f.restartedAt = at
	f.fetchAfterRestart = at
	f.isCleanCopy = false // until the next response begins a new copy
}

func (f *Follower) append(log Log, r FetchResponse) Action {
	end := log.End()
	restarted := f.isRestarted(log)
	if restarted {
		f.isCleanCopy = true
		f.removalCount = r.CompactionRemovals.Count
	}
	f.isCleanCopy = f.isCleanCopy && f.removalCount == r.CompactionRemovals.Count
	// A complete replica is in the ISR or ELR and has all committed records. A member of the ELR
	// that lacks some has a bad disk, and catches up like any other replica.
	isComplete := f.Electable && end >= r.HighWatermark
	// Compaction leaves gaps in the offsets. They are safe during a copy from the start, and beyond
	// the last tombstone or marker that the leader has removed.
	acceptsGaps := f.isCleanCopy || (f.Compacted && !isComplete && end >= r.CompactionRemovals.End)
	run, err := CheckBatches(r.Records, log.EpochAt(end-1), f.epoch)
	if err != nil {
		return f.Fail(err)
	}
	if run.Bytes > 0 {
		// A mirrored topic has sparse batches from the source's compaction, but no holes between
		// them. They are safe where this leader's compaction has removed no tombstone or marker:
		// beyond the end of a complete replica, and from CompactionRemovals.End on.
		acceptsSparse := f.Mirrored && (isComplete || end >= r.CompactionRemovals.End)
		contiguous := run.Base == end && !run.Holes && (acceptsSparse || !run.Sparse)
		switch {
		case contiguous, acceptsGaps && run.Base >= end:
		case restarted && run.Base < r.LogStart: // the leader's log start offset lies inside a batch
			return f.restartAtBatch(run.Base, r.LogStart)
		case acceptsGaps, isComplete:
			// A follower that accepts gaps gets here only if the batches begin below its log end.
			// Compaction never passes the end of a complete replica. The CRC does not cover the
			// base offset, so this is corruption, for which a good log must not be discarded.
			return f.Fail(fmt.Errorf("%w: offsets %d to %d do not continue the log at offset %d",
				ErrCorruptBatch, run.Base, run.End-1, end))
		default:
			return f.restartAtGap(log, r, run)
		}
		end = run.End
	}
	hw := min(r.HighWatermark, end)
	return Action{Kind: Append, Records: r.Records[:run.Bytes], HighWatermark: hw, LogStart: min(r.LogStart, hw)}
}

// restartAtGap discards the log because the leader's has a gap. Only compaction explains that. Without
// a sign of it, the leader's log may be damaged, so the local records are set aside.
func (f *Follower) restartAtGap(log Log, r FetchResponse, run BatchRun) Action {
	a := f.restart(r.LogStart, errCompacted)
	// The topic may have had another cleanup.policy while this replica was down.
	missedRemoval := r.CompactionRemovals.Count > 0 && log.End() < r.CompactionRemovals.End
	wasCompacted := missedRemoval || (run.Compacted && !f.Mirrored)
	firstOnlyLocal := max(log.Start(), f.Remote.End()) // the remote log keeps the records before it
	wouldLoseCommitted := firstOnlyLocal < f.Committed
	if !f.Compacted && !wasCompacted && wouldLoseCommitted {
		a.Discard = Discard{Cause: Committed, From: log.Start()}
	}
	return a
}

// Appended records that the caller has carried out an Append.
func (f *Follower) Appended() { f.failures = 0 }

// Fail returns a Retry for an error of the leader or of the local log. The delay grows until the
// next call of Appended.
func (f *Follower) Fail(err error) Action {
	f.failures++
	return Action{Kind: Retry, Delay: Backoff(f.failures), Err: err}
}

// Backoff returns the delay after n consecutive failures, from 2 ms to about a minute. It starts
// low, because a new leader often sees the metadata a moment after its followers. The caller limits
// it to replica.fetch.backoff.ms.
func Backoff(n int) time.Duration { return time.Millisecond << min(n, 16) }

// BatchRun describes the complete batches at the start of a buffer.
type BatchRun struct {
	Bytes     int
	Base, End moldau.Offset
	Holes     bool // an offset between Base and End is in no batch
	Sparse    bool // an offset in a batch has no record
	Compacted bool // a sparse batch has records, unlike those with which a repair fills a loss
}

// CheckBatches verifies the complete batches in records. Their CRCs must match, their offsets must
// ascend, and their leader epochs must ascend from minEpoch to at most maxEpoch. The records inside
// a batch are not decoded: a follower must accept each batch the leader accepted (docs/internals/storage.md,
// KAFKA-6003). The error wraps ErrCorruptBatch.
func CheckBatches(records []byte, minEpoch, maxEpoch ident.LeaderEpoch) (BatchRun, error) {
	var run BatchRun
	for run.Bytes < len(records) {
		b, _, err := record.Split(records[run.Bytes:])
		switch {
		case errors.Is(err, record.ErrShort) && run.Bytes > 0:
			return run, nil // cut off by the size limit of the fetch
		case err != nil:
			return run, fmt.Errorf("%w: at byte %d of the response: %w", ErrCorruptBatch, run.Bytes, err)
		case !b.CRCValid():
			return run, fmt.Errorf("%w: CRC mismatch at offset %d", ErrCorruptBatch, b.BaseOffset())
		case b.BaseOffset() < run.End || b.LastOffset() < b.BaseOffset():
			return run, fmt.Errorf("%w: offset %d follows offset %d", ErrCorruptBatch, b.BaseOffset(), run.End-1)
		case !isEpochInRange(b.LeaderEpoch(), minEpoch, maxEpoch):
			return run, fmt.Errorf("%w: leader epoch %d at offset %d is not between %d and %d",
				ErrCorruptBatch, b.LeaderEpoch(), b.BaseOffset(), minEpoch, maxEpoch)
		}
		if run.Bytes == 0 {
			run.Base, run.End = b.BaseOffset(), b.BaseOffset()
		}
		run.Holes = run.Holes || b.BaseOffset() > run.End
		isSparse := b.Count() <= b.LastOffsetDelta()
		run.Sparse = run.Sparse || isSparse
		run.Compacted = run.Compacted || (isSparse && b.Count() > 0)
		run.Bytes += len(b)
		run.End = b.LastOffset() + 1
		minEpoch = max(minEpoch, b.LeaderEpoch())
	}
	return run, nil
}

// isEpochInRange reports whether a batch may have the leader epoch. A batch without an epoch, which
// has a negative one, is exempt from the lower bound.
func isEpochInRange(epoch, minEpoch, maxEpoch ident.LeaderEpoch) bool {
	wentBack := epoch >= 0 && epoch < minEpoch
	return !wentBack && epoch <= maxEpoch
}
