package broker

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/ident"
)

// evictedGroupsLoggedMax limits the group IDs in one log line.
const evictedGroupsLoggedMax = 20

// dropOverdueOffsets deletes the offsets that were kept past the default retention, if their logs no
// longer have them or if there are too many.
func (b *Broker) dropOverdueOffsets(ctx context.Context) {
	im := b.cluster.Image()
	offsetsTopic := im.Topic(ident.OffsetsTopic)
	if offsetsTopic == nil {
		return
	}
	// Each visit covers one state machine, so that the coordinator serves clients in between.
	visitAll := func(visit func(*group.Groups)) {
		for index := range int32(len(offsetsTopic.Partitions)) {
			b.groups.Visit(index, visit)
		}
	}
	now := b.env.Clock.Now()
	partitions := map[moldau.TopicPartition]bool{}
	visitAll(func(g *group.Groups) { g.OverduePartitions(now, partitions) })
	if len(partitions) == 0 {
		return
	}
	sorted := slices.SortedFunc(maps.Keys(partitions), moldau.TopicPartition.Compare)
	plan := &group.OverduePlan{LogStarts: b.api.LogStarts(ctx, sorted)}

	var overdue []group.OverdueGroup
	coordinated := 0
	visitAll(func(g *group.Groups) {
		overdue = append(overdue, g.OverdueGroups(now, plan)...)
		coordinated++
	})
	limit := group.OverdueOffsetsMax * coordinated / len(offsetsTopic.Partitions) // this broker's share
	if evicted := plan.EvictOldest(overdue, limit); len(evicted) > 0 {
		b.logger.Warn("deleting the oldest offsets that have been unused for over a week, because there are "+
			"too many; delete abandoned groups, or set offsets.retention.minutes",
			"groups", len(evicted), "newest_groups", evicted[:min(len(evicted), evictedGroupsLoggedMax)],
			"offsets_max", limit)
	}
	b.submitToGroups(im, func(g *group.Groups, now time.Time, to rsm.Ticket, _ *metadata.Image) group.Output {
		return g.DropOverdue(now, to, plan)
	})
}
