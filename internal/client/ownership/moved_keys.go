package ownership

import (
	"context"
	"fmt"
	"strings"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
)

// MovedKeys is the risk of adding partitions to a topic that has records. Partitions cannot be removed again.
type MovedKeys struct {
	Topic string
	Risk  string
	// NeedsConsent means that the topic is known to rely on its keys staying where they are.
	NeedsConsent bool
}

func (m MovedKeys) String() string { return m.Topic + ": " + m.Risk }

const movedKeysRisk = "with more partitions, new records of a key can go to another partition than its old ones"

// FindMovedKeys returns the risk for each of the topics that has records and fewer than total partitions.
func FindMovedKeys(ctx context.Context, cl *admin.Client, topics []string, total int) []MovedKeys {
	return DescribeMovedKeys(ctx, cl, cl.FindGrowingTopicsWithRecords(ctx, topics, total))
}

// DescribeMovedKeys returns the risk for each topic, which the caller knows to have records.
func DescribeMovedKeys(ctx context.Context, cl *admin.Client, growing []string) (risks []MovedKeys) {
	if len(growing) == 0 {
		return nil
	}
	// What the user may not read adds no risk.
	configs, _ := cl.TopicConfigs(ctx, growing, "cleanup.policy")
	ordered, _ := queue.OrderedByTopic(ctx, cl)
	for _, topic := range growing {
		m := MovedKeys{Topic: topic, Risk: movedKeysRisk}
		if strings.Contains(configs[topic]["cleanup.policy"], "compact") {
			m.NeedsConsent = true
			m.Risk += "; compaction then never replaces the old value, and a tombstone does not erase it"
		}
		if name, isOrdered := ordered[topic]; isOrdered {
			m.NeedsConsent = true
			m.Risk += fmt.Sprintf("; the queue %s can then run a key's new jobs before or beside its unfinished ones",
				name)
		}
		risks = append(risks, m)
	}
	return risks
}
