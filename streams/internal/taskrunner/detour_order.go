package taskrunner

import (
	"hash/crc32"
	"slices"

	"github.com/moldau/moldau"
)

// A task processes its inputs in timestamp order. If one input results from another through a
// repartition topic, each record would wait a whole commit for the result of its predecessor. The
// task avoids that with a detour: a topic through which it sends the records of the source (the
// feeder) to itself. It reads the feeder without waiting, and merges the detour with the other
// inputs instead. The task thus also receives results of the feeder's records through repartition
// topics. These are called copies. A record must leave the detour before the task processes a copy
// of it, or of a later record of the feeder. Otherwise a stream could find its own update in a
// table. Timestamps do not ensure that, because they may decrease.
//
// The task therefore numbers its steps: each record that it processes, and each commit. A record in
// a detour and its copies carry the number of the step that wrote them (detour_headers.go), which
// is the copy's cause. A copy is held while the detour has a record of that step or an earlier one.
// The task merges its inputs by timestamp, reading the records of each writing task (a lane)
// separately. It continues without the copy's lane meanwhile, as if the copy were not written yet.
// The feeder waits for nothing.
//
// With Config.ArrivalOrder, no input waits for another, so no detour is needed. The task holds the
// feeder until it has drained what an earlier run has left in the detour, and then bypasses the
// detour. If that leads to a processor, the other inputs of an opening task also wait for one poll.

// detourStepEntry names the entry of the offset metadata that holds Task.stepCounter. A commit
// starts a step of its own, which writes nothing, so all steps below the committed value are
// committed.
const detourStepEntry = "/detour"

// step is the number of a step. Like all values in the offset metadata, it has the type of a timestamp.
type step = moldau.Timestamp

// maxStepsPerMillisecond is far more than a task can take.
const maxStepsPerMillisecond = 1 << 16

// detour is the state of one detour in a task.
type detour struct {
	flow *Flow
	id   uint32 // identifies the detour in the headers of copies
	lane *Input // has the records that this task has written; nil if another task reads them
	// feederTime is the merge time of the feeders' last record. It is in the offset metadata,
	// because a clock may emit records before the task's next owner has processed any.
	feederTime    *moldau.Timestamp
	lastWriteStep step             // no later step has written to the detour
	lastWriteTime moldau.Timestamp // the inputTime of the last record written
	isBypassed    bool
	isDraining    bool // a feeder waits until the detour can be bypassed

	// One input record may result in several records in the detour; see detour_timers.go.
	postponesTimers    bool // it leads to a processor, possibly through further detours
	feederStep         step // in which the feeders have begun to process their last input record
	lastContinuingStep step // no later step has written a record with continuesInput
	lastReadStep       step // no later step has written a result of the input record that was read last
	mayContinue        bool // the next record may result from the same input record as the last
	// lastOrigin is a checksum of the origin of the last record written. It is in the offset metadata,
	// and nil unless the detour postpones timers and follows another.
	lastOrigin *moldau.Timestamp
}

func detourID(detour *Flow) uint32 { return crc32.ChecksumIEEE([]byte(detour.Topic)) }

func feederTimeEntry(detour *Flow) string { return hashedEntry("/feeder", detour.Topic) }

// openDetours must run before the operators are built.
func (t *Task) openDetours() {
	for _, source := range t.sub.Sources {
		if !source.Flow.IsDetour {
			continue
		}
		t.stepCounter = t.metadataEntry(detourStepEntry)
		d := &detour{
			flow:          source.Flow,
			id:            detourID(source.Flow),
			feederTime:    t.metadataEntry(feederTimeEntry(source.Flow)),
			lastWriteStep: *t.stepCounter - 1, // the last committed step
		}
		if t.sub.commitsLastOrigin(d.flow) {
			d.lastOrigin = t.metadataEntry(lastOriginEntry(d.flow))
		}
		t.detours = append(t.detours, d)
	}
	if len(t.detours) > 0 {
		// Without transactions, a crash leaves the records of uncommitted steps behind. The wall
		// clock keeps the task from using their numbers again.
		t.skipStepsUntil(t.worker.now * maxStepsPerMillisecond)
		t.startStep()
	}
}

// connectDetours tells the inputs of an opening task which detours they feed and which they follow.
func (t *Task) connectDetours() {
	for _, d := range t.detours {
		at := slices.IndexFunc(t.inputs, func(p *inputPartition) bool { return p.source.Flow == d.flow })
		if at < 0 || t.inputs[at].split == nil { // it is split into lanes if its order matters
			continue
		}
		ownLane := 1 + int(t.ID.Partition) // lane 0 has the records that name no writing task
		t.addLanes(t.inputs[at], ownLane+1)
		d.lane = t.inputs[at].lanes[ownLane]
		t.openDetourTimers(d)
		for _, p := range t.inputs {
			if slices.Contains(d.flow.Feeders, p.source.Flow) {
				p.fedDetours = append(p.fedDetours, d)
			}
			if slices.Contains(d.flow.Copies, p.source.Flow) {
				p.copiedDetours = append(p.copiedDetours, d)
			}
		}
	}
}

// startStep is called before each record, and when a commit has flushed the output.
func (t *Task) startStep() {
	if t.stepCounter != nil {
		*t.stepCounter++
		t.step = *t.stepCounter
	}
}

// startRecordStep prepares the detours for the record of in.
func (t *Task) startRecordStep(in *Input) {
	t.startStep()
	for _, c := range t.processorClocks {
		c.isRecordBetweenResults = t.isBetweenResults(c)
	}
	t.noteDetourRecord(in)
	for _, d := range in.fedDetours {
		*d.feederTime = in.mergeTime()
		if !in.continuesInput { // the feeder may be a detour itself
			d.feederStep = t.step
		}
	}
}

// skipStepsUntil raises the counter to last. The next commit increments it again, so that step last
// counts as committed too.
func (t *Task) skipStepsUntil(last step) {
	*t.stepCounter = max(*t.stepCounter, last)
	t.commitNeeded = true
}

// blockingDetour returns a detour that must deliver more records before the next record of in may
// be processed, or nil. It also takes the steps that end such a wait: it marks a drained detour as
// bypassed, and requests a commit of steps that the task has not reached.
func (t *Task) blockingDetour(in *Input) *detour {
	if t.worker.instance.config.ArrivalOrder {
		for _, d := range in.fedDetours {
			if d.isBypassed {
				continue
			}
			d.isDraining = !t.hasReadBack(d, d.lastWriteStep)
			if d.isDraining {
				return d
			}
			d.isBypassed = true
		}
	}
	for _, d := range in.copiedDetours {
		cause, isCopy := findCause(in.causes, d.id, t.ID.Partition)
		// Without a cause, the reader of a view waits only until the task knows the state of the
		// detour.
		mayWait := isCopy || len(d.flow.Views) > 0
		if !mayWait || t.hasPassed(d, cause) {
			continue
		}
		if cause >= *t.stepCounter { // a crashed owner with a faster wall clock has written the copy
			t.skipStepsUntil(cause)
		}
		return d
	}
	for _, d := range t.detours {
		if t.awaitsReadBack(d) && in.source.Flow.waitsFor(d.flow) {
			return d
		}
	}
	return nil
}

// hasPassed reports whether the task has processed all that the steps up to last have written to d.
func (t *Task) hasPassed(d *detour, last step) bool {
	if d.lane.ready { // its next record is decoded
		return d.lane.detourStep > last
	}
	return t.hasReadBack(d, last)
}

// hasReadBack is hasPassed for an empty detour. It does not count the records that have returned, because
// some may have been skipped or deleted. A poll of the group's offsets (a snapshot) that shows a step as
// committed also has an end offset of the detour that covers the records of that step.
func (t *Task) hasReadBack(d *detour, last step) bool {
	latest := t.worker.instance.poller.latest.Load()
	if latest == nil || !d.lane.isEmpty() {
		return false
	}
	d.lane.refresh(latest) // sets known to the newest snapshot that the lane has caught up with
	snapshot := d.lane.known
	if snapshot == nil {
		return false
	}
	committed := snapshot.partitions[d.lane.queue.TopicPartition]
	firstUncommittedStep := committed.entries.get(detourStepEntry)
	return last < firstUncommittedStep
}

// holdBlockedInputs removes the root of the merge's heap while a decoded record of a detour must precede
// it. It returns the lane of an empty detour for which the remaining root has to wait, or nil.
func (t *Task) holdBlockedInputs() (awaited *Input) {
	m := &t.merge
	for len(m.heads) > 0 {
		d := t.blockingDetour(m.heads[0])
		if d == nil {
			return nil
		}
		if !d.lane.ready {
			return d.lane
		}
		m.held = append(m.held, m.heads[0])
		m.removeRoot()
		m.siftDown()
	}
	return nil
}

// releaseHeldInputs must be called when a detour has advanced. It returns the inputs to the heap that no
// decoded record of a detour must precede any longer.
func (t *Task) releaseHeldInputs() {
	m := &t.merge
	m.held = slices.DeleteFunc(m.held, func(in *Input) bool {
		d := t.blockingDetour(in)
		isReleased := d == nil || !d.lane.ready
		if isReleased {
			m.push(in)
		}
		return isReleased
	})
}
