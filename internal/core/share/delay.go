package share

import (
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/schema"
)

// arrivalsPerDelay is the precision with which the partition remembers when records arrived.
const arrivalsPerDelay = 16

// remainingDelay returns how long a record must still wait for its first delivery.
//
// The delay runs from the timestamp of its batch. Producers choose timestamps, so the timestamp is
// first moved into the period in which the leaders saw the offset arrive. A record from the future
// then waits for about one delay, and one from the past does not pass early.
func (p *Partition) remainingDelay(offset moldau.Offset, timestamp moldau.Timestamp) time.Duration {
	if p.config.Delay == 0 {
		return 0
	}
	arrival := schema.Arrival{After: p.observedAt, Before: p.wall}
	if i := slices.IndexFunc(p.arrivals, func(a schema.Arrival) bool { return offset < a.End }); i >= 0 {
		arrival = p.arrivals[i]
	}
	if timestamp < 0 {
		timestamp = arrival.Before
	}
	arrivedAt := min(max(timestamp, arrival.After), arrival.Before, p.wall)
	return p.config.Delay - saturate.Millis(p.wall-max(arrivedAt, 0))
}

// noteArrivals remembers that the offsets up to the log end exist by now.
func (p *Partition) noteArrivals() {
	if p.config.Delay == 0 {
		p.arrivals = nil
		return
	}
	latest := p.wall + moldau.Timestamp(p.config.Delay.Milliseconds()/arrivalsPerDelay)
	for i := range p.arrivals { // the clock may have been set back, or the last leader's was ahead
		a := &p.arrivals[i]
		a.After = min(a.After, p.wall)
		a.Before = min(a.Before, latest)
	}
	next := schema.Arrival{End: p.logEnd, Before: latest}
	if n := len(p.arrivals); n > 0 {
		last := &p.arrivals[n-1]
		if p.logEnd <= last.End {
			return
		}
		if p.wall <= last.Before {
			last.End = p.logEnd
			return
		}
		next.After = p.observedAt
	}
	p.version++
	p.arrivals = append(p.arrivals, next)
	// The oldest of those that remain is a whole delay ago, and stands for all earlier ones.
	excess := max(len(p.arrivals)-(arrivalsPerDelay+2), 0)
	p.arrivals = slices.Delete(p.arrivals, 0, excess)
}
