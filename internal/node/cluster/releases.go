package cluster

import (
	"slices"

	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// RecordHello notes the highest level of the feature moldau.version that another node of this
// cluster supports. m is the first message of its connection to this node.
func (md *Metadata) RecordHello(m wire.HelloMessage) {
	md.nodeVersions.Store(m.NodeID, m.Version)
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

// supportsLevel reports whether the build of another node supports the cluster's level of
// moldau.version. A node that has not connected yet is assumed to. It cannot ask for a vote without
// connecting, and each connection announces the build.
func (md *Metadata) supportsLevel(id ident.BrokerID) bool {
	announced, ok := md.nodeVersions.Load(id)
	return !ok || controller.SupportsLevel(md.Committed(), announced.(int16))
}

// BuildWarnings names the nodes whose builds lack the cluster's level of moldau.version. The active
// controller checks all replicas of the metadata log. Any other node checks only the active
// controller, because the others need not connect to it again after their upgrade.
func (md *Metadata) BuildWarnings() (all []string) {
	var nodes []ident.BrokerID
	status := md.Quorum()
	switch {
	case status.Leading:
		nodes = slices.Sorted(slices.Values(md.Replicas()))
	case status.Leader != nil:
		nodes = append(nodes, status.Leader.ID)
	}
	for _, id := range slices.Compact(nodes) {
		announced, ok := md.nodeVersions.Load(id)
		if !ok {
			continue
		}
		if warning := controller.OutdatedNodeWarning(md.Committed(), id, announced.(int16)); warning != "" {
			all = append(all, warning)
		}
	}
	return all
}
