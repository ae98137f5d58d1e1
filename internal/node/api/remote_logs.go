package api

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/schema"
)

// remotePageLen limits the partitions and the segments in one description of remote logs. That many
// segments take 4 MiB.
const remotePageLen = 1 << 16

// describeRemoteLogs handles a DescribeTopicPartitions request whose private tagged field asks for
// remote logs, which are the lists of the partitions' segments in tiered storage. encoded is the
// value of that field.
func (h *Handlers) describeRemoteLogs(c *server.Call, encoded []byte) kmsg.Response {
	var req schema.RemoteDescribe
	page := &schema.RemoteDescribeResponse{Code: errcode.InvalidRequest}
	if schema.DecodeMessage(encoded, &req) == nil {
		page = controller.DescribeRemoteLogs(h.Metadata.Image(), &req, remotePageLen, func(topic string) bool {
			if req.Topic == "" { // a listing of all topics omits the denied ones without auditing them
				return h.isAuthorized(c, access.Describe, access.Topic, topic)
			}
			return h.authorizeTopic(c, access.Describe, topic)
		})
	}
	resp := kmsg.NewPtrDescribeTopicPartitionsResponse()
	resp.UnknownTags.Set(schema.RemoteTag, schema.EncodeMessage(page))
	return resp
}

// attachRemoteLogs handles a CreateTopics request whose private tagged field gives its only topic
// the remote logs that the client has found in remote storage. The client sets validate_only so
// that a server that does not know the tag creates nothing; here that flag has no effect.
//
// The caller can expose any records in remote storage under a topic name of its choice, so it needs
// ALTER on the cluster, the permission that also changes ACLs.
func (h *Handlers) attachRemoteLogs(c *server.Call, req *kmsg.CreateTopicsRequest, encoded []byte) server.Pending {
	var attach schema.RemoteAttach
	switch {
	case !h.authorizeCluster(c, access.Alter):
		return respondNow(errorResponse(req, errcode.ClusterAuthorizationFailed,
			"ALTER permission on the cluster is required"), c.Version)
	case len(req.Topics) != 1 || schema.DecodeMessage(encoded, &attach) != nil:
		// Clients recognize this error by the fixed start of its message.
		const message = schema.MalformedAttach + ": the command and the active controller are probably " +
			"different builds; use the same build for both"
		return respondNow(errorResponse(req, errcode.InvalidRequest, message), c.Version)
	case !h.isAuthorizedOnCluster(c, access.Create) && !h.authorizeTopic(c, access.Create, req.Topics[0].Topic):
		return respondNow(errorResponse(req, errcode.TopicAuthorizationFailed,
			"CREATE permission on the topic is required"), c.Version)
	}
	env := h.controllerEnv()
	// head is the active controller's latest metadata. The response waits until the records that
	// the command returns are committed.
	return changeMetadata(h, c, func(head *metadata.Image) (*kmsg.CreateTopicsResponse, []schema.Record) {
		result, recs := controller.AttachRemoteLogs(head, &req.Topics[0], &attach, env)
		resp := kmsg.NewPtrCreateTopicsResponse()
		resp.Topics = append(resp.Topics, result)
		resp.UnknownTags.Set(schema.RemoteTag, []byte{1}) // shows that this server knows the tag
		return resp, recs
	})
}
