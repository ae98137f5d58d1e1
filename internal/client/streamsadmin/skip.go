package streamsadmin

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// SkippedRecord is the position of a record in an input or repartition topic.
type SkippedRecord struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

// Skip lets a stopped application of Moldau's streams library continue if the record fails again. It
// notes the record in the metadata of the committed offset, and does not move that offset. The
// application thus loses no other record, and not even this one if it can process it.
func Skip(ctx context.Context, cl *admin.Client, a *Application, r SkippedRecord) error {
	name := a.Group.Name
	if err := a.checkStopped("skip the record"); err != nil {
		return err
	}
	ofTopic, err := fetchTopicOffsets(ctx, cl, name, r.Topic)
	if err != nil {
		return err
	}
	committed := ofTopic[r.Partition]
	if err := a.checkSkippable(r, committed); err != nil {
		return err
	}
	one := offsetmeta.SkipRange{Start: r.Offset, End: r.Offset + 1}
	committed.Metadata = offsetmeta.AddSkip(committed.Metadata, one)
	var offsets kadm.Offsets
	offsets.Add(committed)
	return cl.CommitOffsets(ctx, name, offsets)
}

// fetchTopicOffsets returns the offsets of a group in a topic, with their metadata.
func fetchTopicOffsets(ctx context.Context, cl *admin.Client, group, topic string) (map[int32]kadm.Offset, error) {
	fetched, err := cl.Kadm.FetchOffsets(ctx, group)
	if err == nil {
		err = fetched.Error()
	}
	if err != nil {
		return nil, admin.GroupError(group, err)
	}
	return fetched.Offsets()[topic], nil
}

// hasPassed reports whether the task that has committed an offset has processed all records below end.
func hasPassed(committed kadm.Offset, end int64) bool {
	// SortInputs commits the offsets of the records that it has stored.
	hasSortedRecords := parseOffsetEntries(committed.Metadata)[offsetmeta.SortedRecordsEntry] > 0
	return end <= committed.At && !hasSortedRecords
}

// checkSkippable returns an error unless the application has yet to process r. committed is its
// offset in that partition, or zero if it has none.
func (a *Application) checkSkippable(r SkippedRecord, committed kadm.Offset) error {
	refuse := func(cause, hint string) error {
		return &admin.Error{
			Message: fmt.Sprintf("cannot skip offset %d of %s-%d: %s", r.Offset, r.Topic, r.Partition, cause),
			Hint:    hint,
		}
	}
	if !offsetmeta.HasMarker(committed.Metadata) {
		return refuse("no task of Moldau's streams library has committed an offset for that partition",
			"start the application, and copy the command from its next error")
	}
	if hasPassed(committed, r.Offset+1) {
		return refuse(fmt.Sprintf("the application has passed it, and continues at offset %d", committed.At),
			"if it has stopped again, copy the command from its latest error")
	}
	for _, p := range a.Group.Partitions {
		if p.Topic == r.Topic && p.Partition == r.Partition && p.End != nil && r.Offset >= *p.End {
			return refuse(fmt.Sprintf("the partition ends at offset %d", *p.End),
				"copy the command from the error with which the application has stopped")
		}
	}
	return nil
}
