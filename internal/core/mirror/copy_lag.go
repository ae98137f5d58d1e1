package mirror

import (
	"time"

	"github.com/moldau/moldau"
)

const (
	// sampleInterval is the least time between two samples, and thus the precision of a Lag. When
	// there are samplesMax samples, every second one is dropped.
	sampleInterval = 100 * time.Millisecond
	samplesMax     = 64
)

// Lag measures in time how far a copy is behind its source. It relies on the source's end offsets and not
// on the timestamps of records, which producers choose.
type Lag struct {
	// CaughtUp is the latest time at which the source is known to have had nothing that the copy lacks now.
	CaughtUp time.Time
	samples  []sample // those that the copy has not reached, in ascending order
}

// sample is the source's end offset at one time.
type sample struct {
	at        time.Time
	sourceEnd moldau.Offset
}

// InitialLag returns the Lag of a leader that has had no response from the source yet. began is
// when copying began. The records that the copy lacks were written after its last batch, so the
// timestamp of that batch serves as an estimate of CaughtUp.
func InitialLag(log Log, began, now time.Time) Lag {
	lag := Lag{CaughtUp: began}
	if log.Start() == log.End() {
		return lag
	}
	last, err := log.HeaderAt(log.End() - 1)
	if err != nil {
		return lag // the first fetch reads this header too, and reports the error
	}
	if written := time.UnixMilli(int64(last.MaxTimestamp())); written.After(began) && !written.After(now) {
		lag.CaughtUp = written
	}
	return lag
}

// At returns the lag at a time.
func (l *Lag) At(now time.Time) time.Duration { return max(now.Sub(l.CaughtUp), 0) }

// Observe notes that the source's log ended at sourceEnd at the time now, and that the copy has reached end.
// It reports whether that has moved CaughtUp.
func (l *Lag) Observe(now time.Time, sourceEnd, end moldau.Offset) (hasAdvanced bool) {
	if end >= sourceEnd {
		l.CaughtUp = now
		l.samples = l.samples[:0]
		return true
	}
	for len(l.samples) > 0 && l.samples[0].sourceEnd <= end {
		l.CaughtUp = l.samples[0].at
		l.samples = l.samples[1:]
		hasAdvanced = true
	}
	l.addSample(now, sourceEnd)
	return hasAdvanced
}

func (l *Lag) addSample(now time.Time, sourceEnd moldau.Offset) {
	n := len(l.samples)
	if n > 0 && now.Sub(l.samples[n-1].at) < sampleInterval {
		return
	}
	if n == samplesMax { // dropping samples can only overstate the lag
		for i := range n / 2 {
			l.samples[i] = l.samples[2*i]
		}
		l.samples = l.samples[:n/2]
	}
	l.samples = append(l.samples, sample{at: now, sourceEnd: sourceEnd})
}
