// Package partition implements a partition replica hosted on this broker.
//
// A Partition combines a commitlog.Log, the leader's replication state and the appends that are
// waiting for the high watermark. One mutex guards them and is held across the write of an append.
// Reads do not take it: they use offsets that are published atomically. Code that holds the mutex
// collects notifications, which are delivered after the mutex is released.
//
// A partition is loading until its log is opened, and then online. A new partition is online with
// an empty log, whose files are created at the first write. An I/O error takes it offline. It
// becomes gone when it is removed from the broker.
//
// For a durable topic, which is the default, records are neither acknowledged nor readable before they are on
// disk. Each log directory has a JournalWriter, which puts small appends there through a journal, and a Flusher,
// which syncs the logs themselves. Topics that opt out are flushed in the background.
//
// An online partition is the leader or a follower (role.go). The leader learns its followers'
// progress from their reads and leaves every decision to replica.Leader (replication.go).
//
// A tiered partition also has a remote log, which comes from the metadata and precedes or overlaps
// the local one (tier.go, remote_restart.go).
//
// A long-polling fetch registers a Watch on each of its partitions and is woken when data becomes
// readable.
package partition

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Errors returned by a partition that is not online.
var (
	// ErrGone means that the topic was deleted or the replica was reassigned.
	ErrGone = errors.New("partition is no longer hosted on this broker")
	// ErrOffline means that the log is not open yet, could not be opened, has failed or is closed.
	ErrOffline = errors.New("the partition's log is offline")
)

type state int32

const (
	loading state = iota // the log is being opened
	online
	offline
	gone
)

// NumCheckpoints is the number of offset checkpoint files in a log directory. In the order of
// CheckpointedOffsets, they hold the recovery points, the high watermarks, the log start offsets
// and the log cleaner's first dirty offsets.
const NumCheckpoints = 4

// CheckpointedOffsets holds a partition's offset in each checkpoint file of its log directory, or
// -1 if the file has no entry for it.
type CheckpointedOffsets [NumCheckpoints]moldau.Offset

// NotCheckpointed is the value for a partition that appears in no checkpoint file.
var NotCheckpointed = CheckpointedOffsets{-1, -1, -1, -1}

// Partition is a replica hosted on this broker. All methods are safe for concurrent use.
//
// These invariants hold whenever the mutex is free:
//
//   - The state only advances, in the order loading, online, offline, gone. It may skip steps.
//   - An online partition has a log, and its high watermark lies between the start and the end of
//     that log.
//   - An online partition has mu.leader exactly if the leadership names this broker and is not
//     Suspended, which means that the leader must replace or truncate its log, or get a higher
//     epoch, before it serves. Both then have the same leader epoch.
//   - Only an online leader has waiters. The step that ends this role also removes them.
//   - A follower gets no fetch position while a checkpointRequest or mu.creating is pending. The
//     step that ends either one calls mu.deferredFetches.
type Partition struct {
	Name moldau.TopicPartition
	ID   ident.TopicID
	// Checkpointed is owned and synchronized by the code that writes the checkpoint files.
	Checkpointed CheckpointedOffsets

	// These fields are stored with the mutex held and read without it.
	state      atomic.Int32
	logDir     atomic.Pointer[Directory]     // a move stores it before log
	dirFlusher atomic.Pointer[Flusher]       // likewise
	log        atomic.Pointer[commitlog.Log] // stored before the state becomes online
	remote     atomic.Pointer[metadata.RemoteLog]
	leadership atomic.Pointer[Leadership]
	settings   atomic.Pointer[Settings]
	// checkpointRequest is not nil while the replica waits for the log manager to write the
	// checkpoint files, before a truncation or to make a new log start offset durable.
	checkpointRequest atomic.Pointer[CheckpointRequest]
	offsets           publishedOffsets
	// hasUnsyncedRecovery is set from the recovery of a durable log until its first sync.
	hasUnsyncedRecovery atomic.Bool
	// removals tells followers about the tombstones and markers that compaction has removed. count
	// changes with each removal, and none was removed at or above the offset end.
	removals struct{ count, end atomic.Int64 }

	// These fields need no mutex.
	stats      *TopicStats
	watchers   watchers
	holds      queueHolds
	unverified atomic.Bool // the log is from lost metadata, and has not been compared with a leader's
	// committer is the writer in whose queue the partition waits, or nil.
	committer      atomic.Pointer[JournalWriter]
	recentlySynced atomic.Int64 // the bytes of the last two syncs
	hasCopied      atomic.Bool  // since its last sync, the follower has received records that were already committed
	// faults holds damage that leaves the partition online.
	faults struct {
		foundByRead atomic.Pointer[error] // the most recent corruption
		reported    atomic.Pointer[error] // found by a background task
	}

	flushState flushState // guarded by the mutex of its flusher

	mu struct {
		sync.Mutex

		// These fields describe the log's files.
		loaded        chan struct{}  // closed when loading ends; created by the first waiter
		creating      chan struct{}  // non-nil while the files are being created; closed when done
		logRestart    *remoteRestart // a pending restart of the log at the end of the remote log, or nil
		failure       error          // why the partition is offline
		unsynced      unsyncedWrites
		shortening    replica.Shortening // of the retention; followers note it too, in case they lead
		newCompaction *newCompaction     // nil unless a change has turned on compaction

		// These fields belong to the role of leader.
		leader        *replica.Leader
		waiting       waitlist                            // for the high watermark
		syncing       waitlist                            // appends with acks=1 that wait for the disk
		delayed       waitlist                            // appends with acks=1 that also wait for any follower
		verifications map[ident.ProducerID][]verification // transactions being verified (KIP-890)
		lastGuard     VerificationGuard                   // most recently issued guard
		interrupted   *interruptedTxns                    // nil unless the topic was deleted during transactions
		// discardedTail is set once it has become the leader with a local log that did not continue
		// the remote log, and had to discard it. Committed records may have been lost then.
		discardedTail bool

		// These fields belong to the role of follower.
		follower        *replica.Follower // of the epoch that was fetched last; nil before the first fetch
		deferredFetches []func()          // called when the follower may fetch again
	}
}

// publishedOffsets holds the offsets that requests read without the partition's mutex.
//
// The high watermark and the last stable offset are raised only after the records below them are
// readable. Only a truncation or restart of the log lowers the high watermark, before it removes any
// record. lastStable is higher for that moment, so readers use the lower of the two.
type publishedOffsets struct {
	highWatermark       atomic.Int64
	lastStable          atomic.Int64 // no transaction is open below this offset (L-28)
	epochStart          atomic.Int64 // log end offset at the start of the last epoch that this replica led
	leaderHighWatermark atomic.Int64 // from the last response that this replica got as a follower
}

// unsyncedWrites decides when a log is flushed in the background.
type unsyncedWrites struct {
	bytes          int64 // this log's share of Flusher.unsynced; 0 once the partition is offline or gone
	lastSynced     int64 // the bytes of the last sync
	records        int64 // appended since flush.messages or a roll last caused a flush
	rolled         bool  // a segment was rolled and needs a sync
	flushScheduled bool
}

// New returns a partition in logDir in the loading state. The caller opens the log and passes it to
// FinishLoading.
func New(
	name moldau.TopicPartition,
	id ident.TopicID,
	logDir *Directory,
	flusher *Flusher,
	stats *TopicStats,
	s *Settings,
) *Partition {
	p := &Partition{
		Name:         name,
		ID:           id,
		stats:        stats,
		Checkpointed: NotCheckpointed,
	}
	p.logDir.Store(logDir)
	p.dirFlusher.Store(flusher)
	p.settings.Store(s)
	p.leadership.Store(&Leadership{Self: ident.NoBroker, Leader: ident.NoBroker})
	return p
}

// Settings returns the current topic config. The caller must not modify it.
func (p *Partition) Settings() *Settings { return p.settings.Load() }

// LogDir returns the log directory that holds the partition.
func (p *Partition) LogDir() *Directory { return p.logDir.Load() }

// flusher returns that of the log directory. It changes only while the mutex is held.
func (p *Partition) flusher() *Flusher { return p.dirFlusher.Load() }

// Stats returns the counters of the partition's topic.
func (p *Partition) Stats() *TopicStats { return p.stats }

// FinishLoading gives the opened log to the partition and brings it online. hw is the checkpointed
// high watermark. On error, the caller keeps ownership of the log.
func (p *Partition) FinishLoading(log *commitlog.Log, hw moldau.Offset) error {
	p.mu.Lock()
	switch state(p.state.Load()) {
	case gone:
		p.mu.Unlock()
		return ErrGone
	case loading: // as expected
	default:
		p.mu.Unlock()
		return ErrOffline
	}
	if cause := p.logDir.Load().Failure(); cause != nil {
		toNotify := p.failLocked(cause)
		p.mu.Unlock()
		p.notify(toNotify)
		return cause
	}
	// A log with a leader epoch that the metadata has not reached was written under metadata that
	// the cluster has since lost.
	leadership := p.Leadership()
	hasMetadata := leadership.Self != ident.NoBroker
	if hasMetadata && replica.IsEpochUsed(leadership.Epoch+1, log.EpochAt(log.End()-1)) {
		p.MarkUnverified()
	}
	p.log.Store(log)
	p.raiseRemovalsEndLocked(log.End())       // earlier runs may have removed tombstones anywhere
	hw = max(log.Start(), min(hw, log.End())) // the checkpoint may be older or newer than the log
	p.offsets.highWatermark.Store(int64(hw))
	p.offsets.lastStable.Store(int64(hw))
	var toNotify notifications
	var err error
	if p.IsLeader() {
		toNotify, err = p.becomeLeaderLocked(*p.Leadership())
	} else {
		toNotify = p.publishOffsetsLocked(hw)
	}
	if err == nil && state(p.state.Load()) != loading {
		err = ErrOffline // the directory failed in the meantime
	}
	if err != nil {
		p.log.Store(nil) // never online, so no reader has the log
	} else {
		s := p.settings.Load()
		foundUnsynced := log.RecoveryPoint() < log.End()
		p.hasUnsyncedRecovery.Store(foundUnsynced && s.durable())
		p.state.Store(int32(online))
		if foundUnsynced {
			p.scheduleFlushLocked(s.flushInterval())
			if s.durable() {
				// An earlier request may have been served before p was online.
				p.requestSync(nil /* pending */)
			}
		}
		if log.Corruption() != nil {
			p.notifyFault() // schedules a repair from another replica
		}
		p.signalLoadedLocked()
		toNotify.stateChanged = true
	}
	p.mu.Unlock()
	p.notify(toNotify)
	return err
}

// Fail takes the partition offline, for example because its log could not be opened or its
// directory failed.
func (p *Partition) Fail(cause error) {
	p.mu.Lock()
	toNotify := p.failLocked(cause)
	p.mu.Unlock()
	p.notify(toNotify)
}

// failLocked takes the partition offline and fails all waiters, including those whose batches were
// written before the failure. After a failed write or sync, only recovery can determine what is on
// disk (KAFKA-10778).
func (p *Partition) failLocked(cause error) notifications {
	switch state(p.state.Load()) {
	case gone, offline:
		return notifications{}
	case loading:
		p.signalLoadedLocked()
	}
	p.state.Store(int32(offline))
	p.mu.failure = cause
	p.notifyFault()
	p.cancelFlushLocked()
	return notifications{done: p.popWaitersLocked(), code: errcode.KafkaStorageError, stateChanged: true}
}

// MarkGone permanently stops the partition and fails its waiters. It returns the log, if one was
// opened, for the caller to close and delete. No further appends reach the log, and in-flight reads
// keep their files open. A second call returns nil.
func (p *Partition) MarkGone() *commitlog.Log {
	p.mu.Lock()
	before := state(p.state.Swap(int32(gone)))
	if before == loading {
		p.signalLoadedLocked()
	}
	p.mu.leader = nil
	toNotify := notifications{done: p.popWaitersLocked(), code: errcode.NotLeaderOrFollower, stateChanged: true}
	log := p.log.Load()
	p.cancelFlushLocked()
	p.mu.Unlock()
	p.notify(toNotify)
	if before == gone {
		return nil
	}
	return log
}

// cancelFlushLocked removes this log from the flusher's schedule and byte count.
func (p *Partition) cancelFlushLocked() {
	p.setUnsyncedLocked(0)
	p.mu.unsynced.flushScheduled = false
	p.flusher().unschedule(p)
}

// closedChan is returned to callers that need not wait.
var closedChan = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// Loaded returns a channel that is closed when loading ends, successfully or not.
func (p *Partition) Loaded() <-chan struct{} {
	if !p.Loading() {
		return closedChan
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.Loading() {
		return closedChan
	}
	if p.mu.loaded == nil {
		p.mu.loaded = make(chan struct{})
	}
	return p.mu.loaded
}

// signalLoadedLocked wakes the callers of Loaded. The caller must also change the state before it
// releases the mutex.
func (p *Partition) signalLoadedLocked() {
	if p.mu.loaded != nil {
		close(p.mu.loaded)
	}
	p.mu.loaded = nil
	p.resumeFetchesLocked()
}

// Loading reports whether the log is still being opened.
func (p *Partition) Loading() bool { return state(p.state.Load()) == loading }

// Online reports whether the partition serves requests. It is false as soon as the log directory
// fails.
func (p *Partition) Online() bool {
	return state(p.state.Load()) == online && p.logDir.Load().Failure() == nil
}

// IsOffline reports whether the partition is hosted here, has finished loading, and cannot be served.
func (p *Partition) IsOffline() bool { return !p.Loading() && !p.Online() && !p.IsGone() }

// IsGone reports whether the partition was removed from this broker.
func (p *Partition) IsGone() bool { return state(p.state.Load()) == gone }

// Failure returns the error that took the partition offline, or nil.
func (p *Partition) Failure() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failureLocked()
}

func (p *Partition) failureLocked() error {
	if p.mu.failure == nil {
		return p.logDir.Load().Failure()
	}
	return p.mu.failure
}

// Corruption returns an error if part of the log is unreadable, whether that was detected when the
// log was opened (commitlog.Corruption) or by a later read. A corrupt partition stays online.
func (p *Partition) Corruption() error {
	if log := p.Log(); log != nil && log.Corruption() != nil {
		return log.Corruption()
	}
	if readErr := p.faults.foundByRead.Load(); readErr != nil && p.Online() {
		return *readErr
	}
	return nil
}

// HighWatermark returns the offset below which all records are committed.
func (p *Partition) HighWatermark() moldau.Offset {
	return moldau.Offset(p.offsets.highWatermark.Load())
}

// LastStableOffset returns the exclusive upper bound for read_committed fetches (L-28).
func (p *Partition) LastStableOffset() moldau.Offset {
	return min(moldau.Offset(p.offsets.lastStable.Load()), p.HighWatermark())
}

// Log returns the partition's log, or nil if the partition is not online.
func (p *Partition) Log() *commitlog.Log {
	if !p.Online() {
		return nil
	}
	return p.log.Load()
}

// Watch registers w to be marked when data becomes readable or the partition's state changes.
func (p *Partition) Watch(w *Watch) { p.watchers.add(w) }

// Unwatch unregisters w. It does nothing if w is not registered.
func (p *Partition) Unwatch(w *Watch) { p.watchers.remove(w) }

// unavailableCode returns the error code for a partition that is not online or is a leader that
// cannot serve its log yet, or None.
func (p *Partition) unavailableCode() errcode.Code {
	switch state(p.state.Load()) {
	case online:
		if p.logDir.Load().Failure() != nil {
			return errcode.KafkaStorageError
		}
		if p.Leadership().Suspended {
			return errcode.NotLeaderOrFollower
		}
		return errcode.None
	case offline:
		return errcode.KafkaStorageError
	default:
		return errcode.NotLeaderOrFollower
	}
}

// notifications are collected while the mutex is held and delivered by notify after it is released.
type notifications struct {
	done         []waiter // waiters to complete with code
	code         errcode.Code
	acknowledged []waiter // pending appends with acks=1 that have succeeded
	// stateChanged wakes all fetches, because their results may have changed without new records.
	stateChanged bool
	// committed and appended are the bytes that became readable for consumers and for followers. A
	// negative value wakes those fetches regardless of their minimum.
	committed, appended int
	logRestart          bool // a pending remoteRestart may be able to take its next step
}

// notify completes waiters and wakes fetches. The caller must not hold the mutex.
func (p *Partition) notify(toNotify notifications) {
	for _, w := range toNotify.acknowledged {
		w.Committed(w.index, errcode.None)
	}
	for _, w := range toNotify.done {
		w.Committed(w.index, toNotify.code)
	}
	switch {
	case toNotify.stateChanged:
		p.watchers.mark(-1 /* committed */, -1 /* appended */)
	case toNotify.committed != 0 || toNotify.appended != 0:
		p.watchers.mark(toNotify.committed, toNotify.appended)
	}
	if toNotify.logRestart {
		p.continueRestart()
	}
}

// publishHighWatermarkLocked publishes the leader's high watermark, and returns the waiters that
// the progress of the disk and the followers completes.
func (p *Partition) publishHighWatermarkLocked() notifications {
	leader := p.mu.leader
	toNotify := p.publishOffsetsLocked(leader.HighWatermark())
	synced := leader.SyncedEnd()
	fetched := p.mu.delayed.popUpTo(min(synced, leader.FetchedEnd()))
	toNotify.acknowledged = append(p.mu.syncing.popUpTo(synced), fetched...)
	return toNotify
}

// publishOffsetsLocked publishes the high watermark hw and the last stable offset, and returns the
// waiters that are now committed. If the directory has failed, it takes the partition offline
// instead, because even data from an earlier successful sync may be lost.
func (p *Partition) publishOffsetsLocked(hw moldau.Offset) notifications {
	if cause := p.logDir.Load().Failure(); cause != nil {
		return p.failLocked(cause)
	}
	stable := hw
	if first, open := p.log.Load().FirstUnstable(hw); open && first < hw {
		stable = max(first, min(p.LogStart(), hw)) // it may lie in the remote log
	}
	// A topic that is copied from another cluster may be truncated when it fails over, to offsets
	// at which no transaction is copied only in part. Later records are not stable yet.
	stable = p.limitStable(stable)
	if start, end := p.log.Load().Start(), p.log.Load().End(); hw < start || hw > end {
		must.True(false, "partition %v: local log start %d ≤ high watermark %d ≤ log end %d (INV-R8)",
			p.Name, start, hw, end)
	}
	oldHW := p.offsets.highWatermark.Swap(int64(hw))
	oldStable := p.offsets.lastStable.Swap(int64(stable))
	moved := oldHW != int64(hw) || oldStable != int64(stable)
	toNotify := notifications{done: p.mu.waiting.popUpTo(hw)}
	if moved {
		toNotify.committed = -1 // the number of bytes is unknown, so every consumer's fetch is woken
	}
	return toNotify
}
