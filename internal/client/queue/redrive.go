package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/time/rate"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/wire"
)

// A redrive makes the records that a queue, which is a share group, has given up deliverable again.
// A letter is a record of the dead-letter topic, and its original is the record that it stands for.
// A letter may hold a copy of its original. The position is the offset in a partition of the
// dead-letter topic below which all letters are redriven.

// RedriveOptions controls Redrive.
type RedriveOptions struct {
	Rate      float64 // records per second; 0: no limit
	BatchSize int     // records per step, from 1 to wire.RedriveOffsetsMax
	Max       int64   // records in all; 0: no limit
	// Republish produces the copy of a record whose original is gone. Every group of the topic receives it.
	Republish bool
	// SkipGone passes over a record whose original is gone, unless it is republished.
	SkipGone bool
	DryRun   bool // only count
	// Patience is how long to wait for the consumers while a partition takes no more redriven records.
	Patience time.Duration
	// ReadBudget is about the longest time for which the redrive reads before it acts and saves its
	// position. It recognizes only the duplicates that it reads within that time.
	ReadBudget time.Duration
	// BoundedMemory stops at a copy that exceeds RecordBytesMax or reaches RecordHeadersMax,
	// instead of reading all of it into memory to republish it.
	BoundedMemory bool
	Progress      func(RedriveResult) // called for each record read and after each step; may be nil
}

// RedriveResult counts the records of a redrive, or in a dry run those that it would affect.
type RedriveResult struct {
	Read        int64 `json:"read"` // from the dead-letter topic
	Redriven    int64 `json:"redriven"`
	Republished int64 `json:"republished"`
	Skipped     int64 `json:"skipped"`
	// Refused counts, in a dry run, the records at the first of which the redrive would stop.
	Refused int64 `json:"refused"`
	// Blocked counts, in a dry run, the other records after the first refused one.
	Blocked    int64 `json:"blocked,omitempty"`
	Duplicates int64 `json:"duplicates"` // further dead letters of the same records
	// Remaining is the number of dead letters that have not been reached, without those written since the
	// start. For a long topic it includes offsets that have not been read.
	Remaining int64 `json:"remaining"`
	DryRun    bool  `json:"dryRun"`
}

// Handled returns the number of records that the redrive has passed.
func (r RedriveResult) Handled() int64 {
	return r.Redriven + r.Republished + r.Skipped + r.Refused + r.Blocked
}

// count adds n to one of the counts, unless the redrive would have stopped before.
func (r *RedriveResult) count(field *int64, n int) {
	if r.Refused > 0 {
		field = &r.Blocked
	}
	*field += int64(n)
}

// ErrOriginalGone is the cause of a redrive that stopped at a record that cannot be delivered again.
var ErrOriginalGone = errors.New("the original record is gone")

// Redrive makes the originals of a queue's dead letters deliverable again, to that queue alone. It
// takes the dead letters that exist when it starts, so it ends even if the records fail again.
//
// After each batch it commits its position as an offset of the RedriveGroup, a consumer group that
// exists only for that, and the next call continues there. If the process dies in between, that
// batch is redriven again, and those of its records that were accepted meanwhile are delivered
// twice. The result is also valid with an error.
//
// It needs READ on the queue's group, the RedriveGroup and both topics, and WRITE on the topic to republish.
func Redrive(ctx context.Context, cl *admin.Client, name string, o RedriveOptions) (RedriveResult, error) {
	q, err := Find(ctx, cl, name)
	if err != nil {
		return RedriveResult{}, err
	}
	r := newRedrive(cl, q, o)
	defer r.closeProducers()
	r.ranges, err = FindDeadLetters(ctx, cl, q)
	if err == nil {
		err = r.run(ctx)
	}
	return r.result, err
}

// redrive is the state of one call of Redrive.
type redrive struct {
	RedriveOptions
	client    *admin.Client
	queue     Queue
	ranges    DeadLetterRanges // each starts at the committed position
	limiter   *rate.Limiter
	producers [record.Zstd + 1]*kgo.Client // by codec; nil until a record is republished with it
	result    RedriveResult
}

// batchesPerSecond makes a rate limit smooth: a batch has at most this fraction (a tenth) of one
// second's records.
const batchesPerSecond = 10

func newRedrive(cl *admin.Client, q Queue, o RedriveOptions) *redrive {
	r := &redrive{
		RedriveOptions: o,
		client:         cl,
		queue:          q,
		limiter:        rate.NewLimiter(rate.Inf, 0),
		result:         RedriveResult{DryRun: o.DryRun},
	}
	if o.Progress == nil {
		r.Progress = func(RedriveResult) {}
	}
	if o.Rate > 0 && !o.DryRun {
		r.BatchSize = int(min(float64(o.BatchSize), math.Ceil(o.Rate/batchesPerSecond)))
		r.limiter = rate.NewLimiter(rate.Limit(o.Rate), r.BatchSize)
	}
	r.Max = cmp.Or(o.Max, math.MaxInt64)
	return r
}

// run alternates between reading as many dead letters as it may, and redriving them.
func (r *redrive) run(ctx context.Context) error {
	for {
		// A scan reads the dead-letter topic for up to ReadBudget, and collects the distinct
		// letters.
		scan := newLetterScan(r.ranges, r.ReadBudget, 1 /* recordsMin */)
		scan.onRecord = func() {
			r.result.Read++
			r.Progress(r.result)
		}
		readErr := scan.run(ctx, r.client) // the letters before a failure are still redriven
		letters := scan.letters()
		r.result.Duplicates += scan.duplicates
		r.result.Remaining = int64(len(letters)) + scan.unread()
		for len(letters) > 0 && r.result.Handled() < r.Max {
			n, err := r.redriveBatch(ctx, r.nextBatch(letters))
			if err != nil {
				return err
			}
			letters = letters[n:]
		}
		if len(letters) > 0 { // Max is reached
			return nil
		}
		if err := cmp.Or(r.skipTrailingRecords(ctx, scan), readErr); err != nil {
			return err
		}
		if scan.unread() == 0 || r.result.Handled() == r.Max {
			return nil
		}
	}
}

// skipTrailingRecords advances past the records that a scan has read after the last letter of each
// partition. Those are duplicates, other queues' dead letters, or no dead letters at all.
func (r *redrive) skipTrailingRecords(ctx context.Context, scan *letterScan) error {
	for partition, reached := range scan.reached {
		if reached.offset <= r.ranges.Offsets[partition].Start {
			continue
		}
		if err := r.checkPosition(ctx, partition); err != nil {
			return err
		}
		if err := r.advance(ctx, partition, reached); err != nil {
			return err
		}
	}
	r.ranges.Offsets = scan.Offsets // also past the offsets without a record
	return nil
}

// nextBatch returns the leading letters that share their partition and the partition of their originals.
// The broker handles a prefix of such a batch, so one position describes the progress exactly.
func (r *redrive) nextBatch(letters []deadLetter) []deadLetter {
	letters = letters[:min(int64(len(letters)), int64(r.BatchSize), r.Max-r.result.Handled())]
	return leading(letters, func(l deadLetter) bool {
		return l.partition == letters[0].partition && l.source == letters[0].source
	})
}

// leading returns the longest prefix of letters that match.
func leading(letters []deadLetter, matches func(deadLetter) bool) []deadLetter {
	for i, l := range letters {
		if !matches(l) {
			return letters[:i]
		}
	}
	return letters
}

// redriveBatch handles at least one of the leading letters of a batch, and returns their number.
func (r *redrive) redriveBatch(ctx context.Context, batch []deadLetter) (int, error) {
	if err := r.awaitRate(ctx, len(batch)); err != nil {
		return 0, err
	}
	n, err := r.markGone(ctx, batch) // sets gone in those of the first n letters whose originals are gone
	if err != nil {
		return 0, err
	}
	return n, r.redriveMarked(ctx, batch[:n])
}

// redriveMarked handles all letters of a batch, for each of which it is known whether its original
// is gone.
func (r *redrive) redriveMarked(ctx context.Context, batch []deadLetter) error {
	lastProgress := time.Now()
	for len(batch) > 0 && ctx.Err() == nil {
		n, err := r.step(ctx, batch)
		if err != nil {
			return err
		}
		batch = batch[n:]
		r.Progress(r.result)
		if n > 0 {
			lastProgress = time.Now()
		} else if batch[0].gone == "" { // the original exists, so the partition has no room for it
			if err := r.awaitConsumers(ctx, batch[0], lastProgress); err != nil {
				return err
			}
		}
	}
	if len(batch) > 0 {
		return ctx.Err()
	}
	return nil
}

func (r *redrive) awaitRate(ctx context.Context, records int) error {
	return env.Sleep(ctx, env.RealClock{}, r.limiter.ReserveN(time.Now(), records).Delay())
}

// awaitConsumers pauses before the next attempt at a partition that takes no more redriven records.
// It fails once there has been no progress for Patience.
func (r *redrive) awaitConsumers(ctx context.Context, next deadLetter, since time.Time) error {
	if time.Since(since) < r.Patience {
		return env.Sleep(ctx, env.RealClock{}, admin.RetryBackoff)
	}
	return &admin.Error{
		Message: fmt.Sprintf("partition %d of %s takes no more redriven records until the queue has finished some",
			next.sourcePartition, next.sourceTopic),
		Hint: "start the consumers and redrive again, which continues here",
	}
}

// stepGrace is how long a step may continue after its context has ended. A step that is cut between its
// change and its commit would be repeated.
const stepGrace = 5 * time.Second

// step handles some leading letters of a batch, commits the position after them and returns their number.
func (r *redrive) step(parent context.Context, batch []deadLetter) (n int, err error) {
	// ctx ends stepGrace after parent does.
	ctx, cancel := context.WithCancel(context.WithoutCancel(parent))
	defer cancel()
	defer context.AfterFunc(parent, func() { time.AfterFunc(stepGrace, cancel) })()
	if err := r.checkPosition(ctx, batch[0].partition); err != nil {
		return 0, err
	}
	if batch[0].gone == "" {
		n, err = r.makeDeliverable(ctx, leading(batch, func(l deadLetter) bool { return l.gone == "" }))
		r.result.count(&r.result.Redriven, n)
	} else {
		n = 1
		err = r.handleGone(ctx, batch[0])
	}
	if err != nil || n == 0 {
		return 0, err
	}
	r.result.Remaining -= int64(n)
	last := batch[n-1]
	// The leader epoch is committed too, so that a truncation of the dead-letter topic can be
	// noticed.
	return n, r.advance(ctx, last.partition, redrivePosition{offset: last.offset + 1, epoch: last.epoch})
}

// checkPosition fails if another redrive has moved the position, so that this one would repeat records,
// or if a truncation of the log has, so that it would skip some.
func (r *redrive) checkPosition(ctx context.Context, partition int32) error {
	if r.DryRun {
		return nil
	}
	positions, err := redrivePositions(ctx, r.client, r.ranges)
	if err != nil {
		return err
	}
	if positions[partition] != r.ranges.positions[partition] {
		return &admin.Error{
			Message: fmt.Sprintf("another redrive of queue %s is running, or %s has lost records",
				r.queue.Name, r.queue.DeadLetterTopic),
			Hint: "redrive again once no other one is running",
		}
	}
	return nil
}

// advance moves the position in a partition of the dead-letter topic forward.
func (r *redrive) advance(ctx context.Context, partition int32, to redrivePosition) error {
	rest := r.ranges.Offsets[partition]
	rest.Start = to.offset
	r.ranges.Offsets[partition] = rest
	r.ranges.positions[partition] = to.offset
	if r.DryRun {
		return nil
	}
	return commitRedrivePosition(ctx, r.client, r.ranges, partition, to)
}

// makeDeliverable returns the number of leading letters whose originals the broker has made deliverable.
// It marks the next one if the broker finds its original gone.
func (r *redrive) makeDeliverable(ctx context.Context, letters []deadLetter) (int, error) {
	if r.DryRun {
		return len(letters), nil
	}
	from := letters[0].source
	req := wire.RedriveRequest{
		Group:          r.queue.Name,
		QueuePartition: wire.QueuePartition{TopicID: from.topicID, Partition: from.sourcePartition},
	}
	for _, l := range letters {
		req.Offsets = append(req.Offsets, l.sourceOffset)
	}
	var resp wire.RedriveResponse
	err := r.client.RetryUnlessPermanent(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
		defer cancel()
		details, err := r.client.TopicDetails(ctx, from.sourceTopic)
		if err != nil {
			return err
		}
		leader := details[from.sourceTopic].Partitions[from.sourcePartition].Leader
		resp, err = callLeader(ctx, r.client, leader, adminop.Redrive, req)
		return err
	})
	if err != nil {
		return 0, admin.GroupError(r.queue.Name, fmt.Errorf("%s-%d: %w", from.sourceTopic, from.sourcePartition, err))
	}
	// Done counts the offsets that the broker has handled, and IsGone says why it stopped at the
	// next one.
	if resp.Done < len(letters) && resp.IsGone {
		letters[resp.Done].gone = reasonDeleted
	}
	return min(resp.Done, len(letters)), nil
}

// handleGone republishes, skips or refuses a letter whose original is gone.
func (r *redrive) handleGone(ctx context.Context, l deadLetter) error {
	obstacle := r.republishObstacle(l)
	switch {
	case r.Republish && obstacle == "":
		if err := r.republish(ctx, l); err != nil {
			return err
		}
		r.result.count(&r.result.Republished, 1)
	case r.SkipGone:
		r.result.Skipped++
	case r.DryRun:
		r.result.Refused++
	default:
		return r.refusal(l, obstacle)
	}
	return nil
}

// republishObstacle returns why a letter must not be republished, or "".
func (r *redrive) republishObstacle(l deadLetter) string {
	// Anyone who may write to the dead-letter topic can name any topic in a header.
	isOwnTopic := r.queue.mayConsume(l.sourceTopic)
	switch {
	case !l.isCopy || !isOwnTopic:
		return "it cannot be republished, which needs a complete copy and a topic of the queue"
	case l.isFromClient:
		return "a record that a client has written to the dead-letter topic is never republished"
	}
	return ""
}

func (r *redrive) refusal(l deadLetter, obstacle string) error {
	const republish = "--republish produces its copy again, which every group of the topic receives"
	hint := cmp.Or(obstacle, republish) + "; --allow-missing leaves it in the dead-letter topic and continues"
	return &admin.Error{
		Message: fmt.Sprintf("the dead letter at offset %d of %s-%d cannot be redriven: offset %d of %s-%d %s",
			l.offset, r.queue.DeadLetterTopic, l.partition, l.sourceOffset, l.sourceTopic, l.sourcePartition, l.gone),
		Hint: hint,
		Err:  ErrOriginalGone,
	}
}
