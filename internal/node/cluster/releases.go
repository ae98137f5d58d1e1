package cluster

import (
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// RecordHello notes the release of a node of this cluster that has connected to this one.
func (c *Metadata) RecordHello(m wire.HelloMessage) {
	c.readsRemoteLogs.Store(m.NodeID, m.ReadsRemoteLogs)
}

// OutdatedVoters returns the voters whose last connection to this node came from a release that
// cannot read remote logs. Dedicated controllers have no registration that would show it.
func (c *Metadata) OutdatedVoters() (ids []ident.BrokerID) {
	for _, v := range c.Quorum().Voters {
		if reads, ok := c.readsRemoteLogs.Load(v.ID); ok && !reads.(bool) {
			ids = append(ids, v.ID)
		}
	}
	return ids
}
