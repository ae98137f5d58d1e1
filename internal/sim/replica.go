package sim

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/journal"
)

// localReplica is a partition on a simulated broker. Its methods do the work of a real broker's log
// manager and of its flusher, which syncs the logs in the background.
type localReplica struct {
	*partition.Partition
	broker    *broker
	stored    *storedLog
	log       *commitlog.Log // nil until it is open
	repairing bool

	fetchEpoch  ident.LeaderEpoch // the leader epoch in which it has started fetching
	responseDue time.Duration     // of the oldest fetch without a response, or 0
	waiting     []*waitingFetch   // long polls of its followers

	share *sharePartition // of its latest leadership, or nil

	ledger *ledger // the checker's record of the partition's committed batches
	// verified is the offset below which the checker has compared the log with the ledger, and
	// checkedEnd the log end offset at the last check.
	verified, checkedEnd moldau.Offset
	synced               moldau.Offset // the highest durable offset that the checker has seen

	tasks         tierTasks         // the tiered storage work in progress
	checkedStart  moldau.Offset     // the local log start offset at the checker's last look
	comparedEpoch ident.LeaderEpoch // of the checker's last comparison with the remote log
}

// storedLog is the location of a log and its checkpointed offsets.
type storedLog struct {
	id                           journal.LogID
	dir                          string
	recoveryPoint, highWatermark moldau.Offset
	logStart                     moldau.Offset          // -1 if it is not checkpointed
	closed                       bool                   // the last process that opened the log has closed it
	shutdown                     commitlog.ShutdownKind // what has happened since, if it has not
	lostFile                     bool                   // a fault has removed one of its files
}

// ensureReplica returns the replica of tp. A new one opens its log after a delay.
func (b *broker) ensureReplica(id ident.TopicID, tp moldau.TopicPartition) *localReplica {
	if r := b.replica(tp); r != nil {
		return r
	}
	d := b.machine.disk
	if d.logs[tp] == nil {
		d.created++
		logID := journal.LogID{Topic: id, Partition: tp.Partition}
		b.failOnJournal(b.journalWriter.Journal.Forget(logID))
		d.logs[tp] = &storedLog{id: logID, dir: fmt.Sprintf("/%v.%d", tp, d.created), logStart: -1}
	}
	r := &localReplica{
		Partition:     partition.New(tp, id, b.directory, b.flusher, &b.stats, b.settings(tp.Topic)),
		broker:        b,
		stored:        d.logs[tp],
		fetchEpoch:    ident.NoEpoch,
		ledger:        b.sim.ledgers[tp],
		checkedEnd:    -1,
		comparedEpoch: ident.NoEpoch,
	}
	r.SetRemoteLog(b.image.RemoteLog(id, tp.Partition))
	b.replicas = append(b.replicas, r)
	openTimeMax := 10 * b.sim.plan.syncTimeMax
	if b.sim.injecting && b.scheduler.chance(b.sim.plan.slowOpenRate) {
		openTimeMax = 2 * time.Second
	}
	b.after(b.scheduler.between(0, openTimeMax), r.open)
	return r
}

// settings returns the partition settings of a topic according to the broker's metadata.
func (b *broker) settings(topic string) *partition.Settings {
	p := &b.sim.plan
	s := &partition.Settings{
		Log:           commitlog.DefaultConfig(),
		FlushMessages: math.MaxInt64,
		FlushMs:       math.MaxInt64,
		ReplicaLagMax: p.timeouts.lag,
		Checks:        record.Policy{MessageBytesMax: 1 << 20},
	}
	if t := b.image.Topic(topic); t != nil {
		s.Mirror, s.Restoration = t.Mirror, t.Restoration
	}
	configs := b.image.Config(metadata.Resource{Type: staterecord.TopicResource, Name: topic})
	s.MinInSync, _ = strconv.Atoi(configs[minISRKey]) // the controller has validated it
	s.Log.SegmentBytes = int64(p.segmentBytes)
	s.Log.FileDeleteDelayMs = 0
	if p.tiering.enabled {
		s.Tier = b.sim.topicConfig(b.image, topic).Tier
	}
	switch topic {
	case trimmedTopic:
		// Tiny segments give retention and compaction work to do in a short run.
		s.Log.SegmentBytes = 512
		s.Log.RetentionBytes = p.trimmedRetentionBytes()
	case compactedTopic:
		s.Log.SegmentBytes = 256
		// A compacted topic cannot be tiered. When a run enables tiering, this stands in for the
		// change of cleanup.policy.
		s.Log.CompactEnabled = !s.Tier.Enabled
		s.Log.DeleteEnabled = false
		s.Log.DeleteRetentionMs = 100
	case ident.TransactionTopic:
		if p.transactionV1 { // a coordinator then loads a log that lacks some of an epoch's transactions
			s.Log.SegmentBytes = 1 << 10
			s.Log.CompactEnabled = true
			s.Log.DeleteEnabled = false
		}
	}
	if p.synced {
		s.FlushMessages = 1
	}
	return s
}

func (r *localReplica) open() {
	if r.IsGone() {
		return
	}
	b, stored := r.broker, r.stored
	clean := stored.closed
	stored.closed = false
	log, err := commitlog.Open(commitlog.Options{
		FS:              b.env.FS,
		Pools:           &b.sim.pools,
		Now:             b.clock.Now,
		Dir:             stored.dir,
		Partition:       r.Name,
		TopicID:         r.ID,
		Config:          r.Settings().Log,
		Clean:           clean,
		ShutdownKind:    stored.shutdown,
		RequireComplete: true, // records missing below the recovery point are corruption
		RecoveryPoint:   stored.recoveryPoint,
		LogStart:        max(stored.logStart, 0),
		LogStartKnown:   stored.logStart >= 0,
	})
	if err == nil {
		err = b.env.FS.SyncDir("/")
	}
	if err == nil && log.Corruption() != nil {
		err = log.Corruption()
	}
	isDamaged := errors.Is(err, commitlog.ErrIncomplete) || errors.Is(err, commitlog.ErrCorrupt)
	if isDamaged && stored.lostFile { // damage without such a fault is a violation
		b.tracef("cannot open %v: %v", r.Name, err)
		stored.closed = clean
		r.Fail(err)
		r.scheduleRepair()
		return
	}
	if err == nil {
		r.log = log
		r.synced = log.End()
		stored.shutdown = commitlog.ShutdownKilled
		err = r.FinishLoading(log, stored.highWatermark)
	}
	if r.failOn(err, "open") {
		return
	}
	if log.Recovery().Reason != "" { // recovery has truncated an invalid batch
		b.sim.count(tornWrites)
	}
	b.tracef("opens %v with offsets %d to %d and high watermark %d", r.Name, log.Start(), log.End(), r.HighWatermark())
	r.notifyCoordinator()
}

// failOn reports whether err is an error. The simulator injects no I/O errors into a live process,
// so that is then a violation.
func (r *localReplica) failOn(err error, operation string) bool {
	if err != nil && !r.broker.dead {
		r.broker.scheduler.failf("%s cannot %s %v: %v", r.broker.name, operation, r.Name, err)
	}
	return err != nil
}

// applyLeadership gives the replica the role that the broker's metadata assigns to it.
func (r *localReplica) applyLeadership() {
	b := r.broker
	l := partition.LeadershipOf(b.id, b.image.Partition(r.Name))
	if l.Leader != b.id {
		r.BecomeFollower(l)
		if b.image.ReplicaOnline(b.image.Partition(r.Name), b.id) {
			r.startFetching(l)
		}
	} else if !r.failOn(r.BecomeLeader(l, r.broker.settings(r.Name.Topic)), "lead") {
		b.sim.checkSoleLeader(r)
		if l.Recovering { // after an unclean election, the leader reports its recovery (KIP-704)
			b.scheduleISRCheck()
		}
	}
	r.notifyCoordinator()
	r.scheduleRepair()
}

func (r *localReplica) delete() {
	r.broker.replicas = slices.DeleteFunc(r.broker.replicas, func(other *localReplica) bool { return other == r })
	r.broker.tracef("deletes %v", r.Name)
	log := r.MarkGone()
	isKept := r.broker.image.DeletedTopic(r.ID) != nil
	if isKept {
		r.close()
	} else if log != nil {
		log.Discard()
	}
	r.notifyCoordinator()
	r.serveWaitingFetches()
	if !isKept {
		delete(r.broker.machine.disk.logs, r.Name)
	}
}

// runPendingWork does the work that the last event has made possible.
func (r *localReplica) runPendingWork() {
	r.serveWaitingFetches()
	if r.IsLeader() && !r.Leadership().Suspended {
		r.checkSyncRequested("the high watermark")
	}
}

// afterDiskWrite runs fn after the time that a sync takes, unless the replica is deleted first.
func (r *localReplica) afterDiskWrite(fn func()) {
	r.broker.afterSync(func() {
		if !r.IsGone() {
			fn()
		}
	})
}

// maintainLogs syncs, trims, compacts and checkpoints some of the logs.
func (b *broker) maintainLogs() {
	for _, r := range b.replicas {
		if !r.Online() {
			continue
		}
		if b.scheduler.chance(0.2) {
			r.failOn(r.FlushIfDirty(), "sync")
		}
		if r.Settings().Log.DeleteEnabled || r.Settings().Tier.Enabled {
			b.sim.checkReplicas(b) // before it deletes records that the sync has just committed
			_, err := r.ApplyRetention(b.clock.Now())
			r.failOn(err, "trim")
		}
		if b.scheduler.chance(0.5) {
			r.checkpoint()
		}
		// The replicas of __transaction_state compact rarely, so that they differ in what they still have.
		isDue := r.Name.Topic != ident.TransactionTopic || (b.sim.plan.transactionV1 && b.scheduler.chance(0.2))
		if r.Settings().Log.CompactEnabled && isDue {
			r.compact()
		}
		r.failOn(r.DeleteObsoleteFiles(b.clock.Now(), max(r.stored.logStart, 0)), "delete segments of")
	}
}

func (r *localReplica) compact() {
	r.failOn(r.Flush(), "sync")
	r.checkpoint()
	if r.broker.dead {
		return
	}
	r.broker.sim.checkReplicas(r.broker) // before it removes records that the sync has just committed
	stats, err := r.Compact(commitlog.CompactionOptions{
		Limit:       r.stored.recoveryPoint,
		Now:         r.broker.clock.Now(),
		MapBytes:    1 << 20,
		MapLoad:     0.9,
		BufferBytes: 16 << 10,
	}, func(int64) error { return nil } /* throttle */)
	if !r.failOn(err, "compact") && stats.RecordsDropped > 0 {
		r.broker.tracef("compacts %v below offset %d", r.Name, stats.End)
		r.broker.sim.count(compactions)
	}
}

// checkpoint saves the replica's offsets, within the limits of a pending truncation.
func (r *localReplica) checkpoint() {
	if r.broker.dead {
		return
	}
	s := r.stored
	s.recoveryPoint = r.log.RecoveryPoint()
	s.highWatermark = r.HighWatermark()
	s.logStart = r.log.Start()
	request := r.CheckpointRequest()
	if request == nil {
		return
	}
	// The offsets must hold before and after the truncation, so they may not exceed Floor.
	// Committed means that it removes records below the high watermark, and Restarts that the log
	// starts anew.
	if request.Truncates {
		s.recoveryPoint = min(s.recoveryPoint, request.Floor)
	}
	if request.Committed {
		s.highWatermark = min(s.highWatermark, request.Floor)
	}
	if request.Restarts {
		s.logStart = -1
	}
}

// scheduleCheckpoint writes the checkpoints, as the replica requests before it truncates, and then
// lets it truncate. Records that may be the last copy of committed ones are first set aside in
// another directory.
func (r *localReplica) scheduleCheckpoint() {
	r.afterDiskWrite(func() {
		if r.CheckpointRequest().Restarts {
			r.verified = 0 // the log starts anew, so the checker must compare it again
		}
		r.failOn(r.SetAside(r.setAside), "set aside records of")
		r.checkpoint()
		r.failOn(r.FinishCheckpoint(true /* written */), "truncate")
	})
}

// close syncs and closes the log, and reports whether it was open.
func (r *localReplica) close() bool {
	if r.log == nil || r.failOn(r.log.Close(), "close") {
		return false
	}
	r.checkpoint()
	r.stored.closed = true
	return true
}
