package api

// CreatePartitions (key 37), versions 0–3
//
// Behaviour: Increases the partition count of topics. Replica assignments, if given, apply to the
// new partitions. One request adds at most 10,000 partitions, atomically. While a reassignment changes
// the topic's replication factor, the new partitions get its target.
// Differs from Apache: A request above the limit receives an error that explains it; Apache Kafka
// returns UNKNOWN_SERVER_ERROR. The cluster's own topics, such as __consumer_offsets, get
// INVALID_PARTITIONS, because their state would be looked for in the wrong partitions.

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

func createPartitions(h *Handlers, c *server.Call, req *kmsg.CreatePartitionsRequest) server.Pending {
	var rejected []kmsg.CreatePartitionsResponseTopic
	req.Topics = slices.DeleteFunc(req.Topics, func(t kmsg.CreatePartitionsRequestTopic) bool {
		if h.authorizeTopic(c, access.Alter, t.Topic) {
			return false
		}
		out := kmsg.NewCreatePartitionsResponseTopic()
		out.Topic = t.Topic
		out.ErrorCode = int16(errcode.TopicAuthorizationFailed)
		out.ErrorMessage = messagef("ALTER permission on the topic is required")
		rejected = append(rejected, out)
		return true
	})
	env := h.controllerEnv()                              // the config and the random seed for the controller's command
	const quotaErrorVersion = 3                           // the first that knows THROTTLING_QUOTA_EXCEEDED (KIP-599)
	mutations := h.newMutationMeter(c, quotaErrorVersion) // enforces controller_mutation_rate
	env.AdmitMutation = mutations.admit
	// head is the active controller's latest metadata. The response waits until the records that
	// the command returns are committed.
	return changeMetadata(h, c, func(head *metadata.Image) (*kmsg.CreatePartitionsResponse, []staterecord.Record) {
		resp, recs := controller.CreatePartitions(head, req, env)
		resp.ThrottleMillis = mutations.throttleMillis()
		resp.Topics = append(resp.Topics, rejected...)
		return resp, recs
	})
}
