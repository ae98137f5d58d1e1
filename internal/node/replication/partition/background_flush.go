package partition

import (
	"cmp"
	"container/heap"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/store/commitlog"
)

// unsyncedMax has two uses. When a directory has more unsynced bytes than this, the flusher syncs
// the largest logs until half as many remain. Each time this many bytes have been synced, it
// checkpoints the recovery points. While the disk keeps up, recovery after a crash therefore validates
// about twice this amount, and reads up to resumePointIntervalBytes more per log.
//
// It does not throttle producers. If the disk is too slow, the kernel blocks them at its dirty page
// limit.
const unsyncedMax = 256 << 20

// flushIntervalMax is the longest that a record stays unsynced if flush.ms is not lower. It
// bounds what an idle broker can lose in a power loss, and costs a busy broker an occasional sync
// of the volume.
const flushIntervalMax = 10 * time.Second

// Many logs that are each too quiet for a writeback can together keep a slow disk busy for seconds.
// Their sync then starts early, so that it ends within flushIntervalMax.
const (
	bulkBytes          = 16 << 20 // with fewer unsynced bytes in the directory, a sync is short
	bulkCheckInterval  = 250 * time.Millisecond
	slowSyncDuration   = 4 * time.Second
	earlySyncMarginMax = 7 * time.Second
)

// The unwritten bytes from which a log counts as busy or as large in a background sync.
const (
	busyLogBytes  = 32 << 10 // with fewer, the fixed cost of its own sync dominates
	largeLogBytes = 8 * commitlog.WritebackBytes
)

// resumePointIntervalBytes is the minimum number of bytes appended between two resume points, the
// saved states from which recovery may start to scan the active segment.
const resumePointIntervalBytes = 1 << 20

// SaveResumePoint saves the log's current state so that recovery after a process crash need not
// reread the existing batches. It costs at most one write per MiB appended. A failure to save loses
// no data.
func (p *Partition) SaveResumePoint() error {
	log := p.Log()
	if log == nil || log.BytesSinceResumePoint() < resumePointIntervalBytes {
		return nil
	}
	p.mu.Lock()
	point := log.ResumePoint(resumePointIntervalBytes)
	p.mu.Unlock()
	if point == nil { // each point holds all producer states, so many producers lengthen the interval
		return nil
	}
	return log.SaveResumePoint(point)
}

// flushSchedule is a min-heap of the partitions awaiting a background flush, ordered by due time.
type flushSchedule []*Partition

func (s flushSchedule) Len() int { return len(s) }

// Less puts the log first that has waited longer, so that none waits for two long rounds.
func (s flushSchedule) Less(i, j int) bool {
	a, b := &s[i].flushState, &s[j].flushState
	return a.due < b.due || (a.due == b.due && a.turn < b.turn)
}

func (s flushSchedule) Swap(i, j int) {
	s[i], s[j] = s[j], s[i]
	s[i].flushState.slot, s[j].flushState.slot = i+1, j+1
}

// Push and Pop implement heap.Interface.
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

// nextTick returns the next time at which a multiple of interval has passed since tickOrigin. Logs with
// the same interval therefore become due together, and share one sync of the volume.
func (f *Flusher) nextTick(interval time.Duration) time.Time {
	now := f.env.Clock.Now()
	if f.volume == nil { // they are synced one after another, so the last would be late
		return now.Add(interval)
	}
	origin := f.startTime.Add(time.Duration(f.tickOrigin.Load()))
	return origin.Add(now.Sub(origin).Truncate(interval) + interval)
}

// schedule sets the time of p's next background flush, replacing any previous time.
func (f *Flusher) schedule(p *Partition, due time.Time) {
	f.mu.Lock()
	p.flushState.due = due.Sub(f.startTime)
	if p.flushState.slot == 0 { // slot is the heap index plus one, and 0 outside the heap
		f.mu.schedulings++
		p.flushState.turn = f.mu.schedulings
		heap.Push(&f.mu.due, p)
	} else {
		heap.Fix(&f.mu.due, p.flushState.slot-1)
	}
	isEarliest := p.flushState.slot == 1
	f.mu.Unlock()
	if isEarliest { // the loop must shorten its wait
		f.wakeBackground()
	}
}

// scheduleIfEarlier schedules a flush of p at due unless an earlier one is scheduled. The caller
// holds p.mu, as those of schedule do, so no other time is set in between.
func (f *Flusher) scheduleIfEarlier(p *Partition, due time.Time) {
	f.mu.Lock()
	sooner := p.flushState.slot == 0 || due.Sub(f.startTime) < p.flushState.due
	f.mu.Unlock()
	if sooner {
		f.schedule(p, due)
	}
}

// unschedule cancels p's background flush.
func (f *Flusher) unschedule(p *Partition) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if p.flushState.slot > 0 {
		heap.Remove(&f.mu.due, p.flushState.slot-1)
	}
}

// wakeBackground wakes the background flush loop without blocking.
func (f *Flusher) wakeBackground() {
	f.wake.Notify()
}

// runBackground flushes logs as they become due, and calls checkpoint after every unsyncedMax
// synced bytes, until stop is closed.
func (f *Flusher) runBackground(stop <-chan struct{}, checkpoint func()) {
	timer := f.env.Clock.NewTimer(flushIntervalMax)
	defer timer.Stop()
	for {
		due, wait := f.popDue(f.env.Clock.Now())
		timer.Reset(wait) // first, because the syncs below count towards the wait
		f.flushInBackground(due)
		if f.syncedSinceCheckpoint.Load() >= f.unsyncedMax {
			f.syncedSinceCheckpoint.Store(0)
			checkpoint()
		}
		select {
		case <-timer.C():
		case <-f.wake:
		case <-stop:
			return
		}
	}
}

// popDue removes and returns the partitions that are due, plus the largest ones if the directory
// has too many unsynced bytes. wait is the time until the next partition is due.
func (f *Flusher) popDue(now time.Time) (due []*Partition, wait time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	unsynced := f.unsynced.Load()
	if unsynced > f.unsyncedMax {
		due = f.popLargestLocked(unsynced - f.unsyncedMax/2)
	}
	age := now.Sub(f.startTime)
	dueBy := age
	wait = flushIntervalMax
	if f.volume != nil && unsynced > bulkBytes {
		wait = bulkCheckInterval
		if tick := f.nextTick(flushIntervalMax); f.mustSyncEarlyLocked(tick.Sub(now)) {
			dueBy = tick.Sub(f.startTime)
			f.tickOrigin.Store(int64(age))
		}
	}
	for len(f.mu.due) > 0 {
		if next := f.mu.due[0].flushState.due; next > dueBy {
			return due, min(wait, next-age)
		}
		due = append(due, heap.Pop(&f.mu.due).(*Partition))
	}
	return due, wait
}

// mustSyncEarlyLocked reports whether a sync of all scheduled logs would take the time that is left. Until
// one has been measured, it assumes the worst.
func (f *Flusher) mustSyncEarlyLocked(left time.Duration) bool {
	if left > earlySyncMarginMax {
		return false
	}
	bytes := unwrittenBytes(f.mu.due)
	return bytes >= bulkBytes && float64(bytes) >= f.syncRate*left.Seconds()
}

func unwrittenBytes(ps []*Partition) (total int64) {
	for _, p := range ps {
		total += p.unwrittenBytes()
	}
	return total
}

// popLargestLocked removes partitions from the schedule in descending order of unsynced bytes until
// their total reaches n, and returns them.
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
	for _, c := range candidates {
		if n <= 0 {
			break
		}
		n -= c.bytes
		heap.Remove(&f.mu.due, c.p.flushState.slot-1)
		ps = append(ps, c.p)
	}
	return ps
}

// flushInBackground syncs logs that no append is waiting for, and measures the speed of the disk.
func (f *Flusher) flushInBackground(ps []*Partition) {
	if len(ps) == 0 {
		return
	}
	start, bytes := f.env.Clock.Now(), unwrittenBytes(ps)
	large, ps := split(ps, (*Partition).needsOwnSync)
	f.flushOneByOne(large) // one keeps the disk busy, and more at once would only make appends wait longer
	if f.volume != nil && f.wasSyncSlow {
		// A sync of the volume goes over all files several times, and writes whatever they have gained
		// meanwhile. On a disk with little to spare, it takes far longer than individual syncs.
		busy, quiet := split(ps, func(p *Partition) bool { return p.unwrittenBytes() >= busyLogBytes })
		f.flushInParallel(busy)
		f.flushTogether(quiet, unwrittenBytes(quiet))
	} else {
		f.flushTogether(ps, unwrittenBytes(ps)+f.scheduledSmallBytes())
	}
	f.noteSync(bytes, f.env.Clock.Now().Sub(start))
}

// needsOwnSync reports whether the log is far ahead of its writeback, or copies a backlog.
func (p *Partition) needsOwnSync() bool {
	return p.unwrittenBytes() >= largeLogBytes || p.needsCopyStep()
}

// scheduledSmallBytes returns the unwritten bytes of the scheduled logs that may share a sync.
func (f *Flusher) scheduledSmallBytes() int64 {
	if f.unsynced.Load() < foreignBytesMax {
		return 0 // too few to matter
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	_, small := split(f.mu.due, (*Partition).needsOwnSync)
	return unwrittenBytes(small)
}

// noteSync records how long a background sync of the given bytes has taken.
func (f *Flusher) noteSync(bytes int64, elapsed time.Duration) {
	if bytes < bulkBytes {
		// The load has ended, unless this sync was only for a few logs between two large ones.
		f.wasSyncSlow = f.wasSyncSlow && f.unsynced.Load() >= bulkBytes
		return
	}
	rate := float64(bytes) / max(elapsed, time.Millisecond).Seconds()
	if f.wasSyncSlow { // it may have written some of these bytes, which makes this sync seem quick
		rate = min(rate, 1.5*f.syncRate)
	}
	f.syncRate = rate
	f.wasSyncSlow = elapsed >= slowSyncDuration
}

func split(ps []*Partition, match func(*Partition) bool) (matching, others []*Partition) {
	for _, p := range ps {
		if match(p) {
			matching = append(matching, p)
		} else {
			others = append(others, p)
		}
	}
	return matching, others
}
