package records

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/queue"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/humanize"
)

// leaveTimeout limits an offset commit or a LeaveGroup request, which must run even after an
// interrupt.
const leaveTimeout = 5 * time.Second

// consumeGroup consumes as a group member and commits records after printing them.
func consumeGroup(ctx context.Context, c *command.CLI, o consumeOptions) error {
	if len(o.partitions) > 0 {
		return command.Usagef("--group and --partition are mutually exclusive")
	}
	from, err := admin.ParsePosition(o.from, c.Now())
	if err != nil {
		return command.Usagef("--from: %v", err)
	}
	reset, err := resetOffset(from)
	if err != nil {
		return command.Usagef("--from: %v", err)
	}
	until, err := parseUntil(o.until, c.Now())
	if err != nil {
		return err
	}
	write, err := recordWriter(ctx, c, o.output)
	if err != nil {
		return err
	}
	level := admin.ReadUncommitted
	isolation := kgo.ReadUncommitted()
	if o.isolation == "read_committed" {
		level = admin.ReadCommitted
		isolation = kgo.ReadCommitted()
	}
	// Catch SIGPIPE so that a write to a closed pipe fails with EPIPE. A member killed by the
	// signal would keep its partitions until its session timed out.
	brokenPipe := make(chan os.Signal, 1)
	signal.Notify(brokenPipe, syscall.SIGPIPE)
	defer signal.Stop(brokenPipe)
	member := &groupConsumer{group: o.group, max: o.max, isRegex: o.topics.IsRegex}
	member.recordOutput = newRecordOutput(c.Stdout, write)
	opts := []kgo.Opt{
		kgo.ConsumerGroup(o.group), kgo.ConsumeResetOffset(reset), kgo.DisableAutoCommit(),
		kgo.BlockRebalanceOnPoll(), kgo.FetchIsolationLevel(isolation),
		// Group members need a common assignor. librdkafka and kafka-python offer range and
		// round-robin.
		kgo.Balancers(kgo.CooperativeStickyBalancer(), kgo.RangeBalancer(), kgo.RoundRobinBalancer()),
		kgo.FetchMaxWait(250 * time.Millisecond), // a partition that becomes ready must wait for the in-flight fetch
	}
	opts = append(opts, limitDecodedFetches()...)
	if until != nil {
		member.drain = &drain{group: o.group, isolation: level, timeout: c.Timeout, reset: reset}
		// A relative --from such as -10 is resolved before joining. Resolved later, it could be
		// past the stop offset.
		opts = append(opts, kgo.AdjustFetchOffsetsFn(member.drain.pinStartOffsets))
	}
	if o.topics.IsRegex && until == nil {
		patterns, err := subscription(ctx, c, &o.topics)
		if err != nil {
			return ignoreIfInterrupted(ctx, err)
		}
		opts = append(opts, patterns...)
	}
	if member.client, err = c.Connect(ctx, opts...); err != nil {
		return ignoreIfInterrupted(ctx, err)
	}
	defer leaveGroupAndClose(member.client)
	topics, err := topicsToConsume(ctx, c, member.client, &o.topics, until != nil)
	if err != nil {
		return ignoreIfInterrupted(ctx, err)
	}
	details, err := member.client.Admin.TopicDetails(ctx, topics...)
	if err == nil && member.drain != nil {
		err = member.drain.start(ctx, member.client, details, from, *until)
	}
	if err != nil {
		return ignoreIfInterrupted(ctx, err)
	}
	if !member.drained() { // with nothing to read, do not join: it would cause two rebalances
		member.client.AddConsumeTopics(topics...) // does nothing if the client subscribes to patterns
	}
	err = member.run(ctx)
	// If the group is a queue, which is a share group, the error is reworded to say so.
	return ignoreIfInterrupted(ctx, queue.ExplainJoin(ctx, member.client.Admin, o.group, err))
}

// leaveGroupAndClose leaves the group and closes the client. It does not hang if the last poll
// still blocks rebalances or the coordinator is unreachable.
func leaveGroupAndClose(cl *command.Client) {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	cl.AllowRebalance()
	_ = cl.LeaveGroupContext(ctx) // on failure, the session timeout removes the member
	cl.Close()
}

// resetOffset converts p to the reset offset for partitions without a committed offset.
func resetOffset(p admin.Position) (kgo.Offset, error) {
	switch p.Kind {
	case admin.PositionStart:
		return kgo.NewOffset().AtStart().Relative(p.N), nil
	case admin.PositionEnd:
		return kgo.NewOffset().AtEnd().Relative(-p.N), nil
	case admin.PositionTime:
		return kgo.NewOffset().AfterMilli(p.N), nil
	default:
		return kgo.NewOffset(), errors.New("an absolute offset cannot be used with --group; use start, end or a time")
	}
}

// groupConsumer is the state of `consume --group`.
type groupConsumer struct {
	client       *command.Client
	group        string
	max          int64  // 0 for no limit
	drain        *drain // the stop offsets that are not reached yet; nil without --until
	isRegex      bool
	recordOutput // prints the records, and counts them in printed
}

func (c *groupConsumer) run(ctx context.Context) error {
	for c.max == 0 || c.printed < c.max {
		if c.drained() {
			// If a log is corrupt, its broker reports the start of the corruption as the end
			// offset. CheckEnds then fails, so that the output does not pass for complete.
			return c.client.Admin.CheckEnds(ctx, c.drain.stoppingAtEnd)
		}
		records, fetchErr := c.poll(ctx)
		if ctx.Err() != nil {
			return ctx.Err() // all printed records are already committed
		}
		err := c.printAll(records)
		if env.ClosedByPeer(err) {
			// the pipe was closed; commit nothing, since it is unknown which records were read
			return nil
		}
		if err == nil {
			err = errors.Join(c.commit(ctx, records), fetchErr)
		}
		c.client.AllowRebalance()
		// No record reveals that a partition is finished if it is empty, or ends with markers or a
		// gap.
		if err == nil && c.drain != nil && len(records) == 0 {
			err = c.drain.checkProgress(ctx, c.client)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *groupConsumer) drained() bool { return c.drain != nil && len(c.drain.until) == 0 }

// poll returns the next records to print and the first fetch error. Rebalances are blocked until
// the caller calls AllowRebalance.
func (c *groupConsumer) poll(ctx context.Context) ([]*kgo.Record, error) {
	limit := 10_000 // records per poll
	if c.max > 0 {
		limit = int(min(c.max-c.printed, int64(limit)))
	}
	if c.drain == nil {
		fetches := c.client.PollRecords(ctx, limit)
		return fetches.Records(), c.firstFetchError(fetches)
	}
	ctx, cancel := context.WithTimeout(ctx, drainPollTimeout)
	defer cancel()
	fetches := c.client.PollRecords(ctx, limit)
	if errors.Is(fetches.Err0(), context.DeadlineExceeded) && fetches.NumRecords() == 0 {
		return nil, nil
	}
	// The records at or after the stop offsets are dropped, and so are not committed.
	return c.drain.filterRecords(c.client, fetches), c.firstFetchError(fetches)
}

func (c *groupConsumer) printAll(records []*kgo.Record) error {
	for _, r := range records {
		if err := c.print(r); err != nil {
			return err
		}
	}
	return c.out.Flush()
}

// firstFetchError returns the first error in fetches as an admin.Error, or nil.
func (c *groupConsumer) firstFetchError(fetches kgo.Fetches) (firstErr error) {
	fetches.EachError(func(topic string, partition int32, err error) {
		switch {
		case firstErr != nil:
		case c.isRegex && c.drain == nil && isDeletedTopic(err): // the subscription follows the patterns
		case topic == "": // an error of the group and not of a partition
			firstErr = admin.GroupError(c.group, err)
		default:
			at := c.position(topic, partition)
			firstErr = fetchError(topic, partition, at, err,
				fmt.Sprintf("echo %s,%d,OFFSET | moldau group seek %s --file -", topic, partition,
					humanize.ShellWord(c.group)))
		}
	})
	return firstErr
}

// position returns the next offset to consume, or -1 if nothing has been consumed or committed in
// the partition.
func (c *groupConsumer) position(topic string, partition int32) int64 {
	for _, offsets := range []map[string]map[int32]kgo.EpochOffset{
		c.client.UncommittedOffsets(), c.client.CommittedOffsets(),
	} {
		if at, ok := offsets[topic][partition]; ok {
			return at.Offset
		}
	}
	return -1
}

// commit commits the offsets of the printed records, even if ctx is cancelled.
func (c *groupConsumer) commit(ctx context.Context, printed []*kgo.Record) error {
	if len(printed) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	if err := c.client.CommitRecords(ctx, printed...); err != nil {
		return fmt.Errorf("records were printed, but committing their offsets failed: %w",
			admin.Translate(err))
	}
	return nil
}
