package broker

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/node/api"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/status"
)

// maxMarkerWait is how long a request waits at most for the markers of the transaction before it (T-9). Clients give up after
// 30 seconds; those that are answered sooner that they are too early come again.
const maxMarkerWait = 5 * time.Second

// lateTxnMargin is how long after the longest time-out a transaction is taken for one that nobody is going to end (L-30).
const lateTxnMargin = 5 * time.Minute

// newTxnCoordinator makes the coordinator of transactions; it coordinates nothing before partitions of __transaction_state are
// led.
func (b *Broker) newTxnCoordinator() *api.TransactionCoordinator {
	settings := txn.Config{TimeoutMax: b.config.Transactions.TimeoutMax, Expiration: b.config.Transactions.Expiration, MaxMarkerWait: maxMarkerWait}
	return coordinator.New(coordinator.Kind[*txn.Transactions, txn.Record]{
		Name: "transaction coordinator", New: func() *txn.Transactions { return txn.New(settings) }, Decode: txn.Decode,
		Remedy:  "their transactional ids begin anew; moldau txn find-hanging shows where a transaction of theirs is open, and how to end it",
		Prepare: b.prepareTransactions,
		Effect: func(partition int32, epoch moldau.LeaderEpoch, effect any) {
			switch e := effect.(type) {
			case *txn.Markers:
				b.api.WriteMarkers(partition, epoch, e)
			case txn.Recovered:
				b.transactionsRecovered(partition, e)
			}
		},
	}, coordinator.Options{Env: b.env, Logger: b.logger, Loops: int(b.config.Groups.Loops)})
}

// hangingTxnMargin is how much longer than the longest time-out a producer is silent before its transaction may be aborted.
func (b *Broker) hangingTxnMargin() time.Duration {
	return min(lateTxnMargin, b.config.Transactions.TimeoutMax)
}

// abortHanging ends the transactions that are open for longer than any may be, and that nobody else ends.
func (b *Broker) abortHanging() {
	b.api.AbortHanging(b.env.Clock.Now().Add(-b.config.Transactions.TimeoutMax - b.hangingTxnMargin()))
}

// Transactions implements status.Source.
func (s statusSource) Transactions() status.Transactions {
	t := status.Transactions{ByState: make(map[txn.State]int)}
	t.Coordinator = s.b.transactions.Stats()
	s.b.transactions.Each(func(_ int32, m *txn.Transactions) {
		c := m.Count()
		for state, n := range c.ByState {
			t.ByState[state] += n
		}
		t.Held += c.Deferred
	})
	before := s.b.env.Clock.Now().Add(-s.b.config.Transactions.TimeoutMax - lateTxnMargin)
	for _, p := range s.b.partitions.All() {
		if len(p.LateTransactions(before)) > 0 {
			t.Late++
		}
	}
	t.Aborted = s.b.api.HangingAborted()
	return t
}
