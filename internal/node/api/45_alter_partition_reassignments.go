package api

// AlterPartitionReassignments (key 45), versions 0–1
//
// Behaviour: Validates the target replicas of each partition. In a single-broker cluster a target
// either equals the current assignment or names an unknown broker. To move replicas between log
// directories, kafka-reassign-partitions uses AlterReplicaLogDirs with the same input file
// (KIP-455, KIP-113).
// Version notes: v1 can forbid changes to the replication factor (KIP-860).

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
		resp.ErrorCode, resp.ErrorMessage = int16(moldau.ClusterAuthorizationFailed), messagef("ALTER permission on the cluster is required")
		return resp
	}
	return controller.AlterPartitionReassignments(b.Metadata.Image(), req)
}
