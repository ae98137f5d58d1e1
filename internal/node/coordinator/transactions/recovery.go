package transactions

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/replication/logmanager"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// CrashRecovery fences transactional producers when this broker leads a partition that may have
// lost acknowledged records (docs/internals/coordinators.md):
//
//  1. A metadata change names the suspect replicas: a partition's only replica at startup, and a
//     leader that was elected without evidence that its log is complete. Until their logs are open
//     and assessed, this broker's transaction coordinators do not finish loading.
//  2. The logs that are not intact go into a report. Every coordinator in the cluster runs
//     txn.Transactions.Recover on it; one that is loading on this broker does so as its first
//     command.
//  3. When the records of all coordinators are committed, the evidence of a machine crash (the
//     earlier boot IDs) is removed from the log directories. A restart before that point repeats
//     all steps.
//  4. Open transactions in this broker's partitions that no coordinator knows are aborted.
type CrashRecovery struct {
	opt  RecoveryOptions
	wake env.Signal

	mu struct {
		sync.Mutex
		suspects []*suspectBatch  // not yet assessed, oldest first
		reports  []*pendingReport // oldest first
	}
}

// suspectBatch holds the suspect replicas of one metadata change.
type suspectBatch struct {
	replicas []txn.SuspectReplica
	image    *metadata.Image
	applied  chan struct{} // closed when the replicas are in the partition table
	assessed chan struct{} // closed when their report, if any, is pending
}

// pendingReport is a report that some coordinators have not acknowledged.
type pendingReport struct {
	// lossReport has the data partitions that may have lost records in Partitions, and those of
	// __transaction_state in States. A value there is true if even synced records may be missing.
	lossReport
	coordinators []int32 // by partition of __transaction_state; guarded by CrashRecovery.mu; only Run modifies it
}

// RecoveryOptions holds the dependencies of a CrashRecovery.
type RecoveryOptions struct {
	Env        env.Env
	Logger     *slog.Logger
	Self       ident.BrokerID
	Partitions *partition.Table
	Logs       Logs
	// ProducerExpiration returns the current value of producer.id.expiration.ms.
	ProducerExpiration func() time.Duration
}

// Logs reports the possible data loss after a crash. LostPower reports whether the machine crashed
// before this start, and ForgetCrash removes the evidence of that from the log directories.
type Logs interface {
	WaitLoaded(ctx context.Context) error
	LostPower() bool
	Integrity(p *partition.Partition) logmanager.Integrity
	ForgetCrash()
	CrashForgotten() bool
}

// NewCrashRecovery returns a CrashRecovery. The caller must connect Prepare and OnRecovered to the
// transaction coordinator, pass every metadata change to Observe, and call Run after the first.
func NewCrashRecovery(opt RecoveryOptions) *CrashRecovery {
	return &CrashRecovery{opt: opt, wake: env.NewSignal()}
}

// Observe looks for suspect replicas in a metadata change, and calls apply to make the change take
// effect. A coordinator that the change elects therefore already waits for their assessment.
func (r *CrashRecovery) Observe(delta *metadata.Delta, apply func(*metadata.Delta)) {
	suspects := txn.SuspectReplicas(delta, r.opt.Self, r.opt.Logs.LostPower())
	if len(suspects) > 0 {
		batch := &suspectBatch{
			replicas: suspects,
			image:    delta.New,
			applied:  make(chan struct{}),
			assessed: make(chan struct{}),
		}
		defer close(batch.applied)
		r.mu.Lock()
		r.mu.suspects = append(r.mu.suspects, batch)
		r.mu.Unlock()
	}
	apply(delta)
	if len(suspects) > 0 || !r.opt.Logs.CrashForgotten() {
		r.wake.Notify()
	}
}

// The backoff between attempts to deliver the reports, and to abort the transactions that a loss
// left open.
const (
	minRecoveryBackoff = 50 * time.Millisecond
	maxReportBackoff   = time.Second
	maxAbortBackoff    = 10 * time.Second
)

// Run performs the steps until ctx is done.
func (r *CrashRecovery) Run(ctx context.Context, markers *MarkerWriter) {
	if r.opt.Logs.WaitLoaded(ctx) != nil {
		return
	}
	isCrashForgotten := false // step 3 is done
	mayHaveOrphans := false   // step 4 may still find open transactions
	backoff := minRecoveryBackoff
	for ctx.Err() == nil {
		// A replica that waits for an election may still become a suspect, also after a restart.
		// This must precede assessSuspects. Observe queues a suspect before it applies the
		// election, so a replica that has a leader here is assessed below before the crash is
		// forgotten.
		awaitsElection := !isCrashForgotten && r.opt.Logs.LostPower() &&
			slices.ContainsFunc(r.opt.Partitions.All(), isLeaderless)
		if r.assessSuspects(ctx) {
			mayHaveOrphans = true
			backoff = minRecoveryBackoff
		}
		delivered := r.deliverReports(markers.opt.Cluster) && ctx.Err() == nil
		if delivered && !isCrashForgotten && !awaitsElection {
			r.opt.Logs.ForgetCrash()
			isCrashForgotten = true
		}
		var retry <-chan time.Time
		if !delivered {
			retry = r.opt.Env.Clock.NewTimer(min(backoff, maxReportBackoff)).C()
		} else if mayHaveOrphans {
			mayHaveOrphans = markers.AbortOrphanedTransactions() // true if it has found any open
			if mayHaveOrphans {
				retry = r.opt.Env.Clock.NewTimer(backoff).C()
			}
		}
		select {
		case <-retry:
			backoff = min(2*backoff, maxAbortBackoff)
		case <-r.wake:
		case <-ctx.Done():
		}
	}
}

func isLeaderless(p *partition.Partition) bool { return p.Leadership().Leader == ident.NoBroker }

// assessSuspects turns the waiting suspects into reports, and returns true if there is a new
// report.
func (r *CrashRecovery) assessSuspects(ctx context.Context) (reported bool) {
	r.mu.Lock()
	batches := slices.Clone(r.mu.suspects)
	r.mu.Unlock()
	for _, batch := range batches {
		<-batch.applied
		report := r.assess(ctx, batch)
		if ctx.Err() != nil {
			return false
		}
		r.mu.Lock()
		r.mu.suspects = r.mu.suspects[1:]
		if len(report.Partitions)+len(report.States) > 0 {
			r.mu.reports = append(r.mu.reports, report)
			reported = true
		}
		r.mu.Unlock()
		close(batch.assessed)
	}
	return reported
}

// assess waits for the logs of the suspects and reports those that are not intact.
func (r *CrashRecovery) assess(ctx context.Context, batch *suspectBatch) *pendingReport {
	report := &pendingReport{lossReport: lossReport{
		ID:                 ident.NewUUID(r.opt.Env.Rand),
		States:             map[int32]bool{},
		ProducerExpiration: r.opt.ProducerExpiration(),
	}}
	for _, s := range batch.replicas {
		p := r.opt.Partitions.Get(s.TopicID, s.Partition)
		if p == nil {
			continue
		}
		select {
		case <-p.Loaded():
		case <-ctx.Done():
			return report
		}
		log := r.opt.Logs.Integrity(p)
		switch {
		case log.Intact && s.HadAllRecords: // it was complete when the broker stopped, and has lost nothing since
		case p.Name.Topic == ident.TransactionTopic:
			// The coordinator syncs some of its records, but only to the leader's disk, so that
			// does not help after an election.
			report.States[s.Partition] = log.MayLackSynced || s.Elected
		case !log.Readable:
			report.Partitions = append(report.Partitions, lostPartition{Name: p.Name})
		default:
			report.Partitions = append(report.Partitions, lostPartition{p.Name, producerStates(p)})
		}
	}
	// A loss in the log of a coordinator concerns only that one. Any of them may have a transaction
	// in a data partition.
	report.coordinators = slices.Sorted(maps.Keys(report.States))
	if len(report.Partitions) > 0 {
		report.coordinators = coordinatorPartitions(batch.image)
	}
	return report
}

// producerStates returns the state of p's transactional producers, or nil if p is offline.
func producerStates(p *partition.Partition) (states map[ident.ProducerID]txn.ProducerState) {
	_ = p.WithLog(func(log *commitlog.Log) error { // the only error is that it is offline
		states = make(map[ident.ProducerID]txn.ProducerState)
		for _, s := range log.Producers() {
			if s.TxnStart >= 0 || s.CoordinatorEpoch >= 0 { // otherwise it is not transactional
				states[s.ID] = txn.ProducerState{Epoch: s.Epoch, Open: s.TxnStart >= 0, Timestamp: s.LastTimestamp}
			}
		}
		return nil
	})
	return states
}

// deliverReports sends each report to the coordinators that have not acknowledged it, and returns
// true if nothing remains to be assessed or delivered.
func (r *CrashRecovery) deliverReports(c *Cluster) bool {
	r.mu.Lock()
	reports := slices.Clone(r.mu.reports)
	r.mu.Unlock()
	for _, report := range reports {
		acknowledged := lossQuery().ask(c, report.coordinators, report.lossReport)
		r.mu.Lock()
		report.coordinators = slices.DeleteFunc(report.coordinators, func(index int32) bool {
			_, ok := acknowledged[index]
			return ok
		})
		r.mu.Unlock()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.reports = slices.DeleteFunc(r.mu.reports, func(report *pendingReport) bool {
		return len(report.coordinators) == 0
	})
	return len(r.mu.reports)+len(r.mu.suspects) == 0
}

// Prepare implements coordinator.Kind.Prepare. It waits until the suspects are assessed, and
// returns the command that the coordinator of p must run first, or nil.
func (r *CrashRecovery) Prepare(
	p *partition.Partition, canceled <-chan struct{},
) func(*txn.Transactions, time.Time) txn.Output {
	if len(p.Leadership().Replicas) == 1 {
		// A killed process may have left records unsynced that the coordinator had asked to sync.
		// If this fails, the partition goes offline or its flusher retries.
		_ = p.FlushIfDirty()
	}
	r.mu.Lock()
	batches := slices.Clone(r.mu.suspects)
	r.mu.Unlock()
	for _, batch := range batches {
		select {
		case <-batch.assessed:
		case <-canceled:
			return nil
		}
	}
	report := r.firstReport(p.Name.Partition)
	if report == nil {
		return nil
	}
	command := report.command()
	return func(m *txn.Transactions, now time.Time) txn.Output {
		return command(p.Name.Partition, m, now, rsm.NoTicket) // nobody waits for a reply
	}
}

// firstReport returns the pending report that a coordinator must handle before any request, or nil.
// That is the newest about a loss in the coordinator's own log, which fences all its producers, or
// else the oldest. Run delivers the others.
func (r *CrashRecovery) firstReport(index int32) (chosen *pendingReport) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, report := range r.mu.reports {
		_, concernsOwnLog := report.States[index]
		isPending := slices.Contains(report.coordinators, index)
		if isPending && (concernsOwnLog || chosen == nil) {
			chosen = report
		}
	}
	return chosen
}

// OnRecovered handles the effect txn.Recovered of one coordinator.
func (r *CrashRecovery) OnRecovered(index int32, e txn.Recovered) {
	if e.Fenced > 0 {
		tp := moldau.TopicPartition{Topic: ident.TransactionTopic, Partition: index}
		r.opt.Logger.Warn("fenced transactional producers whose writes may have been lost in a machine crash, "+
			"an unclean election or a restore; "+
			"their open transactions are aborted; transactions on synced topics survive a crash",
			"partition", tp.String(), "transactional_ids", e.Fenced)
	}
}
