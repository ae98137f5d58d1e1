package queue

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/dlq"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// DeadLetterRanges is the part of a dead-letter topic that has not been redriven, that is, offered to
// its queue again. A queue is a share group. The part may also hold the dead letters of other queues,
// and records that are no dead letters.
type DeadLetterRanges struct {
	Queue     string
	Topic     kadm.TopicDetail
	Offsets   map[int32]admin.OffsetRange // by partition
	positions map[int32]int64             // committed by the RedriveGroup, which records the progress of redrives
}

// FindDeadLetters returns the ranges that hold the current dead letters of a queue. It needs DESCRIBE
// on the dead-letter topic and on the RedriveGroup.
func FindDeadLetters(ctx context.Context, cl *admin.Client, q Queue) (DeadLetterRanges, error) {
	d := DeadLetterRanges{Queue: q.Name, Offsets: map[int32]admin.OffsetRange{}}
	name := q.DeadLetterTopic
	if name == "" {
		return d, &admin.Error{
			Message: fmt.Sprintf("queue %s has no dead-letter topic", q.Name),
			Hint: fmt.Sprintf("add one with: moldau queue create %s --topic TOPIC --use-existing",
				humanize.ShellWord(q.Name)),
		}
	}
	details, err := cl.TopicDetails(ctx, name)
	if err != nil {
		return d, err
	}
	d.Topic = details[name]
	// The positions are read first, so that a concurrent redrive cannot put them beyond the ends.
	d.positions, err = redrivePositions(ctx, cl, d)
	if err != nil {
		return d, err
	}
	partitions := map[string][]int32{name: d.Topic.Partitions.Numbers()}
	bounds, err := cl.FetchOffsetBounds(ctx, partitions, admin.ReadUncommitted)
	if err != nil {
		return d, err
	}
	// bounds has the log start and end offsets. A range begins at the position, if the log still
	// has it.
	for partition, end := range bounds.End[name] {
		r := admin.OffsetRange{Start: bounds.Start[name][partition], End: end}
		// A position beyond the end belongs to a log that was lost. To repeat is safer than to skip.
		if d.positions[partition] <= end {
			r.Start = max(r.Start, d.positions[partition])
		}
		d.Offsets[partition] = r
	}
	return d, nil
}

// unread returns the number of offsets in the ranges.
func (d DeadLetterRanges) unread() (n int64) {
	for _, r := range d.Offsets {
		n += max(r.End-r.Start, 0)
	}
	return n
}

// deadLetter is the place of a dead letter, and what it says about its original.
type deadLetter struct {
	partition int32
	offset    int64
	epoch     ident.LeaderEpoch
	// isFromClient means that the record has a producer ID, which those of a broker never have. It
	// is a copy of a dead letter, or only has the headers of one.
	isFromClient bool
	original
	gone string // why the original cannot be delivered again; empty until that is known
}

// original identifies a record that has become a dead letter. The timestamp tells it from a later
// record at the same offset of a log that was truncated.
type original struct {
	source
	sourceOffset moldau.Offset
	timestamp    moldau.Timestamp // valid if isCopy
	isCopy       bool             // the dead letter has the key, value and headers of the original
}

// source is the partition of an original.
type source struct {
	sourceTopic     string
	topicID         ident.TopicID
	sourcePartition int32
}

// lettersMax limits the dead letters in memory, which take about 200 bytes each.
const lettersMax = 200_000

// addedHeadersMax is more than the headers that a broker adds to a dead letter.
const addedHeadersMax = 32

// lastHeaders decodes only the last headers of each record, which is where the broker describes the
// original. It therefore works for records of any size.
func lastHeaders(b record.Batch, c *record.Codecs) iter.Seq2[record.Excerpt, error] {
	return b.LastHeaders(c, addedHeadersMax)
}

// letterScan collects the dead letters of a queue.
type letterScan struct {
	DeadLetterRanges // advances past the records that have been read
	deadline         time.Time
	recordsMin       int64                     // this many records are read even after the deadline
	onRecord         func()                    // may be nil
	latest           map[original]deadLetter   // the last dead letter of each original
	reached          map[int32]redrivePosition // by partition, the offset after the last record read
	read             int64
	duplicates       int64
}

func newLetterScan(d DeadLetterRanges, budget time.Duration, recordsMin int64) *letterScan {
	d.Offsets = maps.Clone(d.Offsets)
	return &letterScan{
		DeadLetterRanges: d,
		deadline:         time.Now().Add(budget),
		recordsMin:       recordsMin,
		latest:           map[original]deadLetter{},
		reached:          map[int32]redrivePosition{},
	}
}

// run reads until the end of the ranges, the deadline or lettersMax.
//
// The broker can write a dead letter twice. The scan keeps the last one. If it kept the first, a
// redrive that is interrupted between the two would continue at the second, and redrive the
// original again.
func (s *letterScan) run(ctx context.Context, cl *admin.Client) error {
	for _, partition := range slices.Sorted(maps.Keys(s.Offsets)) {
		rest := s.Offsets[partition]
		err := cl.ReadRange(ctx, s.Topic.Topic, partition, &rest, lastHeaders, func(r admin.Record) bool {
			if s.isOver() {
				return false
			}
			s.read++
			if s.onRecord != nil {
				s.onRecord()
			}
			s.reached[partition] = positionAfter(r)
			s.add(r)
			return true
		})
		s.Offsets[partition] = rest
		if err != nil {
			return err
		}
		if rest.Start < rest.End { // the scan has reached one of its limits
			return nil
		}
	}
	return nil
}

func (s *letterScan) isOver() bool {
	isLate := s.read >= s.recordsMin && time.Now().After(s.deadline)
	return isLate || len(s.latest) == lettersMax
}

func (s *letterScan) add(r admin.Record) {
	origin, ok := DeadLetterOrigin(r, s.Queue)
	if !ok {
		return
	}
	letter := deadLetter{
		partition:    r.Partition,
		offset:       int64(r.Offset),
		epoch:        r.LeaderEpoch,
		isFromClient: r.ProducerID != ident.NoProducer,
		original: original{
			source: source{
				sourceTopic:     origin.Topic,
				topicID:         origin.TopicID,
				sourcePartition: origin.Partition,
			},
			sourceOffset: origin.Offset,
			timestamp:    origin.Timestamp,
			isCopy:       origin.IsCopy,
		},
	}
	earlier, isKnown := s.latest[letter.original]
	if isKnown {
		s.duplicates++
	}
	if isKnown && letter.isFromClient && !earlier.isFromClient { // its content may not be that of the original
		return
	}
	s.latest[letter.original] = letter
}

// DeadLetterOrigin reports whether r is a dead letter of a queue, and where it came from.
func DeadLetterOrigin(r admin.Record, queue string) (dlq.Origin, bool) {
	// The broker describes the original in headers. Any producer can forge them, so the topic name
	// is checked.
	origin, _, err := dlq.Parse(r.Headers)
	return origin, err == nil && origin.Group == queue && ident.CheckTopicName(origin.Topic) == nil
}

// letters returns the distinct dead letters in the order of the topic.
func (s *letterScan) letters() []deadLetter {
	return slices.SortedFunc(maps.Values(s.latest), func(a, b deadLetter) int {
		return cmp.Or(cmp.Compare(a.partition, b.partition), cmp.Compare(a.offset, b.offset))
	})
}

// DeadLetterCount is the number of records of a queue that are dead and have not been redriven.
type DeadLetterCount struct {
	Records int64 `json:"records"`
	// IsUpperBound means that a part of the topic was counted without being read, because it is long or the
	// user may not read it. That part may hold duplicates and the dead letters of other queues.
	IsUpperBound bool `json:"upperBound,omitempty"`
}

// countRecordsMin is the number of records that a count reads even if its time is up, so that a
// small count is exact also on a busy cluster.
const countRecordsMin = 1000

func countDeadLetters(ctx context.Context, cl *admin.Client, q Queue, budget time.Duration) (*DeadLetterCount, error) {
	// The scan ends after budget. leaderTimeout leaves time for a slow leader's last response.
	ctx, cancel := context.WithTimeout(ctx, budget+leaderTimeout)
	defer cancel()
	ranges, err := FindDeadLetters(ctx, cl, q)
	if err != nil {
		return nil, err
	}
	scan := newLetterScan(ranges, budget, countRecordsMin)
	_ = scan.run(ctx, cl) // after an error, the rest of the ranges counts as unread
	return &DeadLetterCount{Records: int64(len(scan.latest)) + scan.unread(), IsUpperBound: scan.unread() > 0}, nil
}
