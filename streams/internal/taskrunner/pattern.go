package taskrunner

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/proto/streamstopic"
)

// A pattern source reads all matching topics, including those created later. Each topic has one
// reader in the application: the source that names it, or else the first matching pattern. Patterns
// exclude the application's own output and internal topics, which would form a loop (ST-20). A
// topic that appears later is ignored if its partition count does not fit the pattern's stores.

// matchPatterns returns the pattern that reads each of the topics. Topics without one are omitted.
func (i *Instance) matchPatterns(topics []string) map[string]*regexp.Regexp {
	matched := make(map[string]*regexp.Regexp)
	used := i.usedTopics()
	isExcluded := func(topic string) bool {
		return used[topic] || strings.HasPrefix(topic, "__") || streamstopic.IsInternal(i.config.Application, topic)
	}
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			if source.Pattern == nil {
				continue
			}
			for _, topic := range topics {
				if matched[topic] == nil && source.Pattern.MatchString(topic) && !isExcluded(topic) {
					matched[topic] = source.Pattern
				}
			}
		}
	}
	return matched
}

// patternOfUnreadTopic returns the pattern that matches a topic, or nil if there is none or if it
// already reads the topic.
func (i *Instance) patternOfUnreadTopic(topic string) *regexp.Regexp {
	i.mu.Lock()
	isRead := i.mu.matched[topic] != nil
	i.mu.Unlock()
	if isRead || !i.hasPatterns() {
		return nil
	}
	return i.matchPatterns([]string{topic})[topic]
}

// requiredPartitions returns the partition count that the stores behind a pattern demand of its topics,
// or 0 if any count will do.
func (i *Instance) requiredPartitions(p *regexp.Regexp) int32 {
	for _, sub := range i.plan.Subs {
		hasPattern := slices.ContainsFunc(sub.Sources, func(s Source) bool { return s.Pattern == p })
		if hasPattern && len(sub.Stores) > 0 {
			return cmp.Or(i.largestPartitionCount(&sub, true /* ignoreUnknown */), i.changelogPartitions(&sub))
		}
	}
	return 0
}

// changelogPartitions returns the partition count of the changelogs of sub, or 0 if it has none. It remains
// known after all input topics have been deleted.
func (i *Instance) changelogPartitions(sub *Subtopology) int32 {
	for _, spec := range sub.Stores {
		if spec.Changelog {
			n, _ := i.cachedPartitionCount(i.changelog(spec.Name))
			return n
		}
	}
	return 0
}

// resolvePatterns assigns the existing topics to pattern sources. Every pattern must match at least
// one.
func (i *Instance) resolvePatterns(ctx context.Context) error {
	if !i.hasPatterns() {
		return nil
	}
	var topics []string
	err := i.retry(ctx, func() (err error) {
		topics, err = i.cluster.Topics(ctx)
		return err
	})
	if err != nil {
		return err
	}
	for topic, p := range i.matchPatterns(topics) {
		if _, err := i.countPartitions(ctx, topic, missingTopicWait); err != nil {
			return err
		}
		i.setPattern(topic, p)
	}
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			if len(i.topicsOf(source)) == 0 {
				return fmt.Errorf("no topic matches %s, or all matching topics belong to other sources; "+
					"create one before "+
					"starting the application", source.Topic)
			}
			if err := i.checkPatternPartitions(&sub, source); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkPatternPartitions verifies that the topics of a source are co-partitioned if the
// sub-topology has stores.
func (i *Instance) checkPatternPartitions(sub *Subtopology, source Source) error {
	topics := i.topicsOf(source)
	want, _ := i.cachedPartitionCount(topics[0])
	for _, topic := range topics[1:] {
		if n, _ := i.cachedPartitionCount(topic); n != want && len(sub.Stores) > 0 {
			return fmt.Errorf("topics %s and %s of one source are not co-partitioned: they have %d and %d partitions; "+
				"send the stream through Repartition",
				topics[0], topic, want, n)
		}
	}
	return nil
}

func (i *Instance) hasPatterns() bool {
	return slices.ContainsFunc(i.plan.Subs, func(sub Subtopology) bool {
		return slices.ContainsFunc(sub.Sources, func(s Source) bool { return s.Pattern != nil })
	})
}

// setPattern records which pattern reads a topic. p is nil if the topic is ignored.
func (i *Instance) setPattern(topic string, p *regexp.Regexp) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.mu.matched[topic] = p
}

// ignoresMatchingTopic reports whether a topic is not read although it matches a pattern.
func (i *Instance) ignoresMatchingTopic(topic string) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	p, isKnown := i.mu.matched[topic]
	return isKnown && p == nil
}

// topicsOf returns the sorted names of the topics that a source reads.
func (i *Instance) topicsOf(s Source) (topics []string) {
	if s.Pattern == nil {
		return []string{i.topicName(s.Topic, s.Internal)}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	for topic, p := range i.mu.matched {
		if p == s.Pattern {
			topics = append(topics, topic)
		}
	}
	slices.Sort(topics)
	return topics
}

// dropDeletedTopics stops reading pattern topics that no longer exist, and reports whether there
// were any.
func (i *Instance) dropDeletedTopics(counts map[string]int32) (dropped bool) {
	i.mu.Lock()
	var gone []string
	for topic, p := range i.mu.matched {
		if p != nil && counts[topic] == 0 {
			gone = append(gone, topic)
			delete(i.mu.matched, topic)
			delete(i.mu.counts, topic)
		}
	}
	i.mu.Unlock()
	for _, topic := range gone {
		i.log("stopped reading a deleted topic", nil, "topic", topic)
	}
	if len(gone) > 0 {
		i.outputGrowths.Add(1) // tells the workers to drop the topic entries
		i.tasks = i.allTasks()
	}
	return len(gone) > 0
}
