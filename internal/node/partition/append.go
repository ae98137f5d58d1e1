package partition

import (
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// AppendResult is where a batch went.
type AppendResult struct {
	Base     moldau.Offset
	Last     moldau.Offset
	LogStart moldau.Offset
	// Timestamp is the broker's where the topic has LogAppendTime, else NoTimestamp.
	Timestamp moldau.Timestamp
	// Pending is set where the answer must wait: the Waiter that was given to Append is told the outcome.
	Pending bool
}

// Waiter is told the outcome of an append that was parked: None once the high watermark has passed it, else why it never
// will. index is what the waiter gave to tell its appends apart. The call is made outside of any lock, and is not to block.
type Waiter interface {
	Committed(index int, code moldau.Code)
}

// Append takes one batch that was checked against the topic's settings, stamps it in place and appends it. With all set
// (acks=all) it refuses while too few replicas are in sync (L-12). Where the high watermark does not pass the batch at once, and all is
// set or the topic is durable, it parks w, which is told the outcome with index; a nil w does not want to know. An I/O error takes the
// partition offline, a full volume does not; a damaged log refuses every append with an error that is for the client too
// (commitlog.ErrCorrupt).
//
// A batch of a transaction that is not open here yet needs leave to begin it, see AppendWith.
func (p *Partition) Append(b record.Batch, acksAll bool, w Waiter, index int) (AppendResult, moldau.Code, error) {
	return p.AppendWith(AppendOptions{}, b, acksAll, w, index)
}

// AppendWith is Append with leave for what not everybody may do.
func (p *Partition) AppendWith(opts AppendOptions, b record.Batch, acksAll bool, w Waiter, index int) (AppendResult, moldau.Code, error) {
	res, n, code, err := p.appendAndAddWaiter(opts, b, acksAll, w, index)
	if err != nil && code == moldau.KafkaStorageError && n.readable != 0 { // this very append has taken it offline
		p.flusher.logger.Error("append failed: the partition is offline", "partition", p.Name.String(), "error", err)
	}
	p.notify(n)
	return res, code, err
}

// appendAndAddWaiter is the part of an append that holds the mutex. A connection survives a panic in it, so the partition is left offline, and not locked.
func (p *Partition) appendAndAddWaiter(opts AppendOptions, b record.Batch, acksAll bool, w Waiter, index int) (AppendResult, notifications, moldau.Code, error) {
	p.mu.Lock()
	defer func() {
		if panicValue := recover(); panicValue != nil {
			n := p.failLocked(fmt.Errorf("an append has panicked: %v", panicValue))
			p.mu.Unlock()
			p.notify(n)
			panic(panicValue)
		}
		p.mu.Unlock()
	}()
	res, n, code, err := p.appendLocked(opts, b, acksAll)
	if res.Pending = res.Pending && w != nil; res.Pending {
		p.mu.waiting.add(waiter{res.Last + 1, w, index})
	}
	return res, n, code, err
}

// CanAppend reports whether an append with acks=all would be taken now, as far as the partition itself is concerned.
func (p *Partition) CanAppend() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.unavailableCode() == moldau.None && p.mu.leader != nil && p.mu.leader.EnoughInSync()
}

func (p *Partition) appendLocked(opts AppendOptions, b record.Batch, acksAll bool) (AppendResult, notifications, moldau.Code, error) {
	if code := p.unavailableCode(); code != moldau.None {
		return AppendResult{}, notifications{}, code, p.failureLocked()
	}
	leader, s := p.mu.leader, p.settings.Load()
	switch corruption := p.log.Load().Corruption(); {
	case leader == nil:
		return AppendResult{}, notifications{}, moldau.NotLeaderOrFollower, nil
	case corruption != nil:
		return AppendResult{}, notifications{}, moldau.KafkaStorageError, corruption
	case acksAll && !leader.EnoughInSync():
		return AppendResult{}, notifications{}, moldau.NotEnoughReplicas, nil
	}
	res, written, err := p.writeLocked(opts, b, s)
	if err != nil {
		code := errorCodeFor(err)
		var n notifications
		if code == moldau.KafkaStorageError {
			n = p.failLocked(err)
		}
		return AppendResult{}, n, code, err
	}
	var n notifications
	if written {
		before := p.HighWatermark()
		if opts.Sync {
			leader.RequireSync(res.Last + 1)
			p.flusher.enqueue(p)
		}
		leader.Appended(res.Last + 1)
		if n = p.publishHighWatermarkLocked(); n.readable != 0 && before == res.Base {
			n.readable = len(b)
		}
		p.requestFlushLocked(b, s)
	}
	if !p.Online() { // its directory has failed meanwhile, in another log: what was written here is not acknowledged either
		return AppendResult{}, n, moldau.KafkaStorageError, p.failureLocked()
	}
	res.Pending = (acksAll || leader.Durable()) && p.HighWatermark() <= res.Last
	return res, n, moldau.None, nil
}

// writeLocked appends b unless it is a retry of a batch that is in the log already (L-20); fresh tells which.
func (p *Partition) writeLocked(opts AppendOptions, b record.Batch, s *Settings) (res AppendResult, written bool, err error) {
	res.Timestamp = moldau.NoTimestamp
	dup, err := p.checkAppendLocked(opts, b)
	if err != nil {
		return AppendResult{}, false, err
	}
	res.LogStart = p.log.Load().Start()
	if dup != nil {
		res.Base, res.Last = dup.Base, dup.Last
		if s.LogAppendTime {
			res.Timestamp = dup.Timestamp
		}
		return res, false, nil
	}
	if s.LogAppendTime {
		res.Timestamp = moldau.Timestamp(p.flusher.env.Clock.Now().UnixMilli())
		b.SetLogAppendTime(res.Timestamp)
	}
	at, err := p.log.Load().Append(b, p.mu.leader.Epoch())
	if err != nil {
		return AppendResult{}, false, err
	}
	if at.Rolled {
		p.mu.rolled = true
	}
	p.clearVerificationsLocked(opts, b)
	res.Base, res.Last = at.Base, at.Last
	return res, true, nil
}

// requestFlushLocked counts b, which was appended, and has the flusher sync it when the topic says so. Nobody waits for it but in durable mode.
func (p *Partition) requestFlushLocked(b record.Batch, s *Settings) {
	p.logDir.Load().written.Add(int64(len(b)))
	if p.flusher.unsynced.Add(int64(len(b))) > p.flusher.unsyncedMax {
		p.flusher.wakeBackground()
	}
	p.mu.unsyncedBytes += int64(len(b))
	if s.durable() {
		p.flusher.enqueue(p)
		return
	}
	p.mu.unflushedRecords += int64(b.Count())
	switch {
	case p.mu.rolled || p.mu.unflushedRecords >= s.FlushMessages:
		p.mu.rolled, p.mu.unflushedRecords = false, 0
		p.scheduleFlushLocked(0)
	case !p.mu.flushScheduled:
		p.scheduleFlushLocked(s.flushInterval())
	}
}

// scheduleFlushLocked has the log synced after d.
func (p *Partition) scheduleFlushLocked(d time.Duration) {
	p.mu.flushScheduled = true
	p.flusher.schedule(p, p.flusher.env.Clock.Now().Add(d))
}

// Flush syncs the log and lets the high watermark follow where it waits for that. Appends go on meanwhile. An error takes the
// partition offline, unless it is commitlog.IsTransient: then a later Flush does what this one could not.
func (p *Partition) Flush() error {
	log := p.Log()
	if log == nil {
		return nil
	}
	_, err := log.Flush()
	return p.finishFlush(log, err)
}

// FlushIfDirty is Flush, unless everything is synced already. It returns ErrOffline if the log is not
// open, so that nil means that all earlier appends are on disk.
func (p *Partition) FlushIfDirty() error {
	switch log := p.Log(); {
	case log == nil:
		return ErrOffline
	case log.RecoveryPoint() >= log.End():
		return nil
	}
	return p.Flush()
}

// finishFlush tells the partition how a flush of its log has ended.
func (p *Partition) finishFlush(log *commitlog.Log, err error) error {
	switch {
	case err == nil || commitlog.IsTransient(err):
	case p.IsGone() || p.log.Load() != log:
		return nil // and its log closed meanwhile
	default:
		p.Fail(err)
		return err
	}
	p.mu.Lock()
	var n notifications
	if p.Online() && p.log.Load() == log { // else it has moved meanwhile, and its copy is durable

		if p.mu.leader != nil {
			p.mu.leader.Flushed(min(log.RecoveryPoint(), log.End()))
			n = p.publishHighWatermarkLocked()
		}
		remaining := log.UnsyncedBytes()
		if p.flusher.syncedSinceCheckpoint.Add(max(p.mu.unsyncedBytes-remaining, 0)) >= p.flusher.unsyncedMax {
			p.flusher.wakeBackground()
		}
		p.setUnsyncedLocked(remaining)
		switch {
		case err != nil:
			p.scheduleFlushLocked(flushRetryInterval)
		case p.mu.unsyncedBytes > 0 && !p.settings.Load().durable():
			p.scheduleFlushLocked(p.settings.Load().flushInterval())
		case p.mu.flushScheduled:
			p.mu.flushScheduled = false
			p.flusher.unschedule(p)
		}
	}
	p.mu.Unlock()
	p.notify(n)
	return err
}

// setUnsyncedLocked corrects what the flusher counts for this log.
func (p *Partition) setUnsyncedLocked(n int64) {
	p.flusher.unsynced.Add(n - p.mu.unsyncedBytes)
	p.mu.unsyncedBytes = n
}

// errorCodeFor is the wire's word for an error of the log. A full volume has no word of its own; that there are not enough replicas
// is what every client takes for a reason to send the batch again later, and to do nothing else.
func errorCodeFor(err error) moldau.Code {
	switch {
	case commitlog.IsTransient(err), errors.Is(err, commitlog.ErrNotCreated):
		return moldau.NotEnoughReplicas
	case errors.Is(err, commitlog.ErrOutOfOrderSequence):
		return moldau.OutOfOrderSequenceNumber
	case errors.Is(err, commitlog.ErrStaleProducerEpoch):
		return moldau.InvalidProducerEpoch
	case errors.Is(err, commitlog.ErrInvalidTxnState):
		return moldau.InvalidTxnState
	case errors.Is(err, commitlog.ErrCoordinatorFenced):
		return moldau.TransactionCoordinatorFenced
	default:
		return moldau.KafkaStorageError
	}
}
