package api

import (
	"encoding/json"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
)

// serveRemoteRepair answers the request of `moldau tier verify --repair`, a tagged field of
// DescribeLogDirs, to upload a lost or corrupt remote segment again. The client repeats it until
// the response says that the repair has finished.
func (h *Handlers) serveRemoteRepair(c *server.Call, encoded []byte) kmsg.Response {
	resp := kmsg.NewPtrDescribeLogDirsResponse()
	if !h.authorizeCluster(c, access.Alter) {
		resp.ErrorCode = int16(errcode.ClusterAuthorizationFailed)
		return resp
	}
	finished, err := h.repairRemoteSegment(c, encoded)
	result := wire.RemoteRepairResponse{Finished: finished}
	if err != nil {
		result.Error = err.Error()
	}
	encoded, _ = json.Marshal(result) // cannot fail for this type
	resp.UnknownTags.Set(wire.RemoteRepairTag, encoded)
	return resp
}

func (h *Handlers) repairRemoteSegment(c *server.Call, encoded []byte) (finished bool, err error) {
	var req wire.RemoteRepairRequest
	if err := json.Unmarshal(encoded, &req); err != nil {
		return true, err
	}
	errNoReplica := errors.New("this broker has no replica of that tiered partition")
	topic := h.Metadata.Image().Topic(req.Topic)
	if topic == nil || h.Tier == nil { // h.Tier is nil without tiered storage
		return true, errNoReplica
	}
	p := h.Partitions.Get(topic.ID, req.Partition)
	if p == nil {
		return true, errNoReplica
	}
	// The client chooses req.ID, and repeats it to ask about the same repair.
	finished, err = h.Tier.Repair(req.ID, p, moldau.Offset(req.Offset))
	if finished && err == nil {
		h.auditRequest(c, "topic", req.Topic, "repair the remote segment at offset %d of partition %d",
			req.Offset, req.Partition)
	}
	return finished, err
}
