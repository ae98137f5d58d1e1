package replicas

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/logmanager"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/config"
)

// Reconcile applies a metadata delta to this broker's partitions. It runs on the quorum's loop, so
// logs are opened and removed in the background. Only the leftover directory of a deleted topic
// with the same name is renamed synchronously.
func (m *Manager) Reconcile(delta *metadata.Delta) {
	c := reconciler{m: m, im: delta.New, settings: make(map[string]*partition.Settings), logs: m.logs.BeginUpdate()}
	wasFlushing := len(m.flushingTopics) > 0
	for _, step := range delta.Steps(m.self) {
		switch s := step.(type) {
		case metadata.BecomeLeader:
			c.becomeLeader(s)
		case metadata.BecomeFollower:
			// A single broker is never a follower. Replication will implement this step.
		case metadata.Delete:
			m.listener.OnRemoved(s.Topic, s.Partition)
			c.logs.DeletePartition(s.TopicID, s.Partition)
			if s.Partition == 0 {
				m.listener.OnTopicDeleted(s.Topic)
			}
			m.stats.retire(s.Topic)
			delete(m.flushingTopics, s.Topic)
		case metadata.Reconfigure:
			c.reconfigure(s.Resource)
		}
	}
	if len(m.flushingTopics) > 0 != wasFlushing {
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

// brokerConfig returns the broker config with the delta's dynamic overrides applied.
func (c *reconciler) brokerConfig() *config.Broker {
	if c.live == nil {
		c.live = c.m.config.Broker(c.im)
	}
	return c.live
}

func (c *reconciler) becomeLeader(s metadata.BecomeLeader) {
	m := c.m
	p := m.partitions.Get(s.TopicID, s.Partition)
	if p == nil {
		tp := moldau.TopicPartition{Topic: s.Topic, Partition: s.Partition}
		p = c.logs.AddPartition(tp, s.TopicID, s.Directory, m.stats.forTopic(s.Topic), c.topicSettings(s.Topic))
	}
	err := p.BecomeLeader(partition.Leadership{
		Self: m.self, Epoch: s.LeaderEpoch, PartitionEpoch: s.PartitionEpoch, Replicas: s.Replicas, InSync: s.ISR,
	})
	if err != nil {
		m.logger.Error("failed to become leader; the partition is offline", "partition", p.Name.String(), "error", err)
		return
	}
	m.listener.OnLeader(p)
}
