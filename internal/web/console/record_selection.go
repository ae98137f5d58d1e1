package console

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
)

// selection is where a query finds its records. Its positions mean what they do for `moldau consume`: a query reads as
// with --from, or backward as with --until.
type selection struct {
	ranges     map[int32]admin.OffsetRange
	times      admin.TimeRange
	isBackward bool
	isolation  int8
}

// selectRecords sets the page's From, TopicID and Ends, and adds a warning for each partition without a leader.
func selectRecords(ctx context.Context, cl *admin.Client, q recordQuery, page *recordPage) (s selection, err error) {
	from, err := admin.ParsePosition(q.From, time.Now())
	if err != nil {
		return s, invalidf("%v", err)
	}
	page.From = q.From
	if from.Kind == admin.PositionTime { // a relative time must not move between pages
		page.From = fmt.Sprintf("@%012d", from.N) // fewer digits would be seconds
	}
	s.isBackward = q.Backward || from == admin.Position{Kind: admin.PositionEnd}
	s.times = admin.NewTimeRange(from, nil /* until */)
	if s.isBackward {
		s.times = admin.NewTimeRange(admin.Position{}, &from)
	}
	if !q.Uncommitted {
		s.isolation = admin.ReadCommitted
	}
	partitions, err := selectPartitions(ctx, cl, q, page)
	if err != nil {
		return s, err
	}
	if q.TopicID != "" && q.TopicID != page.TopicID {
		if q.Remaining != nil {
			return s, invalidf("topic %s has been deleted and created again; repeat the search", q.Name)
		}
		q.After = nil // a live tail shows all records of the new topic
		page.Restarted = true
	}
	// A partition without a leader keeps its previous end, so that a live tail continues there.
	maps.Copy(page.Ends, q.After)
	bounds, err := cl.FetchOffsetBounds(ctx, map[string][]int32{q.Name: partitions}, s.isolation)
	if err != nil {
		return s, err
	}
	maps.Copy(page.Ends, bounds.End[q.Name])
	wanted := q.Remaining
	if wanted == nil {
		if wanted, err = s.resolve(ctx, cl, q, from, partitions, bounds); err != nil {
			return s, err
		}
	}
	s.ranges = map[int32]admin.OffsetRange{}
	for p, end := range bounds.End[q.Name] {
		// The browser has supplied Remaining and After, and the log may have changed since.
		start := max(wanted[p].Start, q.After[p], bounds.Start[q.Name][p])
		s.ranges[p] = admin.OffsetRange{Start: start, End: min(wanted[p].End, end)}
	}
	if q.Queue != "" {
		return s, s.skipRedriven(ctx, cl, q)
	}
	return s, nil
}

func selectPartitions(ctx context.Context, cl *admin.Client, q recordQuery, page *recordPage) (led []int32, err error) {
	details, err := cl.TopicDetails(ctx, q.Name)
	if err != nil {
		return nil, err
	}
	page.TopicID = details[q.Name].ID.String()
	for _, p := range details[q.Name].Partitions.Sorted() {
		switch {
		case q.Partition != nil && *q.Partition != p.Partition:
		case p.Leader < 0:
			page.Warnings = append(page.Warnings, fmt.Sprintf("Partition %d has no leader.", p.Partition))
		default:
			led = append(led, p.Partition)
		}
	}
	return led, checkPartition(details[q.Name], q.Partition)
}

// resolve returns the ranges of a first page.
func (s selection) resolve(
	ctx context.Context, cl *admin.Client, q recordQuery, from admin.Position, partitions []int32, b admin.OffsetBounds,
) (_ map[int32]admin.OffsetRange, err error) {
	starts, ends := b.Start, b.End[q.Name]
	if s.isBackward {
		ends, err = cl.ResolveEnd(ctx, from, q.Name, partitions, b)
	} else {
		starts, err = cl.ResolveStart(ctx, from, map[string][]int32{q.Name: partitions}, b, s.isolation)
		if err == nil && !q.Full { // the page of one record has its own message
			err = b.CheckInRange(starts, "select a partition, or start from the oldest record")
		}
	}
	ranges := map[int32]admin.OffsetRange{}
	for p, end := range ends {
		ranges[p] = admin.OffsetRange{Start: starts[q.Name][p], End: end}
	}
	return ranges, err
}

// skipRedriven limits the ranges of a dead-letter topic to what no redrive of the query's queue has passed.
func (s selection) skipRedriven(ctx context.Context, cl *admin.Client, q recordQuery) error {
	current, err := queue.FindDeadLetters(ctx, cl, queue.Queue{Name: q.Queue, DeadLetterTopic: q.Name})
	for partition, r := range s.ranges {
		r.Start = max(r.Start, current.Offsets[partition].Start)
		s.ranges[partition] = r
	}
	return err
}
