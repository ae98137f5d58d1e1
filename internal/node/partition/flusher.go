package partition

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// How a flusher syncs; docs/adr/0007-group-commit.md has the figures.
const (
	// syncWorkers is how many logs of one directory are synced at a time, each by its own files.
	syncWorkers = 8
	// roundUnsyncedMax is how many unsynced bytes a directory may have for its logs to be synced together. The sync of a volume waits for those of
	// everybody, also of topics that do not ask for it.
	roundUnsyncedMax = 16 << 20
	// roundDurationMax is how long it may take, for others write to the volume too; roundBackoff is how long the flusher
	// goes without it after one that took longer.
	roundDurationMax = 50 * time.Millisecond
	roundBackoff     = time.Second
	// flushRetryInterval is when a log is synced again for which there was no space, or no descriptor.
	flushRetryInterval = time.Second
)

// Flusher syncs the logs of one directory. Those whose appends wait for it are synced at once: one sync answers every append
// that came before it, since appends gather while the one before is under way; and where several logs wait, one sync of
// the volume answers those of all. The others are synced when their time has come (see background_flush.go).
type Flusher struct {
	env       env.Env
	logger    *slog.Logger
	volume    env.Volume // nil: there is no call for it
	startTime time.Time

	mu struct {
		sync.Mutex
		queue         []*Partition  // whose appends wait, first come first served
		due           flushSchedule // of logs that are synced behind
		workAvailable sync.Cond     // those that have nothing to do
		idle          int           // how many
		inRound       bool          // all that waited are being synced, and who comes now is for the next one
		noRoundsUntil time.Time     // until then each log is synced by its own files
		stopped       bool
	}
	wake                  chan struct{} // for what is synced behind
	unsyncedMax           int64
	unsynced              atomic.Int64 // bytes of all logs
	syncedSinceCheckpoint atomic.Int64 // bytes that were synced since the recovery points were saved

	// SyncDuration is the duration of each sync: of a log, or of the volume for many.
	SyncDuration metric.Histogram
}

// NewFlusher returns a flusher of the logs on volume; its owner runs Run, and takes the whole directory offline when the volume
// could not be synced: the failure may be that of any file. A nil volume means that the system cannot sync one as a whole.
func NewFlusher(e env.Env, logger *slog.Logger, volume env.Volume) *Flusher {
	f := &Flusher{env: e, logger: logger, volume: volume, startTime: e.Clock.Now(), unsyncedMax: unsyncedMax, wake: make(chan struct{}, 1)}
	f.mu.workAvailable.L = &f.mu
	return f
}

// Unsynced is how many bytes the directory's logs have that are not synced.
func (f *Flusher) Unsynced() int64 { return f.unsynced.Load() }

// flushState is what a flusher knows of one partition; it is guarded by the flusher's mutex.
type flushState struct {
	queued  bool
	syncing bool          // a syncer is at it
	requeue bool          // marked meanwhile
	due     time.Duration // since the flusher began: a time by a clock that is never set
	slot    int           // in the schedule, from 1 on; 0: not there
}

// enqueue has p synced at once. Marks that come while it waits, or during its sync, are one.
func (f *Flusher) enqueue(p *Partition) {
	f.mu.Lock()
	f.enqueueLocked(p)
	if f.mu.idle > 0 && !f.mu.inRound {
		f.mu.workAvailable.Signal()
	}
	f.mu.Unlock()
}

func (f *Flusher) enqueueLocked(p *Partition) {
	switch b := &p.flushState; {
	case b.syncing:
		b.requeue = true
	case !b.queued:
		b.queued = true
		f.mu.queue = append(f.mu.queue, p)
	}
}

// Run syncs until stop is closed. Logs that are marked by then stay unsynced: closing them syncs them. save writes the recovery
// points down; it is called when they have moved by so many bytes that a recovery would take long without.
func (f *Flusher) Run(stop <-chan struct{}, checkpoint func()) {
	var running sync.WaitGroup
	running.Add(syncWorkers + 1)
	for range syncWorkers {
		f.env.Go("syncer", func() { // ends with stop
			defer running.Done()
			f.runWorker()
		})
	}
	f.env.Go("flush behind", func() { // ends with stop
		defer running.Done()
		f.runBackground(stop, checkpoint)
	})
	<-stop
	f.mu.Lock()
	f.mu.stopped = true
	f.mu.workAvailable.Broadcast()
	f.mu.Unlock()
	running.Wait()
}

// runWorker is the life of one syncer.
func (f *Flusher) runWorker() {
	var ps []*Partition
	for {
		round, ok := f.dequeue(&ps)
		switch {
		case !ok:
			return
		case round:
			f.syncRound(ps)
		default:
			f.flush(ps[0])
		}
		f.finishSync(ps)
		clear(ps)
	}
}

// dequeue waits until logs wait and takes all of them for a round, or the first where there can be none now. What comes meanwhile is
// for the next round: syncs of single files beside it commit the same journal, and take logs out of a round that costs no more with
// them. ok is false when the flusher stops.
func (f *Flusher) dequeue(ps *[]*Partition) (round, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for len(f.mu.queue) == 0 || f.mu.inRound {
		if f.mu.stopped {
			return false, false
		}
		f.mu.idle++
		f.mu.workAvailable.Wait()
		f.mu.idle--
	}
	if f.mu.stopped {
		return false, false
	}
	n := 1
	if round = f.unsynced.Load() <= roundUnsyncedMax && f.tryBeginRoundLocked(); round {
		n = len(f.mu.queue)
	}
	*ps = append((*ps)[:0], f.mu.queue[:n]...)
	remaining := copy(f.mu.queue, f.mu.queue[n:])
	clear(f.mu.queue[remaining:])
	f.mu.queue = f.mu.queue[:remaining]
	for _, p := range *ps {
		p.flushState.queued, p.flushState.syncing = false, true
	}
	return round, true
}

// finishSync gives back what take took, and queues what was marked meanwhile.
func (f *Flusher) finishSync(ps []*Partition) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range ps {
		again := p.flushState.requeue
		p.flushState.syncing, p.flushState.requeue = false, false
		if again {
			f.enqueueLocked(p)
		}
	}
	f.wakeWorkersLocked(len(f.mu.queue) - 1) // who calls us looks at the queue next
}

// wakeWorkersLocked has up to n syncers look at the queue.
func (f *Flusher) wakeWorkersLocked(n int) {
	for range min(n, f.mu.idle) {
		f.mu.workAvailable.Signal()
	}
}

// flush syncs one log by its files.
func (f *Flusher) flush(p *Partition) {
	start := f.env.Clock.Now()
	err := p.Flush()
	f.SyncDuration.Observe(f.env.Clock.Now().Sub(start))
	f.logSyncError(p, err)
}

// logSyncError logs why a log could not be synced.
func (f *Flusher) logSyncError(p *Partition, err error) {
	if err == nil || commitlog.IsTransient(err) { // who waits for it goes on waiting, and is told of the full volume elsewhere
		return
	}
	f.logger.Error("sync failed: the partition is offline, what was not acknowledged may be lost",
		"partition", p.Name.String(), "error", err)
}

// tryBeginRoundLocked reports whether there may be a round now, and notes that it is. Not two at a time: the logs of each are held in
// any order.
func (f *Flusher) tryBeginRoundLocked() bool {
	if f.volume == nil || f.mu.inRound || !f.mu.noRoundsUntil.IsZero() && f.env.Clock.Now().Before(f.mu.noRoundsUntil) {
		return false
	}
	f.mu.inRound = true
	return true
}

// syncRound syncs logs by a sync of the volume, or one by its files, which takes less time. tryBeginRoundLocked has allowed it. Those that
// have moved to another directory are synced by theirs.
func (f *Flusher) syncRound(ps []*Partition) {
	online, logs := make([]*Partition, 0, len(ps)), make([]*commitlog.Log, 0, len(ps))
	for _, p := range ps {
		switch log := p.Log(); {
		case log == nil:
		case p.LogDir() != p.flusherDir: // looked at behind the log, and set before it
			f.flush(p)
		default:
			online, logs = append(online, p), append(logs, log)
		}
	}
	start := f.env.Clock.Now()
	errs := make([]error, len(logs))
	switch len(logs) {
	case 0:
	case 1:
		_, errs[0] = logs[0].Flush()
	default:
		errs = commitlog.FlushTogether(f.volume, logs)
	}
	elapsed := f.env.Clock.Now().Sub(start)

	f.mu.Lock()
	f.mu.inRound = false // the next one may begin while we tell of this one
	if len(logs) > 1 && elapsed > roundDurationMax {
		f.mu.noRoundsUntil = start.Add(elapsed + roundBackoff)
	}
	f.mu.Unlock()
	if len(logs) > 0 {
		f.SyncDuration.Observe(elapsed)
	}
	for i, p := range online {
		f.logSyncError(p, p.finishFlush(logs[i], errs[i]))
	}
}
