package taskrunner

import (
	"slices"
	"sync/atomic"
)

// disorderCounter counts the records of a source that are older than one that was processed before them.
type disorderCounter struct {
	records  atomic.Int64
	isLogged atomic.Bool
}

func (s *stats) disorderOf(source string) *disorderCounter {
	s.mu.Lock()
	defer s.mu.Unlock()
	return getOrCreate(&s.mu.disorder, source)
}

// watchDisorder makes the task report disorder in p, if results depend on its timestamp order.
func (t *Task) watchDisorder(p *inputPartition) {
	i := t.worker.instance
	if p.source.Flow.DisorderEffect != nil && !i.config.ArrivalOrder {
		p.disorder = i.stats.disorderOf(p.lanes[0].sourceLabel())
	}
}

// countDisorder counts the current record of in if it is older than the last one of an input that must be
// in order with it. It logs the first one that differing clocks do not explain.
func (t *Task) countDisorder(in *Input) {
	previous := in.Time
	for _, p := range t.inputs {
		if slices.Contains(in.source.Flow.OrderedWith, p.source.Flow) && p.source.Flow.waitsFor(in.source.Flow) {
			previous = max(previous, p.recent[1])
		}
	}
	if in.Time >= previous {
		return
	}
	in.disorder.records.Add(1)
	if previous-in.Time <= maxClockSkew {
		return
	}
	wasLogged := in.disorder.isLogged.Swap(true)
	if wasLogged {
		return
	}
	attrs := append(inputAttrs(in), "timestamp", formatTime(in.Time), "previous", formatTime(previous))
	t.worker.instance.log("input is not in timestamp order", in.source.Flow.DisorderEffect, attrs...)
}
