package run

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moldau/moldau/streams/internal/cluster"
)

// topicName puts the application's name in front of its own topics. (S-94)
func (i *Instance) topicName(name string, internal bool) string {
	if internal {
		return i.config.Application + "-" + name
	}
	return name
}

func (i *Instance) changelog(store string) string { return i.topicName(store+changelogSuffix, true) }

// prepareTopics makes the application's own topics and finds out which tasks there are.
func (i *Instance) prepareTopics(ctx context.Context) error {
	if err := i.checkExternalTopics(ctx); err != nil {
		return err
	}
	if err := i.checkNames(ctx); err != nil {
		return err
	}
	if err := i.resolvePatterns(ctx); err != nil {
		return err
	}
	if err := i.ensureSourceTopics(ctx); err != nil {
		return err
	}
	if err := i.checkCopartitioning(); err != nil {
		return err
	}
	i.tasks = i.allTasks()
	if err := i.createChangelogs(ctx); err != nil {
		return err
	}
	i.logUnusedTopics(ctx)
	return nil
}

// ensureSourceTopics sees that the topics that are read are there. The number of partitions of a repartition topic follows from those of the topics whose
// records come to it, through others if need be. (S-92)
func (i *Instance) ensureSourceTopics(ctx context.Context) error {
	stuck := false // sub-topologies feed one another, or themselves: what is known of them decides
	for unknown := true; unknown; {
		var missing string
		progress := false
		unknown = false
		for _, sub := range i.plan.Subs {
			for _, source := range sub.Sources {
				name := i.topicName(source.Topic, source.Internal)
				if _, ok := i.cachedPartitionCount(name); ok || source.Pattern != nil {
					continue
				}
				want := source.Partitions
				if source.Internal && want == 0 {
					if want = i.repartitionCount(source.Topic, stuck); want == 0 {
						unknown, missing = true, name
						continue
					}
				}
				if err := i.ensureSourceTopic(ctx, name, source, want); err != nil {
					return err
				}
				progress = true
			}
		}
		if unknown && !progress && stuck {
			return fmt.Errorf("how many partitions topic %s is to have depends on itself: say it by Partitions", missing)
		}
		stuck = !progress
	}
	return nil
}

// createChangelogs makes those that are not there, with a partition for each task. (S-93)
func (i *Instance) createChangelogs(ctx context.Context) error {
	for _, sub := range i.plan.Subs {
		tasks := i.taskCount(&sub, false)
		for _, s := range sub.Stores {
			if !s.Changelog {
				continue
			}
			config := map[string]string{"cleanup.policy": "compact", "message.timestamp.type": "CreateTime"}
			if s.TimeSuffixLen > 0 { // Worker.maybePurge deletes what is over, which no clock knows (J10)
				config["cleanup.policy"], config["retention.ms"] = "compact,delete", "-1"
			}
			if err := i.createInternalTopic(ctx, cluster.Topic{Name: i.changelog(s.Name), Partitions: tasks, Config: config}); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkExternalTopics checks that the topics are there that the application reads and writes but does not make, and tells of all that are missing at once.
func (i *Instance) checkExternalTopics(ctx context.Context) error {
	var names []string
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			if !source.Internal && source.Pattern == nil {
				names = append(names, source.Topic)
			}
		}
		names = append(names, sub.Sinks...)
	}
	slices.Sort(names)
	names = slices.Compact(names)
	var counts map[string]int32
	err := i.retry(ctx, func() (err error) {
		counts, err = i.cluster.Partitions(ctx, names)
		return err
	})
	if err != nil {
		return err
	}
	missing := slices.DeleteFunc(names, func(name string) bool { return counts[name] > 0 })
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("missing topics that the application reads or writes: create them first, as by `moldau topic create %s -p 4`", strings.Join(missing, " "))
}

// taskCount is the number of tasks of a sub-topology: the most partitions that one of its sources has; 0 while one is not known, unless those
// that are known have to do.
func (i *Instance) taskCount(sub *Subtopology, ignoreUnknown bool) (most int32) {
	for _, source := range sub.Sources {
		for _, topic := range i.topicsOf(source) {
			n, ok := i.cachedPartitionCount(topic)
			if !ok && !ignoreUnknown {
				return 0
			}
			most = max(most, n)
		}
	}
	return most
}

// upstreamTaskCount is the largest width of those that write an internal topic, 0 while one is not known.
func (i *Instance) upstreamTaskCount(topic string, ignoreUnknown bool) (most int32) {
	for n := range i.plan.Subs {
		if _, feeds := i.plan.Subs[n].RepartitionSinks[topic]; feeds {
			w := i.taskCount(&i.plan.Subs[n], ignoreUnknown)
			if w == 0 && !ignoreUnknown {
				return 0
			}
			most = max(most, w)
		}
	}
	return most
}

// ensureSourceTopic sees that a source's topic is there.
func (i *Instance) ensureSourceTopic(ctx context.Context, name string, source Source, partitions int32) error {
	if source.Internal && source.Partitions == 0 {
		// One that is there keeps the number that it has: keys are where they were, however many partitions its inputs have by now.
		n, err := i.fetchPartitionCount(ctx, name)
		if err != nil {
			return err
		}
		if n > 0 {
			i.setPartitionCount(name, n)
			return nil
		}
	}
	if source.Internal {
		// What was read is deleted by the application, and nothing else may be. (S-95)
		return i.createInternalTopic(ctx, cluster.Topic{Name: name, Partitions: partitions, Config: map[string]string{
			"cleanup.policy": "delete", "retention.ms": "-1", "segment.bytes": "52428800", "message.timestamp.type": "CreateTime"}})
	}
	_, err := i.countPartitions(ctx, name)
	return err
}

// createInternalTopic makes an internal topic where it is not there, and refuses one with another number of partitions: records would be in the wrong ones.
func (i *Instance) createInternalTopic(ctx context.Context, t cluster.Topic) error {
	t.Replicas = cmp.Or(i.config.Replicas, -1)
	counts, err := i.fetchPartitionCount(ctx, t.Name)
	for err == nil && counts == 0 { // brokers may hear of a new topic later than the one that made it
		if err = i.retry(ctx, func() error { return i.cluster.CreateTopics(ctx, []cluster.Topic{t}) }); err != nil {
			break
		}
		if counts, err = i.fetchPartitionCount(ctx, t.Name); err == nil && counts == 0 {
			err = backoff(ctx)
		}
	}
	if err != nil {
		return err
	}
	if counts != t.Partitions {
		return i.partitionMismatchError(t.Name, counts, t.Partitions)
	}
	i.setPartitionCount(t.Name, counts)
	return nil
}

func (i *Instance) setPartitionCount(topic string, n int32) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.mu.counts[topic] = n
}

// partitionMismatchError is said of an internal topic that does not fit what is read any more.
func (i *Instance) partitionMismatchError(topic string, has, want int32) error {
	return fmt.Errorf("topic %s has the wrong number of partitions, %d instead of %d: it was made when the topics that are read had another number of them; `moldau streams reset %s` has the application begin anew",
		topic, has, want, i.config.Application)
}

func (i *Instance) fetchPartitionCount(ctx context.Context, topic string) (n int32, err error) {
	err = i.retry(ctx, func() error {
		counts, err := i.cluster.Partitions(ctx, []string{topic})
		n = counts[topic]
		return err
	})
	return n, err
}

func (i *Instance) cachedPartitionCount(topic string) (int32, bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	n, ok := i.mu.counts[topic]
	return n, ok
}

// partitions is how many a topic has.
func (i *Instance) partitions(topic string) (int32, error) { return i.countPartitions(i.ctx, topic) }

func (i *Instance) countPartitions(ctx context.Context, topic string) (int32, error) {
	if n, ok := i.cachedPartitionCount(topic); ok {
		return n, nil
	}
	n, err := i.fetchPartitionCount(ctx, topic)
	if err != nil {
		return 0, err
	}
	if n == 0 {
		return 0, fmt.Errorf("topic %s does not exist: create it first", topic)
	}
	i.setPartitionCount(topic, n)
	return n, nil
}
