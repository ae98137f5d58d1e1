package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// drainPollTimeout is how long a member with --until waits for records before it looks whether any are left for it.
const drainPollTimeout = 200 * time.Millisecond

// drain is what a member with --until has left to read.
type drain struct {
	group      string
	isolation  int8
	timeout    time.Duration // for the coordinator, at the beginning
	reset      kgo.Offset    // what the client makes of --from
	partitions map[string][]int32
	from       offsets            // where partitions without a commit begin; never changed once the member joins
	until      offsets            // the ends that are not reached yet
	toEnd      map[string][]int32 // the partitions of which until is the end that the broker told
}

// start fixes the places in all partitions, since any may become the member's.
func (d *drain) start(ctx context.Context, cl *client, topics kadm.TopicDetails, from, until position) error {
	d.partitions = make(map[string][]int32)
	for name, t := range topics {
		d.partitions[name] = t.Partitions.Numbers()
	}
	b, err := cl.fetchOffsetBounds(ctx, d.partitions, d.isolation)
	if err != nil {
		return err
	}
	if d.from, err = cl.resolvePosition(ctx, from, d.partitions, b); err != nil {
		return err
	}
	if d.until, err = cl.resolvePosition(ctx, until, d.partitions, b); err != nil {
		return err
	}
	if until.kind != positionOffset {
		d.toEnd = b.partitionsAtEnd(d.until)
	}
	for begun := time.Now(); ; time.Sleep(retryBackoff) { // the first group of a cluster waits for its coordinator to be made
		if err := d.checkProgress(ctx, cl); !kerr.IsRetriable(err) || time.Since(begun) > d.timeout {
			return err
		}
	}
}

// pinStartOffsets has partitions without a commit begin where --from was when the command started: the last ten of the moment at which
// the member has joined may all lie behind --until.
func (d *drain) pinStartOffsets(_ context.Context, fetched map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	for topic, partitions := range fetched {
		for p, offset := range partitions {
			if from, known := d.from[topic][p]; known && offset == d.reset {
				partitions[p] = kgo.NewOffset().At(from)
			}
		}
	}
	return fetched, nil
}

// filterRecords returns the records that lie before their partition's end, and ends the partitions that have come to it.
func (d *drain) filterRecords(cl *client, fetches kgo.Fetches) (records []*kgo.Record) {
	fetches.EachPartition(func(p kgo.FetchTopicPartition) {
		end := d.until[p.Topic][p.Partition] // 0 where it is reached, or the partition is new
		for _, r := range p.Records {
			if r.Offset < end {
				records = append(records, r)
			}
			if r.Offset+1 >= end {
				d.markFinished(p.Topic, p.Partition)
				cl.PauseFetchPartitions(map[string][]int32{p.Topic: {p.Partition}})
				return
			}
		}
	})
	return records
}

func (d *drain) markFinished(topic string, partition int32) {
	delete(d.until[topic], partition)
	if len(d.until[topic]) == 0 {
		delete(d.until, topic)
	}
}

// checkProgress finds the ends that no record tells of: of partitions that are empty, caught up, or end in markers and gaps. If only
// those of other members are left then, the drain is over. All that was printed must be committed.
func (d *drain) checkProgress(ctx context.Context, cl *client) error {
	committed, err := cl.admin.FetchOffsets(ctx, d.group)
	if err == nil {
		err = committed.Error()
	}
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return groupError(d.group, err)
	}
	starts, err := cl.listOffsets(ctx, d.partitions, timestampEarliest, d.isolation)
	if err != nil {
		return err
	}
	me, _ := cl.GroupMetadata()
	assigned, err := d.stableAssignments(ctx, cl, me)
	if err != nil {
		return err
	}
	for topic, partitions := range d.until {
		for p, end := range partitions {
			if member, ok := assigned[topic][p]; ok && member != me {
				continue
			}
			at := max(d.from[topic][p], starts[topic][p])
			if c, ok := committed.Lookup(topic, p); ok && c.At >= starts[topic][p] {
				at = c.At
			}
			for at < end {
				next, err := cl.nextRecordOffset(ctx, topic, p, at, d.isolation)
				if err != nil || next <= at {
					return err // a record is there, or is yet to come
				}
				at = next
			}
			d.markFinished(topic, p)
		}
	}
	clear(d.until)
	return nil
}

// stableAssignments says who has which partition once the group is stable with me in it, and nothing before. A member's own assignment would
// not do: in a cooperative rebalance it is empty at first, while the partitions that it will get are nobody's.
func (d *drain) stableAssignments(ctx context.Context, cl *client, me string) (assignments, error) {
	if me == "" {
		return assignments{}, nil
	}
	g, assigned, err := cl.describeMembers(ctx, d.group)
	if g.State != "Stable" || !slices.ContainsFunc(g.Members, func(m describedMember) bool { return m.ID == me }) {
		return assignments{}, err
	}
	return assigned, err
}
