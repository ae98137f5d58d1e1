package taskrunner

import (
	"math"
	"slices"

	"github.com/moldau/moldau"
)

// A task sends each record of a source (the feeder) through a detour, and may receive copies of that
// record through repartition topics. The record must leave the detour before the task processes a copy
// of it, or of a later record of the feeder. Otherwise a stream could find its own update in a table.
//
// Build ensures that a record keeps its timestamp on the way to the detour, that no copy has a lower
// one, and that the detour goes first if they are equal. The merge by timestamp then gives the right
// order, because of two rules:
//  1. The unprocessed records of a detour are in timestamp order. A record of the feeder that is older
//     than its predecessors is held until the detour is drained.
//  2. A copy does not pass an empty detour whose records may still be on their way.
//
// With ArrivalOrder, the task holds the feeder until it has drained what an earlier run has left in the
// detour, and then bypasses the detour.
//
// Neither rule counts the records that return, because some may have been skipped or deleted. The task
// commits the number of the feeders' records that it has processed. A poll of the group's offsets (a
// snapshot) that shows this number also has an end offset of the detour that covers those records.

// detourEntry names the number of processed records of all feeders in the offset metadata.
const detourEntry = "/detour"

// detourHighPrefix and the topic of a detour name the entry for detour.high.
const detourHighPrefix = "/detour/"

// detour is the state of one detour in a task.
type detour struct {
	lane *Input // has the records that this task has written; nil if another task reads them
	// high is the highest merge time that the unprocessed records can have, or NoTimestamp if the detour
	// was drained after the last record of its feeders. It is committed with the offsets of all inputs,
	// so it also survives a reset of the feeders' offsets.
	high       *moldau.Timestamp
	fed        *moldau.Timestamp // the task's detourEntry
	lastFed    moldau.Timestamp  // the value of fed after the last record of this detour's feeders
	isClosing  bool              // with ArrivalOrder, the feeders are held until it is drained
	isBypassed bool              // it has been closed
}

// detourWait is what the copies in one partition need from one detour.
type detourWait struct {
	*detour
	// The copies below end result from the records that the feeders had delivered when the task's
	// detourEntry had the value fedBefore.
	end       moldau.Offset
	fedBefore moldau.Timestamp
}

// detourOf returns the state of the detour with the given flow.
func (t *Task) detourOf(f *Flow) *detour {
	type key struct{ flow *Flow }
	return Once(t, key{f}, func() *detour { return &detour{} })
}

// connectDetours tells the inputs of an opening task which detours they feed and which they follow.
func (t *Task) connectDetours() {
	for _, returned := range t.inputs {
		flow := returned.source.Flow
		if !flow.IsDetour || returned.split == nil { // it is split into lanes if its order matters
			continue
		}
		d := t.detourOf(flow)
		ownLane := 1 + int(t.ID.Partition)
		t.addLanes(returned, ownLane+1)
		d.lane = returned.lanes[ownLane]
		d.fed = t.metadataEntry(detourEntry)
		d.lastFed = *d.fed
		d.high = t.metadataEntry(detourHighPrefix + returned.source.Topic)
		d.isClosing = t.worker.instance.config.ArrivalOrder
		for _, p := range t.inputs {
			if slices.Contains(flow.Feeders, p.source.Flow) {
				p.fedDetours = append(p.fedDetours, d)
			}
			if slices.Contains(flow.Copies, p.source.Flow) {
				p.detourWaits = append(p.detourWaits, detourWait{detour: d, fedBefore: *d.fed})
			}
		}
	}
}

// feedDetours notes that the record of in is about to be processed.
func (in *Input) feedDetours() {
	for _, d := range in.fedDetours {
		if !d.isBypassed {
			*d.fed++
			d.lastFed = *d.fed
			*d.high = max(*d.high, in.ownKey().time)
		}
	}
}

// hasReturned reports whether the task has processed all that it had written to d when its detourEntry
// had the value fed.
func (d *detour) hasReturned(fed moldau.Timestamp, latest *progressSnapshot) bool {
	if latest == nil || !d.lane.isEmpty() {
		return false
	}
	d.lane.refresh(latest) // sets known to the newest snapshot that the lane has caught up with
	known := d.lane.known
	return known != nil && known.partitions[d.lane.queue.TopicPartition].entries.get(detourEntry) >= fed
}

// blockingDetour returns a detour that must be drained before the record of in is processed, or nil.
func (in *Input) blockingDetour() *detour {
	for _, d := range in.fedDetours {
		if d.isClosing || in.ownKey().time < *d.high {
			return d
		}
	}
	return nil
}

// holdFeeders applies rule 1 to the root of the merge's heap, which must not be empty. It moves a held
// record behind the records of its detour, and returns the detour's lane if the root is still held.
//
// The task publishes the later time of a held record as its progress. The records in the detour would
// otherwise wait for the copies of the held one, which would be a deadlock.
func (t *Task) holdFeeders() (awaited *Input) {
	m := &t.merge
	for {
		root := m.heads[0]
		d := root.blockingDetour()
		if d == nil {
			return nil
		}
		if t.releaseIfDrained(d) {
			continue
		}
		if d.lane.ready { // without transactions, a crash can have left records above high
			*d.high = max(*d.high, d.lane.key.time)
		}
		behindDetour := mergeKey{time: *d.high + 1, order: math.MaxInt}
		if !root.key.less(behindDetour) {
			return d.lane
		}
		root.key = behindDetour
		m.siftDown()
	}
}

// releaseFeeders releases the held records whose detours are drained. A held record is far from the
// root of the heap, so holdFeeders would not get to it while another input has a backlog.
func (t *Task) releaseFeeders() {
	for _, p := range t.inputs {
		if len(p.fedDetours) == 0 {
			continue
		}
		for _, in := range p.lanes {
			if d := in.blockingDetour(); in.ready && d != nil {
				t.releaseIfDrained(d)
			}
		}
	}
}

// releaseIfDrained reports whether d is drained. If so, it puts all records back in the order of their
// own timestamps.
func (t *Task) releaseIfDrained(d *detour) bool {
	if !d.hasReturned(d.lastFed, t.worker.instance.poller.latest.Load()) {
		return false
	}
	*d.high = moldau.NoTimestamp
	d.isBypassed = d.isBypassed || d.isClosing
	d.isClosing = false
	m := &t.merge
	m.parked = append(m.parked, m.heads...)
	m.heads = m.heads[:0]
	for _, in := range m.parked {
		in.key = in.ownKey()
	}
	m.unpark() // rebuilds the heap
	t.voidGrants()
	return true
}

// awaitDetours applies rule 2 to the record of in. It returns the offset below which the records of
// its partition may be processed, and the lane of a detour if the record has to wait for that.
func (in *Input) awaitDetours(latest *progressSnapshot) (end moldau.Offset, awaited *Input) {
	end = maxOffset
	for n := range in.detourWaits {
		w := &in.detourWaits[n]
		if w.isBypassed || w.lane.ready { // the merge orders a record that has arrived
			continue
		}
		// A wait is renewed only once it is over. With a busy feeder, it might otherwise never end.
		if in.Offset >= w.end && w.hasReturned(w.fedBefore, latest) {
			w.end = max(in.Offset+1, in.queue.lastStableOffset())
			w.fedBefore = *w.fed
		}
		if !w.hasReturned(w.fedBefore, latest) {
			return 0, w.lane
		}
		end = min(end, w.end)
	}
	return end, nil
}
