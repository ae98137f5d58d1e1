package streamsadmin

import (
	"context"
	"fmt"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/offsetmeta"
)

// AcceptResult lists the offsets that Accept has confirmed.
type AcceptResult struct {
	Offsets []AcceptedOffset `json:"offsets"`
}

// AcceptedOffset is the position from which an application continues in a partition.
type AcceptedOffset struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

// AcceptOptions limits what Accept accepts.
type AcceptOptions struct {
	// GlobalTables accepts only that the topics of global tables were recreated.
	GlobalTables bool
	// Fields accepts only that JSON fields were renamed, which loses their values.
	Fields bool
	// DeletedRows names a topic, and accepts only that its table may keep rows that were deleted.
	DeletedRows string
}

// apply returns the accepted form of an offset's metadata.
func (o AcceptOptions) apply(topic, metadata string) string {
	if o == (AcceptOptions{}) {
		return offsetmeta.Accept(metadata)
	}
	if o.GlobalTables {
		metadata = offsetmeta.AcceptGlobalTopics(metadata)
	}
	if o.Fields {
		metadata = offsetmeta.AcceptFields(metadata)
	}
	if o.DeletedRows == topic {
		metadata = offsetmeta.AcceptDeletedRows(metadata)
	}
	return metadata
}

// Accept declares the current state of a stopped streams application to be right for its
// current offsets. An offset's metadata holds a checkpoint: entries that tie the offset to the
// application's state. This commits the offsets again with their checkpoints marked as accepted, so
// that the application takes whatever state it finds to be right.
func Accept(ctx context.Context, cl *admin.Client, a *Application, opt AcceptOptions) (AcceptResult, error) {
	name := a.Group.Name
	result := AcceptResult{Offsets: []AcceptedOffset{}}
	if err := a.checkStopped("accept"); err != nil {
		return result, err
	}
	fetched, err := cl.Kadm.FetchOffsets(ctx, name)
	if err == nil {
		err = fetched.Error()
	}
	if err != nil {
		return result, admin.GroupError(name, err)
	}
	offsets := fetched.Offsets()
	if len(offsets) == 0 {
		return result, &admin.Error{
			Message: fmt.Sprintf("cannot accept: application %s has no committed offsets", name),
			Hint: fmt.Sprintf("set them first with: moldau group seek %s --topic TOPIC --to end",
				humanize.ShellWord(name)),
		}
	}
	if opt.DeletedRows != "" && offsets[opt.DeletedRows] == nil {
		return result, &admin.Error{
			Message: fmt.Sprintf("cannot accept: application %s has no offsets for topic %s", name, opt.DeletedRows),
		}
	}
	for _, o := range offsets.Sorted() {
		o.Metadata = opt.apply(o.Topic, o.Metadata)
		offsets[o.Topic][o.Partition] = o
		result.Offsets = append(result.Offsets, AcceptedOffset{Topic: o.Topic, Partition: o.Partition, Offset: o.At})
	}
	if err := cl.Kadm.CommitAllOffsets(ctx, name, offsets); err != nil {
		return result, admin.GroupError(name, err)
	}
	return result, nil
}

// checkStopped returns an error that refuses the action if the application's group has members.
func (a *Application) checkStopped(action string) error {
	n := len(a.Group.Members)
	if n == 0 {
		return nil
	}
	return &admin.Error{
		Message: fmt.Sprintf("cannot %s: application %s is running (%s)",
			action, a.Group.Name, humanize.Plural(int64(n), "member")),
		Hint: "stop all instances, and wait for the sessions of killed ones to time out",
	}
}
