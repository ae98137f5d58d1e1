package taskrunner

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// SortStoreSuffix follows the name of an input topic in that of the store which sorts it.
const SortStoreSuffix = "-sorted"

// isSortStore reports whether the named store sorts a source.
func (s *Subtopology) isSortStore(name string) bool {
	return slices.ContainsFunc(s.Sources, func(source Source) bool {
		return source.Flow.Sort != nil && source.Flow.Sort.Store == name
	})
}

func isSortChangelog(topic string) bool {
	return strings.HasSuffix(topic, SortStoreSuffix+changelogSuffix)
}

// checkRemovedSortsAreEmpty returns an error if the plan would abandon buffered records.
func (i *Instance) checkRemovedSortsAreEmpty(offsets []committedOffset) error {
	for _, o := range offsets {
		buffered := o.entries[bufferedRecordsEntry]
		readsTopic := func(sub Subtopology) bool { return i.reads(&sub, o.Topic) }
		isRead := slices.ContainsFunc(i.plan.Subs, readsTopic)
		isSorted := i.plan.SortsInputs && isRead
		if buffered > 0 && !isSorted {
			return fmt.Errorf("the topology no longer sorts %v, of which SortInputs still holds %d records: let the "+
				"previous version process them with AdvanceWhenIdle while the producers pause, or with RunToEnd, "+
				"which also closes all windows; to drop them, delete topic %s and run %s",
				o.TopicPartition, buffered, i.changelog(o.Topic+SortStoreSuffix),
				i.commandsToForgetSort(o.Topic, isRead))
		}
	}
	return nil
}

// commandsToForgetSort returns the commands that erase the number of a topic's buffered records. A topic
// that is still read must keep offsets, or all its records would be processed again.
func (i *Instance) commandsToForgetSort(topic string, isRead bool) string {
	application := i.config.Application
	if !isRead {
		return fmt.Sprintf("`moldau group delete %s --topic %s`", application, topic)
	}
	return fmt.Sprintf("`moldau group seek %s --file` with the lines of `moldau group offsets %[1]s` for %s, "+
		"and then `moldau streams accept %[1]s`", application, topic)
}

// checkRemovedSortsAreCounted returns an error if the plan no longer sorts a topic, and a tool has erased
// the number of its buffered records.
func (i *Instance) checkRemovedSortsAreCounted(ctx context.Context, offsets []committedOffset) error {
	var changelogs []string
	for _, o := range offsets {
		if _, isFromTask := o.entries[offsetmeta.MarkerEntry]; !isFromTask {
			changelogs = append(changelogs, i.changelog(o.Topic+SortStoreSuffix))
		}
	}
	if len(changelogs) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, optionalRequestTimeout)
	defer cancel()
	unused, err := i.unusedTopics(ctx)
	if err != nil {
		i.log("failed to check for unused internal topics", err)
	}
	for _, topic := range unused {
		if slices.Contains(changelogs, topic) {
			return fmt.Errorf("a tool has set the offsets, so it is unknown whether SortInputs has left records "+
				"in %s, which the topology no longer uses: let the previous version process them, or delete "+
				"that topic to drop them", topic)
		}
	}
	return nil
}
