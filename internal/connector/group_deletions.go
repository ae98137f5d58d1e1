package connector

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// readerTimesFormat is the metadata of the offsets of a DeletionGuard: when the group began to read the
// partition, and the time of the commit, in Unix milliseconds. An offset without it is a new beginning, so
// `moldau group seek` accepts a loss.
const readerTimesFormat = "since=%d committed=%d"

// DeletionGuard stops a consumer group that has missed a deletion in a compacted topic. It serves one
// consumer, which commits each poll. A nil guard checks nothing.
type DeletionGuard struct {
	runner     *Runner
	client     *kgo.Client
	group      string
	partitions map[moldau.TopicPartition]guardedPartition
}

type guardedPartition struct {
	next  int64 // the offset after the last record that was checked
	since time.Time
}

// NewDeletionGuard returns a guard for a group, which sends its requests with client.
func (r *Runner) NewDeletionGuard(client *kgo.Client, group string) *DeletionGuard {
	return &DeletionGuard{
		runner:     r,
		client:     client,
		group:      group,
		partitions: map[moldau.TopicPartition]guardedPartition{},
	}
}

// Metadata returns what must be committed with an offset.
func (g *DeletionGuard) Metadata(topic string, partition int32) string {
	if g == nil {
		return ""
	}
	now := time.Now()
	since := cmp.Or(g.partitions[moldau.TopicPartition{Topic: topic, Partition: partition}].since, now)
	return fmt.Sprintf(readerTimesFormat, since.UnixMilli(), now.UnixMilli())
}

// CheckPoll must precede the processing of a poll that includes control records. It sends requests only
// for a partition that is new to the consumer, or whose offsets have a gap.
func (g *DeletionGuard) CheckPoll(ctx context.Context, fetches kgo.Fetches) error {
	if g == nil {
		return nil
	}
	ends := map[moldau.TopicPartition]int64{}
	fetches.EachPartition(func(p kgo.FetchTopicPartition) {
		if len(p.Records) == 0 {
			return
		}
		tp := moldau.TopicPartition{Topic: p.Topic, Partition: p.Partition}
		guarded, isKnown := g.partitions[tp]
		end := p.Records[len(p.Records)-1].Offset + 1
		if !isKnown || end-guarded.next != int64(len(p.Records)) {
			ends[tp] = end
		}
		guarded.next = end
		g.partitions[tp] = guarded
	})
	return g.Check(ctx, ends)
}

// Check returns an error that stops the connector if a tombstone is gone between a committed offset and ends.
func (g *DeletionGuard) Check(ctx context.Context, ends map[moldau.TopicPartition]int64) error {
	if g == nil || len(ends) == 0 {
		return nil
	}
	committed, err := kadm.NewClient(g.client).FetchOffsets(ctx, g.group)
	if err = cmp.Or(err, committed.Error()); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return fmt.Errorf("read the offsets of the group %s: %w", g.group, err)
	}
	lifetimes := map[string]time.Duration{}
	for tp, end := range ends {
		at, _ := committed.Lookup(tp.Topic, tp.Partition)
		var sinceMs, committedMs int64
		_, err := fmt.Sscanf(at.Metadata, readerTimesFormat, &sinceMs, &committedMs)
		guarded := g.partitions[tp]
		guarded.since = time.Now()
		if err == nil {
			guarded.since = time.UnixMilli(sinceMs)
		}
		g.partitions[tp] = guarded
		if err != nil {
			continue
		}
		isMissed, err := g.runner.HasMissedDeletion(ctx, g.client, Unread{
			Topic:     tp.Topic,
			Partition: tp.Partition,
			Start:     at.At,
			End:       end,
			Since:     guarded.since,
			IsOverdue: g.isOverdue(ctx, lifetimes, tp.Topic, time.UnixMilli(committedMs)),
		})
		if isMissed {
			return g.missedDeletionError(tp, at.At)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isOverdue reports whether a commit is older than the delete.retention.ms of a compacted topic. A group that
// may not read that config gets no estimate.
func (g *DeletionGuard) isOverdue(
	ctx context.Context, lifetimes map[string]time.Duration, topic string, committed time.Time,
) bool {
	if time.Since(committed) < time.Second { // a busy consumer needs no request
		return false
	}
	if _, ok := lifetimes[topic]; !ok {
		described := map[string]Topic{}
		_ = readTombstoneLifetimes(ctx, kadm.NewClient(g.client), []string{topic}, described)
		lifetimes[topic] = described[topic].TombstoneLifetime
	}
	return lifetimes[topic] > 0 && time.Since(committed) > lifetimes[topic]
}

func (g *DeletionGuard) missedDeletionError(tp moldau.TopicPartition, next int64) error {
	hint := fmt.Sprintf("to get rid of deleted rows, empty the destination, and run: moldau group seek %[1]s "+
		"--to start --topic %[2]s; to continue although they may remain: moldau group seek %[1]s --to %[4]d "+
		"--topic %[2]s:%[3]d", humanize.ShellWord(g.group), humanize.ShellWord(tp.Topic), tp.Partition, next)
	return Stopf(hint, "deletions may be missing: compaction has removed unread records of %s after offset %d, "+
		"whose tombstones have expired (delete.retention.ms)", tp, next)
}
