// Package tier moves the segments of tiered topics to the object store and removes them again
// (KIP-405). Package core/tier makes the decisions, and package remotereader serves the reads.
//
// The leader of a partition uploads each sealed segment, verifies the object and commits it to the
// metadata (copy.go). After every change it writes a manifest, and only then deletes the objects that
// are no longer referenced (cleanup.go). Every replica deletes local segments once it has found their
// object itself, and downloads a producer snapshot when it restarts from the remote log (replica.go).
// A replica that has the records of a lost or corrupt object uploads it again (repair.go).
// One broker removes the objects of deleted topics (deleted_topics.go). Those, and the objects that
// retention drops, first wait for moldau.undelete.retention.ms.
//
// Every write and deletion passes a guard, which lets it through only if this cluster owns the topic's
// objects (guard.go). Heartbeats in the bucket show that to other clusters (heartbeat.go). After a gap
// in them, deletions wait (grace.go).
//
// Each kind of task has a queue of its own, so a backlog of uploads delays no deletion and no new
// replica. Events schedule most tasks. A periodic pass finds the work that only time makes due, and
// applies total retention, which changes nothing but the metadata and so works without the store.
//
// No task keeps state that a crash could lose: a new leader finds what its predecessor left by
// listing the partition's objects.
package tier

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/tier"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/throttle"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/store/objectstore"
	"github.com/moldau/moldau/internal/store/remote"
)

// Controller changes the metadata. A call waits for a limited time, and an error means that its
// outcome is unknown.
type Controller interface {
	// CommitRemoteLogs returns a code for each change, once Manager.Observe has seen the accepted ones.
	CommitRemoteLogs(ctx context.Context, changes []metadata.RemoteLogChange) ([]errcode.Code, error)
	RemoveRemoteTombstones(ctx context.Context, topics []ident.TopicID) error
	ChangeOwner(ctx context.Context, change *staterecord.OwnerChange) error
}

// Options holds the dependencies of a Manager.
type Options struct {
	Env        env.Env
	Logger     *slog.Logger
	Config     cluster.Config
	ClusterID  string
	Store      objectstore.Store // New wraps it in a guard
	Controller Controller
	Partitions *partition.Table
	// Requests returns the number of requests that the broker has served. Uploads yield the CPU while
	// it grows.
	Requests func() int64
	// TopicStats returns the counters of all topics since startup, for the metrics.
	TopicStats func() map[string]*partition.TopicStats
}

// replicaTasksMax limits the concurrent verifications, and also the snapshot downloads.
const replicaTasksMax = 16

// Manager runs the tiered storage tasks of one broker. Its methods are safe for concurrent use.
type Manager struct {
	Options
	interval time.Duration   // between passes
	ctx      context.Context // that of tasks, which ends with Stop
	tasks    *env.Tasks
	image    atomic.Pointer[metadata.Image] // the last one observed; guard.publishImage stores it

	copies, cleanups         queue[*leadership]
	verifications, snapshots queue[*partition.Partition]
	topicDeletions           queue[*deletedTopic]
	probes, heartbeats       queue[struct{}] // one task each; a probe tests whether the store is up
	repairs                  queue[*repairJob]
	lateWrites               queue[*lateWrite]

	guard          *guard
	lateWriteCount atomic.Int64 // failed writes that may still take effect, and that lateWrites watches

	copyQuota       throttle.Limiter
	copyQuotaTurn   chan struct{} // one slot, held by the upload that is next to get quota
	buffers         directBuffers
	storeChecked    atomic.Bool           // objectstore.Check has succeeded
	storeFailure    atomic.Pointer[error] // nil unless the last probe could not list the store
	writeFailure    atomic.Pointer[error] // the store can be read, but has rejected objectstore.Check
	orphansDeleted  atomic.Int64
	objectsRepaired atomic.Int64
	verifyRecords   atomic.Bool  // moldau.remote.storage.verify.records
	compress        atomic.Bool  // moldau.remote.storage.compression
	graceMs         atomic.Int64 // moldau.remote.storage.deletion.grace.ms
	undeleteNanos   atomic.Int64 // moldau.undelete.retention.ms

	// mu is taken with a partition's mutex held; see Notify.
	mu struct {
		sync.Mutex
		leaderships map[remote.Partition]*leadership
		deleted     map[ident.TopicID]*deletedTopic
		// A partition gets a cleanup when this broker becomes its leader. Those are spaced out, and
		// lastFirstCleanup is when the latest is due.
		lastFirstCleanup time.Time
		lastWarning      time.Time  // about a failed task, for the rate limit
		lastRepair       *repairJob // that an operator has requested
	}
}

// New returns a Manager that is idle until it observes the metadata. The caller must call Stop.
func New(opt Options) *Manager {
	m := &Manager{
		Options:       opt,
		interval:      opt.Config.Static.RemoteStorage.TaskInterval,
		copyQuotaTurn: make(chan struct{}, 1),
	}
	if d := opt.Config.Static.RetentionCheckInterval; d > 0 {
		m.interval = min(m.interval, d) // the pass also applies retention
	}
	m.interval = min(m.interval, 24*time.Hour) // so that multiples of it cannot overflow
	m.tasks = env.NewTasks(context.Background(), m.Env)
	m.ctx = m.tasks.Context()
	m.image.Store(metadata.Empty())
	m.guard = newGuard(m, opt.Store)
	m.Store = m.guard
	m.mu.leaderships = make(map[remote.Partition]*leadership)
	m.mu.deleted = make(map[ident.TopicID]*deletedTopic)
	initQueue(m, &m.copies, "copy", m.whileLeading(m.copySegments), uploadProblem)
	initQueue(m, &m.cleanups, "cleanup", m.whileLeading(m.cleanUp), cleanupProblem)
	// Another cluster that owns the objects of a topic may delete them, so the local segments stay.
	initQueue(m, &m.verifications, "verify", m.onlyIfOwned(m.applyLocalRetention), verificationProblem)
	initQueue(m, &m.snapshots, "snapshot", m.downloadSnapshot, snapshotProblem)
	initQueue(m, &m.topicDeletions, "topic_deletion", m.deleteTopic, topicDeletionProblem)
	initQueue(m, &m.probes, "probe", m.probeStore, nil /* describe */)
	initQueue(m, &m.repairs, "repair", m.runRepair, nil /* describe */)
	initQueue(m, &m.heartbeats, "heartbeat", m.guard.keepOwnership, heartbeatProblem)
	initQueue(m, &m.lateWrites, "late_write", m.deleteLateWrite, nil /* describe */)
	// A longer backoff would itself cause a gap in the heartbeats.
	m.heartbeats.config.RetryBackoffMax = min(m.heartbeats.config.RetryBackoffMax, m.guard.interval)
	m.heartbeats.setLimit(1)
	m.lateWrites.setLimit(1)
	m.verifications.setLimit(replicaTasksMax)
	m.snapshots.setLimit(replicaTasksMax)
	m.probes.setLimit(1)
	m.repairs.setLimit(1)
	m.setLimits(opt.Config.Static)
	return m
}

// initQueue prepares q. If describe is not nil, it words the warning about a failed task.
func initQueue[K comparable](
	m *Manager,
	q *queue[K],
	name string,
	run func(K) (time.Duration, error),
	describe func(K, error) string,
) {
	q.env = m.Env
	q.name = name
	q.config = m.Config.Static.RemoteStorage
	q.run = run
	q.onFailure = func(key K, err error) {
		if describe != nil && m.ctx.Err() == nil {
			m.reportFailure(describe(key, err))
		}
	}
}

// setLimits applies the dynamic settings.
func (m *Manager) setLimits(b *config.Broker) {
	m.undeleteNanos.Store(int64(b.UndeleteRetention))
	c := b.RemoteStorage
	m.copies.setLimit(int(c.CopierThreads))
	m.cleanups.setLimit(int(c.ExpirationThreads))
	m.topicDeletions.setLimit(int(c.ExpirationThreads))
	m.copyQuota.SetRate(c.CopyBytesPerSecond)
	m.verifyRecords.Store(c.VerifyRecords)
	m.compress.Store(c.Compress)
	m.graceMs.Store(c.GraceMs)
}

// Start starts the periodic pass and the heartbeats, without which no task changes the store. The
// broker must have caught up with the metadata.
func (m *Manager) Start() {
	m.guard.start()
	m.probes.schedule(struct{}{}, atOnce)
	m.tasks.Every("tier passes", m.interval, m.runPass)
}

// Stop interrupts all tasks and waits for them. It may be called at any time, also before Start and
// more than once, and needs neither the store nor the controller to respond.
func (m *Manager) Stop() {
	m.tasks.Stop()
	m.copies.close()
	m.cleanups.close()
	m.verifications.close()
	m.snapshots.close()
	m.topicDeletions.close()
	m.probes.close()
	m.repairs.close()
	m.heartbeats.close()
	m.lateWrites.close()
}

// Observe schedules the work that a metadata change causes. It must be called for one change at a
// time, after the change has been applied to the partitions. It does not block.
func (m *Manager) Observe(delta *metadata.Delta) {
	im := delta.New
	m.guard.publishImage(im)
	for _, step := range delta.Steps(m.Config.Static.NodeID) {
		switch s := step.(type) {
		case metadata.BecomeLeader:
			m.updatePartition(im, s.TopicID, s.Partition)
		case metadata.BecomeFollower:
			m.updatePartition(im, s.TopicID, s.Partition)
		case metadata.Delete:
			m.updatePartition(im, s.TopicID, s.Partition)
		case metadata.SetRemoteLog:
			m.updatePartition(im, s.TopicID, s.Partition)
			if p := m.Partitions.Get(s.TopicID, s.Partition); p != nil {
				m.verifications.schedule(p, atOnce)
			}
		case metadata.Reconfigure:
			m.reconfigure(im, s.Resource)
		}
	}
	m.updateDeletedTopics(im)
	if !tier.NeedsHeartbeats(delta.Old) && tier.NeedsHeartbeats(im) {
		m.heartbeats.schedule(struct{}{}, atOnce)
	}
}

func (m *Manager) reconfigure(im *metadata.Image, r metadata.Resource) {
	t := im.Topic(r.Name)
	switch {
	case r.Type == staterecord.TopicResource && t != nil:
		for i := range t.Partitions {
			m.updatePartition(im, t.ID, int32(i))
		}
	case r.Type == staterecord.OwnerResource:
		m.observeOwnership(im, r)
	case r.Type == staterecord.BrokerResource:
		m.setLimits(m.Config.Broker(im))
		for _, l := range m.leaderships() { // the defaults of the topics may have changed
			m.updatePartition(im, l.id.Topic, l.id.Index)
		}
	}
}

// Notify schedules the tasks of a partition that has sealed a segment or wants a producer snapshot.
// It does not block, and may be called with the partition's mutex held.
func (m *Manager) Notify(p *partition.Partition) {
	m.snapshots.schedule(p, atOnce)
	if l := m.leadershipOf(idOf(p)); l != nil {
		m.copies.schedule(l, atOnce)
	}
}

func idOf(p *partition.Partition) remote.Partition {
	return remote.Partition{Topic: p.ID, Index: p.Name.Partition}
}

// runPass schedules the tasks that have become due with time, and applies total retention. It sends
// no request for a partition that has no work.
func (m *Manager) runPass() {
	now := m.Env.ClusterClock().Now()
	tiered := false
	for _, p := range m.Partitions.All() {
		if !p.Settings().Tier.Enabled {
			continue
		}
		tiered = true
		// Local retention has segments to delete, once their objects have been verified.
		if _, ok := p.SegmentToVerify(now); ok {
			m.verifications.schedule(p, atOnce)
		}
	}
	if tiered && !m.guard.isIdle() { // a failed heartbeat schedules a probe
		m.probes.schedule(struct{}{}, atOnce)
	}
	var expired []metadata.RemoteLogChange
	mayDelete := !m.guard.defersDeletions()
	for _, l := range m.leaderships() {
		keptFrom := m.keptFrom(m.image.Load().RemoteLog(l.id.Topic, l.id.Index))
		if mayDelete && (l.hasDeferredDeletions.Load() || l.hasReleased(keptFrom)) {
			l.sweepBy(m.Env.Clock.Now()) // list the objects, to find those that were kept
		}
		if l.isSweepDue(m.Env.Clock.Now()) { // a sweep lists the objects, and deletes the unreferenced ones
			m.cleanups.schedule(l, atOnce)
		}
		log, ok, err := m.tierLog(l)
		if err != nil || (ok && len(log.Uploads(now)) > 0) { // the task reports the error
			m.copies.schedule(l, atOnce)
		}
		if !ok {
			continue
		}
		isTimeConfirmed := m.Env.ClusterClock().Confirms(now) // by the clock of another node
		// mayRaiseStart holds retention back until the manifests show that no other cluster has
		// taken over.
		if start := log.RetentionStart(now, isTimeConfirmed); start > log.Start && m.mayRaiseStart(l) {
			change := l.change(start)
			change.Expiries = tier.NextExpiries(log.Remote, now, m.undeletePeriod())
			expired = append(expired, change)
		}
		m.warnAboutFutureTimestamp(l, &log, now)
	}
	m.commitRetention(expired)
}
