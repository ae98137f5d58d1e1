package admin

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/kit/units"
)

// lossRules holds the topic configs that decide which records are kept. Each rule reports whether a
// change keeps fewer. If the old value is empty, a rule assumes the one that keeps the most.
var lossRules = map[string]func(old, next string) bool{
	"cleanup.policy":                 addsPolicy,
	"retention.ms":                   lowersLimit,
	"retention.bytes":                lowersLimit,
	"delete.retention.ms":            lowersLimit,
	"min.compaction.lag.ms":          lowersLimit,
	"remote.storage.enable":          func(old, next string) bool { return old != "false" && next == "false" },
	"unclean.leader.election.enable": func(old, next string) bool { return old != "true" && next == "true" },
}

func addsPolicy(old, next string) bool {
	return slices.ContainsFunc([]string{"delete", "compact"}, func(policy string) bool {
		return strings.Contains(next, policy) && !strings.Contains(old, policy)
	})
}

func lowersLimit(old, next string) bool { return parseLimit(next) < parseLimit(old) }

// parseLimit treats a negative or malformed limit as unlimited.
func parseLimit(value string) int64 {
	limit, err := strconv.ParseInt(value, 10, 64)
	if err != nil || limit < 0 {
		return math.MaxInt64
	}
	return limit
}

// LosesData reports whether a new value of a topic config can delete records that the old one keeps.
// old is as DescribeConfigs shows it, or empty if unknown. value is nil if the config is deleted. That
// counts as a loss, because the value that the topic then inherits may differ between brokers.
func LosesData(key, old string, value *string) bool {
	rule := lossRules[key]
	if rule == nil {
		return false
	}
	return value == nil || rule(old, strings.ToLower(strings.TrimSpace(*value))) // brokers take " TRUE" too
}

// DescribeDataLoss words the warning for a change of a config that can delete records. value is nil
// for a deletion.
func DescribeDataLoss(key string, value *string) string {
	if value == nil {
		return fmt.Sprintf("the inherited %s can make the brokers delete records", key)
	}
	return fmt.Sprintf("%s=%s can make the brokers delete records", key, units.FormatValue(key, *value))
}

// InheritingKey returns the topic config whose default a broker config is, if it decides which records
// are kept, and otherwise "". The synonyms in other units, such as log.retention.hours, cannot be
// changed while the brokers run.
func InheritingKey(brokerKey string) string {
	for _, name := range slices.Sorted(maps.Keys(lossRules)) {
		key, _ := config.Lookup(config.ScopeTopic, name)
		if slices.Contains(key.Synonyms, config.Synonym{Name: brokerKey, Scale: 1}) {
			return name
		}
	}
	return ""
}

// FindDataLoss returns a warning for each of the changes that can delete records, such as
// "orders: retention.ms=1h can make the brokers delete records". It takes the arguments of AlterConfigs.
// If the present values cannot be read, any limit counts as a lower one.
func (cl *Client) FindDataLoss(
	ctx context.Context, kind kmsg.ConfigResourceType, names []string, changes []ConfigChange,
) (warnings []string) {
	for _, change := range changes {
		if change.Op == ConfigSubtract {
			continue
		}
		var losers []string
		switch kind {
		case kmsg.ConfigResourceTypeTopic:
			losers = cl.findLosingTopics(ctx, names, change)
		case kmsg.ConfigResourceTypeBroker:
			losers = cl.findLosingBrokers(ctx, names, change)
		default: // the configs of other resources delete no records
		}
		for _, name := range losers {
			warnings = append(warnings, name+": "+DescribeDataLoss(change.Key, change.newValue()))
		}
	}
	return warnings
}

func (cl *Client) findLosingTopics(ctx context.Context, topics []string, change ConfigChange) []string {
	if lossRules[change.Key] == nil {
		return nil
	}
	present, _ := cl.TopicConfigs(ctx, topics, change.Key)
	return slices.DeleteFunc(slices.Clone(topics), func(topic string) bool {
		return !LosesData(change.Key, present[topic][change.Key], change.newValue())
	})
}

// findLosingBrokers returns descriptions of the named brokers whose default for topics would keep less.
func (cl *Client) findLosingBrokers(ctx context.Context, names []string, change ConfigChange) (losers []string) {
	topicKey := InheritingKey(change.Key)
	if topicKey == "" {
		return nil
	}
	loses := func(broker string) bool {
		return LosesData(topicKey, cl.topicDefault(ctx, broker, topicKey), change.newValue())
	}
	for _, name := range names {
		if name != "" {
			if loses(name) {
				losers = append(losers, "broker "+name)
			}
			continue
		}
		// The cluster's own configs lack the values from the brokers' files, so each broker is asked.
		brokers, err := cl.Kadm.ListBrokers(ctx)
		losesOnID := func(id int32) bool { return loses(strconv.Itoa(int(id))) }
		if err != nil || slices.ContainsFunc(brokers.NodeIDs(), losesOnID) {
			losers = append(losers, "all brokers")
		}
	}
	return losers
}

// topicDefault returns the value of a topic config that topics inherit on a broker, or "" if unknown.
func (cl *Client) topicDefault(ctx context.Context, broker, topicKey string) string {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	entries, _ := cl.DescribeConfigs(ctx, kmsg.ConfigResourceTypeBroker, broker,
		nil /* keys */, true /* withDefaults */)
	key, _ := config.Lookup(config.ScopeTopic, topicKey)
	for _, synonym := range key.Synonyms { // in order of precedence
		value := ConfigValue(entries, synonym.Name)
		if n, err := strconv.ParseInt(value, 10, 64); err == nil {
			return strconv.FormatInt(saturate.Mul(n, synonym.Scale), 10)
		}
		if value != "" {
			return value
		}
	}
	return ""
}
