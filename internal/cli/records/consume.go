package records

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/client/admin"
)

// consumeOptions are the flags of `consume`.
type consumeOptions struct {
	from, until string
	partitions  []string
	max         int64
	output      outputOptions // the flags that filter, decode and format records
	isolation   string
	group       string
	key         string
	latest      bool
	topics      command.Selection // the arguments: names, or with --regex patterns
}

// NewConsume returns the command `moldau consume`.
func NewConsume(c *command.CLI) *cobra.Command {
	var o consumeOptions
	cmd := &cobra.Command{
		Use:   "consume TOPIC...",
		Short: "Consume records from topics and print them",
		Long: `Consume records from topics and print them. The command waits for new records
until it is interrupted or reaches --until or --max.

--from and --until select a position in each partition:
  start, end             the start or end of the partition
  42                     an offset
  -10, +10               10 before the end, or 10 after the start
  @2026-01-01, @2026-01-01T15:04:05Z, @1767225600000
                         a time
  @-1h, @-7d             the same, relative to now

` + timeRangeHelp + `

--until end stops at the end offsets as of the start of the command. If a
partition is corrupt before --until, the command reports it and exits with 1.

` + keyHelp + `

With --group, the command joins a consumer group and commits the offsets of the
records it has printed. --from then applies only to partitions without a
committed offset, --until applies only to the partitions assigned to this member,
a time stands for the first record at or after it, and --partition is not allowed.
Records written to a pipe count as printed even if they are never read, so limit
the output with --max rather than head.

Timestamps of 2^57 ms (4.5 million years) or more, such as nanoseconds written by
mistake, are printed incorrectly. 'moldau log dump' shows the stored value.

` + command.PatternHelp + `
Without --until, the command also reads topics that are created later.

` + outputHelp + `

--format accepts these verbs:
` + formatHelp,
		Example: `  moldau consume orders
  moldau consume orders --from -10 -f '%t %p %o %k %v\n'
  moldau consume orders --from @-1h --until end -o json
  moldau consume orders --decode -o json --filter '.value.total > 100 and .headers.region == "eu"'
  moldau consume orders --key order-777 --until end
  moldau consume customers --key '{"id":7}' --latest
  moldau consume orders --partition 0,2-4 --from end --max 100
  moldau consume --regex 'orders-.*' -f '%t %v\n'
  moldau consume orders --group billing
  moldau consume orders --group billing --until end`,
		Args:              command.ArgsBetween(1, command.UnlimitedArgs),
		ValidArgsFunction: c.CompleteTopics,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.parse(c, cmd, args); err != nil {
				return err
			}
			command.TuneGCForRecords(cmd.Context(), c)
			if o.group != "" {
				return consumeGroup(cmd.Context(), c, o)
			}
			return consume(cmd.Context(), c, o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&o.from, "from", "start", "position to start consuming from")
	f.StringVar(&o.until, "until", "", "position to stop at, exclusive; by default, wait for new records")
	f.StringSliceVarP(&o.partitions, "partition", "p", nil, "consume only these partitions, such as 0,2-4")
	f.Int64VarP(&o.max, "max", "n", 0, "stop after this many records; 0 for no limit")
	f.StringVar(&o.key, "key", "", "print only the records with this key, and read only its partition")
	f.BoolVar(&o.latest, "latest", false, "print only the last record of --key, and exit")
	o.output.register(cmd)
	f.StringVarP(&o.group, "group", "g", "", "join this consumer group and commit the offsets of printed records")
	f.Var(command.NewEnumFlag(&o.isolation, "read_committed", "read_committed", "read_uncommitted"), "isolation",
		"isolation level for transactional records")
	o.topics.AddFlag(cmd)
	return cmd
}

// parse validates the flags and the arguments, and sets what they imply.
func (o *consumeOptions) parse(c *command.CLI, cmd *cobra.Command, args []string) error {
	o.output.hasTemplate = cmd.Flags().Changed("format")
	if c.Output == "json" && o.output.hasTemplate {
		return command.Usagef("--format and -o json are mutually exclusive")
	}
	if o.output.template == "json" {
		return command.Usagef(
			"--format is a template and would print the word json for each record; use -o json")
	}
	if o.max < 0 {
		return command.Usagef("--max must be at least 0 (0 means no limit)")
	}
	if o.group == "" && cmd.Flags().Changed("group") {
		return command.Usagef("--group must not be empty")
	}
	if err := o.checkKeyFlags(cmd.Flags().Changed("key"), args); err != nil {
		return err
	}
	if o.latest && o.until == "" {
		o.until = "end"
	}
	return o.topics.ParseTopics(args)
}

// parseUntil parses --until. It returns nil if the flag is empty, which means to consume
// indefinitely.
func parseUntil(s string, now time.Time) (until *admin.Position, err error) {
	if s != "" {
		until = new(admin.Position)
		if *until, err = admin.ParsePosition(s, now); err != nil {
			return nil, command.Usagef("--until: %v", err)
		}
	}
	return until, nil
}

// directConsumer is the state of `consume` without --group, which assigns partitions directly.
type directConsumer struct {
	client        *command.Client
	selection     command.Selection
	topics        []string // those that selection has matched last
	selected      []int32  // from --partition; nil means all, including partitions added later
	isolation     int8
	max           int64              // 0 for no limit
	next          admin.Offsets      // next offset to consume in each partition
	until         admin.Offsets      // exclusive stop offset of each unfinished partition; nil without --until
	stoppingAtEnd map[string][]int32 // partitions whose stop offset is the end offset reported by the broker
	slowestFetch  time.Duration      // how long the consumer may be without records although a partition has more
	times         timeRange
	search        *keySearch // nil without --key
	recordOutput             // prints the records, and counts them in printed
}

func consume(ctx context.Context, c *command.CLI, o consumeOptions) error {
	from, err := admin.ParsePosition(o.from, c.Now())
	if err != nil {
		return command.Usagef("--from: %v", err)
	}
	until, err := parseUntil(o.until, c.Now())
	if err != nil {
		return err
	}
	selected, err := command.ParsePartitions(o.partitions)
	if err != nil {
		return command.Usagef("--partition: %v", err)
	}
	write, err := recordWriter(ctx, c, o.output)
	if err != nil {
		return err
	}
	co := &directConsumer{
		selection:    o.topics,
		selected:     selected,
		max:          o.max,
		times:        newTimeRange(from, until),
		isolation:    admin.ReadUncommitted,
		recordOutput: newRecordOutput(c.Stdout, write),
	}
	if o.key != "" {
		if co.search, err = newKeySearch(ctx, c, o); err != nil {
			return err
		}
		co.write = co.search.restrict(ctx, write)
	}
	level := kgo.ReadUncommitted()
	if o.isolation == "read_committed" {
		co.isolation = admin.ReadCommitted
		level = kgo.ReadCommitted()
	}
	// Keep control records because they advance the position: a partition may end with one.
	options := []kgo.Opt{
		kgo.FetchIsolationLevel(level), kgo.KeepControlRecords(), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
	}
	if until != nil {
		// The checks of the end offsets are fetches, which queue behind the consumer's long poll.
		options = append(options, kgo.FetchMaxWait(100*time.Millisecond))
	}
	co.client, err = c.Connect(ctx, append(options, limitDecodedFetches()...)...)
	if err != nil {
		return ignoreIfInterrupted(ctx, err)
	}
	defer co.client.Close()
	if co.topics, err = topicsToConsume(ctx, c, co.client, &co.selection, o.until != ""); err != nil {
		return ignoreIfInterrupted(ctx, err)
	}
	if err := co.start(ctx, from, until); err != nil {
		return ignoreIfInterrupted(ctx, err)
	}
	return errors.Join(ignoreIfInterrupted(ctx, co.run(ctx, c)), co.out.Flush())
}

// ignoreIfInterrupted returns nil if ctx is done, and err otherwise. An interrupt is the normal way
// to stop consuming.
func ignoreIfInterrupted(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// start resolves the start and stop offsets and starts fetching.
func (co *directConsumer) start(ctx context.Context, from admin.Position, until *admin.Position) error {
	partitions, err := co.client.Admin.SelectPartitions(ctx, co.topics, co.selected)
	if err != nil {
		return err
	}
	bounds, err := co.client.Admin.FetchOffsetBounds(ctx, partitions, co.isolation)
	if err != nil {
		return err
	}
	if co.next, err = co.client.Admin.ResolveStart(ctx, from, partitions, bounds, co.isolation); err != nil {
		return err
	}
	if err := bounds.CheckInRange(co.next, "select a partition with --partition, or use --from start"); err != nil {
		return err
	}
	if until != nil {
		if until.Kind == admin.PositionTime { // co.times ends a partition earlier
			until = &admin.Position{Kind: admin.PositionEnd}
		}
		if co.until, err = co.client.Admin.ResolvePosition(ctx, *until, partitions, bounds); err != nil {
			return err
		}
		// A stop offset that the user has given as a number needs no check at the end of run.
		if until.Kind != admin.PositionOffset {
			co.stoppingAtEnd = bounds.PartitionsAtEnd(co.until)
		}
	}
	if co.search != nil {
		if err := co.planSearch(ctx, bounds); err != nil {
			return err
		}
	}
	co.startFetching()
	return nil
}

func (co *directConsumer) startFetching() {
	starts := admin.Offsets{}
	for topic, partitions := range co.next {
		for p, at := range partitions {
			co.advance(topic, p, at) // pauses the partitions that start at their stop offset
			if !co.search.omits(p) {
				starts.Set(topic, p, at)
			}
		}
	}
	co.client.AddConsumePartitions(starts.ToConsumeOffsets())
	co.reviseSearch()
}

// run prints records until it reaches --until or --max, an error occurs, or ctx is done.
func (co *directConsumer) run(ctx context.Context, c *command.CLI) error {
	// The consumer periodically checks for new partitions or, with --until, for partitions that
	// have no visible record left before their stop offset.
	checkInterval := 10 * time.Second
	if co.until != nil || co.selection.IsRegex {
		checkInterval = time.Second
	}
	lastCheck := time.Now()
	for !co.finished() {
		const pollRecordsMax = 10_000
		limit := 0 // no limit
		if co.max > 0 {
			limit = int(min(co.max-co.printed, pollRecordsMax))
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
		co.reviseSearch()
		// A partition is paused at its stop offset, so records cease in the end, and a gap can wait until then.
		if co.until != nil && fetches.NumRecords() > 0 {
			lastCheck = time.Now()
		}
		if time.Since(lastCheck) < max(checkInterval, co.slowestFetch) || co.finished() {
			continue
		}
		check := co.addNewPartitions
		if co.until != nil {
			check = co.finishExhaustedPartitions
		} else if co.selection.IsRegex {
			check = func(ctx context.Context) error { return co.followPatterns(ctx, c) } // also finds new topics
		}
		if err := check(ctx); err != nil {
			return err
		}
		lastCheck = time.Now()
		co.reviseSearch()
	}
	if co.max > 0 && co.printed >= co.max {
		return nil
	}
	co.times.warnOfDisorder(c.Stderr)
	// An end offset may really be the start of a corrupt range, which CheckEnds reports.
	if err := co.client.Admin.CheckEnds(ctx, co.stoppingAtEnd); err != nil || co.search == nil {
		return err
	}
	return co.finishSearch(ctx)
}

// finished reports whether --max or every stop offset has been reached.
func (co *directConsumer) finished() bool {
	if co.max > 0 && co.printed >= co.max {
		return true
	}
	return co.until != nil && len(co.until) == 0
}

// printFetches prints the fetched records, in offset order within each partition, and returns the
// first error.
func (co *directConsumer) printFetches(fetches kgo.Fetches) error {
	for _, fetch := range fetches {
		for _, topic := range fetch.Topics {
			for _, p := range topic.Partitions {
				if err := co.printPartition(topic.Topic, p.Partition, p.Records); err != nil {
					return err
				}
			}
		}
	}
	var firstErr error
	fetches.EachError(func(topic string, partition int32, err error) {
		if errors.Is(err, context.DeadlineExceeded) || firstErr != nil {
			return // a poll timeout is not an error
		}
		if co.selection.IsRegex && isDeletedTopic(err) {
			co.forgetTopic(topic)
			return
		}
		firstErr = fetchError(topic, partition, co.next[topic][partition], err, "--from and --partition")
	})
	return firstErr
}

func (co *directConsumer) printPartition(topic string, partition int32, records []*kgo.Record) error {
	if len(records) == 0 {
		return nil
	}
	end := int64(math.MaxInt64)
	if co.until != nil {
		end = co.until[topic][partition] // 0 if the partition is finished
	}
	order := co.times.order(topic, partition)
	for _, r := range records {
		if r.Offset >= end {
			co.advance(topic, partition, r.Offset)
			return nil
		}
		if r.Attrs.IsControl() {
			continue
		}
		if co.times.Contains(r.Timestamp.UnixMilli()) {
			if err := co.print(r); err != nil {
				return err
			}
		}
		order.observe(r)
		if order.hasEnded() {
			co.advance(topic, partition, end)
			isThis := func(p int32) bool { return p == partition }
			co.stoppingAtEnd[topic] = slices.DeleteFunc(co.stoppingAtEnd[topic], isThis)
			return nil
		}
	}
	co.advance(topic, partition, records[len(records)-1].Offset+1)
	return nil
}

// fetchError converts a fetch error into an admin.Error. An error that is not a truncation and
// comes from neither the broker nor the network means that the fetched data is corrupt; skipWith
// then tells the user how to skip it. offset is negative if it is unknown.
func fetchError(topic string, partition int32, offset int64, err error, skipWith string) error {
	if loss := new(kgo.ErrDataLoss); errors.As(err, &loss) {
		return &admin.Error{
			Message: fmt.Sprintf("partition %d of %s lost records after it was read up to offset %d",
				partition, topic, loss.ConsumedTo),
			Hint: fmt.Sprintf("check the broker logs for an unclean leader election or a power loss; "+
				"continue at offset %d with %s", loss.ResetTo, skipWith),
			Err: err,
		}
	}
	err = admin.TranslateError(err, topic, fmt.Sprintf("partition %d", partition))
	var known *admin.Error
	if errors.As(err, &known) {
		return err
	}
	where := ""
	if offset >= 0 {
		where = fmt.Sprintf(" at offset %d", offset)
	}
	return &admin.Error{
		Message: fmt.Sprintf("partition %d of %s cannot be read%s: %v", partition, topic, where, err),
		Hint: "skip the corrupt data with " + skipWith + "; to inspect it, stop the broker and run: " +
			"moldau log verify DIR",
		Err: err,
	}
}

// advance sets the position of a partition and stops fetching it once it reaches its stop offset.
func (co *directConsumer) advance(topic string, partition int32, offset int64) {
	co.next.Set(topic, partition, offset)
	end, bounded := co.until[topic][partition]
	if !bounded || offset < end {
		return
	}
	delete(co.until[topic], partition)
	if len(co.until[topic]) == 0 {
		delete(co.until, topic)
	}
	// A pause does not interrupt the fetches of the other partitions.
	co.client.PauseFetchPartitions(map[string][]int32{topic: {partition}})
}

// addNewPartitions starts consuming partitions that were added to the topics after the command
// started.
func (co *directConsumer) addNewPartitions(ctx context.Context) error {
	partitions, err := co.client.Admin.SelectPartitions(ctx, co.topics, co.selected)
	if errors.Is(err, kerr.UnknownTopicOrPartition) {
		return err // the topic was deleted
	}
	if err != nil {
		return nil //nolint:nilerr // the client keeps trying, and says so
	}
	added := make(admin.Offsets)
	for topic, numbers := range partitions {
		for _, p := range numbers {
			if _, known := co.next[topic][p]; !known {
				added.Set(topic, p, 0)
				co.next.Set(topic, p, 0)
			}
		}
	}
	if len(added) > 0 {
		co.client.AddConsumePartitions(added.ToConsumeOffsets())
	}
	return nil
}

// finishExhaustedPartitions finishes the partitions that have no visible record left before their
// stop offset. Compaction and aborted transactions can leave a gap at the end of a partition, which
// the client skips without returning a record.
//
// It stops at the first partition that has a record, which the consumer is about to get over a slow link.
// That record is transferred twice, so the next check waits longer.
func (co *directConsumer) finishExhaustedPartitions(ctx context.Context) error {
	stops := slices.DeleteFunc(co.until.ToSortedList("" /* group */), func(stop admin.GroupOffset) bool {
		return co.search.omits(stop.Partition)
	})
	// The first partition is checked alone, because a slow link is the more likely reason.
	for batchSize := 1; len(stops) > 0; batchSize = admin.ConcurrentReadsMax {
		batch := stops[:min(batchSize, len(stops))]
		stops = stops[len(batch):]
		next := make([]int64, len(batch))
		hasRecord := make([]bool, len(batch))
		err := admin.ReadConcurrently(len(batch), func(i int) (err error) {
			topic, p := batch[i].Topic, batch[i].Partition
			at := co.next[topic][p]
			next[i], hasRecord[i], err = co.client.Admin.NextRecordOffset(ctx, topic, p, at, co.isolation)
			return err
		})
		if err != nil {
			return err
		}
		isSlow := false
		for i, stop := range batch {
			if next[i] >= stop.Offset {
				co.advance(stop.Topic, stop.Partition, next[i])
			} else if hasRecord[i] {
				isSlow = true
			}
		}
		if isSlow {
			co.slowestFetch = 2 * max(co.slowestFetch, time.Second)
			return nil
		}
	}
	return nil
}
