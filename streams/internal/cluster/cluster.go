// Package cluster is what the runtime of streams asks of a cluster of brokers, and nothing else: the seam at which a real
// one, an in-memory one and a simulator stand.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// Cluster is a cluster of brokers. Its methods ask once: whoever calls decides whether to ask again (Passing). An error is a
// Refusal where a broker answered, and anything else where the outcome is unknown. It is used by many goroutines.
type Cluster interface {
	// Partitions tells how many partitions each topic has; one that is not there is not in the answer.
	Partitions(ctx context.Context, topics []string) (map[string]int32, error)
	// Topics are the names of all topics, and Groups those of all groups, that this client may see.
	Topics(ctx context.Context) ([]string, error)
	Groups(ctx context.Context) ([]string, error)
	// CreateTopics makes those topics that are not there.
	CreateTopics(ctx context.Context, topics []Topic) error
	// Describe tells which topic has a name now, and what it forgets.
	Describe(ctx context.Context, topic string) (Description, error)
	// DeleteRecords drops what lies before the positions.
	DeleteRecords(ctx context.Context, before []Position) error

	// Fetch reads committed records. It waits up to wait for the first byte. Partitions without news may be missing.
	Fetch(ctx context.Context, from []Position, wait time.Duration) ([]Fetched, error)
	// Bounds tells where partitions begin, and how far committed records can be read.
	Bounds(ctx context.Context, partitions []moldau.TopicPartition) ([]Bounds, error)

	// Produce appends batches, at most one to a partition, and waits until all replicas in sync have them. The answers are in
	// the order of the batches. Under transaction version 2 a partition joins the transaction with its first batch.
	Produce(ctx context.Context, transactionalID string, batches []Batch) ([]Appended, error)
	// InitProducer ends what an earlier holder of the transactional id has left open, and fences it. Without an id it gives an
	// idempotent producer.
	InitProducer(ctx context.Context, transactionalID string, timeout time.Duration) (Identity, error)
	// TransactionVersion is 2 where partitions join a transaction by themselves and each end raises the epoch (KIP-890).
	TransactionVersion() int
	// AddPartitions and AddOffsets let partitions, and a group's offsets, join a transaction of version 1.
	AddPartitions(ctx context.Context, t Transaction, partitions []moldau.TopicPartition) error
	AddOffsets(ctx context.Context, t Transaction, group string) error
	// CommitOffsets takes offsets into the transaction; without one they are committed at once.
	CommitOffsets(ctx context.Context, t Transaction, by Member, offsets []Offset) error
	// EndTransaction commits or aborts, and tells the producer to go on with.
	EndTransaction(ctx context.Context, t Transaction, commit bool) (Identity, error)

	// Offsets are those that the group has committed, once no transaction may change them. A partition without one has -1.
	Offsets(ctx context.Context, group string, partitions []moldau.TopicPartition) ([]Offset, error)
	// AllOffsets are those that the group has now, in all partitions.
	AllOffsets(ctx context.Context, group string) ([]Offset, error)
	// Join waits until all members have joined the next generation.
	Join(ctx context.Context, r JoinRequest) (Joined, error)
	// Sync hands in the leader's assignments by member, or none, and returns the member's own.
	Sync(ctx context.Context, by Member, assignments map[string][]moldau.TopicPartition) ([]moldau.TopicPartition, error)
	// Assigned are the partitions that members of a group have.
	Assigned(ctx context.Context, group string) ([]moldau.TopicPartition, error)
	Heartbeat(ctx context.Context, by Member) error
	Leave(ctx context.Context, by Member) error

	Close()
}

// BrokerError is the answer of a broker that will not do what was asked.
type BrokerError struct {
	Code moldau.Code
	Op   string // was asked, and of whom
}

func (r BrokerError) Error() string { return fmt.Sprintf("%s: %v", r.Op, r.Code) }

// ErrorFor is nil for the code of success.
func ErrorFor(code moldau.Code, format string, args ...any) error {
	if code == moldau.None {
		return nil
	}
	return BrokerError{Code: code, Op: fmt.Sprintf(format, args...)}
}

// CodeOf is the broker's code in err, None where no broker answered.
func CodeOf(err error) moldau.Code {
	var r BrokerError
	if errors.As(err, &r) {
		return r.Code
	}
	return moldau.None
}

// IsRetriable reports whether asking again may help: the broker said so, or did not answer.
func IsRetriable(err error) bool {
	if err == nil || errors.Is(err, context.Canceled) {
		return false
	}
	var r BrokerError
	if errors.As(err, &r) {
		return r.Code.Retriable() || r.Code == moldau.ConcurrentTransactions
	}
	return true
}

// Topic is a topic to be made.
type Topic struct {
	Name       string
	Partitions int32
	Replicas   int16 // -1: as the broker does by default
	Config     map[string]string
}

// Description is what somebody has to know of a compacted topic who goes on with what he read of it long ago.
type Description struct {
	ID                 moldau.TopicID // another one where the topic was deleted and made anew
	TombstoneRetention time.Duration  // they stay for so long at least; who comes later may find neither a row nor that it is gone
}

// Position is a place in a partition. Epoch is that of the leader who wrote the record before it, or NoEpoch: by it brokers tell whether they still
// have that record (KIP-320).
type Position struct {
	moldau.TopicPartition
	Offset moldau.Offset
	Epoch  moldau.LeaderEpoch
}

// At is a position of which nothing more is known.
func At(p moldau.TopicPartition, offset moldau.Offset) Position {
	return Position{TopicPartition: p, Offset: offset, Epoch: moldau.NoEpoch}
}

// Bounds are the ends of a partition.
type Bounds struct {
	moldau.TopicPartition
	LogStart      moldau.Offset
	LastStable    moldau.Offset // up to which everything is decided: the last stable offset
	HighWatermark moldau.Offset // up to which there are records, those of open transactions included: the high watermark
}

// Fetched is what a partition had at a position.
type Fetched struct {
	moldau.TopicPartition
	ID         moldau.TopicID // zero where brokers do not know ids
	Code       moldau.Code
	Records    []byte // whole batches, the last one perhaps cut off; nobody writes to these bytes any more
	Aborted    []Aborted
	LastStable moldau.Offset // the last stable offset
	// Diverged is set where the record before the position is not there any more: what was read and what is there have nothing in common behind it.
	Diverged *Position
}

// Aborted is a transaction whose records readers pass over, from First on to its marker.
type Aborted struct {
	Producer moldau.ProducerID
	First    moldau.Offset
}

// Batch is a batch of records for a partition.
type Batch struct {
	moldau.TopicPartition
	Records record.Batch
}

// Appended is what became of a batch.
type Appended struct {
	Code         moldau.Code
	Base         moldau.Offset
	RecordErrors []RecordError // that a broker complains of; it may name only some of them, or none (KIP-467)
}

// RecordError is one of a batch's, by its index, with what is wrong about it.
type RecordError struct {
	Index   int32
	Message string
}

// Identity is that of a producer, which stands in its batches.
type Identity struct {
	ID    moldau.ProducerID
	Epoch moldau.ProducerEpoch
}

// Transaction is an open transaction. The zero value is none.
type Transaction struct {
	ID string // transactional
	Identity
}

// Offset is where a group goes on in a partition, with a note of its own.
type Offset struct {
	Position
	Metadata string
}

// Member is a member of a group in one of its generations.
type Member struct {
	Group      string
	ID         string
	InstanceID string // empty: the member leaves no trace when it goes
	Protocol   string // the way of assigning; all members have the same
	Generation int32
}

// JoinRequest asks to be a member.
type JoinRequest struct {
	Member                         // of the generation before, if there was one
	SessionTimeout   time.Duration // without a heartbeat for so long the member is out
	RebalanceTimeout time.Duration // members have so long to join again
	Topics           []string
	Owned            []moldau.TopicPartition // that the member goes on with
	UserData         []byte                  // what tools are shown of the topology; members do not read it
}

// Joined is a member's place in a new generation.
type Joined struct {
	Member
	Leader  bool           // it assigns
	Members []Subscription // to whom; none where the assignment stays as it is, since the leader has only come back to its place (KIP-814)
}

// Subscription is what a member said when it joined; the leader sees all.
type Subscription struct {
	ID         string
	Generation int32 // that Owned stems from; -1 for none
	Owned      []moldau.TopicPartition
}
