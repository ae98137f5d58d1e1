package taskrunner

import (
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/moldau/moldau"
)

// The copies of a detour's records may pass state between two repartition topics, as when sums by
// payee are grouped again. A result of that state can depend on every copy that the task has
// processed, and must not overtake the original of any of them. The task therefore keeps the latest
// step of each task from which it has processed a copy. Those are the causes of its results.
//
// The task merges its inputs by timestamp. If the input is in order, none of these steps has a
// later timestamp than the result, so they delay nothing. See docs/adr/0092.
//
// An asynchronous operator forwards a result after the task has started later records. Their causes
// would delay that result, so they are deferred until the operator has reached those records.

// CausesStoreSuffix follows the name of a repartition topic in that of the store for its causes.
const CausesStoreSuffix = "-causes"

// stateCauses has the causes of the state from which a task writes one repartition topic. It is the
// cache of a store, because the offset metadata has no room for an entry per partition.
type stateCauses struct {
	task    *Task
	flow    *Flow  // of the topic
	store   *Store // nil if the state is in no store either
	detours []detourCauses
	// lastInputTime is the merge time of the last record that may have changed the state.
	lastInputTime moldau.Timestamp
	unsaved       map[causeKey]step
	deferred      []recordCauses // in input order
}

// recordCauses is what one input record adds to a stateCauses.
type recordCauses struct {
	causes      []byte
	mergeTime   moldau.Timestamp
	suspensions uint64 // how many preceded the record
}

// maxDeferredCauses is the number of records after which the task completes the suspended ones.
const maxDeferredCauses = 4096

// detourCauses has the part of a stateCauses that belongs to one detour.
type detourCauses struct {
	id    uint32
	steps []step // by the partition number of the detour's task; 0 if there is none
	// isLastTopic is set if the detour's tasks read the topic. Each then needs only its own step.
	isLastTopic bool
}

// causeKey is the first half of an encoded cause, and its key in the store. The step is the value.
type causeKey uint64

const causeKeyBytes = 8

func newCauseKey(detourID uint32, partition int32) causeKey {
	return causeKey(detourID)<<32 | causeKey(uint32(partition))
}

// openStateCauses must run before the operators are built.
func (t *Task) openStateCauses() {
	for _, topic := range slices.Sorted(maps.Keys(t.sub.RepartitionSinks)) {
		flow := t.sub.RepartitionSinks[topic]
		if len(flow.StateInputs) == 0 {
			continue
		}
		c := &stateCauses{
			task:          t,
			flow:          flow,
			lastInputTime: moldau.NoTimestamp,
			unsaved:       make(map[causeKey]step),
		}
		for _, detour := range flow.CopyOf {
			isLastTopic := slices.Contains(detour.Copies, flow)
			c.detours = append(c.detours, detourCauses{id: detourID(detour), isLastTopic: isLastTopic})
		}
		c.openStore(topic + CausesStoreSuffix)
		t.stateCauses = append(t.stateCauses, c)
	}
}

// openStore restores the causes if the sub-topology has the named store.
func (c *stateCauses) openStore(name string) {
	t := c.task
	if !slices.ContainsFunc(t.sub.Stores, func(s StoreSpec) bool { return s.Name == name }) {
		return
	}
	c.store = t.Store(name)
	if err := c.store.Each(nil /* low */, nil /* high */, c.restoreRow); err != nil {
		t.Fail("store "+name, err)
	}
	t.RegisterCache(math.MaxInt /* order */, c.store, c)
}

func (c *stateCauses) restoreRow(key, value []byte, _ moldau.Timestamp) (more bool, err error) {
	if len(key)+len(value) != causeBytes {
		return false, c.store.DecodeError(errors.New("the row is not the step of a detour"))
	}
	id, partition, number := decodeCause(slices.Concat(key, value))
	if partition == inputTimePartition {
		c.lastInputTime = number
	} else {
		c.raise(id, partition, number)
	}
	return true, nil
}

// observe must be called before the task processes the record of in.
func (c *stateCauses) observe(in *Input) {
	if !slices.Contains(c.flow.StateInputs, in.source.Flow) {
		return
	}
	t := c.task
	if len(c.deferred) >= maxDeferredCauses {
		_ = t.Drain() // the task keeps the error
	}
	r := recordCauses{causes: in.causes, mergeTime: in.mergeTime(), suspensions: t.suspensions.total}
	if t.suspensions.pending > 0 {
		r.causes = slices.Clone(r.causes)
		c.deferred = append(c.deferred, r)
		return
	}
	c.addDeferred()
	c.add(r)
}

// drainForCauses must be called before a wall-clock timer or alarm. Its output has the causes of all
// records so far, which the results of suspended records must not get.
func (t *Task) drainForCauses() error {
	if len(t.stateCauses) == 0 {
		return nil
	}
	return t.Drain()
}

// addDeferred adds the deferred causes up to those of the record that is being resumed, or else all.
func (c *stateCauses) addDeferred() {
	resumed := c.task.suspensions.current
	for len(c.deferred) > 0 {
		if resumed != 0 && c.deferred[0].suspensions >= resumed {
			return
		}
		c.add(c.deferred[0])
		c.deferred = c.deferred[1:]
	}
}

func (c *stateCauses) add(r recordCauses) {
	c.lastInputTime = r.mergeTime
	for rest := r.causes; len(rest) >= causeBytes; rest = rest[causeBytes:] {
		id, partition, number := decodeCause(rest)
		isRaised := c.raise(id, partition, number)
		if isRaised && c.store != nil {
			c.unsaved[newCauseKey(id, partition)] = number
		}
	}
}

// raise notes a step, and reports whether it is the latest of its task. It ignores other detours.
func (c *stateCauses) raise(id uint32, partition int32, number step) bool {
	at := slices.IndexFunc(c.detours, func(d detourCauses) bool { return d.id == id })
	if at < 0 || partition < 0 || partition >= maxLanes {
		return false
	}
	d := &c.detours[at]
	for len(d.steps) <= int(partition) {
		d.steps = append(d.steps, 0)
	}
	if number <= d.steps[partition] {
		return false
	}
	d.steps[partition] = number
	return true
}

// appendFor appends the causes of a result for the given partition of the topic.
func (c *stateCauses) appendFor(causes []byte, partition int32) []byte {
	c.addDeferred()
	for _, d := range c.detours {
		first, end := int32(0), int32(len(d.steps))
		if d.isLastTopic {
			first, end = partition, min(partition+1, end)
		}
		for p := first; p < end; p++ {
			if d.steps[p] != 0 {
				causes = appendCause(causes, d.id, p, d.steps[p])
			}
		}
	}
	return causes
}

// Emit, Save and Committed are the steps of a commit.
func (c *stateCauses) Emit() {}

func (c *stateCauses) Save() error {
	c.addDeferred()
	if len(c.unsaved) == 0 { // the saved time is still that of the latest cause, or later
		return nil
	}
	c.unsaved[newCauseKey(0 /* detourID */, inputTimePartition)] = c.lastInputTime
	for _, key := range slices.Sorted(maps.Keys(c.unsaved)) {
		row := binary.BigEndian.AppendUint64(nil, uint64(key))
		row = binary.BigEndian.AppendUint64(row, uint64(c.unsaved[key]))
		c.store.Set(row[:causeKeyBytes], row[causeKeyBytes:], c.task.Now())
	}
	clear(c.unsaved)
	return nil
}

func (c *stateCauses) Committed() {}

// CachedBytes is 0, because only uncommitted entries are cached.
func (c *stateCauses) CachedBytes() int { return 0 }
