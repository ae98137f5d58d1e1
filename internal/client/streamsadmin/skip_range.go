package streamsadmin

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// SkipRangeOptions selects a range of offsets in the partitions of an input or repartition topic.
type SkipRangeOptions struct {
	Topic      string
	Partitions []int32 // if nil, all
	Start      int64
	End        admin.Position // exclusive
}

// SkipRangeResult describes what SkipRange has noted.
type SkipRangeResult struct {
	Topic  string         `json:"topic"`
	Ranges []SkippedRange `json:"ranges"`
	// Omitted has the partitions whose offsets a tool has set, and no task has committed since. A range in their
	// metadata would make them look like those of a task.
	Omitted []int32 `json:"omittedPartitions,omitempty"`
}

// SkippedRange is a range of offsets whose records an application skips if they fail. End is exclusive.
type SkippedRange struct {
	Partition int32 `json:"partition"`
	Start     int64 `json:"start"`
	End       int64 `json:"end"`
}

// SkipRange is like Skip for each record of a range. The application processes those that do not fail.
func SkipRange(ctx context.Context, cl *admin.Client, a *Application, o SkipRangeOptions) (SkipRangeResult, error) {
	name := a.Group.Name
	result := SkipRangeResult{Topic: o.Topic}
	if err := a.checkStopped("skip the records"); err != nil {
		return result, err
	}
	ofTopic, err := fetchTopicOffsets(ctx, cl, name, o.Topic)
	if err != nil {
		return result, err
	}
	isOfTask := func(committed kadm.Offset) bool { return offsetmeta.HasMarker(committed.Metadata) }
	if !slices.ContainsFunc(slices.Collect(maps.Values(ofTopic)), isOfTask) {
		return result, o.refuse("no task of Moldau's streams library has committed an offset for that topic")
	}
	seek := admin.SeekOptions{To: o.End, Topics: []string{o.Topic}, Partitions: o.Partitions}
	ends, err := cl.ResolveSeekOffsets(ctx, seek, nil /* before */)
	if err != nil {
		return result, err
	}
	var offsets kadm.Offsets
	for _, partition := range slices.Sorted(maps.Keys(ends[o.Topic])) {
		end := ends[o.Topic][partition]
		committed, exists := ofTopic[partition]
		if !exists {
			committed = kadm.Offset{Topic: o.Topic, Partition: partition, At: -1, LeaderEpoch: -1}
		}
		switch {
		case end <= o.Start || hasPassed(committed, end):
		case committed.At >= 0 && !isOfTask(committed):
			result.Omitted = append(result.Omitted, partition)
		default:
			r := offsetmeta.SkipRange{Start: o.Start, End: end}
			committed.Metadata = offsetmeta.AddSkip(committed.Metadata, r)
			offsets.Add(committed)
			result.Ranges = append(result.Ranges, SkippedRange{Partition: partition, Start: r.Start, End: r.End})
		}
	}
	if len(offsets) == 0 {
		return result, o.refuse("the range has no record that a task has yet to process")
	}
	return result, cl.CommitOffsets(ctx, name, offsets)
}

func (o SkipRangeOptions) refuse(cause string) error {
	return &admin.Error{
		Message: fmt.Sprintf("cannot skip records of %s: %s", o.Topic, cause),
		Hint:    "start the application, and copy the command from its next error",
	}
}
