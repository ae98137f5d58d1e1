package pipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/connectorname"
)

func (p *Pipe) group() string { return p.runner.ID() }

// committedOffsets returns the offsets of the pipe's group, also in topics that it no longer reads.
func (p *Pipe) committedOffsets(ctx context.Context, cl *admin.Client) (admin.Offsets, error) {
	fetched, err := cl.Kadm.FetchOffsets(ctx, p.group())
	if err = cmp.Or(err, fetched.Error()); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, admin.GroupError(p.group(), err)
	}
	committed := admin.Offsets{}
	for topic, partitions := range fetched {
		for partition, offset := range partitions {
			if offset.At >= 0 {
				committed.Set(topic, partition, offset.At)
			}
		}
	}
	return committed, nil
}

// starts are the offsets at which a pipe would begin now.
type starts struct {
	all         admin.Offsets
	uncommitted admin.Offsets
	committed   admin.Offsets
	from        admin.Offsets // of Options.From
	bounds      admin.OffsetBounds
}

// resolveRange returns where the pipe continues, and sets p.stops.
func (p *Pipe) resolveRange(ctx context.Context, cl *admin.Client) (starts, error) {
	partitions, err := cl.SelectPartitions(ctx, p.options.Topics, nil /* selected */)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return starts{}, connector.Stopf("check --topics, or create the topic first", "%v", err)
	}
	if err != nil {
		return starts{}, err
	}
	bounds, err := cl.FetchOffsetBounds(ctx, partitions, admin.ReadCommitted)
	if err != nil {
		return starts{}, err
	}
	if p.options.Until != nil && p.stops == nil {
		if p.stops, err = p.resolveStops(ctx, cl, partitions, bounds); err != nil {
			return starts{}, err
		}
	}
	from, err := resolveWithin(ctx, cl, p.options.From, partitions, bounds)
	if err != nil {
		return starts{}, err
	}
	committed, err := p.committedOffsets(ctx, cl)
	if err != nil {
		return starts{}, err
	}
	s := starts{all: admin.Offsets{}, uncommitted: admin.Offsets{}, committed: committed, from: from, bounds: bounds}
	for topic, numbers := range partitions {
		first := from[topic]
		if len(committed[topic]) > 0 || p.hasStarted { // any other partition is new, and must be read whole
			first = bounds.Start[topic]
		}
		for _, partition := range numbers {
			offset, isCommitted := committed[topic][partition]
			if !isCommitted {
				offset = first[partition]
				s.uncommitted.Set(topic, partition, offset)
			}
			s.all.Set(topic, partition, offset)
		}
	}
	return s, nil
}

func (p *Pipe) resolveStops(
	ctx context.Context, cl *admin.Client, partitions map[string][]int32, b admin.OffsetBounds,
) (admin.Offsets, error) {
	stops, err := resolveWithin(ctx, cl, *p.options.Until, partitions, b)
	if err != nil {
		return nil, err
	}
	if err := p.checkEndOfRange(ctx, cl, stops, b.End); err != nil {
		return nil, err
	}
	return stops, nil
}

// resolveWithin moves an offset that the user has named into each partition.
func resolveWithin(
	ctx context.Context, cl *admin.Client, position admin.Position, partitions map[string][]int32, b admin.OffsetBounds,
) (admin.Offsets, error) {
	offsets, err := cl.ResolvePosition(ctx, position, partitions, b)
	if err != nil {
		return nil, err
	}
	for topic, numbers := range offsets {
		for partition, offset := range numbers {
			numbers[partition] = min(max(offset, b.Start[topic][partition]), b.End[topic][partition])
		}
	}
	return offsets, nil
}

// begin checks and stores the definition of the pipe, and then its first offsets.
func (p *Pipe) begin(ctx context.Context, cl *admin.Client, s starts) error {
	definition, err := p.checkDefinition(ctx, cl, s)
	if err != nil {
		return err
	}
	if definition != nil {
		if err := cl.WritePipeDefinition(ctx, p.runner.Name, definition); err != nil {
			return err
		}
	}
	for _, next := range s.committed.ToSortedList("" /* group */) {
		if next.Offset < s.bounds.Start[next.Topic][next.Partition] {
			return p.lostRecordsError(next.Topic, next.Partition)
		}
	}
	if err := p.guardDeletions(ctx, cl, s); err != nil {
		return err
	}
	p.checkGrowth(s.committed, s.bounds.End)
	if err := p.commitStarts(ctx, cl, s); err != nil {
		return err
	}
	if len(s.committed) > 0 && !p.hasStarted {
		p.runner.Log.Info("continuing at the committed offsets; --from applies only to new topics", "group", p.group())
	}
	p.hasStarted = true
	return nil
}

// guardDeletions checks that the pipe has missed no deletion, unless it passes none on as such.
func (p *Pipe) guardDeletions(ctx context.Context, cl *admin.Client, s starts) error {
	if p.options.DropsTombstones || p.options.Mode == Events {
		return nil
	}
	p.deletions = p.runner.NewDeletionGuard(cl.Kafka, p.group())
	ends := map[moldau.TopicPartition]int64{}
	for _, next := range s.committed.ToSortedList("" /* group */) {
		end := s.bounds.End[next.Topic][next.Partition]
		if p.stops != nil {
			end = min(end, p.stops[next.Topic][next.Partition])
		}
		ends[moldau.TopicPartition{Topic: next.Topic, Partition: next.Partition}] = end
	}
	return p.deletions.Check(ctx, ends)
}

func (p *Pipe) lostRecordsError(topic string, partition int32) error {
	hint := fmt.Sprintf("to accept that, choose where to continue, as in: "+
		"moldau group seek %s --to start --topic %s:%d",
		humanize.ShellWord(p.group()), humanize.ShellWord(topic), partition)
	return connector.Stopf(hint, "partition %d of %s has lost the records at which the pipe would continue",
		partition, topic)
}

// markFinished copies the offsets to a second group. While the two are equal, the alerts know that the lag of
// the pipe is intended. The pipe may not delete its group, and a later run continues from it.
func (p *Pipe) markFinished(ctx context.Context, cl *admin.Client) {
	group := connectorname.FinishedGroup(p.group())
	committed, err := p.committedOffsets(ctx, cl)
	if err == nil {
		err = cl.Kadm.CommitAllOffsets(ctx, group, committed.ToCommitOffsets())
	}
	if err != nil {
		p.runner.Log.Warn("cannot mark the range as finished, so its lag may raise an alert",
			"group", group, "error", err)
	}
}

// commitStarts fixes where the pipe begins. A position such as "end" would otherwise move with each restart,
// and skip the records of a partition that has had no commit.
func (p *Pipe) commitStarts(ctx context.Context, cl *admin.Client, s starts) error {
	if len(s.uncommitted) == 0 {
		return nil
	}
	err := cl.Kadm.CommitAllOffsets(ctx, p.group(), s.uncommitted.ToCommitOffsets())
	// If the group has members, one of them has done this. The partitions that it lacked are read whole.
	if err == nil || errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.IllegalGeneration) {
		return nil
	}
	return admin.GroupError(p.group(), err)
}

// hasReachedStops reports whether the copies have committed all of the range.
func (p *Pipe) hasReachedStops(ctx context.Context, cl *admin.Client) (bool, error) {
	committed, err := p.committedOffsets(ctx, cl)
	if err != nil {
		return false, err
	}
	return isExhausted(ctx, cl, committed, p.stops)
}

// isExhausted reports whether no record is left between next and stops. A gap may end a range.
func isExhausted(ctx context.Context, cl *admin.Client, next, stops admin.Offsets) (bool, error) {
	for _, stop := range stops.ToSortedList("" /* group */) {
		for at := next[stop.Topic][stop.Partition]; at < stop.Offset; {
			after, _, err := cl.NextRecordOffset(ctx, stop.Topic, stop.Partition, at, admin.ReadCommitted)
			if err != nil || after <= at {
				return false, err
			}
			at = after
		}
	}
	return true, nil
}
