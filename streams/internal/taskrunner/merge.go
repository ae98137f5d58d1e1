package taskrunner

import (
	"cmp"
	"slices"

	"github.com/moldau/moldau"
)

// merge chooses a task's next record among its inputs and their lanes: the one with the lowest
// timestamp, once no empty lane can still receive an earlier one (ST-7). A lane is the sequence of
// records that one upstream task has put into a repartition partition. Lane 1+n belongs to the task
// with partition number n, and lane 0 to other producers. A partition that has such lanes is called
// split.
//
// An Input is one lane, or a whole partition that is not split. It is ready while it holds a
// decoded record that has not been processed. Its source.Flow identifies its source, and says how
// the records of that source are ordered with those of others.
type merge struct {
	heads []*Input // a min-heap of the inputs that have a record; only the root may be processed
	empty []*Input // the inputs that have no record
	// A source is lagging if its records arrive at least a commit after those of another source,
	// which therefore does not wait for it. parked has the lagging inputs whose next record must
	// wait. They stay out of the heap until the task's next round of records, so that they do not
	// block the other sources.
	parked  []*Input
	awaited *Input // the empty input for which the oldest record waits, or nil
}

// awaitsInputTopic reports whether the oldest record waits only for a poll or a fetch of an input topic.
// That wait is short, and ends whatever other tasks do, so they need not learn of the record first.
func (m *merge) awaitsInputTopic() bool {
	return m.awaited != nil && !m.awaited.source.Internal && m.awaited.sorter == nil && len(m.parked) == 0
}

// mergeKey is a position in the merge order.
type mergeKey struct {
	time  moldau.Timestamp
	order int // breaks ties by source, upstream sources first, and then by lane
}

func (k mergeKey) less(other mergeKey) bool {
	return k.time < other.time || (k.time == other.time && k.order < other.order)
}

// maxMergeTime is the highest time in the key of a record. maxTimestamp means that an input has no record.
const maxMergeTime = maxTimestamp - 1

// keyAt returns the position of a record of in that has the timestamp at.
func (in *Input) keyAt(at moldau.Timestamp) mergeKey {
	key := mergeKey{time: min(at, maxMergeTime), order: in.order}
	if in.source.Flow.LoadsFirst { // such records get negative times, and keep their order among each other
		key.time -= maxTimestamp
	}
	return key
}

// grant caches which records of a partition need not wait for other inputs: those below both
// limits. It is reset when another lane runs empty or is parked.
type grant struct {
	offset moldau.Offset
	key    mergeKey
}

// unlimitedGrant returns the grant of a partition that waits for nothing.
func unlimitedGrant() grant {
	return grant{offset: maxOffset, key: mergeKey{time: maxTimestamp}}
}

func (in *Input) isGranted() bool { return in.Offset < in.grant.offset && in.key.less(in.grant.key) }

// maxFillSteps limits the batches that one call of nextInput searches, so that other tasks get
// their turn.
const maxFillSteps = 64

// nextInput returns the input with the next record, or nil if the task has to wait.
func (t *Task) nextInput() (*Input, error) {
	m := &t.merge
	if len(m.heads) > 0 {
		if in := m.heads[0]; !in.ready {
			if err := t.loadNext(in); err != nil {
				return nil, err
			}
			// If a record that broke a commit was skipped, commit that first. The root has no
			// record then, so the next call loads one and restores the heap order.
			if t.uncommitted.poisonHandled {
				return nil, nil
			}
			if !in.ready {
				m.removeRoot()
				m.addEmpty(t, in)
			}
			m.siftDown()
		}
		if len(m.heads) > 0 && m.heads[0].isGranted() {
			return m.heads[0], nil
		}
	}
	return t.searchNextInput()
}

// searchNextInput refills the empty inputs until the oldest record is known to be the next one.
func (t *Task) searchNextInput() (*Input, error) {
	m := &t.merge
	for range maxFillSteps {
		if err := t.loadEmptyInputs(); err != nil {
			return nil, err
		}
		if t.uncommitted.poisonHandled {
			return nil, nil
		}
		if len(m.parked) == 0 {
			m.awaited = nil
		}
		if len(m.heads) > 0 {
			awaited := t.renewGrant(m.heads[0])
			if awaited == nil {
				return m.heads[0], nil
			}
			m.awaited = cmp.Or(m.awaited, awaited)
		}
		changed, err := t.fillInputs(func(*Flow) bool { return true })
		if err != nil {
			return nil, err
		}
		if changed {
			continue
		}
		hasParked := m.parkLagging(t)
		if !hasParked {
			return nil, nil
		}
	}
	return nil, nil
}

// parkLagging does nothing unless the oldest record belongs to a lagging source. It then parks the
// inputs at the top of the heap until one of another source comes up. It reports whether it parked
// any.
func (m *merge) parkLagging(t *Task) bool {
	if len(m.heads) == 0 || !m.heads[0].source.Flow.Lagging {
		return false
	}
	flow := m.heads[0].source.Flow
	for len(m.heads) > 0 && m.heads[0].source.Flow == flow {
		m.parked = append(m.parked, m.heads[0])
		m.removeRoot()
		m.siftDown()
	}
	t.voidGrants()
	return true
}

// startRound loads the new records of the empty inputs. It also fills the lanes of the sources that
// nothing may be waiting for, which searchNextInput would not get to.
func (t *Task) startRound() error {
	// A bounded run (App.RunToEnd) stops at the offsets where the input ended when it began. If a
	// new one has begun, syncRun sets these offsets in the inputs.
	t.syncRun()
	for _, s := range t.sorters {
		s.advanceReleaseTime()
	}
	for _, u := range t.unreadRows {
		if err := u.advance(); err != nil {
			return err
		}
	}
	if m := &t.merge; len(m.heads) > 0 && !m.heads[0].ready { // restore the heap order first
		if _, err := t.nextInput(); err != nil {
			return err
		}
		if t.uncommitted.poisonHandled { // the root still has no record, so no input may pass it
			return nil
		}
	}
	t.merge.unpark()
	arrivalOrder := t.worker.instance.config.ArrivalOrder
	// A source is not Ordered if no result depends on the order of its records.
	mayHaveNoWaiter := func(f *Flow) bool { return f.Lagging || !f.Ordered || arrivalOrder }
	for range maxFillSteps {
		changed, err := t.fillInputs(mayHaveNoWaiter)
		if err != nil {
			return err
		}
		if !changed {
			break
		}
	}
	return t.loadEmptyInputs()
}

// fillInputs moves fetched records into the empty lanes of the selected split partitions.
func (t *Task) fillInputs(selected func(*Flow) bool) (changed bool, err error) {
	for _, p := range t.inputs {
		if p.split == nil || !selected(p.source.Flow) {
			continue
		}
		filled, err := t.fillLanes(p)
		if err != nil {
			return false, err
		}
		changed = changed || filled
	}
	// A worker that has progressed gives its tasks another round instead of sleeping.
	t.worker.progressed = t.worker.progressed || changed
	return changed, nil
}

// loadEmptyInputs moves the inputs that have received records to the heap.
func (t *Task) loadEmptyInputs() error {
	m := &t.merge
	for i := 0; i < len(m.empty) && !t.uncommitted.poisonHandled; i++ {
		in := m.empty[i]
		if err := t.loadNext(in); err != nil {
			return err
		}
		if in.ready {
			m.empty = slices.Delete(m.empty, i, i+1)
			m.push(in)
			i--
		}
	}
	return nil
}

// addEmpty records that in has no record.
func (m *merge) addEmpty(t *Task, in *Input) {
	m.empty = append(m.empty, in)
	t.voidGrants()
}

func (t *Task) voidGrants() {
	for _, p := range t.inputs {
		p.grant = grant{}
	}
}

func (m *merge) unpark() {
	for _, in := range m.parked {
		m.push(in)
	}
	m.parked = m.parked[:0]
}

// removeRoot replaces the root with the last input. The caller must then call siftDown.
func (m *merge) removeRoot() {
	m.heads[0] = m.heads[len(m.heads)-1]
	m.heads = m.heads[:len(m.heads)-1]
}

func (m *merge) push(in *Input) {
	m.heads = append(m.heads, in)
	m.siftUp(len(m.heads) - 1)
}

// siftUp restores the heap order after the key at position i was lowered.
func (m *merge) siftUp(i int) {
	in := m.heads[i]
	for ; i > 0 && in.key.less(m.heads[(i-1)/2].key); i = (i - 1) / 2 {
		m.heads[i], m.heads[(i-1)/2] = m.heads[(i-1)/2], in
	}
}

// siftDown restores the heap order after the root has changed.
func (m *merge) siftDown() {
	h := m.heads
	for i, child := 0, 1; child < len(h); i, child = child, 2*child+1 {
		if child+1 < len(h) && h[child+1].key.less(h[child].key) {
			child++
		}
		if !h[child].key.less(h[i].key) {
			return
		}
		h[i], h[child] = h[child], h[i]
	}
}

// renewGrant computes the grant for the partition of head. It returns the empty or parked input that
// is furthest behind, or nil if the grant covers head.
func (t *Task) renewGrant(head *Input) (awaited *Input) {
	g := unlimitedGrant() // each input that head must wait for lowers the limits
	if t.worker.instance.config.ArrivalOrder {
		head.grant = g
		return nil
	}
	latest := t.worker.instance.poller.latest.Load()
	// A sorted record is in no cut, because its offset does not say when it became due.
	containsHead := func(c *cut) bool {
		return !head.isFromSorter && head.Offset < c.offsets[head.queue.TopicPartition]
	}
	for _, in := range t.merge.empty {
		if !head.source.Flow.waitsFor(in.source.Flow) {
			continue
		}
		bound, usedCut := in.bound(latest, containsHead)
		if usedCut != nil { // the bound holds only for the records of that cut
			g.offset = min(g.offset, usedCut.offsets[head.queue.TopicPartition])
		}
		if key := in.keyAt(bound); bound != maxTimestamp && key.less(g.key) {
			g.key = key
			awaited = in
		}
	}
	for _, in := range t.merge.parked {
		if head.source.Flow.waitsFor(in.source.Flow) && in.key.less(g.key) {
			g.key = in.key
			awaited = in
		}
	}
	head.grant = g
	if head.isGranted() {
		awaited = t.awaitedScan(head)
	}
	if awaited != nil { // not even an older record of another lane may pass a scan
		head.grant = grant{}
	}
	return awaited
}

// bound returns the lowest timestamp that an empty input may still deliver. latest is the last poll
// of the committed progress of all tasks, or nil.
//
// A cut is the input of the application that existed at one moment. The records of a cut do not
// wait for records that were appended later, so each cut gives its own bound. The result is the
// highest bound among the accepted cuts, and that cut. The cut is nil if the result does not depend
// on one.
func (in *Input) bound(latest *progressSnapshot, accept func(*cut) bool) (best moldau.Timestamp, by *cut) {
	const unknown = moldau.NoTimestamp
	if in.split != nil && in.index == 0 { // no task writes to this lane
		// A full lane discards its records while the reader fetches on for the other lanes. It is
		// behind until they have been fetched again, and they may have any timestamp.
		if in.isBehind() {
			return unknown, nil
		}
		return maxTimestamp, nil
	}
	if latest == nil {
		return unknown, nil
	}
	if in.isFromSorter {
		return in.boundOfSorter(latest, accept)
	}
	if in.split == nil {
		return in.unsplitBound(latest, accept)
	}
	best = unknown
	in.refresh(latest) // sets in.known to the newest poll that the lane has caught up with
	if in.known != nil {
		if sorted := in.known.sortedBounds; sorted != nil {
			best = sorted.boundOf(in.source.Flow, in.index-1)
		}
		for _, c := range in.known.cuts {
			if bound := c.boundOf(in.source.Flow, in.index-1); bound > best && accept(c.cut) {
				best, by = bound, c.cut
			}
		}
	}
	return best, by
}

// unsplitBound is bound for an input topic. Nothing is known about its future records, so the task
// waits until it has read the partition to the end of a cut.
func (in *Input) unsplitBound(latest *progressSnapshot, accept func(*cut) bool) (moldau.Timestamp, *cut) {
	// Bounded runs are numbered. An input that has reached the end of the current run delivers
	// nothing more, whereas the end of an earlier run is about to move.
	if in.isAtEnd() && in.run.number == latest.run {
		return maxTimestamp, nil
	}
	p := in.queue.TopicPartition
	for _, c := range latest.cuts {
		end, ok := c.inputEnds[p]
		// If the log was truncated after the cut, the end of the cut may never be reached.
		if ok && in.position >= min(end, latest.partitions[p].HighWatermark) && accept(c.cut) {
			return maxTimestamp, c.cut
		}
	}
	return moldau.NoTimestamp, nil
}
