package partition

import (
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// AppendResult describes where a batch was appended. Base and Last are inclusive.
type AppendResult struct {
	Base     moldau.Offset
	Last     moldau.Offset
	LogStart moldau.Offset
	// Timestamp is the broker's time if the topic uses LogAppendTime, and NoTimestamp otherwise.
	Timestamp moldau.Timestamp
	// Pending is true if the response must be delayed. The Waiter passed to Append receives the
	// outcome.
	Pending bool
}

// Waiter receives the outcome of a pending append: None once the high watermark has passed the
// batch, or an error code if this leader cannot commit it, in which case it may or may not be
// committed later. index is the value that the caller passed to Append, so that one Waiter can tell
// the appends of a request apart.
//
// Committed is called without any lock held and must not block.
type Waiter interface {
	Committed(index int, code errcode.Code)
}

// Append assigns offsets to b in place and appends it to the log. b must be one batch that has been
// validated against the topic config.
//
// If acksAll is set and the high watermark has not yet passed the batch, the append is pending: w is later
// called with index and the outcome. w may be nil. Such a batch is rejected while the ISR is smaller than
// min.insync.replicas (L-12). With Settings.IsFlushExplicit, that holds for every append with a Waiter.
//
// Any other append to a durable topic is pending until the leader's disk has it. It waits for followers only
// before a planned leader change or while none fetches; see replica.Leader.DelayAck.
//
// An I/O error takes the partition offline; a full disk does not. A corrupt log rejects every
// append with commitlog.ErrCorrupt, whose message may be sent to the client.
//
// The first batch of a transaction needs AppendWith and a verification guard (KIP-890).
func (p *Partition) Append(b record.Batch, acksAll bool, w Waiter, index int) (AppendResult, errcode.Code, error) {
	return p.AppendWith(AppendOptions{}, b, acksAll, w, index)
}

// AppendWith is like Append, with options for transactional batches and coordinator writes.
func (p *Partition) AppendWith(
	opts AppendOptions, b record.Batch, acksAll bool, w Waiter, index int,
) (AppendResult, errcode.Code, error) {
	res, toNotify, code, err := p.appendAndAddWaiter(opts, b, acksAll, w, index)
	if code == errcode.OutOfOrderSequenceNumber { // it may repeat a batch that the producer state has forgotten
		res, toNotify, code, err = p.appendLateRetry(opts, b, acksAll, w, index)
	}
	tookOffline := err != nil && code == errcode.KafkaStorageError && toNotify.stateChanged
	if tookOffline {
		p.flusher().logger.Error("append failed; partition is offline", "partition", p.Name.String(), "error", err)
	}
	p.notify(toNotify)
	return res, code, err
}

// appendAndAddWaiter is the part of an append that holds the mutex. The server recovers from panics
// in request handlers, so a panic here must leave the partition offline and unlocked. The notifications
// name the waiting requests to wake, which the caller does once the mutex is released.
func (p *Partition) appendAndAddWaiter(
	opts AppendOptions, b record.Batch, acksAll bool, w Waiter, index int,
) (AppendResult, notifications, errcode.Code, error) {
	p.mu.Lock()
	defer func() {
		if panicValue := recover(); panicValue != nil {
			toNotify := p.failLocked(fmt.Errorf("panic during append: %v", panicValue))
			p.mu.Unlock()
			p.notify(toNotify)
			panic(panicValue)
		}
		p.mu.Unlock()
	}()
	res, toNotify, code, err := p.appendLocked(opts, b, acksAll, w != nil)
	res.Pending = res.Pending && w != nil
	pending := waiter{end: res.Last + 1, Waiter: w, index: index}
	switch {
	case res.Pending:
		p.mu.waiting.add(pending)
	case code != errcode.None, w == nil, p.HighWatermark() >= pending.end:
	case p.mu.leader.DelayAck(pending.end, opts.FetchTimes, p.flusher().env.Clock.Now()):
		res.Pending = true
		p.mu.delayed.add(pending)
	case p.mu.leader.SyncedEnd() < pending.end:
		res.Pending = true
		p.mu.syncing.add(pending)
	}
	return res, toNotify, code, err
}

// CanAppend reports whether the partition is online, is the leader and has enough in-sync replicas
// for an append with acks=all.
func (p *Partition) CanAppend() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.unavailableCode() == errcode.None && p.mu.leader != nil && p.mu.leader.EnoughInSync()
}

// appendLocked checks and writes b. awaited means that the producer expects a response.
func (p *Partition) appendLocked(
	opts AppendOptions, b record.Batch, acksAll, awaited bool,
) (AppendResult, notifications, errcode.Code, error) {
	if code := p.unavailableCode(); code != errcode.None {
		return AppendResult{}, notifications{}, code, p.failureLocked()
	}
	leader, settings := p.mu.leader, p.settings.Load()
	corruption := p.log.Load().Corruption()
	acksAll = acksAll || (awaited && settings.IsFlushExplicit)
	switch {
	case !p.leadsLocked(opts):
		return AppendResult{}, notifications{}, errcode.NotLeaderOrFollower, nil
	case corruption != nil:
		return AppendResult{}, notifications{}, errcode.KafkaStorageError, corruption
	case settings.Mirror.ReadOnly(): // only its mirror may write to the topic
		code, err := p.rejectLocalAppendLocked(b)
		return AppendResult{}, notifications{}, code, err
	case !settings.admitsProducer(b):
		return AppendResult{}, notifications{}, errcode.NotEnoughReplicas, errUndeleting // clients retry this code
	case p.mu.interrupted.has(b.ProducerID()) && !opts.resolves:
		return AppendResult{}, notifications{}, errcode.NotEnoughReplicas, nil
	case acksAll && !leader.EnoughInSync():
		return AppendResult{}, notifications{}, errcode.NotEnoughReplicas, nil
	}
	res, written, err := p.writeLocked(opts, b, settings)
	if err != nil {
		code := errorCodeFor(err)
		var toNotify notifications
		if code == errcode.KafkaStorageError {
			toNotify = p.failLocked(err)
		}
		return AppendResult{}, toNotify, code, err
	}
	var toNotify notifications
	if written {
		before := p.HighWatermark()
		if opts.Sync {
			leader.RequireSync(res.Last + 1)
			p.requestSync(opts.Commit)
		}
		leader.Appended(res.Last+1, p.flusher().env.Clock.Now())
		toNotify = p.publishHighWatermarkLocked()
		// committed and appended are the new bytes for the waiting fetches of consumers and of
		// followers. If exactly this batch was committed, its size counts towards fetch.min.bytes.
		if toNotify.committed != 0 && before == res.Base {
			toNotify.committed = len(b)
		}
		toNotify.appended = len(b)
		p.requestFlushLocked(int64(len(b)), int64(b.Count()), opts.Commit)
	}
	if !p.Online() { // another log failed the directory during the write; do not acknowledge
		return AppendResult{}, toNotify, errcode.KafkaStorageError, p.failureLocked()
	}
	res.Pending = acksAll && p.HighWatermark() <= res.Last
	return res, toNotify, errcode.None, nil
}

// writeLocked appends b unless it duplicates a batch that is already in the log (L-20). For a
// duplicate, it returns the original offsets and written is false.
func (p *Partition) writeLocked(
	opts AppendOptions, b record.Batch, s *Settings,
) (res AppendResult, written bool, err error) {
	res.Timestamp = moldau.NoTimestamp
	dup, err := p.checkAppendLocked(opts, b)
	if err != nil {
		return AppendResult{}, false, err
	}
	res.LogStart = p.LogStart()
	if dup != nil {
		res.Base, res.Last = dup.Base, dup.Last
		if s.LogAppendTime {
			res.Timestamp = dup.Timestamp
		}
		return res, false, nil
	}
	if s.LogAppendTime {
		res.Timestamp = moldau.Timestamp(p.clusterClock().Now().UnixMilli())
		b.SetLogAppendTime(res.Timestamp)
	}
	at, err := p.log.Load().Append(b, p.mu.leader.Epoch())
	if err != nil {
		return AppendResult{}, false, err
	}
	if at.Rolled {
		p.mu.unsynced.rolled = true
		p.notifySealedLocked() // tiered storage may upload the previous segment
	}
	p.clearVerificationsLocked(opts, b) // ends the guards that b has used or invalidated (KIP-890)
	res.Base, res.Last = at.Base, at.Last
	return res, true, nil
}

// requestFlushLocked accounts for the appended bytes and records and schedules a flush according to
// flush.messages and flush.ms. Only appends to durable topics wait for that flush.
func (p *Partition) requestFlushLocked(bytes, records int64, pending *PendingCommit) {
	p.logDir.Load().written.Add(bytes)
	// The flusher counts the unsynced bytes of the whole directory, and syncs early above its
	// limit.
	unsynced := p.flusher().unsynced.Add(bytes)
	hasBecomeBulk := unsynced > bulkBytes && unsynced-bytes <= bulkBytes
	if hasBecomeBulk || unsynced > p.flusher().unsyncedMax {
		p.flusher().wakeBackground()
	}
	p.mu.unsynced.bytes += bytes
	p.flusher().requestWriteback(p)
	if p.syncsEachAppendLocked() {
		p.mu.unsynced.rolled = false // the journal takes nothing from a new segment before a flush
		p.requestSync(pending)
		return
	}
	s := p.settings.Load()
	p.mu.unsynced.records += records
	hasReachedCount := !s.durable() && p.mu.unsynced.records >= s.FlushMessages
	switch {
	case p.mu.unsynced.rolled || hasReachedCount:
		p.mu.unsynced.rolled = false
		p.mu.unsynced.records = 0
		p.scheduleFlushLocked(0 /* delay */)
	case !p.mu.unsynced.flushScheduled:
		p.scheduleFlushLocked(s.flushInterval())
	}
}

// syncsEachAppendLocked reports whether something waits for the sync of each append. Nothing does while a follower
// copies a backlog.
func (p *Partition) syncsEachAppendLocked() bool {
	isCopy := p.mu.leader == nil && p.Lag() > 0
	return p.settings.Load().durable() && !isCopy
}

// scheduleFlushLocked schedules a background flush of the log within d.
func (p *Partition) scheduleFlushLocked(d time.Duration) {
	p.mu.unsynced.flushScheduled = true
	p.flusher().schedule(p, p.flusher().nextTick(d))
}

// Flush syncs the log and, for a durable topic, advances the high watermark. Appends continue
// during the sync. An error takes the partition offline unless commitlog.IsTransient reports it as
// temporary, in which case the flush is scheduled again.
func (p *Partition) Flush() error {
	log := p.Log()
	if log == nil {
		return nil
	}
	_, err := log.Flush()
	return p.finishFlush(log, err)
}

// FlushIfDirty is Flush, unless everything is durable already. It returns ErrOffline if the log is
// not open, so that nil means that all earlier appends are on disk.
func (p *Partition) FlushIfDirty() error {
	log := p.Log()
	switch {
	case log == nil:
		return ErrOffline
	case log.Durable() >= log.End():
		return nil
	}
	return p.Flush()
}

// finishFlush applies the result err of flushing log, or of a commit of the journal: it advances the high
// watermark, updates the flusher's byte counts and schedules the next flush if one is needed.
func (p *Partition) finishFlush(log *commitlog.Log, err error) error {
	switch {
	case err == nil || commitlog.IsTransient(err): // the partition stays online
	case p.IsGone() || p.log.Load() != log:
		return nil // the log was closed during the flush
	default:
		p.Fail(err)
		return err
	}
	p.mu.Lock()
	toNotify := p.finishFlushLocked(log, err)
	p.mu.Unlock()
	p.notify(toNotify)
	return err
}

// finishFlushLocked takes an err that is nil or transient.
func (p *Partition) finishFlushLocked(log *commitlog.Log, err error) (toNotify notifications) {
	if p.Online() && p.log.Load() == log { // a log that has moved needs nothing: its copy is already synced
		if p.mu.leader != nil {
			p.mu.leader.Flushed(min(log.Durable(), log.End()))
			toNotify = p.publishHighWatermarkLocked()
		}
		if err == nil {
			p.hasUnsyncedRecovery.Store(false) // after the high watermark has been published
			p.resumeFetchesLocked()            // a durable topic's follower fetches only after a sync
		}
		p.hasCopied.Store(false)
		p.countSyncedLocked(log.UnsyncedBytes())
		switch {
		case err != nil:
			p.scheduleFlushLocked(flushRetryInterval)
		case p.mu.unsynced.bytes > 0 && !p.syncsEachAppendLocked():
			p.scheduleFlushLocked(p.settings.Load().flushInterval())
		case p.mu.unsynced.flushScheduled:
			p.mu.unsynced.flushScheduled = false
			p.flusher().unschedule(p)
		}
		// The log may be waiting to be replaced with an empty one at the end of the remote log. If
		// the files for that could not be created, this flush was scheduled to retry it.
		toNotify.logRestart = p.mu.logRestart != nil
	}
	return toNotify
}

// countSyncedLocked accounts for a sync that has left the log with remaining unsynced bytes.
func (p *Partition) countSyncedLocked(remaining int64) {
	if synced := p.mu.unsynced.bytes - remaining; synced > 0 { // concurrent appends can make it negative
		p.recentlySynced.Store(p.mu.unsynced.lastSynced + synced)
		p.mu.unsynced.lastSynced = synced
		if p.flusher().syncedSinceCheckpoint.Add(synced) >= p.flusher().unsyncedMax {
			p.flusher().wakeBackground() // to checkpoint the recovery points
		}
	}
	p.setUnsyncedLocked(remaining)
}

// setUnsyncedLocked sets this log's unsynced byte count to n and adjusts the flusher's total.
func (p *Partition) setUnsyncedLocked(n int64) {
	p.flusher().unsynced.Add(n - p.mu.unsynced.bytes)
	p.mu.unsynced.bytes = n
}

// errorCodeFor maps a log error to a protocol error code. The protocol has no code for a full disk.
// NotEnoughReplicas is used for it because every client reacts by retrying the batch later, with no
// other side effects.
func errorCodeFor(err error) errcode.Code {
	switch {
	case commitlog.IsTransient(err), errors.Is(err, commitlog.ErrNotCreated):
		return errcode.NotEnoughReplicas
	case errors.Is(err, commitlog.ErrOutOfOrderSequence):
		return errcode.OutOfOrderSequenceNumber
	case errors.Is(err, commitlog.ErrStaleProducerEpoch):
		return errcode.InvalidProducerEpoch
	case errors.Is(err, commitlog.ErrInvalidTxnState):
		return errcode.InvalidTxnState
	case errors.Is(err, commitlog.ErrCoordinatorFenced):
		return errcode.TransactionCoordinatorFenced
	default:
		return errcode.KafkaStorageError
	}
}
