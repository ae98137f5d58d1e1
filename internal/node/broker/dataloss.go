package broker

import (
	"context"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// crashRecovery fences transactional producers after a machine crash (ADR 0019):
//
//  1. All logs are opened. Until then the transaction coordinators report that they are loading.
//  2. Each coordinator runs txn.Transactions.Recover as its first command.
//  3. When the records of all coordinators are synced, the log directories forget the crash. A
//     start before that repeats all steps.
//  4. Open transactions that no coordinator knows are aborted.
type crashRecovery struct {
	assessed chan struct{} // closed when pending is filled
	done     chan struct{} // closed when pending has become empty

	mu struct {
		sync.Mutex
		pending map[int32]*txn.DataLoss // by partition of __transaction_state
	}
}

func newCrashRecovery() *crashRecovery {
	return &crashRecovery{assessed: make(chan struct{}), done: make(chan struct{})}
}

// recoverFromCrash runs once per start, also after a clean stop, where it has nothing to fence.
func (b *Broker) recoverFromCrash(ctx context.Context) {
	if b.logs.WaitLoaded(ctx) != nil {
		return
	}
	crashed := b.logs.LostPower()
	if crashed {
		b.crash.begin(b.dataLoss())
		select {
		case <-b.crash.done:
		case <-ctx.Done():
			return
		}
	}
	b.logs.ForgetCrash()
	for pause := abortPause; crashed && b.markers.AbortOrphanedTransactions() && env.Sleep(ctx, b.env.Clock, pause) == nil; {
		pause = min(2*pause, abortPauseMax)
	}
}

// The pause between attempts to abort the transactions that a crash has left open.
const (
	abortPause    = 50 * time.Millisecond
	abortPauseMax = 10 * time.Second
)

// dataLoss describes the possible loss for each partition of __transaction_state.
func (b *Broker) dataLoss() map[int32]*txn.DataLoss {
	affected := make(map[moldau.TopicPartition]map[moldau.ProducerID]txn.ProducerState)
	byCoordinator := make(map[int32]*txn.DataLoss)
	expiration := b.liveConfig().ProducerIDExpiration
	for _, p := range b.partitions.All() {
		log := b.logs.Integrity(p)
		switch {
		case p.Name.Topic == moldau.TransactionTopic:
			byCoordinator[p.Name.Partition] = &txn.DataLoss{
				StateIntact: log.Intact, Restored: log.Restored,
				Partitions: affected, ProducerExpiration: expiration,
			}
		case !log.Readable:
			affected[p.Name] = nil
		case !log.Intact:
			affected[p.Name] = producerStates(p)
		}
	}
	return byCoordinator
}

// producerStates returns nil if the partition is offline.
func producerStates(p *partition.Partition) (states map[moldau.ProducerID]txn.ProducerState) {
	_ = p.WithLog(func(log *commitlog.Log) error { // the only error is that it is offline
		states = make(map[moldau.ProducerID]txn.ProducerState)
		for _, s := range log.Producers() {
			if s.TxnStart >= 0 || s.CoordinatorEpoch >= 0 { // else it is not transactional
				states[s.ID] = txn.ProducerState{Epoch: s.Epoch, Open: s.TxnStart >= 0, Timestamp: time.UnixMilli(int64(s.LastTimestamp))}
			}
		}
		return nil
	})
	return states
}

func (r *crashRecovery) begin(pending map[int32]*txn.DataLoss) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.pending = pending
	close(r.assessed)
	if len(pending) == 0 {
		close(r.done)
	}
}

// prepareTransactions implements coordinator.Kind.Prepare.
func (b *Broker) prepareTransactions(p *partition.Partition, stopping <-chan struct{}) func(*txn.Transactions, time.Time) txn.Output {
	// A killed process may have left records unsynced that were written with Output.Sync. If this
	// fails, the partition goes offline or its flusher retries.
	_ = p.FlushIfDirty()
	if !b.logs.LostPower() {
		return nil
	}
	select {
	case <-b.crash.assessed:
	case <-stopping:
		return nil
	}
	b.crash.mu.Lock()
	defer b.crash.mu.Unlock()
	loss := b.crash.mu.pending[p.Name.Partition]
	if loss == nil {
		return nil
	}
	return func(m *txn.Transactions, now time.Time) txn.Output { return m.Recover(now, loss) }
}

// transactionsRecovered handles the effect txn.Recovered of one coordinator.
func (b *Broker) transactionsRecovered(index int32, e txn.Recovered) {
	if e.Fenced > 0 {
		b.logger.Warn("fenced transactional producers whose writes may have been lost in a machine crash or a restore; "+
			"their open transactions are aborted; flush.messages=1 on their topics lets transactions survive a crash",
			"partition", moldau.TopicPartition{Topic: moldau.TransactionTopic, Partition: index}.String(), "transactional_ids", e.Fenced)
	}
	b.crash.mu.Lock()
	defer b.crash.mu.Unlock()
	if b.crash.mu.pending[index] == nil {
		return
	}
	if delete(b.crash.mu.pending, index); len(b.crash.mu.pending) == 0 {
		close(b.crash.done)
	}
}
