package taskrunner

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// If the records of an input topic reach a store directly, more partitions separate its keys from their
// state. Tasks commit the partition count with their offsets, so that tools can refuse to add any. If one
// adds them anyway, a running instance stops without another commit, and a new one does not start.

// storePartitioningInterval is short, because the results of moved keys are wrong until the next check.
const storePartitioningInterval = 500 * time.Millisecond

// watchStorePartitioning returns an error once an input has outgrown the stores, and nil when ctx is done.
func (i *Instance) watchStorePartitioning(ctx context.Context) error {
	for !i.config.Bounded && i.partitioningError() == nil {
		if sleep(ctx, storePartitioningInterval) != nil {
			return nil
		}
		topics := i.topicsPartitioningStores()
		if len(topics) == 0 {
			continue
		}
		requestCtx, cancel := context.WithTimeout(ctx, optionalRequestTimeout)
		counts, _ := i.cluster.Partitions(requestCtx, topics) // after an error, the next round tries again
		cancel()
		for _, topic := range topics {
			i.admitPartitionCount(topic, counts[topic])
		}
	}
	return i.partitioningError()
}

// admitPartitionCount reports whether the stores stay right if an input topic has n partitions. If not, it
// stops the instance. A bounded run continues, because its input was written before the change.
func (i *Instance) admitPartitionCount(topic string, n int32) bool {
	err := i.checkPartitionCount(topic, n)
	if err != nil && !i.config.Bounded {
		i.partitioningErr.CompareAndSwap(nil, new(public(err)))
	}
	return err == nil
}

func (i *Instance) checkPartitionCount(topic string, n int32) error {
	known, ok := i.cachedPartitionCount(topic)
	if !ok || n <= known {
		return nil
	}
	if slices.Contains(i.topicsPartitioningStores(), topic) {
		return i.grownInputError(topic, known, n)
	}
	// A topic whose records reach no store may still share its tasks with one.
	for _, sub := range i.plan.Subs {
		tasks := i.changelogPartitions(&sub)
		if i.reads(&sub, topic) && tasks > 0 && n > tasks {
			return fmt.Errorf("topic %s has grown from %d to %d partitions, but it shares its tasks with stores "+
				"that have %d: call Repartition with Partitions(%[4]d) on its source", topic, known, n, tasks)
		}
	}
	return nil
}

// partitioningError returns nil until admitPartitionCount has stopped the instance.
func (i *Instance) partitioningError() error {
	if err := i.partitioningErr.Load(); err != nil {
		return *err
	}
	return nil
}

func (i *Instance) grownInputError(topic string, from, to int32) error {
	remedy := i.addedPartitionsRemedy()
	if i.isInternal(topic) {
		remedy = fmt.Sprintf("follow the guide \"Carry state into a new application\" or, if no input has expired, "+
			"run `moldau streams reset %s`", humanize.ShellWord(i.config.Application))
	}
	return fmt.Errorf("the state does not match the input: topic %s has grown from %d to %d partitions, "+
		"so keys no longer reach the tasks that have their state; %s", topic, from, to, remedy)
}

func (i *Instance) topicsPartitioningStores() (topics []string) {
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			if source.partitionsStore() {
				topics = append(topics, i.topicsOf(source)...)
			}
		}
	}
	return topics
}

// partitionsStore reports whether adding partitions to the source's topics separates keys from their
// state while the instance runs. It ignores new partitions of a repartition topic until its next start.
func (s Source) partitionsStore() bool { return s.ReachesStore && !s.Internal }

// checkStorePartitioning returns an error if a topic that partitions a store has grown since its
// offsets were committed. The partition count of a changelog does not always reveal that: a store
// may have none, or a wider topic may determine the number of tasks.
func (i *Instance) checkStorePartitioning(ctx context.Context) error {
	var topics []string
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			if source.ReachesStore {
				topics = append(topics, i.topicsOf(source)...)
			}
		}
	}
	if len(topics) == 0 {
		return nil
	}
	offsets, err := i.fetchAllOffsets(ctx)
	if err != nil {
		return err
	}
	for _, o := range offsets {
		if !slices.Contains(topics, o.Topic) {
			continue
		}
		found, _ := checkpointEntries(o)
		before := int32(found[offsetmeta.PartitionCountEntry])
		now, _ := i.cachedPartitionCount(o.Topic)
		if before > 0 && now > before {
			return public(i.grownInputError(o.Topic, before, now))
		}
	}
	return nil
}

// fitPartitionCounts chooses the inputs whose offsets get a PartitionCountEntry, and requests a
// commit if one lacks it.
func (t *Task) fitPartitionCounts() {
	t.checkpoint.partitionCounts = make(map[string]int32)
	for _, in := range t.inputs {
		if in.source.ReachesStore && t.budget.reserveOptional(offsetmeta.PartitionCountEntry) {
			t.checkpoint.partitionCounts[in.queue.Topic] = t.InputPartitions(in.queue.Topic)
		}
	}
	for _, o := range decodeOffsets(t.committed) {
		count := t.checkpoint.partitionCounts[o.Topic]
		t.commitNeeded = t.commitNeeded || int32(o.entries[offsetmeta.PartitionCountEntry]) != count
	}
}

// addedPartitionsRemedy is the advice after partitions were added to an input that reaches a store.
// Older records stay in the partitions of the old count, so a reset alone is not enough.
func (i *Instance) addedPartitionsRemedy() string {
	return fmt.Sprintf("call Builder.RepartitionInputs, and follow the guide \"Carry state into a new application\" "+
		"or, if no input has expired, run `moldau streams reset %s`", humanize.ShellWord(i.config.Application))
}
