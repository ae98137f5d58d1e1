package api

// AlterPartitionReassignments (key 45), versions 0–1
//
// Behaviour: says of each partition whether its replicas can be where they are asked to be. With one broker they are there already,
// or that broker does not exist. A move between the log directories of the broker, which kafka-reassign-partitions asks for with the
// same file, is AlterReplicaLogDirs (KIP-455, KIP-113).
// Version notes: v1 can forbid a change of the replication factor (KIP-860).

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/node/server"
)

func alterPartitionReassignments(b *Broker, c *server.Call, req *kmsg.AlterPartitionAssignmentsRequest) kmsg.Response {
	if !b.allowedCluster(c, access.Alter) {
		resp := kmsg.NewPtrAlterPartitionAssignmentsResponse()
		resp.ErrorCode, resp.ErrorMessage = int16(moldau.ClusterAuthorizationFailed), messagef("ALTER on the cluster is needed")
		return resp
	}
	return controller.AlterPartitionReassignments(b.Metadata.Image(), req)
}
