package taskrunner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/proto/streamstopic"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// copiesSetupTimeout limits how long the creation and the configs of the copies' topic delay a start.
const copiesSetupTimeout = 15 * time.Second

// prepareOffsetCopies decides whether the instance keeps copies of its offsets; see offset_copies.go.
// They are only a check, so any trouble with their topic is a warning. The next start tries again.
func (i *Instance) prepareOffsetCopies(ctx context.Context) error {
	if !i.plan.hasChangelog() {
		return nil
	}
	offsets, err := i.fetchAllOffsets(ctx) // first, because another instance may create the topic and commit
	if err != nil {
		return err
	}
	hasCopy := func(o committedOffset) bool { return o.entries[copyGenerationEntry()] != 0 }
	hadCopies := slices.ContainsFunc(decodeOffsets(offsets), hasCopy)

	limited, cancel := context.WithTimeout(ctx, copiesSetupTimeout)
	defer cancel()
	topic := i.offsetCopies.partition.Topic
	// A topic that exists is used in any case, because an earlier version may have run without transactions.
	count, err := i.fetchPartitionCount(limited, topic)
	if count == 0 && !i.needsOffsetCopies() {
		return ctx.Err()
	}
	if err == nil && count == 0 {
		if hadCopies {
			i.log("the copies of the offsets were deleted or not mirrored",
				errors.New("if older offsets were restored meanwhile, that goes unnoticed"), "topic", topic)
		}
		err = i.createOffsetCopiesTopic(limited)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		i.log("cannot keep copies of the offsets, so restored offsets may go unnoticed",
			fmt.Errorf("%w: create the topic with one partition, and let the application read and write it", err),
			"topic", topic)
		return nil
	}
	i.offsetCopies.isUsed = true
	_, err = i.setMissingConfigs(limited, map[string]map[string]string{topic: i.offsetCopiesConfigs()})
	if err != nil && ctx.Err() == nil {
		i.log("cannot set the configs of the topic with the copies of the offsets", err, "topic", topic,
			"configs", i.offsetCopiesConfigs())
	}
	return ctx.Err()
}

func (p *Plan) hasChangelog() bool { return slices.Contains(p.feedsState(), true) }

// needsOffsetCopies reports whether restored offsets could escape the checkpoints of the changelogs.
func (i *Instance) needsOffsetCopies() bool {
	for n, feedsState := range i.plan.feedsState() {
		readsRepartitionTopic := slices.ContainsFunc(i.plan.Subs[n].Sources, func(s Source) bool { return s.Internal })
		if feedsState && readsRepartitionTopic {
			return true
		}
	}
	return false
}

// createOffsetCopiesTopic gives the topic as many replicas as the changelogs have, unless a factor is
// configured. The default would be too low for good if a broker is down, and all transactions need the topic.
func (i *Instance) createOffsetCopiesTopic(ctx context.Context) error {
	t := cluster.Topic{
		Name:       i.offsetCopies.partition.Topic,
		Partitions: 1,
		Replicas:   i.config.Replicas,
		Config:     i.offsetCopiesConfigs(),
	}
	for _, changelog := range i.changelogs(i.tasks) {
		if changelog.Partition != 0 || i.config.Replicas > 0 {
			continue
		}
		err := i.retry(ctx, func() error {
			described, err := i.cluster.Describe(ctx, changelog.Topic)
			t.Replicas = max(t.Replicas, described.Replicas)
			return err
		})
		if err != nil {
			return err
		}
	}
	_, err := i.createIfMissing(ctx, t)
	return err
}

// offsetCopiesConfigs returns the configs that the topic should have.
func (i *Instance) offsetCopiesConfigs() map[string]string {
	configs := i.config.TopicConfigs.forTopic(streamstopic.OffsetCopiesStore + changelogSuffix)
	// A start reads the whole topic, and the last segment is not compacted.
	maps.Copy(configs, map[string]string{
		"cleanup.policy":        "compact",
		"min.compaction.lag.ms": "0",
		"segment.bytes":         "4194304",
	})
	return configs
}
