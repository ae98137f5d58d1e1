package broker

import (
	"context"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/api"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/status"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// markersHold is how long a request waits at most for the markers of the transaction before it (T-9). Clients give up after
// 30 seconds; those that are answered sooner that they are too early come again.
const markersHold = 5 * time.Second

// lateAfter is how long after the longest time-out a transaction is taken for one that nobody is going to end (L-30).
const lateAfter = 5 * time.Minute

// newTransactions makes the coordinator of transactions; it coordinates nothing before partitions of __transaction_state are
// led.
func (b *Broker) newTransactions() *api.TransactionCoordinator {
	settings := txn.Config{TimeoutMax: b.config.Transactions.TimeoutMax, Expiration: b.config.Transactions.Expiration, Hold: markersHold}
	kind := transactionKind(settings)
	kind.Effect = func(partition int32, epoch moldau.LeaderEpoch, effect any) {
		b.api.WriteMarkers(partition, epoch, effect.(*txn.Markers))
	}
	return coordinator.New(kind, coordinator.Options{Env: b.env, Logger: b.logger, Loops: int(b.config.Groups.Loops)})
}

func transactionKind(settings txn.Config) coordinator.Kind[*txn.Transactions, txn.Record] {
	return coordinator.Kind[*txn.Transactions, txn.Record]{
		Name: "transaction coordinator", New: func() *txn.Transactions { return txn.New(settings) }, Decode: txn.Decode,
		Remedy: "their transactional ids begin anew; moldau txn find-hanging shows where a transaction of theirs is open, and how to end it",
	}
}

// doubtedTogether is how many transactional ids are doubted in one batch.
const doubtedTogether = 1000

// doubtTransactions writes to the log of a partition of __transaction_state, which nobody leads yet, that a loss of power may have taken what came
// after (txn.Transactions.Doubt). That is durable before the loss is forgotten (settle).
func (s *storage) doubtTransactions(p *partition.Partition, log *commitlog.Log) error {
	m, err := coordinator.Read(transactionKind(txn.Config{}), log)
	if err != nil {
		return err
	}
	now := s.env.Clock.Now()
	doubted := m.Doubt(now, p.Settings().FlushMessages == 1)
	if len(doubted) > 0 {
		s.logger.Info("a loss of power or a restore from a backup may have taken what clients with transactions did last: they are told to abort, and go on",
			"partition", p.Name.String(), "transactional ids", len(doubted))
	}
	for records := range slices.Chunk(doubted, doubtedTogether) {
		b := record.NewBuilder(0)
		for _, r := range records {
			key, value := rsm.Encode(r)
			b.Add(record.Record{Timestamp: moldau.Timestamp(now.UnixMilli()), Key: key, Value: value})
		}
		batch, err := b.Build(nil)
		if err != nil {
			return err
		}
		if _, err := log.Append(batch, p.Epoch()); err != nil {
			return err
		}
	}
	_, err = log.Flush()
	return err
}

// lateMargin is how much longer than the longest time-out a producer is silent before its transaction may be aborted.
func (b *Broker) lateMargin() time.Duration { return min(lateAfter, b.config.Transactions.TimeoutMax) }

// abortHanging ends the transactions that are open for longer than any may be, and that nobody else ends.
func (b *Broker) abortHanging() {
	b.api.AbortHanging(b.env.Clock.Now().Add(-b.config.Transactions.TimeoutMax - b.lateMargin()))
}

// leftPause and leftPauseMax are how long who looks at what a loss of power has left open waits for logs to be opened, and for coordinators.
const (
	leftPause    = 50 * time.Millisecond
	leftPauseMax = 10 * time.Second
)

// abortLeft ends the transactions that a loss of power has left open, as soon as all logs are there.
func (b *Broker) abortLeft(ctx context.Context) {
	unsettled := func(d *logDir) bool { return !d.settled.Load() }
	for pause := leftPause; env.Sleep(ctx, b.env.Clock, pause) == nil; {
		if slices.ContainsFunc(b.storage.dirs, unsettled) {
			continue // and the pause stays short: once the logs are there, the next start knows of no loss
		}
		if !b.api.AbortLeft() {
			return
		}
		pause = min(2*pause, leftPauseMax)
	}
}

// Transactions implements status.Source.
func (s source) Transactions() status.Transactions {
	t := status.Transactions{ByState: make(map[txn.State]int)}
	t.Coordinator = s.b.transactions.Stats()
	s.b.transactions.Each(func(_ int32, m *txn.Transactions) {
		c := m.Count()
		for state, n := range c.ByState {
			t.ByState[state] += n
		}
		t.Held += c.Held
	})
	before := s.b.env.Clock.Now().Add(-s.b.config.Transactions.TimeoutMax - lateAfter)
	for _, p := range s.b.partitions.All() {
		if len(p.LateTransactions(before)) > 0 {
			t.Late++
		}
	}
	t.Aborted = s.b.api.HangingAborted()
	return t
}
