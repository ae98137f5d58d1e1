package partition

import (
	"github.com/moldau/moldau/internal/store/commitlog"
)

// Writable returns a channel that is closed once records can be appended, or why not is known. A partition that was never
// written has its files made for that; who wants several such partitions asks each before it waits for one, so that they
// share the syncs.
func (p *Partition) Writable() <-chan struct{} {
	if log := p.Log(); log == nil || !log.NeedsCreate() {
		return p.Loaded()
	}
	p.mu.Lock()
	creating := p.mu.creating
	inProgress := creating != nil
	if !inProgress {
		creating = make(chan struct{})
		p.mu.creating = creating
	}
	p.mu.Unlock()
	if !inProgress {
		p.logDir.Load().Create(p)
	}
	return creating
}

// FinishCreate ends what Writable has begun. An error takes the partition offline, unless it is commitlog.IsTransient: then the next
// append tries again.
func (p *Partition) FinishCreate(err error) {
	p.mu.Lock()
	close(p.mu.creating)
	p.mu.creating = nil
	var n notifications
	if err != nil && !commitlog.IsTransient(err) {
		n = p.failLocked(err)
	}
	p.mu.Unlock()
	p.notify(n)
}
