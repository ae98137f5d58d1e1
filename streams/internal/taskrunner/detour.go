package taskrunner

import "slices"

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
