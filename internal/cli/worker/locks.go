package worker

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// renewalsPerLock leaves time to repeat a renewal that fails. The attempts get closer towards the expiry.
	renewalsPerLock  = 4
	retryIntervalMin = 50 * time.Millisecond
)

// lock is the broker's lock on a record, as far as the member knows.
type lock struct {
	duration time.Duration
	expiry   time.Time
}

// OnFetchRecordBuffered implements kgo.HookFetchRecordBuffered. The client sometimes starts another fetch
// just as a poll returns. The record of that fetch waits for the running command, and must be renewed too.
func (m *member) OnFetchRecordBuffered(r *kgo.Record) {
	expiry := r.AcquisitionDeadline()
	m.locks.Store(r, lock{duration: time.Until(expiry), expiry: expiry})
}

// lockOf returns an expired lock for an unknown record.
func (m *member) lockOf(r *kgo.Record) lock {
	stored, _ := m.locks.Load(r)
	l, _ := stored.(lock)
	return l
}

func (m *member) isLocked(r *kgo.Record) bool { return time.Now().Before(m.lockOf(r).expiry) }

// holdLocks renews all locks until ctx ends. It fails once that of the running record has expired, because
// another consumer may then be working on it.
func (m *member) holdLocks(ctx context.Context, running *kgo.Record) error {
	for m.isLocked(running) {
		l := m.lockOf(running)
		interval := l.duration / renewalsPerLock
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(min(interval, max(time.Until(l.expiry)/2, retryIntervalMin))):
		}
		m.renew(running)
		for r := range m.locks.Range {
			if r != running {
				m.renew(r.(*kgo.Record))
			}
		}
	}
	return errLockExpired
}

// renew does not end with the command, so that its result is not taken for that of the final acknowledgement.
func (m *member) renew(r *kgo.Record) {
	l := m.lockOf(r)
	sent := time.Now()
	if !sent.Before(l.expiry) {
		m.locks.Delete(r)
		return
	}
	if m.acknowledge(r, kgo.AckRenew, l.expiry.Sub(sent)) == nil {
		m.locks.Store(r, lock{duration: l.duration, expiry: sent.Add(l.duration)})
	}
}
