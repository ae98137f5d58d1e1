package memory

import (
	"context"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// ReplicationFault is what Replication reports for a partition. It does not affect other requests.
type ReplicationFault struct {
	Unreplicated  moldau.Offset // the number of records beyond the high watermark
	IsUnderMinISR bool
}

// SetReplicationFault replaces the fault of a partition. The zero value ends it.
func (c *Cluster) SetReplicationFault(p moldau.TopicPartition, fault ReplicationFault) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	one, err := c.partition(p)
	if err == nil {
		one.fault = fault
	}
	return err
}

// Replication reports healthy replicas, except after SetReplicationFault.
func (c *Cluster) Replication(
	ctx context.Context, partitions []moldau.TopicPartition,
) (map[moldau.TopicPartition]cluster.Replication, error) {
	all := make(map[moldau.TopicPartition]cluster.Replication)
	return all, c.serve(ctx, "Metadata", func() error {
		for _, id := range partitions {
			p, err := c.partition(id)
			if err != nil {
				return err
			}
			all[id] = cluster.Replication{LogEnd: p.end + p.fault.Unreplicated, IsUnderMinISR: p.fault.IsUnderMinISR}
		}
		return nil
	})
}
