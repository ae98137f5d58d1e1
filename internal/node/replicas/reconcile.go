package replicas

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/logmanager"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Reconcile applies a metadata delta to this broker's partitions. Later changes wait for it, so
// logs are opened and removed in the background. Only the leftover directory of a deleted topic
// with the same name is renamed synchronously.
func (m *Manager) Reconcile(delta *metadata.Delta) {
	m.updating <- struct{}{}
	defer func() { <-m.updating }()
	m.image = delta.New
	c := m.newReconciler(delta.New)
	c.logs.DependOn(delta.New)
	flushingChanged, topicsDeleted := m.trackFlushingTopics(delta), false
	for _, step := range delta.Steps(m.self) {
		switch s := step.(type) {
		case metadata.BecomeLeader:
			c.becomeLeader(s)
		case metadata.BecomeFollower:
			c.becomeFollower(s)
		case metadata.SetRemoteLog:
			if p := m.partitions.Get(s.TopicID, s.Partition); p != nil {
				p.SetRemoteLog(s.Log)
			}
		case metadata.Delete:
			m.listener.OnRemoved(s.Topic, s.Partition)
			m.fetchers.Unfollow(m.partitions.Get(s.TopicID, s.Partition))
			m.endCopy(m.partitions.Get(s.TopicID, s.Partition))
			c.logs.DeletePartition(s.TopicID, s.Partition)
		case metadata.TopicDeleted:
			m.stats.retire(s.Topic)
			topicsDeleted = true
		case metadata.Reconfigure:
			c.reconfigure(s.Resource)
		}
	}
	if topicsDeleted {
		m.listener.OnTopicsDeleted(delta.New)
	}
	if flushingChanged {
		c.reconfigureInternal()
	}
	c.logs.Commit() // not deferred: after a panic it would persist a partial update
}

// reconciler holds the state needed while one metadata delta is applied.
type reconciler struct {
	m        *Manager
	im       *metadata.Image
	live     *config.Broker                 // cached result of brokerConfig
	settings map[string]*partition.Settings // by topic
	logs     *logmanager.Update
}

// newReconciler begins an update of the logs, which the caller must commit.
func (m *Manager) newReconciler(im *metadata.Image) *reconciler {
	return &reconciler{m: m, im: im, settings: make(map[string]*partition.Settings), logs: m.logs.BeginUpdate()}
}

// brokerConfig returns the broker config with the delta's dynamic overrides applied.
func (c *reconciler) brokerConfig() *config.Broker {
	if c.live == nil {
		c.live = c.m.config.Broker(c.im)
	}
	return c.live
}

func (c *reconciler) becomeLeader(s metadata.BecomeLeader) {
	c.lead(c.replica(s.TopicID, s.Topic, s.Partition, s.Directory))
}

func (c *reconciler) lead(p *partition.Partition) {
	c.m.fetchers.Unfollow(p)
	c.maybeScheduleRepair(p)
	if err := p.BecomeLeader(c.leadership(p), c.topicSettings(p.Name.Topic)); err != nil {
		c.m.logger.Error("failed to become leader; the partition is offline", "partition", p.Name.String(), "error", err)
		return
	}
	if p.Leadership().Recovering {
		c.m.isr.Schedule(p)
	}
	c.m.listener.OnLeader(p)
}

func (c *reconciler) becomeFollower(s metadata.BecomeFollower) {
	p := c.replica(s.TopicID, s.Topic, s.Partition, s.Directory)
	p.BecomeFollower(c.leadership(p))
	c.m.listener.OnFollower(p)
	c.maybeScheduleRepair(p)
	if c.isOnline(p) {
		c.m.fetchers.Follow(p)
	} else {
		c.m.fetchers.Unfollow(p) // the leader must not count a log that is about to be replaced
	}
}

// replica returns this broker's replica of a partition, and adds it in dir if it is new.
func (c *reconciler) replica(id ident.TopicID, topic string, index int32, dir ident.DirectoryID) *partition.Partition {
	if p := c.m.partitions.Get(id, index); p != nil {
		return p
	}
	tp := moldau.TopicPartition{Topic: topic, Partition: index}
	sole := len(c.im.TopicByID(id).Partitions[index].Replicas) == 1
	p := c.logs.AddPartition(tp, id, dir, sole, c.m.stats.forTopic(topic), c.topicSettings(topic))
	p.SetRemoteLog(c.im.RemoteLog(id, index))
	return p
}

// leadership returns the state of p in the new metadata.
func (c *reconciler) leadership(p *partition.Partition) partition.Leadership {
	return partition.LeadershipOf(c.m.self, c.im.TopicByID(p.ID).Partitions[p.Name.Partition])
}
