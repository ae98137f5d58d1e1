package powerloss

import (
	"math/rand/v2"
	"time"
)

// speed says how long the syncs of a disk take. The broker chooses by that how it syncs, and which goroutine does.
type speed int

const (
	slow     speed = iota // milliseconds, with occasional long delays, which expose code that does not wait
	quick                 // no time
	changing              // each of those for a while
	numSpeeds
)

// speedPeriod is longer than the broker remembers a quick sync, and shorter than most rounds.
const speedPeriod = 600 * time.Millisecond

func (s speed) syncLatency() time.Duration {
	isQuickPeriod := time.Now().UnixNano()/int64(speedPeriod)%2 == 0
	switch {
	case s == quick, s == changing && isQuickPeriod:
		return 0
	case rand.IntN(20) == 0:
		return rand.N(50 * time.Millisecond)
	}
	return rand.N(3 * time.Millisecond)
}
