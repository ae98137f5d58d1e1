package queue

import (
	"context"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
)

// CountRedriven corrects Unfinished in the preview of a seek. The lag of a share group lacks the redriven
// records, which lie below its start offset. It changes nothing where it cannot ask a leader.
func CountRedriven(ctx context.Context, cl *admin.Client, name string, preview []admin.OffsetChange) {
	if !slices.ContainsFunc(preview, func(c admin.OffsetChange) bool { return c.Unfinished != nil }) {
		return
	}
	q, err := Find(ctx, cl, name)
	if err != nil {
		return
	}
	unfinished := admin.Offsets{}
	for _, p := range DescribeBacklog(ctx, cl, q, time.Now()).Partitions {
		if p.Backlog != nil {
			unfinished.Set(p.Topic, p.Partition, p.Unfinished())
		}
	}
	for i, c := range preview {
		if n := unfinished.Lookup(c.Topic, c.Partition); n != nil && c.Unfinished != nil {
			preview[i].Unfinished = n
		}
	}
}
