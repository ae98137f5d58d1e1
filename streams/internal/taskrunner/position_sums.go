package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams/internal/store"
)

// If a tool restores older offsets together with their metadata, each of them looks as if a task
// had committed it. A task that writes a repartition topic would then send its records again, and
// no changelog of its own need contradict it. Two other things say how far it had read:
//   - Task 0 of each stateful sub-topology commits the sum of the offsets of each topic that such
//     tasks read. This file compares those sums. They reveal that some offsets were restored.
//   - The records in a repartition topic name their input; see repartition_tail.go. They reveal that
//     all offsets were restored, including the sums.
//
// Both need transactions. Without them, records may be sent twice anyway.

// positionSumEntryPrefix starts the name of the entry with the sum of a topic's offsets, and is
// followed by a hash of the topic's name.
const positionSumEntryPrefix = store.EntryPrefix + "u"

// positionSumInterval is the shortest time, in milliseconds, between two updates of those entries.
const positionSumInterval = moldau.Timestamp(1000)

func positionSumEntry(topic string) string {
	return fmt.Sprintf("%s%08x", positionSumEntryPrefix, offsetmeta.HashTopicName(topic))
}

// positionSums has, by topic, the sum of the offsets that have a checkpoint. Each of them also adds
// a large number that depends on the ID of its topic, and the sum wraps around. Two sums are therefore
// close to each other only if they are of the same topic and of equally many partitions.
type positionSums map[string]moldau.Timestamp

func sumPositions(offsets []committedOffset) positionSums {
	const spread = 0x1e3779b97f4a7c15 // any large odd number
	sums := make(positionSums)
	for _, o := range offsets {
		if id := o.entries[topicIDEntry]; id != 0 {
			sums[o.Topic] += id*spread + moldau.Timestamp(o.Offset)
		}
	}
	return sums
}

// setback returns by how many offsets the sum of a topic is below an earlier one. It is 0 if the sum
// has not decreased, or if the two cannot be compared.
func (s positionSums) setback(topic string, earlier moldau.Timestamp) int64 {
	const maxSetback = 1 << 40
	current, exists := s[topic]
	difference := int64(earlier - current)
	if !exists || difference < 0 || difference > maxSetback {
		return 0
	}
	return difference
}

// checkPositionSums returns an error if the offsets of a topic are lower than a task has seen them.
// The offsets must be from one response, so that none of them is older than a sum.
func (i *Instance) checkPositionSums(offsets []committedOffset) error {
	sums := sumPositions(offsets)
	// An input that the topology no longer reads may have sums from before a reset.
	lacksSums := func(id TaskID) bool { return !i.plan.describesApplication(id) }
	inputs := i.inputs(slices.DeleteFunc(i.allTasks(), lacksSums))
	isOtherInput := func(o committedOffset) bool { return !slices.Contains(inputs, o.TopicPartition) }
	offsets = slices.DeleteFunc(slices.Clone(offsets), isOtherInput)
	for _, topic := range i.repartitionedTopics() {
		name := positionSumEntry(topic)
		for _, o := range offsets {
			earlier, hasSum := o.entries[name]
			setback := sums.setback(topic, earlier)
			if hasSum && setback > 0 {
				return i.restoredOffsetsError(topic, fmt.Sprintf("their sum has decreased by %d", setback))
			}
		}
	}
	return nil
}

func (i *Instance) restoredOffsetsError(topic, evidence string) error {
	return store.Mismatch(i.config.Application, "the state does not match the input position: older offsets of "+
		"topic %s were restored, so records would pass a repartition topic twice (%s)", topic, evidence)
}

// sourcesFeedingState returns the sources whose records can reach a changelog.
func (p *Plan) sourcesFeedingState() (sources []Source) {
	for n, feedsState := range p.feedsState() {
		if feedsState {
			sources = append(sources, p.Subs[n].Sources...)
		}
	}
	return sources
}

// repartitionedTopics returns the sorted topics whose readers write a repartition topic that feeds state.
func (i *Instance) repartitionedTopics() []string {
	feeding := i.plan.sourcesFeedingState()
	topics := make(map[string]bool)
	for _, sub := range i.plan.Subs {
		if !slices.ContainsFunc(feeding, sub.WritesTo) {
			continue
		}
		for _, source := range sub.Sources {
			for _, topic := range i.topicsOf(source) {
				topics[topic] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(topics))
}

func (w *Worker) commitsPositionSums() bool {
	return w.instance.config.ExactlyOnce && slices.ContainsFunc(w.tasks, (*Task).describesApplication)
}

// recordPolledPositionSums updates the entries from the latest poll, if that is due.
func (w *Worker) recordPolledPositionSums() {
	latest := w.instance.poller.latest.Load()
	if latest == nil || w.now < w.positionSumsAt || !w.commitsPositionSums() {
		return
	}
	w.recordPositionSums(latest.positionSums)
}

// recordFinalPositionSums updates the entries for the last commit before a shutdown. The poller has
// stopped by then, and may have missed the last commits of other tasks.
func (w *Worker) recordFinalPositionSums() {
	i := w.instance
	if !w.commitsPositionSums() || len(i.repartitionedTopics()) == 0 {
		return
	}
	w.positionSumsAt = maxTimestamp // the latest poll must not replace the result
	ctx, cancel := context.WithTimeout(w.ctx, optionalRequestTimeout)
	defer cancel()
	offsets, err := i.cluster.AllOffsets(ctx, i.config.Application)
	if err == nil { // otherwise the committed sums stay, which are merely lower
		w.recordPositionSums(sumPositions(decodeOffsets(offsets)))
	}
}

func (w *Worker) recordPositionSums(sums positionSums) {
	w.positionSumsAt = max(w.positionSumsAt, w.now+positionSumInterval)
	topics := w.instance.repartitionedTopics()
	for _, t := range w.tasks {
		if !t.describesApplication() {
			continue
		}
		t.dropEntriesOfOtherTopics(positionSumEntryPrefix, positionSumEntry, topics)
		for _, topic := range topics {
			name := positionSumEntry(topic)
			sum, exists := sums[topic]
			if !exists || !t.reservePositionSum(name) {
				continue
			}
			entry := t.metadataEntry(name)
			t.commitNeeded = t.commitNeeded || *entry != sum
			*entry = sum
		}
	}
}

// reservePositionSum reports whether the offset metadata has room for an entry, and warns once if not.
func (t *Task) reservePositionSum(name string) bool {
	hasRoom := t.budget.reserveOptional(name)
	if !hasRoom && !t.checkpoint.loggedOmittedSum {
		t.checkpoint.loggedOmittedSum = true
		t.worker.instance.log("offset metadata has no room for the positions of all input topics, so restored "+
			"offsets may go unnoticed", errors.New("restore a group's offsets only as a whole"), "task", t.ID)
	}
	return hasRoom
}

// releasePositionSums makes room for more important entries. The next update adds the sums again.
func (t *Task) releasePositionSums() {
	t.dropEntriesOfOtherTopics(positionSumEntryPrefix, positionSumEntry, nil /* topics */)
	t.worker.positionSumsAt = min(t.worker.positionSumsAt, t.worker.now)
}
