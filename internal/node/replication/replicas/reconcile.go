package replicas

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/replication/logmanager"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Reconcile applies a metadata delta to this broker's partitions. Later changes wait for it, so
// logs are opened and removed in the background. Only the leftover directory of a deleted topic
// with the same name is renamed synchronously.
func (m *Manager) Reconcile(delta *metadata.Delta) {
	// This lock excludes the repairs, which replace a corrupt or offline log with a new copy from
	// the leader.
	m.updating <- struct{}{}
	defer func() { <-m.updating }()
	m.image = delta.New
	rec := m.newReconciler(delta.New)
	rec.logs.DependOn(delta.New) // the log directories record the newest metadata that their logs reflect
	// The internal topics sync every write while any user topic has flush.messages=1.
	flushingChanged := m.trackFlushingTopics(delta)
	topicsDeleted := delta.New.DeletedTopicCount() < delta.Old.DeletedTopicCount() // perhaps for good
	for _, step := range delta.Steps(m.self) {
		switch s := step.(type) {
		case metadata.BecomeLeader:
			rec.becomeLeader(s)
		case metadata.BecomeFollower:
			rec.becomeFollower(s)
		case metadata.SetRemoteLog:
			if p := m.partitions.Get(s.TopicID, s.Partition); p != nil {
				p.SetRemoteLog(s.Log)
			}
		case metadata.Delete:
			m.listener.OnRemoved(s.Topic, s.Partition)
			m.fetchers.Unfollow(m.partitions.Get(s.TopicID, s.Partition))
			// A repair may still be copying its log from the leader.
			m.endCopy(m.partitions.Get(s.TopicID, s.Partition))
			rec.logs.DeletePartition(delta, s.TopicID, s.Partition)
		case metadata.TopicDeleted:
			m.stats.retire(s.Topic) // its counters remain only in the totals
			topicsDeleted = true
		case metadata.Reconfigure:
			m.warnOfShortenings(delta, s.Resource)
			rec.reconfigure(s.Resource)
			rec.reconfigureQueueTopics(delta.Old, s.Resource)
		}
	}
	if topicsDeleted {
		m.listener.OnTopicsDeleted(delta.New)
	}
	if flushingChanged {
		rec.reconfigureInternal()
	}
	rec.logs.Commit() // not deferred: after a panic it would persist a partial update
}

// reconciler holds the state needed while one metadata delta is applied.
type reconciler struct {
	manager  *Manager
	image    *metadata.Image
	live     *config.Broker                 // cached result of brokerConfig
	settings map[string]*partition.Settings // by topic
	queues   map[string][]string            // cached results of queuesOf
	logs     *logmanager.Update
}

// newReconciler begins an update of the logs, which the caller must commit.
func (m *Manager) newReconciler(im *metadata.Image) *reconciler {
	return &reconciler{
		manager:  m,
		image:    im,
		settings: make(map[string]*partition.Settings),
		logs:     m.logs.BeginUpdate(),
	}
}

// brokerConfig returns the broker config with the delta's dynamic overrides applied.
func (rec *reconciler) brokerConfig() *config.Broker {
	if rec.live == nil {
		rec.live = rec.manager.config.Broker(rec.image)
	}
	return rec.live
}

func (rec *reconciler) becomeLeader(s metadata.BecomeLeader) {
	rec.lead(rec.replica(s.TopicID, s.Topic, s.Partition, s.Directory))
}

func (rec *reconciler) lead(p *partition.Partition) {
	rec.manager.fetchers.Unfollow(p)
	rec.maybeScheduleRepair(p)
	if err := p.BecomeLeader(rec.leadership(p), rec.topicSettings(p.Name.Topic)); err != nil {
		rec.manager.logger.Error("failed to become leader; the partition is offline",
			"partition", p.Name.String(), "error", err)
		return
	}
	if p.Leadership().Recovering {
		rec.manager.isr.Schedule(p) // after an unclean election, the leader reports that it has recovered
	}
	rec.manager.listener.OnLeader(p)
}

func (rec *reconciler) becomeFollower(s metadata.BecomeFollower) {
	p := rec.replica(s.TopicID, s.Topic, s.Partition, s.Directory)
	p.BecomeFollower(rec.leadership(p))
	// If the topic is copied from another cluster, a failover may have truncated it on purpose. The
	// settings carry the offset of that truncation, which the follower needs before its first fetch
	// to tell those records from lost ones.
	if rec.image.TopicByID(p.ID).Mirror != nil {
		p.Reconfigure(rec.topicSettings(p.Name.Topic))
	}
	rec.manager.listener.OnFollower(p)
	rec.maybeScheduleRepair(p)
	if rec.isOnline(p) { // the metadata assigns it to an online log directory
		rec.manager.fetchers.Follow(p)
	} else {
		rec.manager.fetchers.Unfollow(p) // the leader must not count a log that is about to be replaced
	}
}

// replica returns this broker's replica of a partition, and adds it in dir if it is new.
func (rec *reconciler) replica(
	id ident.TopicID, topic string, index int32, dir ident.DirectoryID,
) *partition.Partition {
	if p := rec.manager.partitions.Get(id, index); p != nil {
		return p
	}
	tp := moldau.TopicPartition{Topic: topic, Partition: index}
	isOnlyReplica := len(rec.image.TopicByID(id).Partitions[index].Replicas) == 1
	p := rec.logs.AddPartition(tp, id, dir, isOnlyReplica, rec.manager.stats.forTopic(topic), rec.topicSettings(topic))
	p.SetRemoteLog(rec.image.RemoteLog(id, index))
	return p
}

// leadership returns the state of p in the new metadata.
func (rec *reconciler) leadership(p *partition.Partition) partition.Leadership {
	return partition.LeadershipOf(rec.manager.self, rec.image.TopicByID(p.ID).Partitions[p.Name.Partition])
}
