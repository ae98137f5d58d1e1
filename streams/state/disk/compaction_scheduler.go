package disk

import (
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// compactionScheduler runs one compaction at a time, and none until the engine is open. By default
// Pebble starts a compaction right after WAL replay and waits for it, which delays a restart by
// seconds.
//
// Compactions are also postponed during a burst of ingestions, so that restored data is compacted
// once instead of competing with the restore for CPU.
type compactionScheduler struct {
	db pebble.DBForCompaction
	mu struct {
		sync.Mutex
		open       bool
		ingests    int         // in the current burst
		burstTimer *time.Timer // ends the burst; nil before the first ingestion
		running    bool        // a compaction is running or being granted
		denied     bool        // TrySchedule failed since the last call to Schedule began
		granting   int         // calls to Schedule in progress; Done can start a second one
		idle       sync.Cond   // signaled when granting decreases
	}
}

func newCompactionScheduler() *compactionScheduler {
	c := &compactionScheduler{}
	c.mu.idle.L = &c.mu
	return c
}

// enable allows compactions to run.
func (c *compactionScheduler) enable() {
	c.mu.Lock()
	c.mu.open = true
	c.mu.Unlock()
	c.grant()
}

// grant lets Pebble start a waiting compaction.
//
// Pebble does not retry after TrySchedule fails. Such a failure can race with a Schedule call that
// has just found nothing to do, so grant repeats the call in that case.
func (c *compactionScheduler) grant() {
	for {
		c.mu.Lock()
		if !c.canRunLocked() {
			c.mu.Unlock()
			return
		}
		c.mu.running = true
		c.mu.granting++
		c.mu.denied = false
		c.mu.Unlock()
		started := c.db.Schedule(c)
		c.mu.Lock()
		// If a compaction has started, only its Done clears running. That may have happened already.
		if !started {
			c.mu.running = false
		}
		c.mu.granting--
		again := c.mu.denied && !started
		c.mu.idle.Broadcast()
		c.mu.Unlock()
		if !again {
			return
		}
	}
}

// Compactions wait for at most maxBurstIngests files, because each one slows down every read. A
// burst ends after burstGap without an ingestion.
const (
	maxBurstIngests = 40
	burstGap        = 500 * time.Millisecond
)

// beforeIngest starts or extends a burst.
func (c *compactionScheduler) beforeIngest() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.ingests++
	if c.mu.burstTimer == nil {
		c.mu.burstTimer = time.AfterFunc(burstGap, c.endBurst)
	} else {
		c.mu.burstTimer.Reset(burstGap)
	}
}

func (c *compactionScheduler) endBurst() {
	c.mu.Lock()
	c.mu.ingests = 0
	c.mu.Unlock()
	c.grant()
}

// canRunLocked reports whether a compaction may start now.
func (c *compactionScheduler) canRunLocked() bool {
	yieldsToIngests := c.mu.ingests != 0 && c.mu.ingests <= maxBurstIngests
	return c.mu.open && !c.mu.running && !yieldsToIngests
}

// Register implements pebble.CompactionScheduler.
func (c *compactionScheduler) Register(_ int, db pebble.DBForCompaction) { c.db = db }

// Unregister implements pebble.CompactionScheduler. The scheduler makes no calls to the DB after it
// returns.
func (c *compactionScheduler) Unregister() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.open = false
	if c.mu.burstTimer != nil {
		c.mu.burstTimer.Stop()
	}
	for c.mu.granting > 0 {
		c.mu.idle.Wait()
	}
}

// TrySchedule implements pebble.CompactionScheduler.
func (c *compactionScheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.canRunLocked() {
		c.mu.denied = true
		return false, nil
	}
	c.mu.running = true
	return true, c
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler. It does nothing, because
// the limit is fixed.
func (c *compactionScheduler) UpdateGetAllowedWithoutPermission() {}

// Done implements pebble.CompactionGrantHandle.
func (c *compactionScheduler) Done() {
	c.mu.Lock()
	c.mu.running = false
	c.mu.Unlock()
	c.grant()
}

// Started implements pebble.CompactionGrantHandle.
func (c *compactionScheduler) Started() {}

// MeasureCPU implements pebble.CompactionGrantHandle.
func (c *compactionScheduler) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats implements pebble.CompactionGrantHandle.
func (c *compactionScheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
