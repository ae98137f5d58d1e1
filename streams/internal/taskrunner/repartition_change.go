package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/internal/proto/streamstopic"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// Most repartition topics are implicit. A small change of the topology, such as from Map to
// MapValues, can add or remove one although the operator that it leads to remains. The keys of that
// operator may then go to other tasks than those with their state, and the records in a removed
// topic are never processed.

// checkRepartitionChanges returns an error if the plan has such a change, or one of a store's keys.
// The patterns must have been resolved.
func (i *Instance) checkRepartitionChanges(ctx context.Context, offsets []cluster.Offset) error {
	if err := i.checkRenamedStores(ctx, offsets); err != nil {
		return err
	}
	// The stores come first, because deleting a removed topic also deletes their checkpoints.
	for n := range i.plan.Subs {
		for _, spec := range i.plan.Subs[n].Stores {
			if err := i.checkStoreKeepsKeys(ctx, &i.plan.Subs[n], spec, offsets); err != nil {
				return err
			}
			if err := i.checkStoreKeepsInput(ctx, &i.plan.Subs[n], spec, offsets); err != nil {
				return err
			}
		}
	}
	if err := i.checkRemovedSortsAreEmpty(decodeOffsets(offsets)); err != nil {
		return err
	}
	return i.checkRemovedTopicsAreDrained(ctx, decodeOffsets(offsets))
}

// checkStoreKeepsInput returns an error if a store with state has gained or lost a repartition
// topic. A task commits the checkpoints of its stores with all its inputs, so the offsets say from
// which topics a store can have been filled.
func (i *Instance) checkStoreKeepsInput(
	ctx context.Context, sub *Subtopology, spec StoreSpec, offsets []cluster.Offset,
) error {
	if !spec.Changelog || spec.Auxiliary { // such a store is emptied if it has missed updates
		return nil
	}
	before := make(map[string]bool)
	lostRepartitionTopic := false
	for _, o := range offsets {
		if offsetmeta.HasUnacceptedStore(o.Metadata, spec.Name) {
			before[o.Topic] = true
			isInternal := streamstopic.IsInternal(i.config.Application, o.Topic)
			lostRepartitionTopic = lostRepartitionTopic || (isInternal && !i.reads(sub, o.Topic))
		}
	}
	var inputs []string
	hasRepartitionTopic := false
	for _, source := range sub.Sources {
		if slices.Contains(sub.StoreInputs[spec.Name], source.Flow) {
			inputs = append(inputs, i.topicsOf(source)...)
			hasRepartitionTopic = hasRepartitionTopic || source.Internal
		}
	}
	keepsInput := slices.ContainsFunc(inputs, func(topic string) bool { return before[topic] })
	if len(before) == 0 || len(inputs) == 0 || keepsInput {
		return nil
	}
	if !lostRepartitionTopic && !hasRepartitionTopic {
		return nil // one input topic has replaced another
	}
	if hasRecords, err := i.hasChangelogRecords(ctx, spec.Name); err != nil || !hasRecords {
		return err
	}
	return public(fmt.Errorf("the keys of store %s may move away from their state: the topology has gained or lost "+
		"a repartition topic, so its records would now come from %s. If the keys and the partition count are "+
		"unchanged, and all producers hash with murmur2 (librdkafka's default does not), stop all instances and run "+
		"`moldau streams accept %s`. Otherwise %s",
		spec.Name, strings.Join(inputs, ", "), humanize.ShellWord(i.config.Application),
		spec.ChangeRemedy(i.changelog(spec.Name))))
}

func (i *Instance) hasChangelogRecords(ctx context.Context, store string) (bool, error) {
	bounds, err := i.boundsOfTopics(ctx, []string{i.changelog(store)})
	return slices.ContainsFunc(bounds, func(b cluster.Bounds) bool { return b.HighWatermark > b.LogStart }), err
}

// checkRemovedTopicsAreDrained returns an error if the plan no longer has a repartition topic whose
// records have not all been processed.
func (i *Instance) checkRemovedTopicsAreDrained(ctx context.Context, offsets []committedOffset) error {
	bounds, err := i.awaitStableBounds(ctx, i.removedTopics(ctx, offsets))
	if err != nil || len(bounds) == 0 {
		return err
	}
	// The last transaction of a reader may have ended since, or may still have pending offsets.
	var stable []cluster.Offset
	err = i.retry(ctx, func() (err error) {
		stable, err = i.cluster.Offsets(ctx, i.config.Application, cluster.PartitionsOf(bounds))
		return err
	})
	if err != nil {
		return err
	}
	committed := make(map[moldau.TopicPartition]moldau.Offset)
	for _, o := range stable {
		committed[o.TopicPartition] = o.Offset
	}
	for _, b := range bounds {
		hasRecords, err := i.hasRecordsFrom(ctx, b, committed[b.TopicPartition])
		if err != nil {
			return err
		}
		if !hasRecords {
			continue
		}
		if !hasTaskOffset(decodeOffsets(stable), b.Topic) {
			return fmt.Errorf("the topology does not read the internal topic %s, which has records but no offsets "+
				"that a task has committed: once the previous version has processed all input, delete the topic",
				b.Topic)
		}
		return fmt.Errorf("the topology no longer reads the internal topic %s, which has unprocessed records: "+
			"to keep them, run the previous version with App.CatchUp or with paused producers; to drop them, "+
			"delete the topic with %s", b.Topic, i.commandToDelete(b.Topic))
	}
	return nil
}

// commandToDelete returns the command that deletes an internal topic of the version that has run last.
func (i *Instance) commandToDelete(topic string) string {
	return fmt.Sprintf("`moldau topic delete %s --allow-breaking %s`", humanize.ShellWord(topic),
		humanize.ShellWord(i.config.Application))
}

// removedTopics returns the repartition topics that the plan removes from the topology that has run
// last. It omits those that an earlier change has left behind, so that they do
// not stop an application that has been running without them.
func (i *Instance) removedTopics(ctx context.Context, offsets []committedOffset) []string {
	newest := newestTopologyVersion(offsets)
	isChanged := i.plan.topologyVersionAfter(offsets, 0 /* partitions */).Number != newest.Number
	used := i.usedTopics()
	removed := make(map[string]bool)
	for _, o := range offsets {
		version := topologyVersionOf(o.entries)
		isOutdated := !isChanged || version.IsOutdated(newest)
		isOwn := o.entries[offsetmeta.RepartitionEntry] == moldau.Timestamp(offsetmeta.HashTopicName(o.Topic))
		mustBeDrained := isOwn && !isOutdated
		if mustBeDrained && !used[o.Topic] {
			removed[o.Topic] = true
		}
	}
	// The offsets do not reveal a topic whose readers have never committed, or whose offsets a tool
	// has replaced.
	_, haveAllTasksCommitted := offsetsOfNewestTopology(offsets)
	if isChanged && newest.Number > 0 && !haveAllTasksCommitted {
		ctx, cancel := context.WithTimeout(ctx, optionalRequestTimeout)
		defer cancel()
		unused, err := i.unusedTopics(ctx)
		if err != nil {
			i.log("failed to check for unused internal topics", err)
		}
		for _, topic := range unused {
			isOwn := streamstopic.FitsOnly(i.config.Application, topic)
			if isOwn && !hasTaskOffset(offsets, topic) && !strings.HasSuffix(topic, changelogSuffix) {
				removed[topic] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(removed))
}

// hasTaskOffset reports whether an offset of the topic has the metadata that a task commits.
func hasTaskOffset(offsets []committedOffset, topic string) bool {
	return slices.ContainsFunc(offsets, func(o committedOffset) bool { return o.Topic == topic && len(o.entries) > 0 })
}

// awaitStableBounds is like boundsOfTopics, but waits until no partition has an open transaction.
// Such a transaction may still commit, and hides the records that follow it.
func (i *Instance) awaitStableBounds(ctx context.Context, topics []string) ([]cluster.Bounds, error) {
	isLogged := false
	for {
		bounds, err := i.boundsOfTopics(ctx, topics)
		if err != nil {
			return nil, err
		}
		at := slices.IndexFunc(bounds, func(b cluster.Bounds) bool { return b.LastStable < b.HighWatermark })
		if at < 0 {
			return bounds, nil
		}
		if !isLogged {
			isLogged = true
			hint := errors.New("stop all instances of the previous version; " +
				"the brokers abort the transaction of a crashed one when it times out")
			i.log("waiting for a transaction in an internal topic that the topology no longer reads", hint,
				"partition", bounds[at].TopicPartition)
		}
		if err := backoff(ctx); err != nil {
			return nil, err
		}
	}
}

// boundsOfTopics returns the bounds of all partitions of those topics that exist.
func (i *Instance) boundsOfTopics(ctx context.Context, topics []string) ([]cluster.Bounds, error) {
	if len(topics) == 0 {
		return nil, nil
	}
	var bounds []cluster.Bounds
	err := i.retry(ctx, func() error {
		counts, err := i.cluster.Partitions(ctx, topics)
		if err != nil {
			return err
		}
		var partitions []moldau.TopicPartition
		for _, topic := range topics {
			for n := range counts[topic] {
				partitions = append(partitions, moldau.TopicPartition{Topic: topic, Partition: n})
			}
		}
		bounds, err = i.cluster.Bounds(ctx, partitions)
		return err
	})
	return bounds, err
}

// hasRecordsFrom reports whether a partition has committed records at or after an offset.
// Transaction markers and aborted records do not count.
func (i *Instance) hasRecordsFrom(ctx context.Context, b cluster.Bounds, from moldau.Offset) (bool, error) {
	at := cluster.At(b.TopicPartition, max(from, b.LogStart))
	for at.Offset < b.LastStable {
		batches, next, err := i.fetchBatches(ctx, at)
		if err != nil {
			return false, err
		}
		if len(batches) > 0 {
			return true, nil
		}
		at = next
	}
	return false, nil
}
