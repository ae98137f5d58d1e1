// Package cluster defines the broker operations that the streams runtime needs. Package kafka
// implements them for a real cluster, and package memory for tests.
package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/tombstone"
)

// Cluster is a client of a Kafka-compatible cluster. It is safe for concurrent use.
//
// Methods make a single attempt; the caller decides whether to retry (see [IsRetriable]). A
// [BrokerError] means that a broker rejected the request. After any other error the outcome is
// unknown.
type Cluster interface {
	// Partitions returns the partition count of each topic. Missing topics are omitted. It also
	// updates the leaders that Leader returns.
	Partitions(ctx context.Context, topics []string) (map[string]int32, error)
	// Leader returns the last known leader of p, or NoBroker, without sending a request. Fetch,
	// Produce and Bounds wait for the leaders of all their partitions, so callers that must not
	// wait for an idle or hung broker make one call per leader.
	Leader(p moldau.TopicPartition) ident.BrokerID
	// TopicID returns the ID that Partitions last saw for a topic, without sending a request. It is
	// zero if the brokers have no topic IDs.
	TopicID(topic string) ident.TopicID
	// Topics and Groups list the topics and groups that this client is authorized to see. If some brokers
	// fail, Groups returns the groups of the others with the error.
	Topics(ctx context.Context) ([]string, error)
	Groups(ctx context.Context) ([]string, error)
	// CreateTopics creates the topics that do not exist yet.
	CreateTopics(ctx context.Context, topics []Topic) error
	// Describe returns a topic's current ID and its tombstone retention.
	Describe(ctx context.Context, topic string) (Description, error)
	// Configs returns the effective configs of topics, by topic and key. If the broker rejects some
	// topics, it returns the others with the first error.
	Configs(ctx context.Context, topics []string) (map[string]map[string]string, error)
	// SetConfigs sets some configs of a topic, and keeps the others.
	SetConfigs(ctx context.Context, topic string, configs map[string]string) error
	// DeleteRecords deletes the records below each position.
	DeleteRecords(ctx context.Context, before []Position) error

	// Fetch reads with read_committed isolation and waits up to wait for the first byte. If only
	// some leaders fail, it omits their partitions and returns no error. Every other partition has a
	// response, even without new data.
	Fetch(ctx context.Context, from []Position, wait time.Duration) ([]Fetched, error)
	// Bounds returns the start and end offsets of partitions.
	Bounds(ctx context.Context, partitions []moldau.TopicPartition) ([]Bounds, error)
	// UpdateBounds is like Bounds for partitions whose earlier bounds are known. It needs fewer
	// requests, because it keeps the known LogStart if the log seems only to have grown.
	UpdateBounds(ctx context.Context, known []Bounds) ([]Bounds, error)
	// LogStarts returns the log start offsets of partitions, with one request per leader. With an
	// error, it returns those that it has got.
	LogStarts(ctx context.Context, partitions []moldau.TopicPartition) (map[moldau.TopicPartition]moldau.Offset, error)
	// RemovedTombstones returns those that compaction has removed from a partition, as far as the broker knows.
	RemovedTombstones(ctx context.Context, p moldau.TopicPartition) (tombstone.Removed, error)
	// Replication returns the state of the replicas of partitions.
	Replication(ctx context.Context, partitions []moldau.TopicPartition) (map[moldau.TopicPartition]Replication, error)

	// Produce appends at most one batch per partition with acks=all. There is a result for each
	// batch, in order, even with an error. A batch that got no response has a retriable code. With
	// transaction version 2, the first batch adds its partition to the transaction.
	Produce(ctx context.Context, transactionalID string, batches []Batch) ([]Appended, error)
	// InitProducer fences the previous holder of the transactional ID and completes or aborts its
	// transaction. With an empty ID it returns an idempotent producer.
	InitProducer(ctx context.Context, transactionalID string, timeout time.Duration) (Identity, error)
	// TransactionVersion returns 1 or 2. In version 2, partitions are added implicitly and each
	// transaction bumps the producer epoch (KIP-890).
	TransactionVersion() int
	// AddPartitions and AddOffsets add partitions and a group to a version 1 transaction.
	AddPartitions(ctx context.Context, t Transaction, partitions []moldau.TopicPartition) error
	AddOffsets(ctx context.Context, t Transaction, group string) error
	// CommitOffsets adds offsets to t. If t has no ID, it commits them immediately.
	CommitOffsets(ctx context.Context, t Transaction, by Member, offsets []Offset) error
	// EndTransaction commits or aborts t and returns the producer ID and epoch for the next
	// transaction.
	EndTransaction(ctx context.Context, t Transaction, commit bool) (Identity, error)

	// Offsets returns the group's stable committed offsets, with -1 for a partition that has none.
	// It returns a retriable error while a transaction has pending offsets (KIP-447).
	Offsets(ctx context.Context, group string, partitions []moldau.TopicPartition) ([]Offset, error)
	// AllOffsets returns all of the group's committed offsets and ignores pending transactions.
	AllOffsets(ctx context.Context, group string) ([]Offset, error)
	// Join waits until all members have joined the next generation.
	Join(ctx context.Context, r JoinRequest) (Joined, error)
	// Sync returns the member's assignment. The leader passes the assignments by member ID; other
	// members pass nil.
	Sync(ctx context.Context, by Member, assignments map[string]Assignment) (Assignment, error)
	// Members describes the members of a group. It returns RebalanceInProgress unless the group is
	// stable.
	Members(ctx context.Context, group string) ([]MemberDescription, error)
	Heartbeat(ctx context.Context, by Member) error
	Leave(ctx context.Context, by Member, reason string) error

	Close()
}

// BrokerError is an error code in a broker's response.
type BrokerError struct {
	Code errcode.Code
	Op   string // describes the rejected request
}

func (e BrokerError) Error() string { return fmt.Sprintf("%s: %v", e.Op, e.Code) }

// ErrorFor returns a BrokerError for code, or nil if code is None.
func ErrorFor(code errcode.Code, format string, args ...any) error {
	if code == errcode.None {
		return nil
	}
	return BrokerError{Code: code, Op: fmt.Sprintf(format, args...)}
}

// CodeOf returns the code of the BrokerError in err's chain, or None if there is none.
func CodeOf(err error) errcode.Code {
	var brokerErr BrokerError
	if errors.As(err, &brokerErr) {
		return brokerErr.Code
	}
	return errcode.None
}

// IsRetriable reports whether a retry may succeed: the error code is retriable, or no response
// arrived.
func IsRetriable(err error) bool {
	// An error with a Permanent method declares that no retry can help.
	if err == nil || errors.Is(err, context.Canceled) || errors.As(err, new(interface{ Permanent() })) {
		return false
	}
	var brokerErr BrokerError
	if errors.As(err, &brokerErr) {
		// An overloaded Apache Kafka can respond to EndTxn with UNKNOWN_SERVER_ERROR after a
		// failover. The outcome is then unknown, as it is without a response.
		code := brokerErr.Code
		return code.Retriable() || code == errcode.ConcurrentTransactions || code == errcode.UnknownServerError
	}
	return true
}

// Topic describes a topic to create.
type Topic struct {
	Name       string
	Partitions int32
	Replicas   int16 // -1 for the broker default, but at least 3 if there are that many brokers
	Config     map[string]string
}

// Description has the properties of a topic that decide whether a reader of a compacted
// topic can resume from an old position.
type Description struct {
	ID                 ident.TopicID // changes when the topic is recreated
	TombstoneRetention time.Duration // delete.retention.ms; a reader that is away longer may miss deletions
	IsRetentionAssumed bool          // the client may not read the config, so that is its default
}

// Position is an offset in a partition. Epoch is the leader epoch of the preceding record, or
// NoEpoch. Brokers use it to detect log truncation (KIP-320).
type Position struct {
	moldau.TopicPartition
	Offset moldau.Offset
	Epoch  ident.LeaderEpoch
}

// At returns a position without a leader epoch.
func At(p moldau.TopicPartition, offset moldau.Offset) Position {
	return Position{TopicPartition: p, Offset: offset, Epoch: ident.NoEpoch}
}

// Bounds holds the start and end offsets of a partition.
type Bounds struct {
	moldau.TopicPartition
	ID            ident.TopicID // as of the last metadata; zero if the broker has no topic IDs
	LogStart      moldau.Offset
	LastStable    moldau.Offset // all transactions below it are complete
	HighWatermark moldau.Offset // includes records of open transactions
	// LeaderEpoch is that of the broker that returned HighWatermark, or NoEpoch. A deposed leader
	// returns outdated offsets until it learns of its successor.
	LeaderEpoch ident.LeaderEpoch
}

// Replication tells whether the records of a producer can reach the readers of a partition.
type Replication struct {
	LogEnd        moldau.Offset // of the leader; the records from the high watermark on are not replicated yet
	IsUnderMinISR bool          // it has fewer in-sync replicas than min.insync.replicas
}

// PartitionsOf returns the partition of each of the bounds.
func PartitionsOf(bounds []Bounds) []moldau.TopicPartition {
	partitions := make([]moldau.TopicPartition, len(bounds))
	for i, b := range bounds {
		partitions[i] = b.TopicPartition
	}
	return partitions
}

// Fetched is the fetch response for one partition.
type Fetched struct {
	moldau.TopicPartition
	ID         ident.TopicID // zero if the broker has no topic IDs
	Code       errcode.Code
	Records    []byte // batches, of which the last may be partial; never modified
	Aborted    []Aborted
	LastStable moldau.Offset
	// Diverged is set if the log was truncated below the fetch position. It is the point after
	// which the broker's log differs from the records already read.
	Diverged *Position
}

// Aborted is an aborted transaction. Readers skip the producer's records from First up to the abort
// marker.
type Aborted struct {
	Producer ident.ProducerID
	First    moldau.Offset
}

// Batch is a batch of records for a partition.
type Batch struct {
	moldau.TopicPartition
	Records record.Batch
}

// Appended is the produce response for one batch.
type Appended struct {
	Code         errcode.Code
	Base         moldau.Offset
	RecordErrors []RecordError // may be incomplete or empty (KIP-467)
}

// RecordError identifies a rejected record by its index in the batch.
type RecordError struct {
	Index   int32
	Message string
}

// Identity is a producer ID and epoch.
type Identity struct {
	ID    ident.ProducerID
	Epoch ident.ProducerEpoch
}

// Transaction identifies a producer's current transaction. An empty ID means no transaction.
type Transaction struct {
	ID string // the transactional ID
	Identity
}

// Offset is a group's committed offset in a partition.
type Offset struct {
	Position
	Metadata string
}

// Member identifies a group member in one generation.
type Member struct {
	Group      string
	ID         string
	InstanceID string // empty for a dynamic member
	Protocol   string // the assignment protocol, which all members must share
	Generation int32
	// DisconnectTimeout, if not 0, asks the coordinator to remove the member this long after the
	// connection of its last heartbeat has closed. Only Moldau's brokers do so.
	DisconnectTimeout time.Duration
}

// JoinRequest holds the parameters of a JoinGroup request.
type JoinRequest struct {
	Member           // from the previous generation, if any
	SessionTimeout   time.Duration
	RebalanceTimeout time.Duration
	Topics           []string
	Owned            []moldau.TopicPartition // the member's current partitions
	UserData         []byte                  // for the leader, other members and tools
}

// Joined is the result of joining a group.
type Joined struct {
	Member
	Leader bool
	// Members is set only for the leader, unless it is static and must skip the assignment
	// (KIP-814).
	Members []Subscription
}

// Subscription is the metadata with which a member joined.
type Subscription struct {
	ID         string
	Generation int32 // in which Owned was assigned; -1 for none
	Owned      []moldau.TopicPartition
	UserData   []byte
}

// Assignment is what the leader assigned to a member.
type Assignment struct {
	Partitions []moldau.TopicPartition
	UserData   []byte
}

// MemberDescription describes a member of a stable group.
type MemberDescription struct {
	Subscription Subscription
	Assignment   Assignment
}
