package cluster

import (
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// RecordHello notes the release of a node of this cluster that has connected to this one.
func (md *Metadata) RecordHello(m wire.HelloMessage) {
	md.readsRemoteLogs.Store(m.NodeID, m.ReadsRemoteLogs)
}

// OutdatedVoters returns the voters whose last connection to this node came from a release that
// cannot read remote logs. Dedicated controllers have no registration that would show it.
func (md *Metadata) OutdatedVoters() (ids []ident.BrokerID) {
	for _, v := range md.Quorum().Voters {
		if reads, ok := md.readsRemoteLogs.Load(v.ID); ok && !reads.(bool) {
			ids = append(ids, v.ID)
		}
	}
	return ids
}
