package streamsadmin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// Lag holds the lag of an application's tasks and the sizes of its changelogs.
type Lag struct {
	Name string `json:"name"`
	admin.Lag
	LagSeconds float64              `json:"lagSeconds"` // maximum over the partitions, in event time
	Partitions []SourcePartition    `json:"partitions"`
	Changelogs []ChangelogPartition `json:"changelogs"`
	// Sorting counts the records that are consumed, and wait for the watermark in SortInputs.
	Sorting int64 `json:"sortingRecords,omitempty"`
}

// SourcePartition is the application's progress in a partition that it consumes.
type SourcePartition struct {
	Task                 string `json:"task,omitempty"` // empty if the application is not running
	Kind                 string `json:"kind"`           // input or repartition
	admin.GroupPartition        // the committed offset, the end offset and the lag
}

// ChangelogPartition holds the offsets and size of the changelog partition of one state store.
type ChangelogPartition struct {
	Task      string `json:"task,omitempty"`
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Start     *int64 `json:"startOffset"`
	End       *int64 `json:"endOffset"`
	Bytes     *int64 `json:"bytes"`
}

// ReadLag returns the lag of an application by task.
func ReadLag(ctx context.Context, cl *admin.Client, a *Application) (Lag, error) {
	lag := Lag{
		Name:       a.Group.Name,
		Lag:        a.Group.Lag,
		Partitions: []SourcePartition{},
		Changelogs: []ChangelogPartition{},
	}
	for _, p := range a.Group.Partitions {
		lag.Partitions = append(lag.Partitions, SourcePartition{
			Task:           a.taskID(p.Topic, p.Partition),
			Kind:           topicKind(a.Group.Name, p.Topic),
			GroupPartition: p,
		})
		entries := parseOffsetEntries(a.offsets[p.Topic][p.Partition].Metadata)
		lag.Sorting += entries[offsetmeta.SortedRecordsEntry]
		if p.LagSeconds != nil {
			lag.LagSeconds = max(lag.LagSeconds, *p.LagSeconds)
		}
	}
	slices.SortStableFunc(lag.Partitions, func(x, y SourcePartition) int { return cmp.Compare(x.Kind, y.Kind) })
	partitions := make(map[string][]int32)
	for topic, d := range a.topics { // the internal topics
		if topicKind(a.Group.Name, topic) == "changelog" {
			partitions[topic] = d.Partitions.Numbers()
		}
	}
	b, err := cl.FetchOffsetBounds(ctx, partitions, admin.ReadUncommitted)
	if err != nil {
		return lag, err
	}
	for _, topic := range slices.Sorted(maps.Keys(partitions)) {
		sizes := cl.LogSizes(ctx, a.topics[topic])[topic]
		for _, p := range partitions[topic] {
			c := ChangelogPartition{
				Task:      a.taskID(topic, p),
				Topic:     topic,
				Partition: p,
				Start:     b.Start.Lookup(topic, p),
				End:       b.End.Lookup(topic, p),
			}
			if size, ok := sizes[p]; ok {
				c.Bytes = &size
			}
			lag.Changelogs = append(lag.Changelogs, c)
		}
	}
	return lag, nil
}

// measureLag fills in the lag of the application's group. An application starts at the oldest record.
func measureLag(
	ctx context.Context, cl *admin.Client, a *Application, assigned admin.Assignments, now time.Time,
) error {
	o := admin.LagOptions{Assigned: assigned, StartsAtOldest: true, Now: now}
	for topic := range a.topics {
		if topicKind(a.Group.Name, topic) == "repartition" {
			o.Topics = append(o.Topics, topic)
		}
	}
	return cl.MeasureLag(ctx, &a.Group, o)
}

// LagIn returns the lag of an application in a sample of the cluster.
func LagIn(sample admin.Activity, application string) admin.Lag {
	return sample.Lag(application, sample.TopicsOf(application), true /* startsAtOldest */)
}
