package run

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
)

// Partitions may be added to a topic while it is read. A sub-topology without stores gets new tasks for them, which the group shares out. In one with
// stores the new partitions are not read, and the log says so: they have keys whose rows are in the stores of other partitions.

const (
	metadataRefreshInterval = 30 * time.Second // how often a process looks for new partitions
	metadataRefreshTimeout  = time.Second      // how long it waits for an answer; longer, and its heartbeats would be late
)

// refreshMetadata asks how many partitions the topics have by now, and reports whether tasks have other partitions to read than before.
func (i *Instance) refreshMetadata(ctx context.Context) bool {
	i.mu.Lock()
	names := slices.Collect(maps.Keys(i.mu.counts))
	i.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, metadataRefreshTimeout)
	defer cancel()
	if i.hasPatterns() {
		topics, err := i.cluster.Topics(ctx)
		if err != nil {
			return false
		}
		names = slices.AppendSeq(names, maps.Keys(i.matchPatterns(topics)))
	}
	slices.Sort(names)
	names = slices.Compact(names)
	counts, err := i.cluster.Partitions(ctx, names)
	if err != nil {
		return false // it is asked again
	}
	gone := i.dropDeletedTopics(counts)
	for _, name := range names {
		i.warnIfShrunk(name, counts[name])
	}
	return i.adoptPartitions(counts) || gone
}

// warnIfShrunk logs that a topic has fewer partitions than it had. Whatever reads or writes the missing ones waits until they are there again.
func (i *Instance) warnIfShrunk(topic string, n int32) {
	switch known, _ := i.cachedPartitionCount(topic); {
	case n < known:
		i.logOncePerCount(topic, n, fmt.Sprintf("topic %s was deleted, or made anew with fewer partitions: it had %d and has %d", topic, known, n),
			errors.New("what reads or writes the others waits until they are there"))
	case n == known:
		delete(i.loggedCounts, topic)
	}
}

// logOncePerCount logs something about the number of partitions of a topic, and does not repeat it until that number changes.
func (i *Instance) logOncePerCount(topic string, n int32, msg string, cause error) {
	if logged, ok := i.loggedCounts[topic]; !ok || logged != n {
		i.loggedCounts[topic] = n
		i.log(msg, cause)
	}
}

// adoptPartitions has partitions read that were added, given how many each topic has now. It reports whether tasks have more to read than before.
func (i *Instance) adoptPartitions(counts map[string]int32) (changed bool) {
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		n := counts[name]
		known, ok := i.cachedPartitionCount(name)
		if n <= known {
			continue
		}
		if !ok {
			changed = i.adoptTopic(name, n) || changed
			continue
		}
		if !i.isExternalInput(name) {
			continue
		}
		if i.hasStatefulReader(name) {
			i.logOncePerCount(name, n, fmt.Sprintf("partitions were added to topic %s, which had %d and has %d: they are not read",
				name, known, n), fmt.Errorf("there are stores for those that there were, and keys have moved; `moldau streams reset %s` has the application begin anew with all", i.config.Application))
			continue
		}
		i.log(fmt.Sprintf("partitions were added to topic %s, which had %d and has %d: they are read too", name, known, n), nil)
		i.recordExpansion(name, known, n)
		changed = changed || slices.ContainsFunc(i.plan.Subs, func(sub Subtopology) bool { return i.reads(&sub, name) }) // a global table has no tasks
	}
	if changed {
		i.tasks = i.allTasks()
	}
	return changed
}

// adoptTopic has a new topic read if a pattern matches it, and reports whether it is read.
func (i *Instance) adoptTopic(name string, n int32) bool {
	p := i.matchPatterns([]string{name})[name]
	if p == nil {
		return false
	}
	i.setPattern(name, p)
	for _, sub := range i.plan.Subs {
		if want := i.taskCount(&sub, true); len(sub.Stores) > 0 && i.reads(&sub, name) && n != want {
			i.setPattern(name, nil)
			i.logOncePerCount(name, n, fmt.Sprintf("topic %s matches a pattern and is not read: it has %d partitions, and those that are read with it have %d", name, n, want),
				errors.New("its keys would be in other tasks"))
			return false
		}
	}
	i.log(fmt.Sprintf("topic %s is new and matches a pattern: it is read too", name), nil)
	i.recordExpansion(name, 0, n)
	return true
}

// recordExpansion notes that a topic has n partitions, of which the first so many were known before.
func (i *Instance) recordExpansion(topic string, known, n int32) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.mu.counts[topic] = n
	if _, ok := i.mu.added[topic]; !ok {
		i.mu.added[topic] = known
	}
}

// hasUnassignedTasks reports whether there are tasks that nobody has, which are shared out only when the members join again. That happens when a static member comes
// back: it gets the tasks that it had, and nobody is asked to join. (KIP-345) Left over are those of topics that its new version reads besides, of
// partitions that were added while it was away, and what another member had just given up for it.
func (i *Instance) hasUnassignedTasks(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, metadataRefreshTimeout)
	defer cancel()
	assigned, err := i.cluster.Assigned(ctx, i.config.Application)
	if err != nil {
		return false // it is asked again
	}
	has := make(map[moldau.TopicPartition]bool, len(assigned))
	for _, p := range assigned {
		has[p] = true
	}
	return slices.ContainsFunc(i.inputs(i.tasks), func(p moldau.TopicPartition) bool { return !has[p] })
}

// hasStatefulReader reports whether a sub-topology that reads the topic has stores.
func (i *Instance) hasStatefulReader(topic string) bool {
	return slices.ContainsFunc(i.plan.Subs, func(sub Subtopology) bool { return len(sub.Stores) > 0 && i.reads(&sub, topic) })
}

// isExternalInput reports whether the application reads the topic, and does not write it itself.
func (i *Instance) isExternalInput(topic string) bool {
	return slices.ContainsFunc(i.plan.Globals, func(g Global) bool { return g.Topic == topic }) || slices.ContainsFunc(i.plan.Subs, func(sub Subtopology) bool {
		return slices.ContainsFunc(sub.Sources, func(s Source) bool { return !s.Internal && slices.Contains(i.topicsOf(s), topic) })
	})
}

// reads reports whether a sub-topology reads the topic.
func (i *Instance) reads(sub *Subtopology, topic string) bool {
	return slices.ContainsFunc(sub.Sources, func(s Source) bool { return slices.Contains(i.topicsOf(s), topic) })
}

// isAddedPartition reports whether a partition was added since this process began.
func (i *Instance) isAddedPartition(p moldau.TopicPartition) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	first, ok := i.mu.added[p.Topic]
	return ok && p.Partition >= first
}

// allTasks are the tasks of all sub-topologies.
func (i *Instance) allTasks() (tasks []TaskID) {
	for n, sub := range i.plan.Subs {
		for p := range i.taskCount(&sub, false) {
			tasks = append(tasks, TaskID{Sub: n, Partition: p})
		}
	}
	return tasks
}
