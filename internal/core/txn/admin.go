package txn

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Describe handles DescribeTransactions for one transactional ID, from the committed state. The reply
// is a kmsg.DescribeTransactionsResponseTransactionState (T-14).
func (ts *Transactions) Describe(_ time.Time, ticket rsm.Ticket, id string) Output {
	// The reply waits for no record, because it shows none that is uncommitted.
	return Output{After: noOffset, Replies: []rsm.Reply{{To: ticket, Response: ts.findCommitted(id).describe()}}}
}

func (tx *txn) describe() kmsg.DescribeTransactionsResponseTransactionState {
	r := kmsg.NewDescribeTransactionsResponseTransactionState()
	r.TransactionalID = tx.id
	if !tx.stored {
		r.ErrorCode = int16(errcode.TransactionalIDNotFound)
		return r
	}
	r.State = tx.state.String()
	r.TimeoutMillis = int32(tx.timeout.Milliseconds())
	r.StartTimestamp = -1
	r.ProducerID = int64(tx.producer.ID)
	r.ProducerEpoch = int16(tx.producer.Epoch)
	if !tx.started.IsZero() {
		r.StartTimestamp = tx.started.UnixMilli()
	}
	pending := tx.partitions
	if tx.isPreparing() {
		pending = tx.unmarked // those that still lack their marker
	}
	for _, topic := range groupByTopic(pending) {
		r.Topics = append(r.Topics, kmsg.DescribeTransactionsResponseTransactionStateTopic{
			Topic:      topic.Topic,
			Partitions: topic.Partitions,
		})
	}
	return r
}

// Filter selects the transactional IDs that List returns. An empty slice matches all IDs.
type Filter struct {
	States    []string
	Producers []int64
	// MinDuration matches the IDs whose latest transaction, even a completed one, began longer ago,
	// and those that have none, as in Kafka. A negative value matches all.
	MinDuration time.Duration
}

// List handles ListTransactions, from the committed state. The reply is a
// []kmsg.ListTransactionsResponseTransactionState (T-14).
func (ts *Transactions) List(now time.Time, ticket rsm.Ticket, f *Filter) Output {
	out := Output{After: noOffset} // the reply waits for no record
	list := []kmsg.ListTransactionsResponseTransactionState{}
	for _, tx := range ts.allCommitted() {
		if !f.matches(tx, now) {
			continue
		}
		list = append(list, kmsg.ListTransactionsResponseTransactionState{
			TransactionalID:  tx.id,
			ProducerID:       int64(tx.producer.ID),
			TransactionState: tx.state.String(),
		})
	}
	out.Replies = []rsm.Reply{{To: ticket, Response: list}}
	return out
}

func (f *Filter) matches(tx *txn, now time.Time) bool {
	matchesState := len(f.States) == 0 || slices.Contains(f.States, tx.state.String())
	matchesProducer := len(f.Producers) == 0 || slices.Contains(f.Producers, int64(tx.producer.ID))
	matchesDuration := f.MinDuration < 0 || now.Sub(tx.started) > f.MinDuration
	return matchesState && matchesProducer && matchesDuration
}

// Participant is a partition in which a producer has a transaction open.
type Participant struct {
	Producer  ident.ProducerID
	Partition moldau.TopicPartition
}

// CheckParticipants reports, for each entry of list, whether it belongs to a transaction that is
// ongoing or has markers pending. The reply is a []bool.
//
// A coordinator that has been replaced, and does not know it yet, would miss the transactions of
// its successor. The reply therefore waits for the commit of a record that changes nothing.
func (ts *Transactions) CheckParticipants(_ time.Time, ticket rsm.Ticket, list []Participant) Output {
	out := Output{After: noOffset, Records: []Record{leadershipProof()}, ProofOnly: true}
	known := make([]bool, len(list))
	for _, tx := range ts.byID { // order does not matter: each ID is checked independently
		if tx.state != Ongoing && !tx.isPreparing() {
			continue
		}
		for i, participant := range list {
			if tx.producer.ID == participant.Producer && tx.hasPartitions(participant.Partition) {
				known[i] = true
			}
		}
	}
	out.Replies = []rsm.Reply{{To: ticket, Response: known}}
	return out
}

// Counts holds the number of transactional IDs in each state and the number of requests waiting for
// markers.
type Counts struct {
	ByState  map[State]int
	Deferred int
}

// Count returns the counts that are exported as metrics.
func (ts *Transactions) Count() Counts {
	c := Counts{ByState: map[State]int{}}
	for _, tx := range ts.byID { // order does not matter: they are counted
		c.ByState[tx.state]++
		c.Deferred += len(tx.deferred)
	}
	return c
}
