package transactions

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/logmanager"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// CrashRecovery fences transactional producers after a machine crash (ADR 0019):
//
//  1. All logs are opened. Until then the transaction coordinators report that they are loading.
//  2. Each coordinator runs txn.Transactions.Recover as its first command.
//  3. When the records of all coordinators are synced, the evidence of the crash (the earlier boot
//     IDs) is removed from the log directories. A restart before that point repeats all steps.
//  4. Open transactions that no coordinator knows are aborted.
type CrashRecovery struct {
	opt      RecoveryOptions
	assessed chan struct{} // closed when pending is filled
	done     chan struct{} // closed when pending has become empty

	mu struct {
		sync.Mutex
		pending map[int32]*txn.DataLoss // by partition of __transaction_state
	}
}

// RecoveryOptions holds the dependencies of a CrashRecovery.
type RecoveryOptions struct {
	Clock      env.Clock
	Logger     *slog.Logger
	Partitions *partition.Table
	Logs       Logs
	// ProducerExpiration returns the current value of producer.id.expiration.ms.
	ProducerExpiration func() time.Duration
}

// Logs reports the possible data loss after a crash. logmanager.Manager documents the methods.
type Logs interface {
	WaitLoaded(ctx context.Context) error
	LostPower() bool
	Integrity(p *partition.Partition) logmanager.Integrity
	ForgetCrash()
}

// NewCrashRecovery returns a CrashRecovery. The caller must connect Prepare and OnRecovered to the
// transaction coordinator, and call Run.
func NewCrashRecovery(opt RecoveryOptions) *CrashRecovery {
	return &CrashRecovery{opt: opt, assessed: make(chan struct{}), done: make(chan struct{})}
}

// Run performs the steps and returns when they are complete or ctx is done. It must run once per
// start, also after a clean stop, where it has nothing to fence.
func (r *CrashRecovery) Run(ctx context.Context, markers *MarkerWriter) {
	if r.opt.Logs.WaitLoaded(ctx) != nil {
		return
	}
	crashed := r.opt.Logs.LostPower()
	if crashed {
		r.begin(r.dataLoss())
		select {
		case <-r.done:
		case <-ctx.Done():
			return
		}
	}
	r.opt.Logs.ForgetCrash()
	for backoff := minAbortBackoff; crashed && markers.AbortOrphanedTransactions() && env.Sleep(ctx, r.opt.Clock, backoff) == nil; {
		backoff = min(2*backoff, maxAbortBackoff)
	}
}

// The initial and maximum backoff between attempts to abort the transactions that a crash left
// open.
const (
	minAbortBackoff = 50 * time.Millisecond
	maxAbortBackoff = 10 * time.Second
)

// dataLoss describes the possible loss for each partition of __transaction_state.
func (r *CrashRecovery) dataLoss() map[int32]*txn.DataLoss {
	affected := make(map[moldau.TopicPartition]map[moldau.ProducerID]txn.ProducerState)
	byCoordinator := make(map[int32]*txn.DataLoss)
	expiration := r.opt.ProducerExpiration()
	for _, p := range r.opt.Partitions.All() {
		log := r.opt.Logs.Integrity(p)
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

// producerStates returns the state of p's transactional producers, or nil if p is offline.
func producerStates(p *partition.Partition) (states map[moldau.ProducerID]txn.ProducerState) {
	_ = p.WithLog(func(log *commitlog.Log) error { // the only error is that it is offline
		states = make(map[moldau.ProducerID]txn.ProducerState)
		for _, s := range log.Producers() {
			if s.TxnStart >= 0 || s.CoordinatorEpoch >= 0 { // otherwise it is not transactional
				states[s.ID] = txn.ProducerState{Epoch: s.Epoch, Open: s.TxnStart >= 0, Timestamp: time.UnixMilli(int64(s.LastTimestamp))}
			}
		}
		return nil
	})
	return states
}

func (r *CrashRecovery) begin(pending map[int32]*txn.DataLoss) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.pending = pending
	close(r.assessed)
	if len(pending) == 0 {
		close(r.done)
	}
}

// Prepare implements coordinator.Kind.Prepare.
func (r *CrashRecovery) Prepare(p *partition.Partition, stopping <-chan struct{}) func(*txn.Transactions, time.Time) txn.Output {
	// A killed process may have left records unsynced that were written with Output.Sync. If this
	// fails, the partition goes offline or its flusher retries.
	_ = p.FlushIfDirty()
	if !r.opt.Logs.LostPower() {
		return nil
	}
	select {
	case <-r.assessed:
	case <-stopping:
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	loss := r.mu.pending[p.Name.Partition]
	if loss == nil {
		return nil
	}
	return func(m *txn.Transactions, now time.Time) txn.Output { return m.Recover(now, loss) }
}

// OnRecovered handles the effect txn.Recovered of one coordinator.
func (r *CrashRecovery) OnRecovered(index int32, e txn.Recovered) {
	if e.Fenced > 0 {
		r.opt.Logger.Warn("fenced transactional producers whose writes may have been lost in a machine crash or a restore; "+
			"their open transactions are aborted; flush.messages=1 on their topics lets transactions survive a crash",
			"partition", moldau.TopicPartition{Topic: moldau.TransactionTopic, Partition: index}.String(), "transactional_ids", e.Fenced)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.pending[index] == nil {
		return
	}
	if delete(r.mu.pending, index); len(r.mu.pending) == 0 {
		close(r.done)
	}
}
