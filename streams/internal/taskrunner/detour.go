package taskrunner

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/store"
)

// A detour is an internal topic through which a task sends the input of an operator to itself. The
// source of those records then need not wait for the operator's other inputs. See docs/adr/0074.

// DetourTopicSuffix ends the name of a topic that Build adds although the user has not asked for it,
// and whose records must not be lost.
const DetourTopicSuffix = "-detour-repartition"

// originHeaderKey names the header that tells from which input record a record in a detour results.
// The value is the partition and the offset as unsigned varints, followed by the topic. It is empty
// for the output of a timer or a commit.
const originHeaderKey = "moldau.origin"

// DetourWriter sends the records of a task through a detour.
type DetourWriter struct {
	task    *Task
	detour  *detour
	headers headerBuffer
}

// NewDetourWriter returns a writer for the detour of t that has the given topic.
func (t *Task) NewDetourWriter(topic string) *DetourWriter {
	return &DetourWriter{
		task:    t,
		detour:  t.detourOf(t.sub.RepartitionSinks[topic]),
		headers: headerBuffer{key: []byte(originHeaderKey)},
	}
}

// IsBypassed reports whether records must go straight to the operator behind the detour.
func (w *DetourWriter) IsBypassed() bool { return w.detour.isBypassed }

// Send copies r to the task's own partition of the detour's topic.
func (w *DetourWriter) Send(to *Topic, r *record.Record) error {
	h := &w.headers
	h.value = h.value[:0]
	if topic, partition, offset, ok := w.task.RecordOrigin(); ok {
		h.value = binary.AppendUvarint(h.value, uint64(partition))
		h.value = binary.AppendUvarint(h.value, uint64(offset))
		h.value = append(h.value, topic...)
	}
	h.all = append(h.all[:0], r.Headers...)
	h.all = append(h.all, moldau.Header{Key: h.key, Value: h.value})
	tagged := *r
	tagged.Headers = h.all
	// A sub-topology without stores gets more tasks when its input grows, but the detour keeps its
	// partitions. Any task can continue their records. For the others, see checkDetourPartitions.
	return to.SendTo(int(w.task.ID.Partition)%to.Partitions(), &tagged)
}

// DetourSampler chooses which keys or values of a detour are decoded and compared, as a store does.
type DetourSampler struct {
	instance  *Instance
	topic     string
	writes    int
	hasLogged bool
}

// NewDetourSampler returns a sampler for one serde of the detour that has the given topic.
func (t *Task) NewDetourSampler(topic string) *DetourSampler {
	return &DetourSampler{instance: t.worker.instance, topic: t.TopicName(topic, true /* internal */)}
}

// SampleWrite reports whether the value that is being written should be decoded and compared.
func (s *DetourSampler) SampleWrite() bool {
	s.writes++
	return s.instance.config.VerifySerdes || store.IsSampled(s.writes)
}

// ReportLoss handles a value that did not survive a round trip. With Config.VerifySerdes it returns an
// error. Otherwise it logs a warning once, because the comparison cannot know whether the data matters.
func (s *DetourSampler) ReportLoss(cause error) error {
	msg := fmt.Sprintf("a serde of the internal topic %s loses data, so the operator behind it sees changed records",
		s.topic)
	if s.instance.config.VerifySerdes {
		return fmt.Errorf("%s: %w", msg, cause)
	}
	if !s.hasLogged {
		s.hasLogged = true
		s.instance.log(msg, cause)
	}
	return nil
}

// stripOriginHeader moves the origin header of the current record, if it has one, to in.origin.
func (in *Input) stripOriginHeader() {
	origin, ok := lastHeader(in.raw.Headers, originHeaderKey)
	in.origin = origin
	if ok {
		in.raw.Headers = in.raw.Headers[:len(in.raw.Headers)-1]
	}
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

// checkDetourPartitions verifies that each task with stores has its own partition in the detours that
// it writes. Otherwise its records would continue with the stores of another task.
func (i *Instance) checkDetourPartitions() error {
	for _, sub := range i.plan.Subs {
		for _, detour := range sub.Sources {
			if !detour.Flow.IsDetour || len(sub.Stores) == 0 {
				continue
			}
			writers := Subtopology{Sources: slices.DeleteFunc(slices.Clone(sub.Sources), func(s Source) bool {
				return !slices.Contains(detour.Flow.Feeders, s.Flow)
			})}
			want := i.taskCount(&writers, false /* ignoreUnknown */)
			topic := i.topicName(detour.Topic, true /* internal */)
			if has, _ := i.cachedPartitionCount(topic); has < want {
				return i.partitionMismatchError(topic, has, want)
			}
		}
	}
	return nil
}

// checkRemovedDetours returns an error if the plan no longer has a detour topic whose records have
// not all been processed. The user has not asked for that topic, so a change of the topology can
// remove it although the operator that it leads to remains.
func (i *Instance) checkRemovedDetours(ctx context.Context) error {
	var unfinished string
	err := i.retry(ctx, func() (err error) {
		unfinished, err = i.findUnfinishedDetour(ctx)
		return err
	})
	if err != nil || unfinished == "" {
		return err
	}
	return fmt.Errorf("the topology no longer reads the internal topic %s, which has unprocessed records: to keep "+
		"them, pause the producers and let the previous version process all input; to drop them, delete the topic",
		unfinished)
}

// findUnfinishedDetour returns such a topic, or "" if there is none.
func (i *Instance) findUnfinishedDetour(ctx context.Context) (string, error) {
	offsets, err := i.cluster.AllOffsets(ctx, i.config.Application)
	if err != nil {
		return "", err
	}
	used := i.usedTopics()
	committed := make(map[moldau.TopicPartition]moldau.Offset)
	removed := make(map[string]bool)
	for _, o := range offsets {
		if strings.HasSuffix(o.Topic, DetourTopicSuffix) && !used[o.Topic] {
			committed[o.TopicPartition] = o.Offset
			removed[o.Topic] = true
		}
	}
	if len(removed) == 0 {
		return "", nil
	}
	counts, err := i.cluster.Partitions(ctx, slices.Sorted(maps.Keys(removed))) // omits deleted topics
	if err != nil {
		return "", err
	}
	var partitions []moldau.TopicPartition
	for topic, count := range counts {
		for n := range count {
			partitions = append(partitions, moldau.TopicPartition{Topic: topic, Partition: n})
		}
	}
	bounds, err := i.cluster.Bounds(ctx, partitions)
	if err != nil {
		return "", err
	}
	isUnfinished := func(b cluster.Bounds) bool { return max(committed[b.TopicPartition], b.LogStart) < b.LastStable }
	if at := slices.IndexFunc(bounds, isUnfinished); at >= 0 {
		return bounds[at].Topic, nil
	}
	return "", nil
}
