package run

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// The ends of the names of topics that an application makes.
const (
	changelogSuffix   = "-changelog"
	repartitionSuffix = "-repartition"
)

// logUnusedTopics tells a person of topics that the application has made and the topology does not use any more. A store
// with another name begins empty. Nothing depends on the answer, so brokers are asked once.
func (i *Instance) logUnusedTopics(ctx context.Context) {
	topics, err := i.unusedTopics(ctx)
	if err != nil {
		i.log("topics of the application that are not used any more are not looked for", err)
		return
	}
	for _, topic := range topics {
		hint := errors.New("if the topology has changed, nobody processes what was left in it; else it can be deleted")
		if store, ok := strings.CutSuffix(strings.TrimPrefix(topic, i.topicName("", true)), changelogSuffix); ok {
			hint = fmt.Errorf("if the topology has changed, streams.Store(%q) has an operator go on with the content; else it can be deleted", store)
		}
		i.log(fmt.Sprintf("topic %s is not used any more", topic), hint)
	}
}

// unusedTopics are the topics with the application's name that the plan does not have. Those of another application whose name begins with this one's
// and a dash are not among them.
func (i *Instance) unusedTopics(ctx context.Context) ([]string, error) {
	topics, err := i.cluster.Topics(ctx)
	if err != nil {
		return nil, err
	}
	used := i.usedTopics()
	topics = slices.DeleteFunc(topics, func(t string) bool { return used[t] || !isInternalTopicOf(i.config.Application, t) })
	if len(topics) == 0 {
		return nil, nil
	}
	groups, err := i.cluster.Groups(ctx)
	if err != nil {
		return nil, err
	}
	topics = slices.DeleteFunc(topics, func(t string) bool {
		return slices.ContainsFunc(groups, func(g string) bool { return strings.HasPrefix(g, i.topicName("", true)) && isInternalTopicOf(g, t) })
	})
	slices.Sort(topics)
	return topics, nil
}

// isInternalTopicOf reports whether a topic is named like those that an application makes.
func isInternalTopicOf(application, topic string) bool {
	return strings.HasPrefix(topic, application+"-") && (strings.HasSuffix(topic, changelogSuffix) || strings.HasSuffix(topic, repartitionSuffix))
}

// usedTopics are the topics that the plan has.
func (i *Instance) usedTopics() map[string]bool {
	used := make(map[string]bool)
	for _, sub := range i.plan.Subs {
		for _, source := range sub.Sources {
			if source.Pattern == nil {
				used[i.topicName(source.Topic, source.Internal)] = true
			}
		}
		for _, s := range sub.Stores {
			used[i.changelog(s.Name)] = s.Changelog
		}
		for _, topic := range sub.Sinks {
			used[topic] = true
		}
	}
	for _, global := range i.plan.Globals {
		used[global.Topic] = true
	}
	return used
}
