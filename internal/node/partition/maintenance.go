package partition

import (
	"errors"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// ErrAboveHighWatermark: DeleteRecords would delete what is not committed.
var ErrAboveHighWatermark = errors.New("the offset is above the high watermark")

// DeleteRecords moves the log's start to before, or to the high watermark for -1, and returns the new start (L-54).
func (p *Partition) DeleteRecords(before moldau.Offset) (moldau.Offset, error) {
	p.mu.Lock()
	start, err := p.deleteLocked(before)
	p.mu.Unlock()
	if err == nil {
		p.notify(notifications{readable: -1}) // fetches below the new start are told so (W-45)
	}
	return start, err
}

func (p *Partition) deleteLocked(before moldau.Offset) (moldau.Offset, error) {
	if !p.Online() {
		return 0, ErrOffline
	}
	hw := p.HighWatermark()
	if before == -1 {
		before = hw
	}
	if before < 0 || before > hw {
		return 0, ErrAboveHighWatermark
	}
	if err := p.log.Load().AdvanceStart(before); err != nil {
		return 0, err
	}
	return p.log.Load().Start(), nil
}

// ApplyRetention deletes segments that retention.ms and retention.bytes give up; their files go with the next Sweep. An I/O error takes the
// partition offline.
func (p *Partition) ApplyRetention(now time.Time) (commitlog.RetentionResult, error) {
	p.mu.Lock()
	log := p.Log()
	if log == nil || log.Corruption() != nil { // what is left of a damaged log stays until somebody has decided about it
		p.mu.Unlock()
		return commitlog.RetentionResult{}, nil
	}
	res, err := log.ApplyRetention(now, p.HighWatermark())
	if res.Sealed {
		p.scheduleFlushLocked(0)
	}
	var n notifications
	switch {
	case commitlog.IsTransient(err):
		err = nil // the next one goes on
	case err != nil:
		n = p.failLocked(err)
	case res.Segments > 0:
		n.readable = -1
	}
	p.mu.Unlock()
	p.notify(n)
	return res, err
}

// DeleteObsoleteFiles clears away the files of segments that Retain has deleted below start, which is the log's as it is checkpointed: what is gone
// there is no loss. An I/O error may take the partition offline.
func (p *Partition) DeleteObsoleteFiles(now time.Time, start moldau.Offset) error {
	log := p.Log()
	if log == nil {
		return nil
	}
	err := log.DeleteObsoleteFiles(now, start) // beside appends: it renames and removes files
	switch {
	case commitlog.IsTransient(err) || p.log.Load() != log:
		err = nil // the next one goes on, or the log has moved and this one goes as a whole
	case err != nil && log.Poisoned() != nil:
		p.Fail(err)
	}
	return err
}

// Reconfigure takes new settings of the topic.
func (p *Partition) Reconfigure(s *Settings) {
	p.mu.Lock()
	p.settings.Store(s)
	var n notifications
	if p.Online() {
		p.log.Load().Reconfigure(s.Log)
		if p.mu.leader != nil {
			n = p.reconfigureLocked(p.mu.leader.Config())
		}
		if p.mu.flushScheduled {
			p.flusher.scheduleIfEarlier(p, p.flusher.env.Clock.Now().Add(s.flushInterval()))
		}
	}
	p.mu.Unlock()
	p.notify(n)
}

// Move puts another log in the place of the partition's, with appends held off: its copy in the directory to. prepare gets the
// log, and with its error nothing has changed. finish returns the copy, opened where it stays; its error takes the partition
// offline, since the copy may be in place already. Until the next start the partition keeps its flusher. Reads under way may still use the old log, which is the caller's.
func (p *Partition) Move(to *Directory, prepare func(*commitlog.Log) error, finish func(old *commitlog.Log) (*commitlog.Log, error)) error {
	p.mu.Lock()
	n, err := p.moveLocked(to, prepare, finish)
	p.mu.Unlock()
	p.notify(n)
	return err
}

func (p *Partition) moveLocked(to *Directory, prepare func(*commitlog.Log) error, finish func(old *commitlog.Log) (*commitlog.Log, error)) (notifications, error) {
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
	p.cancelFlushLocked() // the copy is durable
	p.logDir.Store(to)
	p.log.Store(log)
	if p.mu.leader != nil {
		p.mu.leader.Flushed(log.End())
		return p.publishHighWatermarkLocked(), nil
	}
	return notifications{}, nil
}

// WithLog runs fn on the log with appends held off.
func (p *Partition) WithLog(fn func(*commitlog.Log) error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.Online() {
		return ErrOffline
	}
	return fn(p.log.Load())
}

// ProducerCount is the number of producers that the partition remembers, 0 while its log is not open.
func (p *Partition) ProducerCount() (n int) {
	_ = p.WithLog(func(log *commitlog.Log) error { // an offline partition has none
		n = log.ProducerCount()
		return nil
	})
	return n
}
