package cluster

import (
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/proto/wire"
)

// RecordHello notes the release of a node of this cluster that has connected to this one.
func (md *Metadata) RecordHello(m wire.HelloMessage) {
	md.nodeVersions.Store(m.NodeID, m.Version)
}

// VoterVersions returns the version that each voter announced when it last connected to this node.
func (md *Metadata) VoterVersions() controller.VoterVersions {
	versions := controller.VoterVersions{}
	for _, v := range md.Quorum().Voters {
		if version, ok := md.nodeVersions.Load(v.ID); ok {
			versions[v.ID] = version.(int16)
		}
	}
	return versions
}
