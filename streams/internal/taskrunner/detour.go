package taskrunner

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// A detour is an internal topic through which a task sends the input of an operator to itself. The
// source of those records then need not wait for the operator's other inputs. See docs/adr/0074.

// DetourTopicSuffix ends the name of a topic that Build adds although the user has not asked for it,
// and whose records must not be lost.
const DetourTopicSuffix = "-detour-repartition"

// checkDetourPartitions verifies that each task with stores has its own partition in the detours that
// it writes. Otherwise its records would continue with the stores of another task.
func (i *Instance) checkDetourPartitions() error {
	for _, sub := range i.plan.Subs {
		for _, detour := range sub.Sources {
			if !detour.Flow.IsDetour || len(sub.Stores) == 0 {
				continue
			}
			// Only the tasks that have a partition of the detour's feeders write to it. Those are
			// the sources whose records are sent through it.
			var feeders []Source
			for _, s := range sub.Sources {
				if slices.Contains(detour.Flow.Feeders, s.Flow) {
					feeders = append(feeders, s)
				}
			}
			want := i.taskCount(&Subtopology{Sources: feeders})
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

// findUnfinishedDetour returns such a topic, or "" if there is none. The group's offsets name every
// detour with committed records, because the task that writes one also reads it, and commits all
// its inputs together.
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
