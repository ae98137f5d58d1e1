package api

// AlterPartitionReassignments (key 45), versions 0–1
//
// Behaviour: Starts, replaces or cancels the reassignment of partitions to other brokers. The
// response does not wait for the new replicas to catch up. To move replicas between log directories,
// kafka-reassign-partitions uses AlterReplicaLogDirs with the same input file (KIP-455, KIP-113).
// Version notes: v1 can forbid changes to the replication factor (KIP-860).

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/schema"
)

func alterPartitionReassignments(b *Broker, c *server.Call, req *kmsg.AlterPartitionAssignmentsRequest) server.Pending {
	if !b.allowedCluster(c, access.Alter) {
		resp := kmsg.NewPtrAlterPartitionAssignmentsResponse()
		resp.ErrorCode, resp.ErrorMessage = int16(moldau.ClusterAuthorizationFailed), messagef("ALTER permission on the cluster is required")
		return respondNow(resp, c.Version)
	}
	return changeMetadata(b, c, func(head *metadata.Image) (*kmsg.AlterPartitionAssignmentsResponse, []schema.Record) {
		return controller.AlterPartitionReassignments(head, req)
	})
}
