package run

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A source may read all topics that a pattern matches, also those that are made later. A topic has one reader in the application: a source that names
// it, or else the first whose pattern matches. What the application writes is not read by patterns, or it would go round for ever. (S-20)

// matchPatterns are those of some topics that are read by a pattern, each with that.
func (i *Instance) matchPatterns(topics []string) map[string]*regexp.Regexp {
	matched, used := make(map[string]*regexp.Regexp), i.usedTopics()
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			for _, topic := range topics {
				if source.Pattern != nil && matched[topic] == nil && source.Pattern.MatchString(topic) &&
					!used[topic] && !strings.HasPrefix(topic, "__") && !isInternalTopicOf(i.config.Application, topic) {
					matched[topic] = source.Pattern
				}
			}
		}
	}
	return matched
}

// resolvePatterns finds the topics that there are for the patterns, and remembers which is whose.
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
		if _, err := i.countPartitions(ctx, topic); err != nil {
			return err
		}
		i.setPattern(topic, p)
	}
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			if len(i.topicsOf(source)) == 0 {
				return fmt.Errorf("no topic matches %s, or all that do have another source: create the first before the application starts", source.Topic)
			}
			if err := i.checkPatternPartitions(&sub, source); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkPatternPartitions checks that topics have the same number of partitions whose records come to the same stores by their keys.
func (i *Instance) checkPatternPartitions(sub *Subtopology, source Source) error {
	topics := i.topicsOf(source)
	want, _ := i.cachedPartitionCount(topics[0])
	for _, topic := range topics[1:] {
		if n, _ := i.cachedPartitionCount(topic); n != want && len(sub.Stores) > 0 {
			return fmt.Errorf("topics %s and %s are read by one source, and have %d and %d partitions: a key would be in different tasks; send the stream through Repartition",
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

// setPattern gives a topic to a pattern, or to none.
func (i *Instance) setPattern(topic string, p *regexp.Regexp) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.mu.matched[topic] = p
}

// topicsOf are the topics that a source reads: one, or all that its pattern matches.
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

// dropDeletedTopics lets go of topics that were read by a pattern and are not there any more, and reports whether there were any.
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
		i.log(fmt.Sprintf("topic %s is not there any more, and is not read", topic), nil)
	}
	if len(gone) > 0 {
		i.tasks = i.allTasks()
	}
	return len(gone) > 0
}
