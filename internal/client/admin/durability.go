package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// isUnsynced reports whether a topic with these configs acknowledges records before they are on disk.
func isUnsynced(topic string, configs []ConfigEntry) bool {
	return slices.ContainsFunc(configs, func(c ConfigEntry) bool {
		// An internal topic without a value of its own is synced while any other topic is.
		counts := !ident.IsInternalTopic(topic) || c.Source == sourceNames[kmsg.ConfigSourceDynamicTopicConfig]
		return counts && c.Key == config.FlushMessagesKey && c.Value != nil && optsOut(*c.Value)
	})
}

func optsOut(flushMessages string) bool { return flushMessages != "" && flushMessages != "1" }

// durabilityNotes says which topics can lose acknowledged records in a power loss. Configs that were copied
// from Apache Kafka may cause that unnoticed.
func (s *survey) durabilityNotes(ctx context.Context) []string {
	const risk = "acknowledged records are not synced, so a power loss can take the last ten seconds of them"
	isUnsyncedRelease := func(b surveyedBroker) bool {
		return b.versions != nil && supportedMoldauVersion(b.versions) == wire.MoldauVersionFirst
	}
	switch {
	case supportedMoldauVersion(s.newestVersions()) == 0: // Apache Kafka
		return nil
	case slices.ContainsFunc(s.brokers, isUnsyncedRelease): // it describes each topic as one that opts out
		return []string{"until all brokers are upgraded, " + risk + " from topics without flush.messages=1"}
	}
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	var notes []string
	if brokers := s.unsyncedBrokers(ctx); len(brokers) > 0 {
		notes = append(notes, fmt.Sprintf("on %s, %s; to sync them, remove %s from the properties files or with "+
			"'moldau config set broker --delete-config %[3]s'",
			countAndName("broker", brokers), risk, config.BrokerFlushMessagesKey))
	}
	if topics := s.unsyncedTopics(ctx); len(topics) > 0 {
		notes = append(notes, fmt.Sprintf("in %s, %s; to sync a topic that has a value of its own, run "+
			"'moldau topic alter TOPIC --delete-config %s'",
			countAndName("topic", topics), risk, config.FlushMessagesKey))
	}
	return notes
}

// unsyncedBrokers asks each broker, because a properties file can make one of them opt out.
func (s *survey) unsyncedBrokers(ctx context.Context) (ids []string) {
	configs, _ := s.client.Kadm.DescribeBrokerConfigs(ctx, s.responding()...) // it omits those that it cannot read
	for _, broker := range configs {
		if slices.ContainsFunc(broker.Configs, func(c kadm.Config) bool {
			return c.Key == config.BrokerFlushMessagesKey && optsOut(c.MaybeValue())
		}) {
			ids = append(ids, broker.Name)
		}
	}
	return ids
}

func (s *survey) unsyncedTopics(ctx context.Context) []string {
	topics := slices.DeleteFunc(s.meta.Topics.Names(), ident.IsInternalTopic)
	configs, _ := s.client.TopicConfigs(ctx, topics, config.FlushMessagesKey) // it omits those that it cannot read
	isSynced := func(topic string) bool { return !optsOut(configs[topic][config.FlushMessagesKey]) }
	return slices.DeleteFunc(topics, isSynced)
}

// countAndName returns a text such as "2 topics (a, b)".
func countAndName(noun string, names []string) string {
	slices.Sort(names)
	count := humanize.Plural(int64(len(names)), noun)
	const namesMax = 5
	if len(names) > namesMax {
		names = append(names[:namesMax], "…")
	}
	return fmt.Sprintf("%s (%s)", count, strings.Join(names, ", "))
}
