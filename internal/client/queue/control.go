package queue

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/wire"
)

// SetPaused stops or resumes the deliveries of a queue, which must exist. It needs DESCRIBE and
// ALTER_CONFIGS on the group.
func SetPaused(ctx context.Context, cl *admin.Client, name string, isPaused bool) error {
	if _, err := findShareGroup(ctx, cl, name); err != nil {
		return err
	}
	change := map[string]*string{pausedKey: nil}
	if isPaused {
		change[pausedKey] = new("true")
	}
	return alterGroupConfigs(ctx, cl, name, change)
}

// Purged is the result of Purge.
type Purged struct {
	Name     string `json:"name"`
	Purged   int64  `json:"purged"`
	InFlight int64  `json:"inFlight"` // when the purge began; these were left to their workers
}

// Purge finishes the ready and delayed records of a queue without delivering them. It first calls
// confirm with their number, unless that is 0, and spares the records that arrive later. The topic and
// its other groups are not affected. It needs ALTER_CONFIGS on the group and READ on the topics.
func Purge(ctx context.Context, cl *admin.Client, name string, confirm func(records int64) error) (Purged, error) {
	q, err := Find(ctx, cl, name)
	if err != nil {
		return Purged{}, err
	}
	d := DescribeBacklog(ctx, cl, q, time.Now())
	result := Purged{Name: name, InFlight: d.InFlight}
	if d.IsPartial {
		return result, fmt.Errorf("nothing was purged, because %s", d.Problems[0])
	}
	if d.Ready+d.Delayed == 0 {
		return result, nil
	}
	if slices.ContainsFunc(d.Partitions, func(p Partition) bool { return p.Start == nil && p.Ready > 0 }) {
		return result, &admin.Error{
			Message: "nothing was purged, because no worker has used the queue since it got more partitions",
			Hint:    "pause the queue, start a worker, and repeat the command",
		}
	}
	if err := confirm(d.Ready + d.Delayed); err != nil {
		return result, err
	}
	for _, p := range d.Partitions {
		purged, err := purgePartition(ctx, cl, name, p)
		if err != nil {
			return result, fmt.Errorf("purged %d records, but not partition %d of %s: %w",
				result.Purged, p.Partition, p.Topic, err)
		}
		result.Purged += purged
	}
	return result, nil
}

func purgePartition(ctx context.Context, cl *admin.Client, queue string, p Partition) (int64, error) {
	if p.Unfinished() == 0 {
		return 0, nil
	}
	return callLeader(ctx, cl, p.Leader, adminop.PurgeQueue, wire.PurgeQueueRequest{
		Group:          queue,
		QueuePartition: wire.QueuePartition{TopicID: p.topicID, Partition: p.Partition},
		End:            moldau.Offset(*p.End),
	})
}
