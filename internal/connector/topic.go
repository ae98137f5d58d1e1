package connector

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// Topic is what the brokers have said about a topic at one time.
type Topic struct {
	Exists     bool
	ID         kadm.TopicID
	Partitions map[int32]Bounds
	Listed     time.Time
	// TombstoneLifetime is the delete.retention.ms of a compacted topic, and otherwise 0.
	TombstoneLifetime time.Duration

	recordsEnd map[int32]int64 // as in admin.LogOffsets
}

// Lag returns the lag in a partition of a reader whose next offset is given. As in every view, it includes the
// records that wait behind an open transaction.
func (t Topic) Lag(partition int32, next int64) int64 {
	const name = ""
	bounds := t.Partitions[partition]
	logs := admin.LogOffsets{
		Start:      admin.Offsets{name: {partition: bounds.Start}},
		End:        admin.Offsets{name: {partition: bounds.End}},
		RecordsEnd: admin.Offsets{name: t.recordsEnd},
	}
	return logs.Measure(admin.Progress{Next: admin.Offsets{name: {partition: next}}}, name, partition).Records
}

// Bounds are the log start offset, the last stable offset and the high watermark of a partition.
type Bounds struct{ Start, Stable, End int64 }

// DescribeTopics returns a description for each of the names.
func DescribeTopics(ctx context.Context, client *kgo.Client, names ...string) (map[string]Topic, error) {
	if len(names) == 0 {
		return nil, nil
	}
	requests := kadm.NewClient(client)
	listed := time.Now()
	details, err := requests.ListTopics(ctx, names...)
	if err != nil {
		return nil, fmt.Errorf("describe the topics: %w", err)
	}
	topics := map[string]Topic{}
	var existing []string
	for _, name := range names {
		detail, isListed := details[name]
		exists := isListed && !errors.Is(detail.Err, kerr.UnknownTopicOrPartition)
		topics[name] = Topic{Exists: exists, ID: detail.ID, Partitions: map[int32]Bounds{}, Listed: listed}
		if !exists {
			continue
		}
		if detail.Err != nil {
			return nil, fmt.Errorf("describe the topic %s: %w", name, detail.Err)
		}
		existing = append(existing, name)
	}
	if len(existing) == 0 {
		return topics, nil
	}
	if err := listBounds(ctx, requests, existing, topics); err != nil {
		return nil, fmt.Errorf("list the offsets of the topics: %w", err)
	}
	listRecordsEnds(ctx, client, topics)
	return topics, readTombstoneLifetimes(ctx, requests, existing, topics)
}

// listRecordsEnds skips the partitions that do not answer, whose lag then includes the markers at their end.
func listRecordsEnds(ctx context.Context, client *kgo.Client, topics map[string]Topic) {
	partitions := map[string][]int32{}
	for name, topic := range topics {
		if topic.Exists {
			partitions[name] = slices.Collect(maps.Keys(topic.Partitions))
		}
	}
	for name, ends := range admin.NewClient(client).OptionalOffsets(ctx, partitions, admin.TimestampRecordsEnd) {
		topic := topics[name]
		topic.recordsEnd = ends
		topics[name] = topic
	}
}

func listBounds(ctx context.Context, requests *kadm.Client, names []string, topics map[string]Topic) error {
	starts, err := requests.ListStartOffsets(ctx, names...)
	if err = cmp.Or(err, starts.Error()); err != nil {
		return err
	}
	stables, err := requests.ListCommittedOffsets(ctx, names...)
	if err = cmp.Or(err, stables.Error()); err != nil {
		return err
	}
	ends, err := requests.ListEndOffsets(ctx, names...)
	if err = cmp.Or(err, ends.Error()); err != nil {
		return err
	}
	for name, partitions := range starts {
		for partition, start := range partitions {
			stable, hasStable := stables.Lookup(name, partition)
			end, hasEnd := ends.Lookup(name, partition)
			if !hasStable || !hasEnd {
				return fmt.Errorf("the brokers disagree on the partitions of %s", name)
			}
			topics[name].Partitions[partition] = Bounds{start.Offset, stable.Offset, end.Offset}
		}
	}
	return nil
}

func readTombstoneLifetimes(ctx context.Context, requests *kadm.Client, names []string, topics map[string]Topic) error {
	described, err := requests.DescribeTopicConfigs(ctx, names...)
	if err != nil {
		return fmt.Errorf("read the configs of the topics: %w", err)
	}
	for _, resource := range described {
		if resource.Err != nil {
			return fmt.Errorf("read the configs of the topic %s: %w", resource.Name, resource.Err)
		}
		configs := map[string]string{}
		for _, config := range resource.Configs {
			configs[config.Key] = config.MaybeValue()
		}
		millis, err := strconv.ParseInt(configs["delete.retention.ms"], 10, 64)
		if err == nil && strings.Contains(configs["cleanup.policy"], "compact") {
			topic := topics[resource.Name]
			topic.TombstoneLifetime = saturate.Millis(max(millis, 1))
			topics[resource.Name] = topic
		}
	}
	return nil
}

// PostgresTypeProperty is the property of a field in an Avro schema that has the type of its column.
const PostgresTypeProperty = "pg.type"
