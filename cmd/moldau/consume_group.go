package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// leaveTimeout bounds how long a member that goes takes to commit and to leave.
const leaveTimeout = 5 * time.Second

// consumeGroup prints the records that a member of a group is given, and commits them once they are printed.
func (c *cli) consumeGroup(ctx context.Context, o consumeOptions, topics []string) error {
	if len(o.partitions) > 0 {
		return usagef("--group leaves the partitions to the group: --partition goes without it")
	}
	from, err := parsePosition(o.from, c.now())
	if err != nil {
		return usagef("--from: %v", err)
	}
	reset, err := from.resetOffset()
	if err != nil {
		return usagef("--from: %v", err)
	}
	until, err := parseUntil(o.until, c.now())
	if err != nil {
		return err
	}
	write, err := c.recordWriter(o.format)
	if err != nil {
		return err
	}
	level, isolation := readUncommitted, kgo.ReadUncommitted()
	if o.isolation == "read_committed" {
		level, isolation = readCommitted, kgo.ReadCommitted()
	}
	// A member that died of SIGPIPE would keep its partitions until its session ends. With the signal caught, the write fails instead.
	brokenPipe := make(chan os.Signal, 1)
	signal.Notify(brokenPipe, syscall.SIGPIPE)
	defer signal.Stop(brokenPipe)
	m := &groupConsumer{group: o.group, max: o.max, out: bufio.NewWriterSize(c.stdout, 64<<10), write: write}
	opts := []kgo.Opt{
		kgo.ConsumerGroup(o.group), kgo.ConsumeResetOffset(reset), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(), kgo.FetchIsolationLevel(isolation),
		// Members must have an assignor in common: librdkafka and kafka-python bring the last two.
		kgo.Balancers(kgo.CooperativeStickyBalancer(), kgo.RangeBalancer(), kgo.RoundRobinBalancer()),
		kgo.FetchMaxWait(250 * time.Millisecond), // a partition that is ready later waits for the fetch of the idle ones
	}
	if until != nil {
		m.drain = &drain{group: o.group, isolation: level, timeout: c.timeout, reset: reset}
		opts = append(opts, kgo.AdjustFetchOffsetsFn(m.drain.pinStartOffsets))
	}
	if m.client, err = c.connect(ctx, opts...); err != nil {
		return ignoreIfInterrupted(ctx, err)
	}
	defer m.client.leaveGroupAndClose()
	details, err := m.client.topicDetails(ctx, topics...)
	if err == nil && m.drain != nil {
		err = m.drain.start(ctx, m.client, details, from, *until)
	}
	if err != nil {
		return ignoreIfInterrupted(ctx, err)
	}
	if !m.drained() { // who has nothing to read spares the group two rebalances
		m.client.AddConsumeTopics(topics...)
	}
	return ignoreIfInterrupted(ctx, m.run(ctx))
}

// leaveGroupAndClose ends the client of a member. The last poll may still hold rebalances back, and the group may not be reachable any more:
// neither keeps the command from ending.
func (cl *client) leaveGroupAndClose() {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	cl.AllowRebalance()
	_ = cl.LeaveGroupContext(ctx) // who is not heard of any more is out before long
	cl.Close()
}

// resetOffset is the place as a group's beginning, where nothing was committed.
func (p position) resetOffset() (kgo.Offset, error) {
	switch p.kind {
	case positionStart:
		return kgo.NewOffset().AtStart().Relative(p.n), nil
	case positionEnd:
		return kgo.NewOffset().AtEnd().Relative(-p.n), nil
	case positionTime:
		return kgo.NewOffset().AfterMilli(p.n), nil
	default:
		return kgo.NewOffset(), errors.New("a group begins at start, end, or a time; an offset would be another one in each partition")
	}
}

// groupConsumer is the run of one member.
type groupConsumer struct {
	client  *client
	group   string
	max     int64 // 0 for no limit
	printed int64
	drain   *drain // nil when following
	out     *bufio.Writer
	write   func(dst []byte, r *kgo.Record) ([]byte, error)
	line    []byte // reused
}

func (m *groupConsumer) run(ctx context.Context) error {
	for m.max == 0 || m.printed < m.max {
		if m.drained() {
			return m.client.checkEnds(ctx, m.drain.toEnd)
		}
		records, fetchErr := m.poll(ctx)
		if ctx.Err() != nil {
			return ctx.Err() // what was printed is committed
		}
		err := m.print(records)
		if errors.Is(err, syscall.EPIPE) {
			return nil // the reader has seen enough; how much of these records is not known, so none is committed
		}
		if err == nil {
			err = errors.Join(m.commit(ctx, records), fetchErr)
		}
		m.client.AllowRebalance()
		if err == nil && m.drain != nil && len(records) == 0 {
			err = m.drain.checkProgress(ctx, m.client)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (m *groupConsumer) drained() bool { return m.drain != nil && len(m.drain.until) == 0 }

// poll returns the next records to print, and beside them what could not be read. Rebalances wait from then on.
func (m *groupConsumer) poll(ctx context.Context) ([]*kgo.Record, error) {
	limit := 10_000
	if m.max > 0 {
		limit = int(min(m.max-m.printed, int64(limit)))
	}
	if m.drain == nil {
		fetches := m.client.PollRecords(ctx, limit)
		return fetches.Records(), m.firstFetchError(fetches)
	}
	ctx, cancel := context.WithTimeout(ctx, drainPollTimeout)
	defer cancel()
	fetches := m.client.PollRecords(ctx, limit)
	if errors.Is(fetches.Err0(), context.DeadlineExceeded) && fetches.NumRecords() == 0 {
		return nil, nil
	}
	return m.drain.filterRecords(m.client, fetches), m.firstFetchError(fetches)
}

func (m *groupConsumer) print(records []*kgo.Record) error {
	for _, r := range records {
		var err error
		if m.line, err = m.write(m.line[:0], r); err != nil {
			return fmt.Errorf("record %d of partition %d of %s: %w", r.Offset, r.Partition, r.Topic, err)
		}
		if _, err = m.out.Write(m.line); err != nil {
			return err
		}
		m.printed++
	}
	return m.out.Flush()
}

// firstFetchError is what went wrong with the first partition that could not be read.
func (m *groupConsumer) firstFetchError(fetches kgo.Fetches) (firstErr error) {
	fetches.EachError(func(topic string, partition int32, err error) {
		switch {
		case firstErr != nil:
		case topic == "":
			firstErr = groupError(m.group, err)
		default:
			at := m.position(topic, partition)
			firstErr = fetchError(topic, partition, at, err, fmt.Sprintf("echo %s,%d,OFFSET | moldau group seek %s --file -", topic, partition, m.group))
		}
	})
	return firstErr
}

// position is the offset that a partition goes on from; -1 where nothing was read of it or committed yet.
func (m *groupConsumer) position(topic string, partition int32) int64 {
	for _, offsets := range []map[string]map[int32]kgo.EpochOffset{m.client.UncommittedOffsets(), m.client.CommittedOffsets()} {
		if at, ok := offsets[topic][partition]; ok {
			return at.Offset
		}
	}
	return -1
}

// commit commits what was printed, also when the command is interrupted meanwhile.
func (m *groupConsumer) commit(ctx context.Context, printed []*kgo.Record) error {
	if len(printed) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	if err := m.client.CommitRecords(ctx, printed...); err != nil {
		return fmt.Errorf("the records are printed, and their offsets could not be committed: %w", translateError(err, "", ""))
	}
	return nil
}
