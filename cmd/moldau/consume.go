package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// consumeOptions are the flags of `consume`.
type consumeOptions struct {
	from, until string
	partitions  []string
	max         int64
	format      string
	isolation   string
	group       string
}

func newConsume(c *cli) *cobra.Command {
	var o consumeOptions
	cmd := &cobra.Command{
		Use:   "consume TOPIC...",
		Short: "Print the records of topics, and follow them",
		Long: `Print the records of topics, and follow them until interrupted, or until --until or --max is reached.

--from and --until are a place in each partition: start, end, an offset (42), the last few (-10), after
the first few (+10), the first record of a time or later (@2026-01-01, @2026-01-01T15:04:05Z,
@1767225600000) or of a while ago (@-1h, @-7d). --until end is the end as it is when the command starts.
Where a partition is damaged before --until, the command says so and the exit code is 1.

With --group the topics' partitions are shared out among the members of the group, and what was printed is
committed: the next time the group goes on behind it. --from then counts only where nothing was committed yet.
What a pipe has taken counts as printed, read or not: to take a few records use --max, not head.
With --until a member ends once its own partitions are printed up to there; those that the group gives to other
members are left to them. --partition does not go with --group.

-f says what to print of a record:
` + formatHelp,
		Example: `  moldau consume orders
  moldau consume orders --from -10 -f '%t %p %o %k %v\n'
  moldau consume orders --from @-1h --until end -o json
  moldau consume orders --partition 0,2-4 --from end --max 100
  moldau consume orders --group billing
  moldau consume orders --group billing --until end`,
		Args:              argsBetween(1, unlimitedArgs),
		ValidArgsFunction: c.completeTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			if c.output == "json" && cmd.Flags().Changed("format") {
				return usagef("--format and -o json exclude each other: JSON has a form of its own")
			}
			if o.max < 0 {
				return usagef("--max must be at least 0; 0 is no limit")
			}
			if o.group == "" && cmd.Flags().Changed("group") {
				return usagef("--group is empty: name a group, or leave the flag out")
			}
			if o.group != "" {
				return c.consumeGroup(cmd.Context(), o, args)
			}
			return c.consume(cmd.Context(), o, args)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.from, "from", "start", "where to begin")
	f.StringVar(&o.until, "until", "", "where to stop, itself excluded; without it the topics are followed")
	f.StringSliceVarP(&o.partitions, "partition", "p", nil, "only these partitions: 0,2-4")
	f.Int64VarP(&o.max, "max", "n", 0, "stop after this many records; 0 for no limit")
	f.StringVarP(&o.format, "format", "f", `%v\n`, "what to print of a record")
	f.Lookup("format").DefValue = "%v\n" // the help quotes it, which would double the backslash
	f.StringVarP(&o.group, "group", "g", "", "read as a member of this group, and commit what was printed")
	f.Var(newEnumFlag(&o.isolation, "read_committed", "read_committed", "read_uncommitted"), "isolation",
		"show records of transactions that are committed, or all")
	return cmd
}

// parsePartitions reads a list of numbers and ranges; nil stands for all partitions.
func parsePartitions(list []string) ([]int32, error) {
	var partitions []int32
	for _, item := range list {
		low, high, ranged := strings.Cut(item, "-")
		from, err := strconv.ParseInt(low, 10, 32)
		to := from
		if err == nil && ranged {
			to, err = strconv.ParseInt(high, 10, 32)
		}
		if err != nil || from < 0 || to < from || to-from > 100_000 {
			return nil, fmt.Errorf("%q is neither a partition nor a range like 2-4", item)
		}
		for p := from; p <= to; p++ {
			partitions = append(partitions, int32(p))
		}
	}
	slices.Sort(partitions)
	return slices.Compact(partitions), nil
}

// parseUntil reads the flag --until; nil stands for following.
func parseUntil(s string, now time.Time) (until *position, err error) {
	if s != "" {
		until = new(position)
		if *until, err = parsePosition(s, now); err != nil {
			return nil, usagef("--until: %v", err)
		}
	}
	return until, nil
}

// directConsumer is what one run of `consume` reads, and how far it is.
type directConsumer struct {
	client    *client
	topics    []string
	selected  []int32 // nil for all partitions, those that are added later included
	isolation int8
	max       int64 // 0 for no limit
	printed   int64
	next      offsets            // the offset after the last one seen, of each partition that is read
	until     offsets            // where each partition ends; nil when following
	toEnd     map[string][]int32 // the partitions of which until is the end that the broker told
	out       *bufio.Writer
	write     func(dst []byte, r *kgo.Record) ([]byte, error)
	line      []byte // reused
}

func (c *cli) consume(ctx context.Context, o consumeOptions, topics []string) error {
	from, err := parsePosition(o.from, c.now())
	if err != nil {
		return usagef("--from: %v", err)
	}
	until, err := parseUntil(o.until, c.now())
	if err != nil {
		return err
	}
	selected, err := parsePartitions(o.partitions)
	if err != nil {
		return usagef("--partition: %v", err)
	}
	write, err := c.recordWriter(o.format)
	if err != nil {
		return err
	}
	co := &directConsumer{
		topics: topics, selected: selected, max: o.max, isolation: readUncommitted, out: bufio.NewWriterSize(c.stdout, 64<<10), write: write,
	}
	level := kgo.ReadUncommitted()
	if o.isolation == "read_committed" {
		co.isolation, level = readCommitted, kgo.ReadCommitted()
	}
	// Control records are asked for because they move the position: a partition may end in one.
	co.client, err = c.connect(ctx, kgo.FetchIsolationLevel(level), kgo.KeepControlRecords(), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	if err != nil {
		return ignoreIfInterrupted(ctx, err)
	}
	defer co.client.Close()
	if err := co.start(ctx, from, until); err != nil {
		return ignoreIfInterrupted(ctx, err)
	}
	return errors.Join(ignoreIfInterrupted(ctx, co.run(ctx)), co.out.Flush())
}

// recordWriter is how records are printed.
func (c *cli) recordWriter(form string) (func(dst []byte, r *kgo.Record) ([]byte, error), error) {
	format, err := parseFormat(form)
	if err != nil {
		return nil, usagef("--format: %v", err)
	}
	if c.output == "json" {
		return appendJSONRecord, nil
	}
	return func(dst []byte, r *kgo.Record) ([]byte, error) { return format.append(dst, r), nil }, nil
}

// ignoreIfInterrupted takes the error of a command that ends by being interrupted, as following does: no error if it was.
func ignoreIfInterrupted(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// start finds out where to start and where to stop, and starts to fetch.
func (co *directConsumer) start(ctx context.Context, from position, until *position) error {
	partitions, err := co.listPartitions(ctx)
	if err != nil {
		return err
	}
	b, err := co.client.fetchOffsetBounds(ctx, partitions, co.isolation)
	if err != nil {
		return err
	}
	if co.next, err = co.client.resolvePosition(ctx, from, partitions, b); err != nil {
		return err
	}
	if err := b.checkInRange(co.next, "choose the partition with --partition, or begin with --from start"); err != nil {
		return err
	}
	if from.kind == positionEnd && from.n > 0 {
		if err := co.seekToLastRecords(ctx, from.n, b); err != nil {
			return err
		}
	}
	if until != nil {
		if co.until, err = co.client.resolvePosition(ctx, *until, partitions, b); err != nil {
			return err
		}
		if until.kind != positionOffset {
			co.toEnd = b.partitionsAtEnd(co.until)
		}
	}
	co.client.AddConsumePartitions(co.next.toConsumeOffsets())
	for topic, partitions := range co.next {
		for p, at := range partitions {
			co.advance(topic, p, at)
		}
	}
	return nil
}

// seekToLastRecords moves the beginning of each partition back until n records are left before its end. Not every offset has one: markers of
// transactions, aborted records and compaction leave gaps, and a topic that is written by transactions always ends in a marker.
func (co *directConsumer) seekToLastRecords(ctx context.Context, n int64, b offsetBounds) error {
	for topic, partitions := range co.next {
		for p, from := range partitions {
			start, end := b.start[topic][p], b.end[topic][p]
			for span := end - from; from > start; span *= 4 {
				from = max(end-span, start)
				visible, err := co.client.visibleOffsets(ctx, topic, p, from, end, co.isolation)
				if err != nil {
					return err
				}
				if more := int64(len(visible)) - n; more >= 0 {
					from = visible[more]
					break
				}
			}
			partitions[p] = from
		}
	}
	return nil
}

// listPartitions lists what is to be read of each topic, by the metadata as it is now.
func (co *directConsumer) listPartitions(ctx context.Context) (map[string][]int32, error) {
	details, err := co.client.topicDetails(ctx, co.topics...)
	if err != nil {
		return nil, err
	}
	list := make(map[string][]int32)
	for _, topic := range co.topics {
		n := len(details[topic].Partitions)
		for _, p := range co.selected {
			if int(p) >= n {
				return nil, &userError{
					message: fmt.Sprintf("there is no partition %d: %s has %s", p, topic, plural(int64(n), "partition")),
					hint:    "moldau topic describe " + topic,
				}
			}
		}
		list[topic] = co.selected
		if co.selected == nil {
			list[topic] = details[topic].Partitions.Numbers()
		}
	}
	return list, nil
}

// run prints records until there is an end to it.
func (co *directConsumer) run(ctx context.Context) error {
	// How long to wait for records before looking for something else to do: for partitions that were added when following,
	// for ends that no record marks otherwise.
	checkInterval := 10 * time.Second
	if co.until != nil {
		checkInterval = time.Second
	}
	lastCheck := time.Now()
	for !co.finished() {
		limit := 0
		if co.max > 0 {
			limit = int(min(co.max-co.printed, 10_000))
		}
		pollCtx, cancel := context.WithTimeout(ctx, checkInterval)
		fetches := co.client.PollRecords(pollCtx, limit)
		cancel()
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err := co.printFetches(fetches); err != nil {
			return err
		}
		if err := co.out.Flush(); err != nil {
			return err
		}
		if time.Since(lastCheck) < checkInterval || co.finished() {
			continue
		}
		lastCheck = time.Now()
		check := co.addNewPartitions
		if co.until != nil {
			check = co.finishExhaustedPartitions
		}
		if err := check(ctx); err != nil {
			return err
		}
	}
	if co.max > 0 && co.printed >= co.max {
		return nil
	}
	return co.client.checkEnds(ctx, co.toEnd)
}

// finished reports whether everything that was asked for has been printed.
func (co *directConsumer) finished() bool {
	if co.max > 0 && co.printed >= co.max {
		return true
	}
	return co.until != nil && len(co.until) == 0
}

// printFetches prints what was fetched, in the order of offsets in each partition, and returns the first thing that went wrong.
func (co *directConsumer) printFetches(fetches kgo.Fetches) error {
	for it := fetches.RecordIter(); !it.Done(); {
		r := it.Next()
		end, bounded := co.until[r.Topic][r.Partition]
		if co.until != nil && (!bounded || r.Offset >= end) {
			co.advance(r.Topic, r.Partition, r.Offset)
			continue
		}
		if !r.Attrs.IsControl() {
			var err error
			if co.line, err = co.write(co.line[:0], r); err != nil {
				return fmt.Errorf("record %d of partition %d of %s: %w", r.Offset, r.Partition, r.Topic, err)
			}
			if _, err = co.out.Write(co.line); err != nil {
				return err
			}
			co.printed++
		}
		co.advance(r.Topic, r.Partition, r.Offset+1)
	}
	var firstErr error
	fetches.EachError(func(topic string, partition int32, err error) {
		if errors.Is(err, context.DeadlineExceeded) || firstErr != nil {
			return // nothing arrived in time, which is no error
		}
		firstErr = fetchError(topic, partition, co.next[topic][partition], err, "--from and --partition")
	})
	return firstErr
}

// fetchError puts the error of a fetch into words. What is neither of the broker nor of the network is about the bytes that came; by is how
// the reader can go on behind them. An offset below 0 is not known.
func fetchError(topic string, partition int32, offset int64, err error, skipWith string) error {
	err = translateError(err, topic, fmt.Sprintf("partition %d", partition))
	var known *userError
	if errors.As(err, &known) {
		return err
	}
	where := ""
	if offset >= 0 {
		where = fmt.Sprintf(" at offset %d", offset)
	}
	return &userError{
		message: fmt.Sprintf("partition %d of %s cannot be read%s: %v", partition, topic, where, err),
		hint:    "go on behind it with " + skipWith + "; stop the broker and see what is damaged with: moldau log verify DIR",
		err:     err,
	}
}

// advance notes that everything before offset has been seen, and ends a partition that has reached its end.
func (co *directConsumer) advance(topic string, partition int32, offset int64) {
	co.next.set(topic, partition, offset)
	end, bounded := co.until[topic][partition]
	if !bounded || offset < end {
		return
	}
	delete(co.until[topic], partition)
	if len(co.until[topic]) == 0 {
		delete(co.until, topic)
	}
	co.client.RemoveConsumePartitions(map[string][]int32{topic: {partition}})
}

// addNewPartitions begins to read partitions that were added to the topics since.
func (co *directConsumer) addNewPartitions(ctx context.Context) error {
	partitions, err := co.listPartitions(ctx)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return err // deleted while it was followed
	}
	if err != nil {
		return nil //nolint:nilerr // the client keeps trying, and says so
	}
	added := make(offsets)
	for topic, numbers := range partitions {
		for _, p := range numbers {
			if _, known := co.next[topic][p]; !known {
				added.set(topic, p, 0)
				co.next.set(topic, p, 0)
			}
		}
	}
	if len(added) > 0 {
		co.client.AddConsumePartitions(added.toConsumeOffsets())
	}
	return nil
}

// finishExhaustedPartitions ends the partitions that have nothing left before their end. The last offsets of a partition may have no
// record: compaction and aborted transactions leave gaps, which the client passes silently.
func (co *directConsumer) finishExhaustedPartitions(ctx context.Context) error {
	for topic, partitions := range co.until {
		for p, end := range partitions {
			next, err := co.client.nextRecordOffset(ctx, topic, p, co.next[topic][p], co.isolation)
			if err != nil {
				return err
			}
			if next >= end {
				co.advance(topic, p, next)
			}
		}
	}
	return nil
}
