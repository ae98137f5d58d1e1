package partition

import (
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Errors of DeleteRecords.
var (
	ErrOffsetOutOfRange = errors.New("the offset is negative or above the high watermark")
	ErrNotLeader        = errors.New("this replica is not the leader")
)

// UncommittedStartError is the result of DeleteRecords on a tiered topic, whose log start offset is
// part of the metadata. The records are deleted once the caller has committed Change.
type UncommittedStartError struct{ Change metadata.RemoteLogChange }

func (e *UncommittedStartError) Error() string {
	return fmt.Sprintf("the log start offset %d must be committed to the metadata", e.Change.Start)
}

// DeleteRecords advances the log start offset to before, or to the high watermark if before is -1,
// and returns the new log start offset (L-54). Followers learn of it by fetching.
// For a tiered topic it changes nothing, and returns an *UncommittedStartError unless the records
// are deleted already. It returns ErrMirrored for a topic that a mirror keeps read-only.
func (p *Partition) DeleteRecords(before moldau.Offset) (moldau.Offset, error) {
	p.mu.Lock()
	var start moldau.Offset
	_, err := p.settings.Load().CheckWritable()
	if err == nil {
		start, err = p.deleteLocked(before)
	}
	var toNotify notifications
	if err == nil {
		toNotify = p.publishLogStartLocked()
	}
	p.mu.Unlock()
	p.notify(toNotify)
	return start, err
}

// publishLogStartLocked is called after the log start offset has advanced. If the first records of
// an open transaction were deleted, the last stable offset advances too (INV-R8). It returns the
// waiting requests to wake, which the caller passes to notify once it has released the mutex.
func (p *Partition) publishLogStartLocked() notifications {
	var toNotify notifications
	if p.mu.leader != nil {
		toNotify = p.publishHighWatermarkLocked()
	} else {
		toNotify = p.publishOffsetsLocked(p.HighWatermark())
	}
	toNotify.stateChanged = true // wake fetches that are now out of range (W-45)
	return toNotify
}

func (p *Partition) deleteLocked(before moldau.Offset) (moldau.Offset, error) {
	if !p.Online() {
		return 0, ErrOffline
	}
	if p.mu.leader == nil || !p.Serving() { // a leader does not serve until its log continues the remote log
		return 0, ErrNotLeader
	}
	hw := p.HighWatermark()
	if before == -1 {
		before = hw
	}
	if before < 0 || before > hw {
		return 0, ErrOffsetOutOfRange
	}
	if start := p.LogStart(); before <= start {
		return start, nil
	}
	if p.Settings().Tier.Enabled {
		return 0, &UncommittedStartError{
			metadata.RemoteLogChange{Topic: p.ID, Partition: p.Name.Partition, LeaderEpoch: p.Epoch(), Start: before},
		}
	}
	if err := p.log.Load().AdvanceStart(before); err != nil {
		return 0, err
	}
	return p.LogStart(), nil
}

// ApplyRetention removes the segments that exceed retention.ms or retention.bytes from a leader's
// log, and those below the log start offset from any log. now is the cluster's time. The next
// DeleteObsoleteFiles deletes their files. An I/O error takes the partition offline. For a tiered
// topic, it only removes the segments below the log start offset and rolls an idle segment.
func (p *Partition) ApplyRetention(now time.Time) (result RetentionResult, err error) {
	p.noteExpiry(now)
	result.RetentionResult, err = p.deleteSegments(func(log *commitlog.Log) (commitlog.RetentionResult, error) {
		from, first := p.restorableOffsetsLocked(log, now)
		applied, err := p.applyRetentionLocked(log, now)
		if end := log.FirstBase(); from < end {
			first = p.mu.shortening.NoteDeletion(first, now, p.Settings().UndeleteRetention)
			result.Restorable = &RestorableDeletion{
				Cause:       replica.Retention,
				From:        from,
				End:         end,
				First:       first,
				ShortenedMs: p.mu.shortening.AtMs,
			}
		}
		return applied, err
	})
	return result, err
}

func (p *Partition) applyRetentionLocked(log *commitlog.Log, now time.Time) (commitlog.RetentionResult, error) {
	if p.Settings().Tier.Enabled {
		return p.applyTieredRetentionLocked(log, now)
	}
	return log.ApplyLimits(now, p.HighWatermark(), p.retentionLocked(now))
}

// deleteSegments calls apply with the mutex held, and publishes its result. A transient error leaves
// the partition online, and the next retention check retries.
func (p *Partition) deleteSegments(
	apply func(*commitlog.Log) (commitlog.RetentionResult, error),
) (commitlog.RetentionResult, error) {
	p.mu.Lock()
	log := p.Log()
	if log == nil || log.Corruption() != nil { // keep a corrupt log intact until an operator repairs it
		p.mu.Unlock()
		return commitlog.RetentionResult{}, nil
	}
	res, err := apply(log)
	if res.Sealed {
		p.scheduleFlushLocked(0 /* delay */)
		p.notifySealedLocked() // tiered storage may upload the segment that was rolled
	}
	var toNotify notifications
	switch {
	case err != nil && !commitlog.IsTransient(err):
		toNotify = p.failLocked(err)
	case res.Segments > 0:
		toNotify = p.publishLogStartLocked()
	}
	p.mu.Unlock()
	p.notify(toNotify)
	return res, err
}

// DeleteObsoleteFiles deletes the files of removed segments below start. start must be the
// checkpointed log start offset, so that recovery does not mistake the missing files for data loss.
// An I/O error may take the partition offline.
func (p *Partition) DeleteObsoleteFiles(now time.Time, start moldau.Offset) error {
	log := p.Log()
	if log == nil {
		return nil
	}
	err := log.DeleteObsoleteFiles(now, start) // only renames and removes files, so appends may continue
	switch {
	case p.log.Load() != log:
		err = nil // the log has moved and is deleted as a whole
	case err != nil && log.Poisoned() != nil: // the log accepts no more writes
		p.Fail(err)
	}
	return err
}

// Reconfigure applies a new topic config.
func (p *Partition) Reconfigure(s *Settings) {
	p.mu.Lock()
	p.setSettingsLocked(s)
	var toNotify notifications
	if p.Online() && p.mu.leader != nil {
		toNotify = p.configureLeaderLocked(p.Leadership())
	}
	p.mu.Unlock()
	p.notify(toNotify)
}

// setSettingsLocked applies s to everything except the leader state.
func (p *Partition) setSettingsLocked(s *Settings) {
	p.observeLimitsLocked(s)
	p.settings.Store(s)
	if !p.Online() {
		return
	}
	p.log.Load().Reconfigure(s.Log)
	if p.mu.unsynced.flushScheduled {
		p.flusher().scheduleIfEarlier(p, p.flusher().nextTick(s.flushInterval()))
	}
}

// Move replaces the partition's log with its copy in the directory to. Appends are blocked while it
// runs.
//
// Move first calls prepare with the current log; if that fails, nothing changes. It then calls
// finish, which returns the copy, opened at its final path. If finish fails, the partition goes
// offline, because the copy may already be in place.
//
// flusher is that of to. The caller owns the old log, which in-flight reads may still be using.
func (p *Partition) Move(
	to *Directory,
	flusher *Flusher,
	prepare func(*commitlog.Log) error,
	finish func(old *commitlog.Log) (*commitlog.Log, error),
) error {
	p.mu.Lock()
	toNotify, err := p.moveLocked(to, flusher, prepare, finish)
	p.mu.Unlock()
	p.notify(toNotify)
	return err
}

func (p *Partition) moveLocked(
	to *Directory,
	flusher *Flusher,
	prepare func(*commitlog.Log) error,
	finish func(old *commitlog.Log) (*commitlog.Log, error),
) (notifications, error) {
	if !p.Online() {
		return notifications{}, ErrOffline
	}
	old := p.log.Load()
	if err := prepare(old); err != nil {
		return notifications{}, err
	}
	log, err := finish(old)
	if err != nil {
		return p.failLocked(err), err
	}
	p.cancelFlushLocked() // the copy is already synced
	p.logDir.Store(to)
	p.dirFlusher.Store(flusher)
	p.log.Store(log)
	p.resumeFetchesLocked() // a follower may have waited for a sync
	if p.mu.leader != nil {
		p.mu.leader.Flushed(log.End())
		return p.publishHighWatermarkLocked(), nil
	}
	return notifications{}, nil
}

// WithLog calls fn with the log while appends are blocked. It returns ErrOffline if the partition
// is not online.
func (p *Partition) WithLog(fn func(*commitlog.Log) error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.Online() {
		return ErrOffline
	}
	return fn(p.log.Load())
}

// ProducerCount returns the number of producers in the producer state, or 0 if the log is not open.
func (p *Partition) ProducerCount() (n int) {
	_ = p.WithLog(func(log *commitlog.Log) error { // an offline partition has none
		n = log.ProducerCount()
		return nil
	})
	return n
}
