package api

// CreateTopics (key 19), versions 0–7
//
// Behaviour: Validates each topic independently and writes the valid ones to the metadata log
// atomically, so a crash leaves all of them or none. As in Apache Kafka, one request can create at
// most 10,000 topics, partitions and config overrides in total. A new topic therefore has at most
// 9,999 partitions; CreatePartitions can add more. The response is sent once the topics are usable
// on this broker.
// Version notes: v1 adds validate_only and error messages. Since v4 a partition count or
// replication factor of -1 selects the active controller's default. v5 returns the effective configs
// (KIP-525); v7 topic IDs.
// Differs from Apache: The default replication factor is 3 with three or more brokers, and a request
// for it waits until three combined nodes have registered. The cluster's own compacted topics,
// such as __consumer_offsets, get cleanup.policy=compact whatever the request says.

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

func createTopics(h *Handlers, c *server.Call, req *kmsg.CreateTopicsRequest) server.Pending {
	var rejected []kmsg.CreateTopicsResponseTopic
	if !h.isAuthorizedOnCluster(c, access.Create) {
		req.Topics = slices.DeleteFunc(req.Topics, func(t kmsg.CreateTopicsRequestTopic) bool {
			if h.authorizeTopic(c, access.Create, t.Topic) {
				return false
			}
			out := kmsg.NewCreateTopicsResponseTopic()
			out.Topic = t.Topic
			out.ErrorCode = int16(errcode.TopicAuthorizationFailed)
			out.ErrorMessage = messagef("CREATE permission on the topic is required")
			out.Configs = []kmsg.CreateTopicsResponseTopicConfig{}
			rejected = append(rejected, out)
			return true
		})
	}
	env := h.controllerEnv()
	const quotaErrorVersion = 6 // the first that knows THROTTLING_QUOTA_EXCEEDED (KIP-599)
	// The meter charges the new partitions to the client's controller_mutation_rate quota.
	mutations := h.newMutationMeter(c, quotaErrorVersion)
	env.AdmitMutation = mutations.admit
	return changeMetadata(h, c, func(head *metadata.Image) (*kmsg.CreateTopicsResponse, []staterecord.Record) {
		now, _ := h.Controller.Now(head) // a creation does not wait for a second clock
		env.NowMs = now.UnixMilli()
		resp, recs := controller.CreateTopics(head, req, env)
		resp.ThrottleMillis = mutations.throttleMillis()
		for i := range resp.Topics {
			if !h.isAuthorized(c, access.DescribeConfigs, access.Topic, resp.Topics[i].Topic) {
				controller.HideConfigs(&resp.Topics[i]) // also hides the partition count and replication factor
			}
		}
		resp.Topics = append(resp.Topics, rejected...)
		return resp, recs
	})
}
