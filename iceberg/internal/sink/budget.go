package sink

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	// batchMemoryMax is for the uncommitted rows of all tables together.
	batchMemoryMax = 128 << 20
	// backlogRecordsMin is the lag from which a table that starts needs a turn.
	backlogRecordsMin = 1000
	// backlogTurnTime is how long a table keeps its turn while others wait.
	backlogTurnTime = 20 * time.Second
)

// A budget keeps the memory of a sink from growing with the number of its tables.
type budget struct {
	// Few tables at a time fetch a backlog, encode the files of a commit, or rewrite files.
	backlogs, commits, rewrites *semaphore.Weighted
	waitingBacklogs             atomic.Int64

	batchMemory atomic.Int64
	tables      atomic.Int64 // with a session
}

func newBudget() *budget {
	turns := int64(min(max(runtime.GOMAXPROCS(0), 2), 4))
	return &budget{
		backlogs: semaphore.NewWeighted(turns),
		commits:  semaphore.NewWeighted(4),
		rewrites: semaphore.NewWeighted(1),
	}
}

// An account is what one session has of the budget. It must be closed.
type account struct {
	*budget
	memory    int64
	turnBegan time.Time // zero unless it has a turn to read its backlog
}

func (b *budget) openAccount() *account {
	b.tables.Add(1)
	return &account{budget: b}
}

func (a *account) close() {
	a.endTurn()
	a.setMemory(0)
	a.tables.Add(-1)
}

func (a *account) setMemory(bytes int) {
	a.batchMemory.Add(int64(bytes) - a.memory)
	a.memory = int64(bytes)
}

// mustCommit reports whether the budget is used up, and this batch has more than an even part of it.
func (a *account) mustCommit() bool {
	return a.batchMemory.Load() > batchMemoryMax && a.memory > batchMemoryMax/a.tables.Load()
}

func (a *account) awaitTurn(ctx context.Context) error {
	a.waitingBacklogs.Add(1)
	defer a.waitingBacklogs.Add(-1)
	if err := a.backlogs.Acquire(ctx, 1); err != nil {
		return err
	}
	a.turnBegan = time.Now()
	return nil
}

func (a *account) isTurnOver() bool {
	return !a.turnBegan.IsZero() && time.Since(a.turnBegan) > backlogTurnTime && a.waitingBacklogs.Load() > 0
}

func (a *account) endTurn() {
	if !a.turnBegan.IsZero() {
		a.turnBegan = time.Time{}
		a.backlogs.Release(1)
	}
}
