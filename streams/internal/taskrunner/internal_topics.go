package taskrunner

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// TopicName prefixes the names of internal topics with the application ID (ST-94).
func TopicName(application, name string, internal bool) string {
	if internal {
		return application + "-" + name
	}
	return name
}

// ChangelogName returns the name of a store's changelog topic.
func ChangelogName(application, store string) string {
	return TopicName(application, store+changelogSuffix, true /* internal */)
}

func (i *Instance) topicName(name string, internal bool) string {
	return TopicName(i.config.Application, name, internal)
}

func (i *Instance) changelog(store string) string { return ChangelogName(i.config.Application, store) }

// prepareTopics validates the external topics, creates the internal ones and computes the list of
// tasks.
func (i *Instance) prepareTopics(ctx context.Context) error {
	if err := i.checkExternalTopics(ctx); err != nil {
		return err
	}
	if err := i.resolvePatterns(ctx); err != nil {
		return err
	}
	offsets, err := i.fetchAllOffsets(ctx)
	if err != nil {
		return err
	}
	// A changed topology must not move keys away from their state, or drop a repartition topic that
	// has unprocessed records.
	if err := i.checkRepartitionChanges(ctx, offsets); err != nil {
		return err
	}
	if err := i.checkRepartitionTopicsExist(ctx, offsets); err != nil {
		return err
	}
	if err := i.checkFieldNames(ctx, decodeOffsets(offsets)); err != nil {
		return err
	}
	if err := i.ensureSourceTopics(ctx); err != nil {
		return err
	}
	i.noteBacklog(ctx, offsets)
	if err := i.checkCopartitioning(); err != nil {
		return err
	}
	// Tasks commit the event times of their operators in the offset metadata, whose size brokers
	// limit. The room that is left for them depends on the number of upstream tasks.
	if err := i.checkOffsetMetadataFits(); err != nil {
		return err
	}
	i.tasks = i.allTasks()
	// This names a topic that has grown, where the check of the changelogs would only notice the effect.
	if err := i.checkStorePartitioning(ctx); err != nil {
		return err
	}
	if err := i.createChangelogs(ctx); err != nil {
		return err
	}
	if err := i.updateTopicConfigs(ctx); err != nil {
		return err
	}
	i.areTopicsReady.Store(true)
	i.logUnusedTopics(ctx)
	i.outputRetentions = i.fetchOutputRetentions(ctx)
	return nil
}

// ensureSourceTopics resolves the partition count of every source topic and creates the repartition
// topics. Their counts derive from upstream topics, so it iterates until all are known (ST-92).
func (i *Instance) ensureSourceTopics(ctx context.Context) error {
	// stuck is set after a pass that has found no new count, which means that the topics form a
	// cycle. The next pass then decides from the counts that are known so far.
	stuck := false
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
					want = i.repartitionCount(source.Topic, stuck)
					if want == 0 {
						unknown = true
						missing = name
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
			return fmt.Errorf("partition count of topic %s depends on itself; set it with streams.Partitions", missing)
		}
		stuck = !progress
	}
	return nil
}

// createChangelogs creates the missing changelog topics, with one partition per task (ST-93).
func (i *Instance) createChangelogs(ctx context.Context) error {
	for _, sub := range i.plan.Subs {
		tasks := i.taskCount(&sub)
		for _, s := range sub.Stores {
			if !s.Changelog {
				continue
			}
			err := i.createInternalTopic(ctx, cluster.Topic{Name: i.changelog(s.Name), Partitions: tasks})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// checkExternalTopics verifies that the application's input and output topics exist. The error
// lists all missing ones.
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
	counts, err := i.awaitTopics(ctx, names, missingTopicWait)
	if err != nil {
		return err
	}
	missing := slices.DeleteFunc(names, func(name string) bool { return counts[name] > 0 })
	if len(missing) == 0 {
		return nil
	}
	return fmt.Errorf("missing input or output topics; create them first, for example with `moldau topic create %s "+
		"-p 4`, unless `moldau topic list --deleted` shows that they can be undeleted",
		humanize.ShellWords(missing))
}

// missingTopicWait is how long a topic may be missing at startup. It may have just been created
// through another broker than the one that responds.
const missingTopicWait = 2 * time.Second

// awaitTopics returns the partition counts of the topics once they all exist, or when wait has passed.
func (i *Instance) awaitTopics(
	ctx context.Context, names []string, wait time.Duration,
) (counts map[string]int32, err error) {
	for waited := time.Duration(0); ; waited += retryDelay {
		err = i.retry(ctx, func() (err error) {
			counts, err = i.cluster.Partitions(ctx, names)
			return err
		})
		isMissing := func(name string) bool { return counts[name] == 0 }
		if err != nil {
			return counts, err
		}
		if waited >= wait || !slices.ContainsFunc(names, isMissing) {
			return counts, nil
		}
		if err := backoff(ctx); err != nil {
			return nil, err
		}
	}
}

// taskCount returns the number of tasks of a sub-topology, or 0 while the partition count of one
// of its sources is unknown.
func (i *Instance) taskCount(sub *Subtopology) int32 {
	return i.largestPartitionCount(sub, false /* ignoreUnknown */)
}

// largestPartitionCount returns the largest partition count among a sub-topology's sources. It
// returns 0 if a count is unknown, unless ignoreUnknown is set.
func (i *Instance) largestPartitionCount(sub *Subtopology, ignoreUnknown bool) (most int32) {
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

// upstreamTaskCount returns the highest largestPartitionCount among the writers of a repartition
// topic, with the same handling of unknown counts.
func (i *Instance) upstreamTaskCount(topic string, ignoreUnknown bool) (most int32) {
	for n := range i.plan.Subs {
		if _, feeds := i.plan.Subs[n].RepartitionSinks[topic]; feeds {
			tasks := i.largestPartitionCount(&i.plan.Subs[n], ignoreUnknown)
			if tasks == 0 && !ignoreUnknown {
				return 0
			}
			most = max(most, tasks)
		}
	}
	return most
}

// ensureSourceTopic records the partition count of a source topic, and first creates it if it is
// internal.
func (i *Instance) ensureSourceTopic(ctx context.Context, name string, source Source, partitions int32) error {
	if source.Internal && source.Partitions == 0 {
		// An existing topic keeps its count even if the upstream topics have grown, so that keys
		// stay in their partitions.
		n, err := i.fetchPartitionCount(ctx, name)
		if err != nil {
			return err
		}
		if n > 0 {
			i.setPartitionCount(name, n)
			return nil
		}
		if source.HasTableChanges {
			if err := i.warnIfTableHasRows(ctx, name, source.Flow.Feeders); err != nil {
				return err
			}
		}
	}
	if source.Internal {
		return i.createInternalTopic(ctx, cluster.Topic{Name: name, Partitions: partitions})
	}
	_, err := i.countPartitions(ctx, name, missingTopicWait)
	return err
}

// warnIfTableHasRows is called before the topic of a GroupTable, a TopN or a foreign-key join is created. If the
// application has processed records of its feeders, that operator lacks the rows that its table already has.
func (i *Instance) warnIfTableHasRows(ctx context.Context, topic string, feeders []*Flow) error {
	var inputs []string
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			if slices.Contains(feeders, source.Flow) {
				inputs = append(inputs, i.topicsOf(source)...)
			}
		}
	}
	offsets, err := i.fetchAllOffsets(ctx)
	wasProcessed := func(o cluster.Offset) bool {
		_, isOwn := checkpointEntries(o) // a reset sets offsets too
		return isOwn && o.Offset > 0 && slices.Contains(inputs, o.Topic)
	}
	if slices.ContainsFunc(offsets, wasProcessed) {
		i.log("new operator on a table lacks the input that was processed before",
			missedInputHint(true /* needsTableRows */), "topic", topic)
	}
	return err
}

// internalSegmentBytes is only 50 MiB. DeleteRecords frees whole segments, and the active segment of a
// changelog is not compacted, so that even the restore of a small store reads all of it.
const internalSegmentBytes = "52428800"

// createInternalTopic creates t with the application's configs if it is missing. It rejects an
// existing topic with a different partition count, which would send keys to the wrong tasks.
func (i *Instance) createInternalTopic(ctx context.Context, t cluster.Topic) error {
	t.Replicas = cmp.Or(i.config.Replicas, -1) // -1 asks for the default
	t.Config = map[string]string{"segment.bytes": internalSegmentBytes}
	maps.Copy(t.Config, i.wantedConfigs()[t.Name])
	count, err := i.createIfMissing(ctx, t)
	if err != nil {
		return err
	}
	if count != t.Partitions {
		return i.partitionMismatchError(t.Name, count, t.Partitions)
	}
	i.setPartitionCount(t.Name, count)
	return nil
}

// createIfMissing returns the partition count of t once it exists.
func (i *Instance) createIfMissing(ctx context.Context, t cluster.Topic) (int32, error) {
	count, err := i.fetchPartitionCount(ctx, t.Name)
	for err == nil && count == 0 { // metadata for a new topic can reach the brokers late
		if err = i.retry(ctx, func() error { return i.cluster.CreateTopics(ctx, []cluster.Topic{t}) }); err != nil {
			break
		}
		count, err = i.fetchPartitionCount(ctx, t.Name)
		if err == nil && count == 0 {
			err = backoff(ctx)
		}
	}
	return count, err
}

func (i *Instance) setPartitionCount(topic string, n int32) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.mu.counts[topic] = n
}

// partitionMismatchError reports an internal topic whose partition count no longer matches the
// inputs.
func (i *Instance) partitionMismatchError(topic string, has, want int32) error {
	return fmt.Errorf("topic %s has the wrong number of partitions, %d instead of %d: it was created when the "+
		"input topics had a different count; %s", topic, has, want, i.addedPartitionsRemedy())
}

func (i *Instance) fetchPartitionCount(ctx context.Context, topic string) (int32, error) {
	counts, err := i.awaitTopics(ctx, []string{topic}, 0 /* wait */)
	return counts[topic], err
}

func (i *Instance) cachedPartitionCount(topic string) (int32, bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	n, ok := i.mu.counts[topic]
	return n, ok
}

// partitions returns the partition count of a topic that a record is sent to. It does not wait for a
// missing topic, because any number of records may name one.
func (i *Instance) partitions(topic string) (int32, error) {
	return i.countPartitions(i.ctx, topic, 0 /* wait */)
}

// countPartitions returns the partition count of a topic. It fails if the topic is missing after wait.
func (i *Instance) countPartitions(ctx context.Context, topic string, wait time.Duration) (int32, error) {
	if n, ok := i.cachedPartitionCount(topic); ok {
		return n, nil
	}
	counts, err := i.awaitTopics(ctx, []string{topic}, wait)
	if err != nil {
		return 0, err
	}
	n := counts[topic]
	if n == 0 {
		return 0, fmt.Errorf("topic %s does not exist: create it first", topic)
	}
	i.setPartitionCount(topic, n)
	return n, nil
}
