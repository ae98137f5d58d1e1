package taskrunner

import (
	"context"
	"fmt"
	"slices"

	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// The checkpoints of a store are committed with the offsets of its task's inputs, and brokers delete
// offsets together with their topic. A store behind a deleted repartition topic thus looks like a new one,
// although the tasks upstream continue where they were. Only their offsets show that it has existed.

// checkRepartitionTopicsExist returns an error if a repartition topic that feeds state has been deleted. It
// must precede the creation of internal topics, which would stand in the way of an undelete.
func (i *Instance) checkRepartitionTopicsExist(ctx context.Context, offsets []cluster.Offset) error {
	if !i.continuesEarlierRun(offsets) {
		return nil
	}
	var topics []string
	for n, feeds := range i.plan.feedsState() {
		for _, source := range i.plan.Subs[n].Sources {
			if feeds && source.Internal {
				topics = append(topics, i.topicsOf(source)...)
			}
		}
	}
	if len(topics) == 0 {
		return nil
	}
	counts, err := i.awaitTopics(ctx, topics, missingTopicWait)
	if err != nil {
		return err
	}
	deleted := slices.DeleteFunc(topics, func(topic string) bool { return counts[topic] > 0 })
	if len(deleted) == 0 {
		return nil
	}
	return public(fmt.Errorf("the state does not match the input position: repartition topic %s was deleted, and "+
		"with it the offsets that say which input the stores contain. Restore it and any deleted changelogs, which "+
		"`moldau topic list --deleted` shows, with `moldau topic undelete %s`. If that is no longer possible, process "+
		"the input again with `moldau streams reset %s`", deleted[0], humanize.ShellWords(deleted),
		humanize.ShellWord(i.config.Application)))
}

// continuesEarlierRun reports whether a topology with the same sources has processed input that feeds state.
// That run has created all repartition topics. A reset and `moldau streams accept` both end such a run.
func (i *Instance) continuesEarlierRun(offsets []cluster.Offset) bool {
	decoded := decodeOffsets(offsets)
	if i.plan.topologyVersionAfter(decoded, 0 /* partitions */).Number != newestTopologyVersion(decoded).Number {
		return false
	}
	inputs := i.topicsFeedingState()
	hasProcessed := false
	for _, o := range offsets {
		if _, isInput := inputs[o.Topic]; !isInput || o.Offset < 0 {
			continue
		}
		found, isOwn := checkpointEntries(o)
		if !isOwn { // a reset, perhaps of only some inputs
			return false
		}
		hasProcessed = hasProcessed || found[offsetEntry] > 0
	}
	return hasProcessed
}
