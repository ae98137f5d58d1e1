package taskrunner

import (
	"encoding/binary"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/producer"
)

// A detour is a topic through which a task sends the input of an operator to itself, so that the
// sources of that input (its feeders) need not wait for the operator's other inputs. A step is a
// task's work on one input record. A copy is a record that results from such a step and reaches the
// task through repartition topics. It must not overtake what that step has written to the detour.
// For example, a stream may look up each record in a table that the same stream updates, to learn
// whether the key is new. If the update came first, no key would be.
//
// These headers follow those of the user, in this order. The header that names the writing task
// comes after them.
const (
	// originHeaderKey tells from which input record a record in a detour results. The value is the
	// partition and the offset as unsigned varints, followed by the topic. It is empty for the output
	// of a timer or a commit.
	originHeaderKey = "moldau.origin"
	// stepHeaderKey tells when a record was written to a detour. The value has signed varints: the
	// number of the step, and the fields timeShift, loweredBy and mergeDelay of detourHeaders. Then
	// come the flags, the size of Locations.Key, and both parts of Locations.
	// Missing fields are zero.
	stepHeaderKey = "moldau.step"
	// causesHeaderKey tells from which steps a copy results. The value has causeBytes for each: the ID
	// of a detour, the partition number of the task, and the number of the step. An element with the
	// partition inputTimePartition has the timestamp of the step's input record in place of its number.
	causesHeaderKey = "moldau.causes"
)

// The flags of stepHeaderKey have continuesInput in the lowest bit, and the trigger above it.
const (
	continuesInputFlag = 1
	triggerShift       = 1
)

const (
	causeBytes = 4 + 4 + 8
	// A processor may give a copy an earlier timestamp than its input record has. Without a detour,
	// the copy would not exist before the tasks have reached that input record. So it is merged at
	// the time of that record, or the detours of other tasks would find it too early.
	inputTimePartition = -1
)

// Locations describes the locations of the times in a record of a detour; see deepcopy.Locations.
type Locations struct{ Key, Value []byte }

// Locations returns those of the record that is being decoded.
func (in *Input) Locations() Locations { return in.locations }

// DetourWriter sends the records of a task through a detour.
type DetourWriter struct {
	task   *Task
	detour *detour
	origin headerBuffer
	step   headerBuffer
}

// NewDetourWriter returns a writer for the detour of t that has the given topic.
func (t *Task) NewDetourWriter(topic string) *DetourWriter {
	at := slices.IndexFunc(t.detours, func(d *detour) bool { return d.flow.Topic == topic })
	return &DetourWriter{task: t, detour: t.detours[at]}
}

// IsBypassed reports whether records must go straight to the operator behind the detour. If the
// application does not merge its inputs by timestamp (Config.ArrivalOrder), they do once the detour has
// been drained.
func (w *DetourWriter) IsBypassed() bool { return w.detour.isBypassed }

// Send copies r to the task's own partition of the detour's topic, if it has one. isExpiry is set
// if r results from the expiry of a row, which counts as a timer behind the detour.
func (w *DetourWriter) Send(to *Topic, r *record.Record, locations Locations, isExpiry bool) error {
	t := w.task
	w.origin.value = w.origin.value[:0]
	if topic, partition, offset, ok := t.RecordOrigin(); ok {
		w.origin.value = binary.AppendUvarint(w.origin.value, uint64(partition))
		w.origin.value = binary.AppendUvarint(w.origin.value, uint64(offset))
		w.origin.value = append(w.origin.value, topic...)
	}
	// A broker rejects a timestamp that is far ahead of its clock, such as a due date from a
	// processor or a timestamp extractor. Only the header can keep that.
	written := min(r.Timestamp, t.worker.now)
	inputTime := t.inputTime(w.detour, r)
	w.step.value = binary.AppendVarint(w.step.value[:0], int64(t.step))
	w.step.value = binary.AppendVarint(w.step.value, int64(inputTime-r.Timestamp))
	w.step.value = binary.AppendVarint(w.step.value, int64(r.Timestamp-written))
	w.step.value = binary.AppendVarint(w.step.value, int64(t.mergeDelay(w.detour)))
	startedBy := t.trigger()
	if isExpiry && startedBy != wallClockTrigger {
		startedBy = expiryTrigger
	}
	flags := int64(startedBy) << triggerShift
	if t.noteDetourWrite(w.detour, w.origin.value, inputTime) {
		flags |= continuesInputFlag
	}
	w.step.value = binary.AppendVarint(w.step.value, flags)
	if len(locations.Key)+len(locations.Value) > 0 {
		w.step.value = binary.AppendVarint(w.step.value, int64(len(locations.Key)))
		w.step.value = append(w.step.value, locations.Key...)
		w.step.value = append(w.step.value, locations.Value...)
	}
	tagged := w.step.tag(w.origin.tag(r, originHeaderKey), stepHeaderKey)
	tagged.Timestamp = written
	// A sub-topology without stores gets more tasks when its input grows, but the detour keeps its
	// partitions. The new tasks then write to the partitions of others, which is harmless without
	// state. checkDetourPartitions rules that out for a sub-topology with stores.
	return to.SendTo(int(t.ID.Partition)%to.Partitions(), tagged)
}

// inputTime returns the time that the feeders of d have reached as they produce r. It can differ from
// the timestamp of r, because an aggregate keeps the highest timestamp of its records, and a processor
// may set any.
func (t *Task) inputTime(d *detour, r *record.Record) moldau.Timestamp {
	if in := t.inputAmong(d.flow.Feeders); in != nil {
		return in.Time
	}
	if len(t.inputs) == 0 { // the Init of a processor emits r, so there is no watermark yet
		return max(*d.feederTime, 0)
	}
	// A cache or a clock emits r, after the feeders' last record. Other partitions may have moved
	// the watermark since. The timestamp of a wall-clock timer may be far ahead of both.
	watermark := maxTimestamp
	for _, p := range t.inputs {
		if slices.Contains(d.flow.Feeders, p.source.Flow) {
			watermark = min(watermark, p.currentWatermark())
		}
	}
	return max(*d.feederTime, min(r.Timestamp, watermark), 0)
}

// mergeDelay returns by how much the merge time of the record that inputTime refers to exceeds its time.
func (t *Task) mergeDelay(d *detour) moldau.Timestamp {
	if in := t.inputAmong(d.flow.Feeders); in != nil {
		return in.mergeTime() - in.Time
	}
	return 0
}

// inputAmong returns the input of the current record if it belongs to one of the sources, or else nil.
func (t *Task) inputAmong(sources []*Flow) *Input {
	if t.In == nil || !slices.Contains(sources, t.In.source.Flow) {
		return nil
	}
	return t.In
}

// copyWriter is a task's output to a repartition topic that has copies. It adds their causes.
type copyWriter struct {
	task    *Task
	flow    *Flow        // of the topic
	detours []*detour    // those of the task whose feeders write to the topic too
	state   *stateCauses // nil unless the topic has Flow.StateInputs
	headers headerBuffer
	next    runWriter // adds the header that names the writing task, and buffers the record
}

func (t *Task) newCopyWriter(f *Flow, next runWriter) *copyWriter {
	w := &copyWriter{task: t, flow: f, next: next}
	writesTopic := func(feeder *Flow) bool { return slices.Contains(f.Feeders, feeder) }
	for _, d := range t.detours {
		if slices.Contains(f.CopyOf, d.flow) && slices.ContainsFunc(d.flow.Feeders, writesTopic) {
			w.detours = append(w.detours, d)
		}
	}
	for _, c := range t.stateCauses {
		if c.flow == f {
			w.state = c
		}
	}
	return w
}

func (w *copyWriter) addTo(buffer *producer.Buffer, r *record.Record) {
	causes := w.headers.value[:0]
	in := w.task.inputAmong(w.flow.Feeders)
	if w.state != nil {
		causes = w.state.appendFor(causes, buffer.Partition)
	} else if in != nil {
		causes = append(causes, in.causes...)
	}
	for _, d := range w.detours {
		if !d.isBypassed {
			causes = appendCause(causes, d.id, w.task.ID.Partition, w.task.step)
		}
	}
	if at := w.inputTime(in); at > r.Timestamp {
		causes = appendCause(causes, 0 /* detourID */, inputTimePartition, at)
	}
	w.headers.value = causes
	if len(causes) > 0 {
		r = w.headers.tag(r, causesHeaderKey)
	}
	w.next.addTo(buffer, r)
}

// inputTime returns the time before which a copy must not be merged, or NoTimestamp if its timestamp and
// the causes of its input suffice. in is the input of the current record, or nil for a timer or a commit.
func (w *copyWriter) inputTime(in *Input) moldau.Timestamp {
	at := moldau.NoTimestamp
	isRetimed := w.flow.HasRetimedCopies || (in != nil && in.mergeDelay > 0)
	if !isRetimed || w.task.worker.instance.config.ArrivalOrder {
		return at
	}
	if in != nil {
		return in.mergeTime()
	}
	if w.state != nil {
		at = w.state.lastInputTime
	}
	for _, d := range w.detours {
		at = max(at, *d.feederTime)
	}
	return at
}

func appendCause(causes []byte, detourID uint32, partition int32, number step) []byte {
	causes = binary.BigEndian.AppendUint32(causes, detourID)
	causes = binary.BigEndian.AppendUint32(causes, uint32(partition))
	return binary.BigEndian.AppendUint64(causes, uint64(number))
}

// decodeCause returns the first of causes.
func decodeCause(causes []byte) (detourID uint32, partition int32, number step) {
	detourID = binary.BigEndian.Uint32(causes)
	partition = int32(binary.BigEndian.Uint32(causes[4:]))
	return detourID, partition, step(binary.BigEndian.Uint64(causes[causeKeyBytes:]))
}

// findCause returns the latest step among causes that belongs to the given detour and task.
func findCause(causes []byte, detourID uint32, partition int32) (latest step, found bool) {
	for ; len(causes) >= causeBytes; causes = causes[causeBytes:] {
		id, task, number := decodeCause(causes)
		if id == detourID && task == partition {
			latest = max(latest, number)
			found = true
		}
	}
	return latest, found
}

// detourHeaders has the content of the headers of an input's current record. It is zero for those that
// are missing.
type detourHeaders struct {
	origin     []byte
	detourStep step
	timeShift  moldau.Timestamp // from the timestamp of a record in a detour to that of its input record
	loweredBy  moldau.Timestamp // from the timestamp in the topic of a detour to that of the record
	mergeDelay moldau.Timestamp // from the timestamp of that input record to its mergeTime
	causes     []byte
	locations  Locations
	trigger    trigger // of the step that has written a record to a detour
	// continuesInput is set if the previous record in a detour results from the same input record.
	continuesInput bool
}

// mergeTime returns the time by which the current record is merged with other inputs. For a copy whose
// timestamp a processor has lowered, that is the time of its input record, also behind a further detour.
func (in *Input) mergeTime() moldau.Timestamp {
	at := in.Time + in.mergeDelay
	if inputTime, isLowered := findCause(in.causes, 0 /* detourID */, inputTimePartition); isLowered {
		return max(at, inputTime)
	}
	return at
}

// cutOrderingHeaders sets h from the headers of a record in the repartition topic f, and returns those of the
// user. The header that names the writing task must have been removed. h must not be of another topic.
func (h *detourHeaders) cutOrderingHeaders(headers []moldau.Header, f *Flow) (rest []moldau.Header) {
	rest, h.causes = cutLastHeader(headers, causesHeaderKey)
	if !f.IsDetour {
		// The writer adds this header if the user's last one could be mistaken for one of the runtime.
		rest, _ = cutLastHeader(rest, endHeaderKey)
		return rest
	}
	rest, value := cutLastHeader(rest, stepHeaderKey)
	h.detourStep, value = cutVarint(value)
	h.timeShift, value = cutVarint(value)
	h.loweredBy, value = cutVarint(value)
	h.mergeDelay, value = cutVarint(value)
	flags, value := cutVarint(value)
	h.continuesInput = flags&continuesInputFlag != 0
	h.trigger = trigger(flags >> triggerShift)
	keyBytes, value := cutVarint(value)
	keyEnd := min(uint64(keyBytes), uint64(len(value)))
	h.locations = Locations{Key: value[:keyEnd], Value: value[keyEnd:]}
	rest, h.origin = cutLastHeader(rest, originHeaderKey)
	return rest
}

// cutVarint returns the signed varint at the start of b, or 0 if there is none.
func cutVarint(b []byte) (_ moldau.Timestamp, rest []byte) {
	value, size := binary.Varint(b)
	if size <= 0 {
		return 0, nil
	}
	return moldau.Timestamp(value), b[size:]
}

// RecordOrigin returns the position of the current input record. Behind a detour, it returns that of the
// record which the task was processing when it wrote to the detour. ok is false if there is none.
func (t *Task) RecordOrigin() (topic string, partition int32, offset moldau.Offset, ok bool) {
	in := t.In
	if in == nil {
		return "", 0, 0, false
	}
	if !in.source.Flow.IsDetour {
		return in.Topic, in.Partition, in.Offset, true
	}
	number, numberBytes := binary.Uvarint(in.origin)
	if numberBytes <= 0 {
		return "", 0, 0, false
	}
	rest := in.origin[numberBytes:]
	position, positionBytes := binary.Uvarint(rest)
	if positionBytes <= 0 {
		return "", 0, 0, false
	}
	return string(rest[positionBytes:]), int32(number), moldau.Offset(position), true
}
