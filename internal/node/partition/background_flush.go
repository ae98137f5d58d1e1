package partition

import (
	"cmp"
	"container/heap"
	"slices"
	"time"
)

// unsyncedMax is how many unsynced bytes of a directory have the flusher begin with the largest log, until they are half as
// many; and how many bytes are synced until the recovery points are saved. After a kill at most twice so much is checked, and up to
// resumePointIntervalBytes more of each log read. It is no limit for producers: where the disk is slower than they are, the system holds them back when its own memory
// for it is used up.
const unsyncedMax = 256 << 20

// defaultFlushInterval is how long a record may stay unsynced where its topic does not say. It bounds what an idle broker has to lose;
// a busy one pays a sync of the volume now and then.
const defaultFlushInterval = 10 * time.Second

// resumePointIntervalBytes is how many bytes of a log a start after a kill may have to read before another resume point of it is saved.
const resumePointIntervalBytes = 1 << 20

// SaveResumePoint spares a start after a kill to read what the log has by now. It costs a write for each MiB that was appended, of 2 % of that
// at most. Where it cannot be written, nothing is lost.
func (p *Partition) SaveResumePoint() error {
	log := p.Log()
	if log == nil || log.BytesSinceResumePoint() < resumePointIntervalBytes {
		return nil
	}
	p.mu.Lock()
	point := log.ResumePoint(resumePointIntervalBytes)
	p.mu.Unlock()
	if point == nil {
		return nil
	}
	return log.SaveResumePoint(point)
}

// flushSchedule is the logs that are synced behind, as a heap: the one that is due first on top.
type flushSchedule []*Partition

func (s flushSchedule) Len() int           { return len(s) }
func (s flushSchedule) Less(i, j int) bool { return s[i].flushState.due < s[j].flushState.due }
func (s flushSchedule) Swap(i, j int) {
	s[i], s[j] = s[j], s[i]
	s[i].flushState.slot, s[j].flushState.slot = i+1, j+1
}

// Push and Pop are for package heap.
func (s *flushSchedule) Push(x any) {
	p := x.(*Partition)
	*s = append(*s, p)
	p.flushState.slot = len(*s)
}

func (s *flushSchedule) Pop() any {
	last := len(*s) - 1
	p := (*s)[last]
	(*s)[last] = nil
	*s = (*s)[:last]
	p.flushState.slot = 0
	return p
}

// schedule has p synced at due, in place of what was expected before.
func (f *Flusher) schedule(p *Partition, due time.Time) {
	f.mu.Lock()
	p.flushState.due = due.Sub(f.startTime)
	if p.flushState.slot == 0 {
		heap.Push(&f.mu.due, p)
	} else {
		heap.Fix(&f.mu.due, p.flushState.slot-1)
	}
	first := p.flushState.slot == 1
	f.mu.Unlock()
	if first {
		f.wakeBackground()
	}
}

// scheduleIfEarlier has p synced at due, unless it is expected sooner.
func (f *Flusher) scheduleIfEarlier(p *Partition, due time.Time) {
	f.mu.Lock()
	sooner := p.flushState.slot == 0 || due.Sub(f.startTime) < p.flushState.due
	f.mu.Unlock()
	if sooner {
		f.schedule(p, due)
	}
}

// unschedule takes p out of the schedule.
func (f *Flusher) unschedule(p *Partition) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p.flushState.slot > 0 {
		heap.Remove(&f.mu.due, p.flushState.slot-1)
	}
}

// wakeBackground wakes what syncs behind.
func (f *Flusher) wakeBackground() {
	select {
	case f.wake <- struct{}{}:
	default:
	}
}

// runBackground syncs logs that are due, and has the recovery points saved, until stop is closed.
func (f *Flusher) runBackground(stop <-chan struct{}, checkpoint func()) {
	timer := f.env.Clock.NewTimer(defaultFlushInterval)
	defer timer.Stop()
	for {
		due, wait := f.popDue(f.env.Clock.Now())
		f.flushInBackground(due)
		if f.syncedSinceCheckpoint.Load() >= f.unsyncedMax {
			f.syncedSinceCheckpoint.Store(0)
			checkpoint()
		}
		timer.Reset(wait)
		select {
		case <-timer.C():
		case <-f.wake:
		case <-stop:
			return
		}
	}
}

// popDue takes the logs off the schedule that are due, or too large, and tells how long to wait for the next.
func (f *Flusher) popDue(now time.Time) (due []*Partition, wait time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if over := f.unsynced.Load(); over > f.unsyncedMax {
		due = f.popLargestLocked(over - f.unsyncedMax/2)
	}
	for len(f.mu.due) > 0 {
		if wait = f.mu.due[0].flushState.due - now.Sub(f.startTime); wait > 0 {
			return due, wait
		}
		due = append(due, heap.Pop(&f.mu.due).(*Partition))
	}
	return due, defaultFlushInterval
}

// popLargestLocked takes the logs off the schedule that have the most to sync, until they have n bytes together.
func (f *Flusher) popLargestLocked(n int64) (ps []*Partition) {
	type candidate struct {
		p     *Partition
		bytes int64
	}
	var candidates []candidate
	for _, p := range f.mu.due {
		if log := p.Log(); log != nil {
			candidates = append(candidates, candidate{p, log.UnsyncedBytes()})
		}
	}
	slices.SortFunc(candidates, func(a, b candidate) int { return cmp.Compare(b.bytes, a.bytes) })
	for _, l := range candidates {
		if n <= 0 {
			break
		}
		n -= l.bytes
		heap.Remove(&f.mu.due, l.p.flushState.slot-1)
		ps = append(ps, l.p)
	}
	return ps
}

// flushInBackground syncs logs for whom nobody waits: in a round, or one after another where there can be none.
func (f *Flusher) flushInBackground(ps []*Partition) {
	if len(ps) > 1 {
		f.mu.Lock()
		round := f.tryBeginRoundLocked()
		f.mu.Unlock()
		if round {
			f.syncRound(ps)
			f.mu.Lock()
			f.wakeWorkersLocked(len(f.mu.queue)) // whoever was marked meanwhile has woken nobody
			f.mu.Unlock()
			return
		}
	}
	for _, p := range ps {
		f.flush(p)
	}
}
