package admin

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau"
)

// LagOptions configure MeasureLag.
type LagOptions struct {
	Assigned       Assignments // from DescribeMembers
	Topics         []string    // that the group reads although it may have no member or offset in them
	StartsAtOldest bool        // see Progress
	Now            time.Time   // to which the ages of records are relative
}

// MeasureLag fills in the offsets and the lag of g, in all partitions of the topics that it reads.
func (cl *Client) MeasureLag(ctx context.Context, g *GroupDescription, o LagOptions) error {
	var progress Progress
	var err error
	readProgress := func() {
		progress, err = cl.fetchProgress(ctx, g.Name, g.Type)
		if errors.Is(err, kerr.GroupIDNotFound) {
			err = nil
		}
	}
	readProgress()
	if err != nil {
		return err
	}
	partitions, err := cl.addPartitions(ctx, g, progress, o)
	if err != nil {
		return GroupError(g.Name, err)
	}
	logs := cl.ReadLogOffsets(ctx, partitions, readProgress)
	if err = cmp.Or(err, Translate(ctx.Err())); err != nil {
		return err
	}
	progress.StartsAtOldest = o.StartsAtOldest
	for i := range g.Partitions {
		p := &g.Partitions[i]
		p.Offset = progress.Next.Lookup(p.Topic, p.Partition)
		p.End = logs.End.Lookup(p.Topic, p.Partition)
		lag := logs.Measure(progress, p.Topic, p.Partition)
		if !lag.IsUnknown() {
			p.Lag = &lag.Records
			p.DeletedUnread = lag.DeletedUnread
		}
		existing, isDescribed := partitions[p.Topic]
		if !isDescribed || int(p.Partition) < len(existing) { // nothing waits in a deleted topic
			g.Lag.Add(lag)
		}
	}
	cl.measureLagSeconds(ctx, g.Partitions, logs.Start, o.Now)
	return nil
}

// addPartitions completes g.Partitions, and returns those that exist.
func (cl *Client) addPartitions(
	ctx context.Context, g *GroupDescription, progress Progress, o LagOptions,
) (map[string][]int32, error) {
	if g.Partitions == nil {
		g.Partitions = []GroupPartition{}
	}
	for _, next := range progress.Next.ToSortedList(g.Name) {
		g.partitionOrNew(next.Topic, next.Partition)
	}
	for topic, members := range o.Assigned {
		for partition, member := range members {
			g.partitionOrNew(topic, partition).Member = member
		}
	}
	topics := slices.Clone(o.Topics)
	for _, p := range g.Partitions {
		topics = append(topics, p.Topic)
	}
	slices.Sort(topics)
	partitions, err := cl.existingPartitions(ctx, slices.Compact(topics))
	for topic, numbers := range partitions {
		for _, partition := range numbers {
			g.partitionOrNew(topic, partition)
		}
	}
	return partitions, err
}

// partitionOrNew returns an element of g.Partitions, which it keeps sorted. The pointer is valid
// until the next call.
func (g *GroupDescription) partitionOrNew(topic string, index int32) *GroupPartition {
	wanted := GroupPartition{Topic: topic, Partition: index}
	at, found := slices.BinarySearchFunc(g.Partitions, wanted, compareGroupPartitions)
	if !found {
		g.Partitions = slices.Insert(g.Partitions, at, wanted)
	}
	return &g.Partitions[at]
}

func compareGroupPartitions(a, b GroupPartition) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}

// measureLagSeconds sets LagSeconds where the lag is known. It is the age of the first record at or after
// the group's offset that the log still has.
func (cl *Client) measureLagSeconds(ctx context.Context, partitions []GroupPartition, starts Offsets, now time.Time) {
	lagging := map[string]bool{}
	for _, p := range partitions {
		if p.Lag != nil && *p.Lag > 0 {
			lagging[p.Topic] = true
		}
	}
	// With the metadata, LagSeconds need not look up the leader of each partition.
	var metadata kadm.TopicDetails
	if len(lagging) > 0 { // an empty list would ask for all topics
		metadata, _ = cl.TopicDetails(ctx, slices.Sorted(maps.Keys(lagging))...) // after an error, it looks them up
	}
	ages := ReadEach(partitions, func(p GroupPartition) *float64 {
		if p.Lag == nil {
			return nil
		}
		next := starts[p.Topic][p.Partition]
		if p.Offset != nil {
			next = max(next, *p.Offset)
		}
		return cl.LagSeconds(ctx, metadata, p, next, now)
	})
	for i, age := range ages {
		partitions[i].LagSeconds = age
	}
}

// LagSeconds returns the age in seconds of the first record at or after offset next, or nil if it
// cannot be determined.
func (cl *Client) LagSeconds(
	ctx context.Context, metadata kadm.TopicDetails, progress GroupPartition, next int64, now time.Time,
) *float64 {
	if *progress.Lag == 0 {
		return new(0.0)
	}
	// The first batch is usually enough, unless it is a transaction marker.
	const firstBatchOnly = 1 // a broker returns one batch even if it exceeds the limit
	for _, bytesMax := range []int32{firstBatchOnly, fetchBytesMax} {
		var timestamp *moldau.Timestamp
		query := fetchQuery{
			topic:     progress.Topic,
			partition: progress.Partition,
			offset:    next,
			isolation: ReadUncommitted,
			bytesMax:  bytesMax,
			metadata:  metadata,
		}
		// visitRecords sends one Fetch request. Returning false stops it at the first record.
		after, err := cl.visitRecords(ctx, query, func(r Record) bool {
			timestamp = &r.Timestamp
			return false
		})
		if timestamp != nil && *timestamp >= 0 {
			return new(max(now.Sub(time.UnixMilli(int64(*timestamp))).Seconds(), 0))
		}
		if err != nil || after == next {
			break // the record was deleted or has no timestamp, or there is no leader
		}
	}
	return nil
}
