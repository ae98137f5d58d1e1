package pipe

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
)

// sampleRecordsMax limits what a dry run reads.
const sampleRecordsMax = 100_000

// sample passes the records from starts up to ends to visit, until that returns false. It commits nothing.
func (p *Pipe) sample(
	ctx context.Context, cl *admin.Client, starts, ends admin.Offsets, visit func(*kgo.Record) (wantsMore bool),
) error {
	next := admin.Offsets{}
	for _, start := range starts.ToSortedList("" /* group */) {
		next.Set(start.Topic, start.Partition, start.Offset)
	}
	client, err := kgo.NewClient(slices.Concat(cl.Kafka.Opts(), fetchOptions())...)
	if err != nil {
		return err
	}
	defer client.Close()
	client.AddConsumePartitions(next.ToConsumeOffsets())
	for read := 0; ctx.Err() == nil; {
		fetches, err := p.poll(ctx, client, pollRecordsMax, idleInterval)
		if err != nil {
			return err
		}
		readBefore := read
		for r := range fetches.RecordsAll() {
			if r.Offset >= ends[r.Topic][r.Partition] {
				client.PauseFetchPartitions(map[string][]int32{r.Topic: {r.Partition}})
				continue
			}
			next.Set(r.Topic, r.Partition, r.Offset+1)
			read++
			if (!r.Attrs.IsControl() && !visit(r)) || read >= sampleRecordsMax {
				return nil
			}
		}
		if read == readBefore {
			if isDone, err := isExhausted(ctx, cl, next, ends); isDone || err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// checkEndOfRange refuses a time for Until at which a single record from the future would end a partition.
func (p *Pipe) checkEndOfRange(ctx context.Context, cl *admin.Client, stops, ends admin.Offsets) error {
	if p.options.Until.Kind != admin.PositionTime {
		return nil
	}
	const followers, margin = 1000, 10 * time.Minute
	limits := admin.Offsets{}
	for _, stop := range stops.ToSortedList("" /* group */) {
		limits.Set(stop.Topic, stop.Partition, min(stop.Offset+followers, ends[stop.Topic][stop.Partition]))
	}
	var late *kgo.Record
	err := p.sample(ctx, cl, stops, limits, func(r *kgo.Record) bool {
		if r.Timestamp.Add(margin).UnixMilli() < p.options.Until.N {
			late = r
		}
		return late == nil
	})
	if late == nil {
		return err
	}
	return connector.Stopf("use --until end, and select the times with --filter on .timestamp",
		"the timestamps in partition %d of %s are out of order: --until would end at record %d, but %d is earlier",
		late.Partition, late.Topic, stops[late.Topic][late.Partition], late.Offset)
}
