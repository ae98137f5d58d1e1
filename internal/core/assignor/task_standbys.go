package assignor

import (
	"cmp"
	"slices"
)

// placeStandbys places the standby copies of the stateful tasks of a streams group on its threads
// (workers). Different rack tags matter most, then state that a thread already has, and then
// balance.
//
// p.copies lists the threads that have got a copy of a task in this run, and p.before those that
// have state for it. A thread's Owned holds its role in the previous assignment, or 0 for none.
func (p *taskPlacement) placeStandbys() {
	wanted := min(p.Standbys, len(p.processes)-1) // a process holds one copy at most
	// First keep the copies of the previous assignment, unless another thread has better tags.
	for _, t := range p.Stateful {
		for range wanted {
			best := p.bestStandby(t, p.before[t])
			if best == nil || best.Owned[t] == 0 || p.hasMoreDiverse(t, best) {
				break
			}
			p.place(t, best, Standby)
		}
	}
	// Then add the missing ones. A warm-up copy, which prepares the move of an active task, never
	// displaces a kept standby, but it counts as one here.
	for _, t := range p.Stateful {
		for len(p.copies[t]) < 1+wanted {
			p.place(t, p.bestStandby(t, p.workers), Standby)
		}
	}
	// Finally balance the standbys. One that moves starts without state, so this waits until no
	// warm-up is left: each active task that moves leaves a copy behind anyway.
	for moved := p.warmups == 0; moved; {
		moved = false
		for _, t := range p.Stateful {
			moved = p.moveStandby(t) || moved
		}
	}
}

// bestStandby returns the candidate that suits a further copy of the task best, or nil if the
// processes of all of them have a copy.
func (p *taskPlacement) bestStandby(t Task, candidates []*worker) (best *worker) {
	copies := p.copies[t]
	for _, w := range candidates {
		if sharesProcess(w, copies) {
			continue
		}
		// Prefer more diverse tags, then a previous copy, then state on disk, then fewer standbys.
		isBetter := best == nil || 0 < cmp.Or(
			cmp.Compare(p.diversity(w, copies), p.diversity(best, copies)),
			compareBools(w.Owned[t] != 0, best.Owned[t] != 0),
			compareBools(w.Offsets[t] > 0, best.Offsets[t] > 0),
			best.compareStandbys(w))
		if isBetter {
			best = w
		}
	}
	return best
}

// hasMoreDiverse reports whether another thread differs from the task's copies in more tags than w.
func (p *taskPlacement) hasMoreDiverse(t Task, w *worker) bool {
	copies := p.copies[t]
	diversity := p.diversity(w, copies)
	return diversity < len(p.RackTags) && slices.ContainsFunc(p.workers, func(other *worker) bool {
		return !sharesProcess(other, copies) && p.diversity(other, copies) > diversity
	})
}

// moveStandby moves one standby of the task to a thread with at least two standbys fewer, unless that
// reduces the diversity of the tags. It reports whether it did.
func (p *taskPlacement) moveStandby(t Task) bool {
	for i, from := range p.copies[t] {
		if from.placed[t] != Standby {
			continue
		}
		others := slices.Delete(slices.Clone(p.copies[t]), i, i+1)
		var to *worker
		for _, w := range p.workers {
			isLighter := w.standbys+1 < from.standbys && (to == nil || w.compareStandbys(to) < 0)
			if isLighter && !sharesProcess(w, others) && p.diversity(w, others) >= p.diversity(from, others) {
				to = w
			}
		}
		if to != nil {
			delete(from.placed, t)
			from.standbys--
			from.process.standbys--
			p.copies[t] = others
			p.place(t, to, Standby)
			return true
		}
	}
	return false
}

func sharesProcess(w *worker, others []*worker) bool {
	return slices.ContainsFunc(others, func(other *worker) bool { return other.process == w.process })
}

// diversity counts the rack tags for which w has a value that none of the others has.
func (p *taskPlacement) diversity(w *worker, others []*worker) (n int) {
	for _, key := range p.RackTags {
		value, ok := w.Tags[key]
		if ok && !slices.ContainsFunc(others, func(other *worker) bool { return other.Tags[key] == value }) {
			n++
		}
	}
	return n
}

// compareStandbys orders threads by their number of standbys, and then by the average per thread of
// their processes. It compares the averages by cross-multiplying.
func (w *worker) compareStandbys(other *worker) int {
	return cmp.Or(
		cmp.Compare(w.standbys, other.standbys),
		cmp.Compare(w.process.standbys*len(other.process.workers), other.process.standbys*len(w.process.workers)))
}
