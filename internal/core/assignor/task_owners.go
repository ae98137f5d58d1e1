package assignor

import (
	"cmp"
	"slices"
)

// chooseOwners adds to owners the thread (worker) on which each of the tasks of a streams group is
// to be active. It balances the threads' task counts, including the tasks of earlier calls, and
// prefers a thread that has state for the task. p.before lists those threads, and a thread's Owned
// is its previous assignment.
func (p *taskPlacement) chooseOwners(tasks []Task, owners map[Task]*worker) {
	p.activeCount += len(tasks)
	q := newTaskQuota(p)
	// A thread keeps its lowest partitions, so it gives up tasks of all subtopologies alike.
	byPartition := slices.Clone(tasks)
	slices.SortStableFunc(byPartition, func(a, b Task) int { return cmp.Compare(a.Partition, b.Partition) })
	choose := func(order []Task, candidates func(Task) []*worker) {
		for _, t := range order {
			if owners[t] != nil {
				continue
			}
			if w := q.leastLoaded(candidates(t)); w != nil {
				owners[t] = w
				q.add(w)
			}
		}
	}
	// A thread with a warm-up copy was chosen by an earlier run. It comes first, so that the move
	// is completed.
	choose(byPartition, func(t Task) []*worker { return p.formerHolders(t, Warmup) })
	choose(byPartition, func(t Task) []*worker { return p.formerHolders(t, Active) })
	choose(byPartition, func(t Task) []*worker { return siblingsOf(p.formerHolders(t, Active)) })
	choose(byPartition, func(t Task) []*worker { return p.formerHolders(t, Standby) })
	choose(byPartition, func(t Task) []*worker { return p.mostRecentState(t) })
	choose(byPartition, func(t Task) []*worker { return siblingsOf(p.before[t]) })
	choose(tasks, func(Task) []*worker { return p.workers }) // spreads each subtopology
}

// formerHolders returns the threads that had a copy of the task in the given role. A thread that
// only has state for it has the zero Role, which is none of them.
func (p *taskPlacement) formerHolders(t Task, role Role) (holders []*worker) {
	for _, w := range p.before[t] {
		if w.Owned[t] == role {
			holders = append(holders, w)
		}
	}
	return holders
}

// mostRecentState returns the threads of the process that has the most state of the task.
func (p *taskPlacement) mostRecentState(t Task) []*worker {
	if len(p.before[t]) == 0 {
		return nil
	}
	// By compareState, the thread that can process the task sooner is the greater.
	return slices.MaxFunc(p.before[t], func(a, b *worker) int { return compareState(t, a, b) }).process.workers
}

// siblingsOf returns all threads of the processes of the given threads.
func siblingsOf(workers []*worker) (siblings []*worker) {
	seen := map[*process]bool{}
	for _, w := range workers {
		if !seen[w.process] {
			seen[w.process] = true
			siblings = append(siblings, w.process.workers...)
		}
	}
	return siblings
}

// taskQuota keeps each thread and each process within one task of its exact share. Every thread may
// own base tasks. The remaining tasks are extras, of which a thread may own one. A process has a
// right to its share of the extras, rounded down, and rounding leaves some that are spare.
type taskQuota struct {
	threads, base, extras int
	spare                 int // the extras that no process has a right to, and that are still free
	extrasOwned           map[*process]int
}

func newTaskQuota(p *taskPlacement) *taskQuota {
	threads := len(p.workers)
	q := &taskQuota{
		threads:     threads,
		base:        p.activeCount / threads,
		extras:      p.activeCount % threads,
		extrasOwned: map[*process]int{},
	}
	q.spare = q.extras
	for _, w := range p.workers {
		q.extrasOwned[w.process] += max(0, w.activeCount-q.base)
	}
	for _, pr := range p.processes {
		reserved, _ := q.shareOfExtras(pr)
		q.spare -= max(reserved, q.extrasOwned[pr])
	}
	return q
}

// shareOfExtras returns a process's share of the extras, rounded down and up.
func (q *taskQuota) shareOfExtras(pr *process) (least, most int) {
	share := q.extras * len(pr.workers)
	return share / q.threads, (share + q.threads - 1) / q.threads
}

func (q *taskQuota) hasRoom(w *worker) bool {
	if w.activeCount != q.base {
		return w.activeCount < q.base
	}
	least, most := q.shareOfExtras(w.process)
	owned := q.extrasOwned[w.process]
	return owned < least || (owned < most && q.spare > 0)
}

func (q *taskQuota) add(w *worker) {
	w.activeCount++
	w.process.activeCount++
	if w.activeCount <= q.base {
		return
	}
	q.extrasOwned[w.process]++
	if least, _ := q.shareOfExtras(w.process); q.extrasOwned[w.process] > least {
		q.spare--
	}
}

// leastLoaded returns the candidate with room that owns the fewest tasks, or nil.
func (q *taskQuota) leastLoaded(candidates []*worker) (best *worker) {
	for _, w := range candidates {
		isLighter := best == nil || w.compareActiveCounts(best) < 0
		if isLighter && q.hasRoom(w) {
			best = w
		}
	}
	return best
}

// compareActiveCounts orders threads by the number of tasks that they own, and then by the average per
// thread of their processes. It compares the averages by cross-multiplying.
func (w *worker) compareActiveCounts(other *worker) int {
	return cmp.Or(
		cmp.Compare(w.activeCount, other.activeCount),
		cmp.Compare(w.process.activeCount*len(other.process.workers), other.process.activeCount*len(w.process.workers)))
}
