package queue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/kit/humanize"
	"github.com/moldau/moldau/internal/proto/adminop"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Description holds the number of records of a queue in each state. A queue is a share group.
// A record is dead once it was rejected or has used up its delivery attempts.
type Description struct {
	Queue
	Backlog                      // over the partitions without an error
	IsPartial   bool             `json:"partial"` // the backlog lacks some partitions
	Dead        *DeadLetterCount `json:"dead"`    // nil if unknown, or if there is no dead-letter topic
	Partitions  []Partition      `json:"partitions"`
	OldestLocks []Lock           `json:"oldestLocks"` // at most ten, the oldest first
	// BlockedBy is that of admin.Lag. The records behind those transactions count as delayed.
	BlockedBy []string `json:"blockingTransactions,omitempty"`
	// Advice says how to raise the limit of the workers if it holds the queue back, and is empty otherwise.
	Advice string `json:"advice,omitempty"`
	// Problems says what is missing from the description, and why. It is empty if nothing is.
	Problems []string `json:"problems"`
}

// Lock describes records that a worker holds.
type Lock struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	wire.QueueLock
}

// Backlog describes the records that a queue has not finished.
type Backlog struct {
	// The counts of records by state. Delayed ones wait for a backoff, the group's delay, an
	// earlier record of their key or an open transaction. ExpiredUnread ones were deleted while
	// unfinished.
	wire.QueueCounts
	// OldestSeconds is the age, by its timestamp, of the first unfinished record. It is nil if there is none.
	OldestSeconds *float64 `json:"oldestSeconds"`
}

// Unfinished returns the number of records that are neither accepted nor dead.
func (b Backlog) Unfinished() int64 {
	return b.Ready + b.InFlight + b.Delayed + b.AwaitingDeadLetter
}

func (b *Backlog) add(other Backlog) {
	b.Ready += other.Ready
	b.InFlight += other.InFlight
	b.Delayed += other.Delayed
	b.AwaitingDeadLetter += other.AwaitingDeadLetter
	b.ExpiredUnread += other.ExpiredUnread
	if other.OldestSeconds == nil {
		return
	}
	if b.OldestSeconds == nil || *other.OldestSeconds > *b.OldestSeconds {
		b.OldestSeconds = other.OldestSeconds
	}
}

// Partition is the state of a queue in one partition.
type Partition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Leader    int32  `json:"leader"`
	// Start is the share-partition start offset. All records below it have been finished, although
	// `moldau queue redrive` may have made a dead one deliverable again since. It is nil if the
	// group has not started to consume the partition.
	Start    *int64 `json:"startOffset"`
	End      *int64 `json:"endOffset"`
	*Backlog        // nil if there is an error
	Error    string `json:"error,omitempty"` // why the leader could not be asked
	// Blockage says why the queue does not reach its later records, which count as delayed.
	Blockage string `json:"blockage,omitempty"`

	topicID    ident.TopicID
	isPaused   bool
	isHeldBack bool
	locks      []wire.QueueLock
}

// Describe asks the leaders for the state of a queue, whether or not it has members. It reads
// the dead-letter topic for about deadLetterBudget. It fails only if the group cannot be described,
// and reports everything else in Problems.
func Describe(
	ctx context.Context, cl *admin.Client, name string, now time.Time, deadLetterBudget time.Duration,
) (Description, error) {
	q, err := Find(ctx, cl, name)
	if err != nil {
		return newQueueDescription(q), err
	}
	d := DescribeBacklog(ctx, cl, q, now)
	if d.Delayed > 0 {
		open, _ := cl.MeasureOpenRecords(ctx, q.Topics) // the description is useful without them
		d.BlockedBy = admin.SumLags(open).BlockedBy
	}
	if q.DeadLetterTopic != "" {
		d.Dead, err = countDeadLetters(ctx, cl, q, deadLetterBudget)
	}
	if err != nil {
		d.Problems = append(d.Problems, fmt.Sprintf("the dead letters are not counted: %v", err))
	}
	return d, nil
}

func newQueueDescription(q Queue) Description {
	return Description{Queue: q, Partitions: []Partition{}, OldestLocks: []Lock{}, Problems: []string{}}
}

func heldBackAdvice(queue string) string {
	return "The workers hold as many records as they may, and many more are ready. " +
		"If a worker can handle more at once, run: moldau config set group " + humanize.ShellWord(queue) +
		" moldau.queue.member.max.records=N"
}

// DescribeBacklog is Describe without the dead letters. It needs only DESCRIBE on the group and q.Topics.
func DescribeBacklog(ctx context.Context, cl *admin.Client, q Queue, now time.Time) Description {
	d := newQueueDescription(q)
	for _, topic := range q.Topics {
		details, err := cl.TopicDetails(ctx, topic)
		if err != nil {
			d.Problems = append(d.Problems, err.Error())
			continue
		}
		d.Partitions = append(d.Partitions, describeQueueTopic(ctx, cl, q, details[topic], now)...)
	}
	for _, p := range d.Partitions {
		if p.Backlog == nil {
			d.Problems = append(d.Problems,
				fmt.Sprintf("partition %d of %s is not counted: %s", p.Partition, p.Topic, p.Error))
			continue
		}
		d.add(*p.Backlog)
		d.IsPaused = d.IsPaused || p.isPaused
		if p.isHeldBack {
			d.Advice = heldBackAdvice(q.Name)
		}
		for _, lock := range p.locks {
			d.OldestLocks = append(d.OldestLocks, Lock{Topic: p.Topic, Partition: p.Partition, QueueLock: lock})
		}
	}
	slices.SortStableFunc(d.OldestLocks, func(a, b Lock) int { return cmp.Compare(b.AgeSeconds, a.AgeSeconds) })
	d.OldestLocks = d.OldestLocks[:min(len(d.OldestLocks), wire.QueueLocksMax)]
	d.IsPartial = len(d.Problems) > 0
	return d
}

// describeQueueTopic asks all leaders at once, so that one that hangs does not hide the others.
func describeQueueTopic(
	ctx context.Context, cl *admin.Client, q Queue, topic kadm.TopicDetail, now time.Time,
) []Partition {
	var partitions []Partition
	for _, p := range topic.Partitions.Sorted() {
		partitions = append(partitions, Partition{Topic: topic.Topic, Partition: p.Partition, Leader: p.Leader})
	}
	byLeader := map[int32][]*Partition{}
	for i, p := range partitions {
		byLeader[p.Leader] = append(byLeader[p.Leader], &partitions[i])
	}
	var wg sync.WaitGroup
	for _, led := range byLeader {
		wg.Go(func() {
			// After one error, the leader's remaining partitions fail without another request.
			var err error
			for chunk := range slices.Chunk(led, wire.QueuePartitionsMax) {
				if err == nil {
					err = describeOnLeader(ctx, cl, q, topic, chunk, now)
				}
				if err != nil {
					failAll(chunk, err)
				}
			}
		})
	}
	wg.Wait()
	return partitions
}

func failAll(partitions []*Partition, err error) {
	for _, p := range partitions {
		p.Error = err.Error()
	}
}

// leaderTimeout limits the wait for a leader, which may have to load the state from a coordinator.
const leaderTimeout = 10 * time.Second

// describeOnLeader fills in partitions, which have the same leader.
func describeOnLeader(
	ctx context.Context, cl *admin.Client, q Queue, topic kadm.TopicDetail, partitions []*Partition, now time.Time,
) error {
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	req := wire.DescribeQueueRequest{Group: q.Name}
	for _, p := range partitions {
		p.topicID = ident.TopicID(topic.ID)
		requested := wire.QueuePartition{TopicID: p.topicID, Partition: p.Partition}
		req.Partitions = append(req.Partitions, requested)
	}
	states, err := callLeader(ctx, cl, partitions[0].Leader, adminop.DescribeQueue, req)
	if err != nil {
		return err
	}
	if len(states) != len(partitions) {
		return fmt.Errorf("the leader described %d of %d partitions", len(states), len(partitions))
	}
	return admin.ReadConcurrently(len(partitions), func(i int) error {
		p := partitions[i]
		err := kerr.ErrorForCode(int16(states[i].Error))
		if err == nil {
			p.setState(states[i], now)
		} else if errors.Is(err, kerr.GroupIDNotFound) { // the group has no state in this partition
			err = describeUnstarted(ctx, cl, q, p, now)
		}
		if err != nil {
			p.Error = admin.TranslateFor(err, p.Topic).Error()
		}
		return nil
	})
}

func (p *Partition) setState(state wire.QueuePartitionState, now time.Time) {
	p.Start = new(int64(state.Start))
	p.End = new(int64(state.End))
	p.Blockage = state.Blockage
	p.isPaused = state.IsPaused
	p.isHeldBack = state.IsHeldBack
	p.locks = state.OldestLocks
	p.Backlog = &Backlog{QueueCounts: state.QueueCounts}
	if state.Oldest >= 0 { // a timestamp, which a producer's clock may have put into the future
		p.OldestSeconds = new(max(now.Sub(time.UnixMilli(int64(state.Oldest))).Seconds(), 0))
	}
}

// describeUnstarted fills in a partition from which the group has never fetched, such as a new one. Its
// records are ready if the group will start at the earliest offset.
func describeUnstarted(ctx context.Context, cl *admin.Client, q Queue, p *Partition, now time.Time) error {
	bounds, err := cl.FetchOffsetBounds(ctx, map[string][]int32{p.Topic: {p.Partition}}, admin.ReadUncommitted)
	if err != nil {
		return err
	}
	start := bounds.Start[p.Topic][p.Partition]
	p.End = new(bounds.End[p.Topic][p.Partition])
	p.Backlog = &Backlog{}
	if q.startsAtEarliest() && *p.End > start {
		p.Ready = *p.End - start
		at := admin.GroupPartition{Topic: p.Topic, Partition: p.Partition, Lag: &p.Ready}
		p.OldestSeconds = cl.LagSeconds(ctx, nil /* metadata */, at, start, now)
	}
	return nil
}

// List describes all share groups, sorted by name, like Describe. The result may come with
// ErrIncompleteList.
func List(
	ctx context.Context, cl *admin.Client, now time.Time, deadLetterBudget time.Duration,
) ([]Description, error) {
	groups, listErr := cl.ListGroups(ctx, nil /* states */, []string{admin.ShareGroupType})
	if !admin.IsUsableList(listErr) {
		return nil, listErr
	}
	queues := admin.ReadEach(groups, func(g admin.GroupSummary) Description {
		d, err := Describe(ctx, cl, g.Name, now, deadLetterBudget)
		if err != nil {
			d.Name = g.Name
			d.State = g.State
			d.IsPartial = true
			d.Problems = append(d.Problems, err.Error())
		}
		return d
	})
	return queues, listErr
}
