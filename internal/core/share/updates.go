package share

import (
	"cmp"
	"math"

	"github.com/moldau/moldau/internal/proto/staterecord"
)

// updates lets a partition with a large state write only its changes. The coordinator merges them by
// Kafka's rule: an offset keeps the highest delivery count, then the highest state, and then the
// latest batch. After a change that this cannot express, the whole state is written.
type updates struct {
	since   Version                  // of the previous write
	batches []staterecord.StateBatch // the changes since then, oldest first
	// budget is the number of further changes and writes after which the whole state is written.
	budget int
}

// stop makes the next write hold the whole state.
func (u *updates) stop() { u.budget = 0 }

// updateBudget spreads the cost of writing the whole state over as many changes as it has spans.
func (p *Partition) updateBudget() int {
	isSmall := p.total.spanCount <= p.pageSpans/4
	mayGrowLarge := p.config.IsQueue || p.total.stuck > 0
	if isSmall || !mayGrowLarge {
		return 0
	}
	return p.total.spanCount
}

// noteForWrite adds the change of a span to the next update.
func (p *Partition) noteForWrite(before, after *span) {
	if p.updates.budget == 0 {
		return
	}
	old, changed := p.updateForm(before), p.updateForm(after)
	if changed.AvailableAt == 0 {
		old.AvailableAt = 0 // the stored end of a backoff may as well lie in the past
	}
	order := cmp.Or(cmp.Compare(changed.DeliveryCount, old.DeliveryCount), cmp.Compare(changed.State, old.State))
	switch {
	case changed == old:
	case order < 0, after.first < p.start: // as for a redriven record
		p.updates.stop()
	default:
		p.updates.batches = appendBatch(p.updates.batches, changed)
		p.updates.budget--
	}
}

// updateForm gives finished records, whose delivery counts are forgotten, one that prevails.
func (p *Partition) updateForm(s *span) staterecord.StateBatch {
	b := p.storedForm(s)
	if s.isFinished() && !s.isSkipped() {
		b.DeliveryCount = math.MaxInt16
	}
	return b
}
