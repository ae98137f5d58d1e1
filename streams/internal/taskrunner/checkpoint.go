package taskrunner

import (
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/store"
)

// State is right only for the input offsets that it was committed with. The metadata of those
// offsets therefore has a checkpoint: named entries that say where each changelog ended, and which
// offset and topic were committed. The next owner of the task uses it to notice a changelog that
// has lost records, or an offset that a tool has moved. See docs/internals/streams.md.
//
// This concerns each task that feeds state: it has a changelog, or writes to a repartition topic
// whose reader feeds state.
const (
	offsetEntry  = offsetmeta.OffsetEntry     // the offset itself, for tools that copy the metadata
	topicIDEntry = offsetmeta.InputTopicEntry // a hash of the ID of the offset's topic
	// initialEndEntry has the partition's end offset at the time of its first checkpoint.
	initialEndEntry = store.EntryPrefix + "i"
	// topicEntryPrefix starts a topic entry, and is followed by a hash of the name of a topic that
	// feeds state. The entry says that tasks have committed all partitions of that topic, and its
	// value is a committedTopic. Task 0 of each stateful sub-topology commits the entries of all such
	// topics, so they survive if a tool resets the offsets of one.
	topicEntryPrefix = offsetmeta.CommittedTopicPrefix
)

// committedTopic is the value of a topic entry.
type committedTopic struct {
	partitions int32
	id         uint32 // from hashTopicID; 0 if it is unknown, or if no pattern matches the topic
}

func (c committedTopic) encode() moldau.Timestamp {
	return moldau.Timestamp(c.id)<<32 | moldau.Timestamp(c.partitions)
}

func decodeCommittedTopic(value moldau.Timestamp) committedTopic {
	return committedTopic{partitions: int32(value), id: uint32(value >> 32)}
}

func topicEntry(topic string) string {
	return fmt.Sprintf("%s%08x", topicEntryPrefix, crc32.ChecksumIEEE([]byte(topic)))
}

// hashTopicID returns 0 for an unknown ID. Like all metadata values, the result has the type of a
// timestamp.
func hashTopicID(id ident.TopicID) moldau.Timestamp {
	return moldau.Timestamp(offsetmeta.HashInputTopic(id))
}

// taskCheckpoint is what a running task needs to write its checkpoint.
type taskCheckpoint struct {
	feedsState bool           // the task's input can reach a changelog
	isFirst    bool           // an input was opened without a checkpoint
	fitting    map[*Store]int // how many of each store's entries fit into the metadata
	names      []string       // of those entries in Task.metadata
	// partitionCounts has the value of offsetmeta.PartitionCountEntry for each input topic that gets one.
	partitionCounts map[string]int32
	// uncommitted has the partition counts of the topics that have no current topic entry yet.
	uncommitted map[string]int32
	growths     int64 // the value of Instance.outputGrowths that uncommitted reflects
}

func (s *Subtopology) hasChangelog() bool {
	return slices.ContainsFunc(s.Stores, func(spec StoreSpec) bool { return spec.Changelog })
}

// feedsState reports, for each sub-topology, whether its input can reach a changelog.
func (p *Plan) feedsState() []bool {
	feeds := make([]bool, len(p.Subs))
	for changed := true; changed; {
		changed = false
		for n := range p.Subs {
			found := p.Subs[n].hasChangelog()
			for reader := range p.Subs {
				found = found || (feeds[reader] && slices.ContainsFunc(p.Subs[reader].Sources, p.Subs[n].WritesTo))
			}
			changed = changed || found != feeds[n]
			feeds[n] = found
		}
	}
	return feeds
}

// topicsFeedingState returns the partition counts of the topics that tasks which feed state read.
func (i *Instance) topicsFeedingState() map[string]int32 {
	counts := make(map[string]int32)
	for n, feeds := range i.plan.feedsState() {
		if !feeds {
			continue
		}
		for _, source := range i.plan.Subs[n].Sources {
			for _, topic := range i.topicsOf(source) {
				// Only a deleted topic of a pattern can be missing. Its count of 0 checks no
				// partition.
				counts[topic], _ = i.cachedPartitionCount(topic)
			}
		}
	}
	return counts
}

// checkpointEntries returns the entries of the checkpoint in the metadata of o. isOwn is false if
// there is no offset, or if neither this library nor Kafka Streams has committed it.
func checkpointEntries(o cluster.Offset) (found map[string]moldau.Timestamp, isOwn bool) {
	found = make(map[string]moldau.Timestamp)
	decodeMetadata(o.Metadata, func(name string, value moldau.Timestamp) {
		if strings.HasPrefix(name, store.EntryPrefix) {
			found[name] = value
		}
	})
	return found, o.Offset >= 0 && offsetmeta.IsValid(o.Metadata)
}

// committedEntries returns the checkpoint of each offset that a task has committed. It skips a
// missing offset, and one that a tool has set without copying the metadata.
func committedEntries(offsets []cluster.Offset) (byInput [][]store.CommittedEntry) {
	for _, o := range offsets {
		var list []store.CommittedEntry
		found, isOwn := checkpointEntries(o)
		if !isOwn && len(found) == 0 {
			continue
		}
		for name, value := range found {
			list = append(list, store.CommittedEntry{Name: name, Value: int64(value)})
		}
		byInput = append(byInput, list)
	}
	return byInput
}

// openCheckpoint prepares the task's checkpoint. It returns an error if an input topic is
// not the one that its offset was committed for.
func (t *Task) openCheckpoint() error {
	i := t.worker.instance
	c := &t.checkpoint
	c.feedsState = i.plan.feedsState()[t.ID.Sub]
	if !c.feedsState {
		return nil
	}
	for _, in := range t.inputs {
		if err := t.guardInput(in); err != nil {
			return err
		}
	}
	// A task commits its first checkpoint even if it has no input to process.
	t.commitNeeded = t.commitNeeded || c.isFirst
	return t.updateCheckpoint()
}

// fitStoreEntries makes room for the required entries of each store's checkpoint. It returns the stores for
// which there is none.
func (t *Task) fitStoreEntries() (omitted []string) {
	t.checkpoint.fitting = make(map[*Store]int)
	for _, s := range t.stores {
		spec := s.Spec()
		if !spec.Changelog {
			continue
		}
		required := spec.EntryNames()[:store.RequiredEntries]
		if t.budget.reserve(required...) {
			t.checkpoint.fitting[s] = store.RequiredEntries
		} else {
			omitted = append(omitted, "the changelog of "+spec.Name)
		}
	}
	return omitted
}

// fitOptionalStoreEntries uses the remaining room for the one optional entry of each checkpoint.
func (t *Task) fitOptionalStoreEntries() {
	for _, s := range t.stores {
		if t.checkpoint.fitting[s] == 0 {
			continue
		}
		spec := s.Spec()
		optional := spec.EntryNames()[store.RequiredEntries]
		if t.budget.reserveOptional(optional) {
			t.checkpoint.fitting[s]++
		}
	}
}

// fitTopicEntries chooses the topics whose entries recordCommittedTopics adds later.
func (t *Task) fitTopicEntries() {
	t.checkpoint.growths = t.worker.instance.outputGrowths.Load()
	if t.ID.Partition != 0 || !t.sub.hasChangelog() {
		return
	}
	counts := t.worker.instance.topicsFeedingState()
	topics := slices.Sorted(maps.Keys(counts))
	t.dropOtherTopicEntries(topics)
	for _, topic := range topics {
		if !t.budget.reserveOptional(topicEntry(topic)) {
			delete(counts, topic)
		}
	}
	t.checkpoint.uncommitted = counts
}

// dropOtherTopicEntries drops the topic entries, except for those of the given topics. The others are
// topics of a pattern that were deleted while the task was open.
func (t *Task) dropOtherTopicEntries(topics []string) {
	isCurrent := make(map[string]bool)
	for _, topic := range topics {
		isCurrent[topicEntry(topic)] = true
	}
	for name := range t.budget.hasRoom {
		if strings.HasPrefix(name, topicEntryPrefix) && !isCurrent[name] {
			t.budget.releaseOptional(name)
			delete(t.metadata, name)
		}
	}
}

// guardInput checks the topic ID of an input. It also keeps the fetcher from resetting the position
// after OFFSET_OUT_OF_RANGE or a truncation, which would skip or repeat records.
func (t *Task) guardInput(in *inputPartition) error {
	p := in.queue.TopicPartition
	found, _ := checkpointEntries(t.committedOffsetOf(in))
	_, hasCheckpoint := found[offsetEntry]
	t.checkpoint.isFirst = t.checkpoint.isFirst || !hasCheckpoint
	in.queue.guard = positionGuard{
		feedsState:   true,
		hasRetention: !in.source.Internal,
		isArmed:      hasCheckpoint, // otherwise the first successful fetch arms it
		initialEnd:   moldau.Offset(found[initialEndEntry]),
	}
	if !hasCheckpoint {
		in.queue.guard.initialEnd = t.bounds[p].HighWatermark
	}
	// The fetcher does not have the queue yet, so this needs no lock.
	in.queue.mu.topic = t.bounds[p].ID // lets the fetcher notice that the topic is recreated later
	before := found[topicIDEntry]
	now := hashTopicID(t.bounds[p].ID)
	isRecreated := before != 0 && now != 0 && before != now
	if isRecreated && in.position > 0 {
		return store.Mismatch(t.worker.instance.config.Application, "the state does not match the input: topic %s "+
			"was deleted and recreated after offset %d of %v was committed", p.Topic, in.position, p)
	}
	return nil
}

// updateCheckpoint replaces the entries of the task's stores. The producer must be flushed.
func (t *Task) updateCheckpoint() error {
	c := &t.checkpoint
	for _, name := range c.names {
		delete(t.metadata, name)
	}
	c.names = c.names[:0]
	for _, s := range t.stores {
		if !s.Spec().Changelog {
			continue
		}
		all, err := s.Checkpoint()
		if err != nil {
			return fmt.Errorf("task %v: %w", t.ID, err)
		}
		chosen := all[:c.fitting[s]]
		if purge, ok := s.PurgeEntry(); ok && len(chosen) > 0 {
			chosen = append(chosen, purge)
		}
		for _, e := range chosen {
			*t.metadataEntry(e.Name) = moldau.Timestamp(e.Value)
			c.names = append(c.names, e.Name)
		}
	}
	return nil
}

// checkpointInput sets the entries that describe the input whose offset is committed next.
func (t *Task) checkpointInput(in *inputPartition) {
	// The entries are shared by the task's inputs, so each input overwrites them before its turn.
	if t.checkpoint.feedsState {
		*t.metadataEntry(offsetEntry) = moldau.Timestamp(in.position)
		*t.metadataEntry(topicIDEntry) = hashTopicID(in.queue.topicID())
		*t.metadataEntry(initialEndEntry) = moldau.Timestamp(in.queue.guard.initialEnd)
	}
	delete(t.metadata, offsetmeta.PartitionCountEntry)
	if count, ok := t.checkpoint.partitionCounts[in.queue.Topic]; ok {
		*t.metadataEntry(offsetmeta.PartitionCountEntry) = moldau.Timestamp(count)
	}
}

func (q *queue) topicID() ident.TopicID {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.topic
}

// recordCommittedTopics adds the topic entry of each topic whose partitions have now all been
// committed by tasks. Each task commits as soon as it is open, so this sends requests only for a
// short time after a start, and after a topic has grown or is new to a pattern.
func (w *Worker) recordCommittedTopics() {
	growths := w.instance.outputGrowths.Load()
	for _, t := range w.tasks {
		if t.checkpoint.growths != growths { // a task stays open if only upstream tasks gain or lose inputs
			t.fitTopicEntries()
		}
	}
	if !slices.ContainsFunc(w.tasks, func(t *Task) bool { return len(t.checkpoint.uncommitted) > 0 }) {
		return
	}
	ctx, cancel := context.WithTimeout(w.ctx, optionalRequestTimeout)
	defer cancel()
	offsets, err := w.instance.cluster.AllOffsets(ctx, w.instance.config.Application)
	if err != nil {
		return // the next commit tries again
	}
	own := make(map[moldau.TopicPartition]entries)
	for _, o := range offsets {
		if found, isOwn := checkpointEntries(o); isOwn {
			own[o.TopicPartition] = found
		}
	}
	for _, t := range w.tasks {
		for topic, count := range t.checkpoint.uncommitted {
			committed, isComplete := w.instance.findCommittedTopic(topic, count, own)
			if !isComplete {
				continue
			}
			delete(t.checkpoint.uncommitted, topic)
			name := topicEntry(topic)
			*t.metadataEntry(name) = committed.encode()
			t.commitNeeded = t.commitNeeded || !t.hadEntry(name, committed.encode())
		}
	}
}

// findCommittedTopic returns the value of a topic entry, given the checkpoints of the own offsets.
// It takes the ID from those, because the topic may have been recreated since they were fetched.
func (i *Instance) findCommittedTopic(
	topic string, partitions int32, own map[moldau.TopicPartition]entries,
) (_ committedTopic, isComplete bool) {
	committed := committedTopic{partitions: partitions}
	needsID := i.isMatchedByPattern(topic)
	for n := range partitions {
		found, isOwn := own[moldau.TopicPartition{Topic: topic, Partition: n}]
		if !isOwn {
			return committedTopic{}, false
		}
		if !needsID {
			continue
		}
		id, hasID := found[topicIDEntry] // an accepted offset has none until its task commits
		if !hasID || (n > 0 && uint32(id) != committed.id) {
			return committedTopic{}, false
		}
		committed.id = uint32(id)
	}
	return committed, true
}

// hadEntry reports whether the task has started from a checkpoint with that entry.
func (t *Task) hadEntry(name string, value moldau.Timestamp) bool {
	found, _ := checkpointEntries(t.committed[0])
	return found[name] == value
}
