package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/dlq"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// RedriveGroup returns the consumer group whose committed offsets in the dead-letter topic say how far
// the dead letters of a queue have been redriven. A redrive deletes none of them.
func RedriveGroup(queue string) string { return queue + ".moldau-redrive" }

// DeadLetterRanges is the part of a dead-letter topic that has not been redriven for one queue. It may
// also hold the dead letters of other queues, and records that are no dead letters.
type DeadLetterRanges struct {
	Queue   string
	Topic   kadm.TopicDetail
	Offsets map[int32]OffsetRange // by partition
	ignored map[int32]int64       // the committed positions that lie beyond the end
}

// FindDeadLetters returns the ranges that hold the current dead letters of a queue. It needs DESCRIBE
// on the dead-letter topic and on the RedriveGroup.
func (cl *Client) FindDeadLetters(ctx context.Context, q Queue) (DeadLetterRanges, error) {
	d := DeadLetterRanges{Queue: q.Name, Offsets: map[int32]OffsetRange{}, ignored: map[int32]int64{}}
	name := q.DeadLetterTopic
	if name == "" {
		return d, &Error{
			Message: fmt.Sprintf("queue %s has no dead-letter topic", q.Name),
			Hint:    fmt.Sprintf("add one with: moldau queue create %s --topic TOPIC --use-existing", q.Name),
		}
	}
	details, err := cl.TopicDetails(ctx, name)
	if err != nil {
		return d, err
	}
	d.Topic = details[name]
	// The positions are read first, so that a concurrent redrive cannot put them beyond the ends.
	positions, err := cl.redrivePositions(ctx, d)
	if err != nil {
		return d, err
	}
	bounds, err := cl.FetchOffsetBounds(ctx, map[string][]int32{name: d.Topic.Partitions.Numbers()}, ReadUncommitted)
	if err != nil {
		return d, err
	}
	for partition, end := range bounds.End[name] {
		r := OffsetRange{Start: bounds.Start[name][partition], End: end}
		// A position beyond the end belongs to a log that was lost. To repeat is safer than to skip.
		if positions[partition] > end {
			d.ignored[partition] = positions[partition]
		} else {
			r.Start = max(r.Start, positions[partition])
		}
		d.Offsets[partition] = r
	}
	return d, nil
}

// redrivePositions returns the committed offsets of the RedriveGroup, except those that were committed
// for an earlier topic of the same name.
func (cl *Client) redrivePositions(ctx context.Context, d DeadLetterRanges) (map[int32]int64, error) {
	group := RedriveGroup(d.Queue)
	committed, err := cl.kadm.FetchOffsets(ctx, group)
	err = cmp.Or(err, committed.Error())
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return nil, GroupError(group, err)
	}
	positions := map[int32]int64{}
	for partition, c := range committed[d.Topic.Topic] {
		if c.Metadata == "" || c.Metadata == d.topicID() { // `moldau group seek` commits no metadata
			positions[partition] = c.At
		}
	}
	return positions, nil
}

func (d DeadLetterRanges) topicID() string { return ident.TopicID(d.Topic.ID).String() }

// positionRetention keeps a position from expiring after offsets.retention.minutes. The records before
// it would count as dead again, and the next redrive would deliver them once more.
const positionRetention = 100 * 365 * 24 * time.Hour

// retainedCommit is an OffsetCommit in the last version that has a retention time.
type retainedCommit struct{ *kmsg.OffsetCommitRequest }

func (retainedCommit) MaxVersion() int16 { return 4 }

// commitRedrivePosition records that the dead letters of a partition are redriven up to an offset.
func (cl *Client) commitRedrivePosition(ctx context.Context, d DeadLetterRanges, partition int32, end int64) error {
	position := kmsg.NewOffsetCommitRequestTopicPartition()
	position.Partition = partition
	position.Offset = end
	position.Metadata = new(d.topicID())
	topic := kmsg.NewOffsetCommitRequestTopic()
	topic.Topic = d.Topic.Topic
	topic.Partitions = append(topic.Partitions, position)
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = RedriveGroup(d.Queue)
	req.RetentionTimeMillis = positionRetention.Milliseconds()
	req.Topics = append(req.Topics, topic)
	err := retryUnlessPermanent(ctx, func() error {
		coordinator := cl.kadm.FindGroupCoordinators(ctx, req.Group)[req.Group]
		if coordinator.Err != nil {
			return coordinator.Err
		}
		resp, err := cl.kafka.Broker(int(coordinator.NodeID)).Request(ctx, retainedCommit{req})
		if err != nil {
			return err
		}
		for _, t := range resp.(*kmsg.OffsetCommitResponse).Topics {
			for _, p := range t.Partitions {
				err = cmp.Or(err, kerr.ErrorForCode(p.ErrorCode))
			}
		}
		return err
	})
	if err != nil {
		return GroupError(req.Group, TranslateError(err, topic.Topic, ""))
	}
	return nil
}

// failoverTimeout limits the retries of one step. It outlasts the session of a failed broker.
const failoverTimeout = 30 * time.Second

func retryUnlessPermanent(ctx context.Context, try func() error) error {
	var last error
	_ = retryFor(ctx, failoverTimeout, func() error { // last has the result
		last = try()
		if isPermanent(last) {
			return nil
		}
		return last
	})
	return last
}

// deadLetter is the place of a dead letter, and what it says about its original.
type deadLetter struct {
	partition int32
	offset    int64
	original
	timestamp moldau.Timestamp // of the original, if isCopy
	isCopy    bool
	gone      string // why the original cannot be delivered again; empty until that is known
}

// original identifies a record that has become a dead letter.
type original struct {
	source
	sourceOffset moldau.Offset
}

type source struct {
	topic           string
	topicID         ident.TopicID
	sourcePartition int32
}

// lettersMax limits the dead letters in memory, which take about 200 bytes each.
const lettersMax = 200_000

// errOversized reports a record whose last headers, which identify a dead letter, were not read.
var errOversized = errors.New("it is too large to be read here; use the command line")

// letterScan collects the dead letters of a queue.
type letterScan struct {
	DeadLetterRanges // advances past the records that have been read
	limits           record.Limits
	deadline         time.Time // zero: none
	onRecord         func()    // may be nil
	latest           map[original]deadLetter
	read             int64
	duplicates       int64
}

func newLetterScan(d DeadLetterRanges, limits record.Limits) *letterScan {
	d.Offsets = maps.Clone(d.Offsets)
	return &letterScan{DeadLetterRanges: d, limits: limits, latest: map[original]deadLetter{}}
}

// run reads until the end of the ranges, the deadline or lettersMax.
//
// The broker can write a dead letter twice. The scan keeps the last one, so that the other is also
// known to be a duplicate when an interrupted redrive continues between the two.
func (s *letterScan) run(ctx context.Context, cl *Client) error {
	for _, partition := range slices.Sorted(maps.Keys(s.Offsets)) {
		rest := s.Offsets[partition]
		var failure error
		err := cl.readRange(ctx, s.Topic.Topic, partition, &rest, s.limits, func(r Record) bool {
			if s.isOver() {
				return false
			}
			s.read++
			if s.onRecord != nil {
				s.onRecord()
			}
			failure = s.add(r)
			return failure == nil
		})
		s.Offsets[partition] = rest
		if err != nil || rest.Start < rest.End {
			return cmp.Or(err, failure)
		}
	}
	return nil
}

// scanRecordsMin are read whatever the deadline, so that a small count is exact also on a busy cluster.
const scanRecordsMin = 1000

func (s *letterScan) isOver() bool {
	isLate := s.read >= scanRecordsMin && !s.deadline.IsZero() && time.Now().After(s.deadline)
	return isLate || len(s.latest) == lettersMax
}

func (s *letterScan) add(r Record) error {
	if !r.isWithin(s.limits) {
		return fmt.Errorf("offset %d of %s-%d: %w", r.Offset, s.Topic.Topic, r.Partition, errOversized)
	}
	origin, ok := DeadLetterOrigin(r, s.Queue)
	if !ok {
		return nil
	}
	letter := deadLetter{
		partition: r.Partition,
		offset:    int64(r.Offset),
		original:  original{source{origin.Topic, origin.TopicID, origin.Partition}, origin.Offset},
		timestamp: origin.Timestamp,
		isCopy:    origin.IsCopy,
	}
	if _, isKnown := s.latest[letter.original]; isKnown {
		s.duplicates++
	}
	s.latest[letter.original] = letter
	return nil
}

// DeadLetterOrigin reports whether r is a dead letter of a queue, and where it came from.
func DeadLetterOrigin(r Record, queue string) (dlq.Origin, bool) {
	origin, _, err := dlq.Parse(r.Headers)
	return origin, err == nil && origin.Group == queue && ident.CheckTopicName(origin.Topic) == nil
}

// letters returns the distinct dead letters in the order of the topic.
func (s *letterScan) letters() []deadLetter {
	return slices.SortedFunc(maps.Values(s.latest), func(a, b deadLetter) int {
		return cmp.Or(cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
	})
}

// unread returns the number of offsets that the scan has not reached.
func (s *letterScan) unread() (n int64) {
	for _, r := range s.Offsets {
		n += max(r.End-r.Start, 0)
	}
	return n
}

// DeadLetterCount is the number of records of a queue that are dead and have not been redriven.
type DeadLetterCount struct {
	Records int64 `json:"records"`
	// IsUpperBound means that a part of the topic was counted without being read, because it is long or the
	// user may not read it. That part may hold duplicates and the dead letters of other queues.
	IsUpperBound bool `json:"isUpperBound,omitempty"`
}

func (cl *Client) countDeadLetters(ctx context.Context, q Queue, budget time.Duration) (*DeadLetterCount, error) {
	ctx, cancel := context.WithTimeout(ctx, budget+leaderTimeout)
	defer cancel()
	ranges, err := cl.FindDeadLetters(ctx, q)
	if err != nil {
		return nil, err
	}
	scan := newLetterScan(ranges, boundedRecords)
	scan.deadline = time.Now().Add(budget)
	_ = scan.run(ctx, cl) // what it cannot read is counted as unread
	return &DeadLetterCount{Records: int64(len(scan.latest)) + scan.unread(), IsUpperBound: scan.unread() > 0}, nil
}

// readRange calls visit for the records in r, including uncommitted ones, until it returns false. It
// advances r.Start past the records for which visit returned true.
func (cl *Client) readRange(
	ctx context.Context, topic string, partition int32, r *OffsetRange, limits record.Limits, visit func(Record) bool,
) error {
	q := fetchQuery{topic: topic, partition: partition, isolation: ReadUncommitted, bytesMax: firstFetchBytes}
	isStopped := false
	fetch := func() error {
		q.offset = r.Start
		next, err := cl.visitRecordsWithin(ctx, q, limits, func(found Record) bool {
			isStopped = int64(found.Offset) >= r.End || !visit(found)
			return !isStopped
		})
		r.Start = min(next, r.End)
		if err == nil && next == q.offset && !isStopped {
			return fmt.Errorf("the leader of %s-%d returns no data at offset %d", topic, partition, next)
		}
		return err
	}
	for r.Start < r.End && !isStopped {
		if err := retryUnlessPermanent(ctx, fetch); err != nil {
			return err
		}
		q.bytesMax = min(2*q.bytesMax, fetchBytesMax)
	}
	return nil
}
