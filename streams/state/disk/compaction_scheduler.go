package disk

import (
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// compactionScheduler has one compaction run at a time, and none before the engine is open. Pebble begins one as soon as it has read its log, and
// would then wait for its end: seconds, in which a process that was killed is to go on.
//
// While files are loaded one after another they wait too: what a restore brings is merged once, and not again and again while it takes all
// of the processor.
type compactionScheduler struct {
	db pebble.DBForCompaction
	mu struct {
		sync.Mutex
		open       bool
		ingests    int         // one soon after the other
		burstTimer *time.Timer // after the last of them; nil without one
		running    bool        // one is, or may be about to
		denied     bool        // one was, since we have last asked
		granting   bool
		idle       sync.Cond // nothing is granted
	}
}

func newCompactionScheduler() *compactionScheduler {
	c := &compactionScheduler{}
	c.mu.idle.L = &c.mu
	return c
}

// enable lets compactions run.
func (c *compactionScheduler) enable() {
	c.mu.Lock()
	c.mu.open = true
	c.mu.Unlock()
	c.grant()
}

// grant has Pebble start one that waits.
//
// Pebble remembers that one waits when it is refused, and does not ask again. So whoever was refused while this was under way, which may
// have found nothing just before, has it ask once more.
func (c *compactionScheduler) grant() {
	for {
		c.mu.Lock()
		if !c.canRunLocked() {
			c.mu.Unlock()
			return
		}
		c.mu.running, c.mu.granting, c.mu.denied = true, true, false
		c.mu.Unlock()
		started := c.db.Schedule(c)
		c.mu.Lock()
		c.mu.running, c.mu.granting = started, false
		again := c.mu.denied && !started
		c.mu.idle.Broadcast()
		c.mu.Unlock()
		if !again {
			return
		}
	}
}

// Files that are loaded wait up to so many, which every read has to look into, and so long for the next one.
const (
	maxBurstIngests = 40
	burstGap        = 500 * time.Millisecond
)

// beforeIngest is told before a file is loaded.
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

// canRunLocked reports whether a compaction may run now.
func (c *compactionScheduler) canRunLocked() bool {
	return c.mu.open && !c.mu.running && (c.mu.ingests == 0 || c.mu.ingests > maxBurstIngests)
}

// Register implements pebble.CompactionScheduler.
func (c *compactionScheduler) Register(_ int, db pebble.DBForCompaction) { c.db = db }

// Unregister implements pebble.CompactionScheduler: nothing is asked of the engine from then on.
func (c *compactionScheduler) Unregister() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.open = false
	if c.mu.burstTimer != nil {
		c.mu.burstTimer.Stop()
	}
	for c.mu.granting {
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

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler: what is allowed does not change.
func (c *compactionScheduler) UpdateGetAllowedWithoutPermission() {}

// Done implements pebble.CompactionGrantHandle, as the others below do.
func (c *compactionScheduler) Done() {
	c.mu.Lock()
	c.mu.running = false
	c.mu.Unlock()
	c.grant()
}

// Started is of no interest here.
func (c *compactionScheduler) Started() {}

// MeasureCPU is of no interest here.
func (c *compactionScheduler) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats is of no interest here.
func (c *compactionScheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
