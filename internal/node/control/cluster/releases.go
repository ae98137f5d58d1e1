package cluster

import (
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/proto/wire"
)

// RecordHello notes the highest level of the feature moldau.version that another node of this
// cluster supports, and its role. m is the first message of its connection to this node.
func (md *Metadata) RecordHello(m wire.HelloMessage) {
	md.nodeVersions.Store(m.NodeID, m.Version)
	md.dedicated.Store(m.NodeID, m.Dedicated)
}

// VoterVersions returns the level that each voter announced when it last connected to this node.
func (md *Metadata) VoterVersions() controller.VoterVersions {
	versions := controller.VoterVersions{}
	for _, v := range md.Quorum().Voters {
		if version, ok := md.nodeVersions.Load(v.ID); ok {
			versions[v.ID] = version.(int16)
		}
	}
	return versions
}

// SetFoundingLevel sets the level of moldau.version at which this node would begin a new cluster. It must
// be called before Open or Start.
func (md *Metadata) SetFoundingLevel(level int16) { md.foundingLevel = level }
