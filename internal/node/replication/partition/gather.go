package partition

import (
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	gatherShare = 4 // a commit is put off by at most this fraction of the last one's duration
	gatherMax   = time.Millisecond
	gatherSteps = 4
	// On a quick disk, the shortest pause takes about as long as a commit. It pays only for more writers than this,
	// and so not for the five requests of one producer.
	quickGatherAbove = 8

	// A writer counts as alone after loneCommits in a row had only one writer. While it commits by itself, nothing
	// reads its next request or perhaps those of others. Each loneProbe-th commit is therefore left to the
	// journal's goroutine, during which they would show up.
	loneCommits = 3
	loneProbe   = 32
)

// gatherer briefly puts off a commit for the writers that the last one has released. Writers that wait for their
// responses would otherwise form two groups that take turns, and each would wait for two commits instead of one.
// A single writer is never delayed, nor is the first append after a pause.
type gatherer struct {
	waiting atomic.Int32 // the writers since the last commit began; a request counts as one
	lone    atomic.Int64 // the latest commits that had only one

	// Only the goroutine that commits uses these.
	expected int32 // the writers in the last commit, and those that arrived during it
	lastEnd  time.Time
	window   time.Duration
}

// await returns once the expected writers have arrived, or the time for them is over.
func (g *gatherer) await(clock env.Clock, pause func(time.Duration), hasQuickDisk bool) {
	if hasQuickDisk && g.expected <= quickGatherAbove {
		return
	}
	for range gatherSteps {
		if g.waiting.Load() >= g.expected || clock.Now().Sub(g.lastEnd) >= g.window {
			break
		}
		pause(g.window / gatherSteps)
	}
}

// commit calls write, which commits the waiting appends.
func (g *gatherer) commit(clock env.Clock, write func()) {
	committed, start := g.waiting.Swap(0), clock.Now()
	write()
	g.lastEnd = clock.Now()
	g.window = min(g.lastEnd.Sub(start)/gatherShare, gatherMax)
	g.expected = committed + g.waiting.Load()
	if g.expected > 1 {
		g.lone.Store(0)
	} else {
		g.lone.Add(1)
	}
}

// isAlone reports whether a commit that began now would probably leave out no other writer.
func (g *gatherer) isAlone() bool {
	n := g.lone.Load()
	return n >= loneCommits && n%loneProbe != 0 && g.waiting.Load() == 0
}
