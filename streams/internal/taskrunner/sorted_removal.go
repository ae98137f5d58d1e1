package taskrunner

import (
	"fmt"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/kit/humanize"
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
				"previous version process them with AdvanceWhenIdle while the producers pause; to drop them, run "+
				"%s and %s",
				o.TopicPartition, buffered, i.commandToDelete(i.changelog(o.Topic+SortStoreSuffix)),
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
		return fmt.Sprintf("`moldau group delete %s --topic %s`", humanize.ShellWord(application),
			humanize.ShellWord(topic))
	}
	return fmt.Sprintf("`moldau group seek %s --file` with the lines of `moldau group offsets %[1]s` for %s, "+
		"and then `moldau streams accept %[1]s`", humanize.ShellWord(application), topic)
}
