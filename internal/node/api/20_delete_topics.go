package api

// DeleteTopics (key 20), versions 0–6
//
// Behaviour: Deletes topics by name or, since v6, by ID. The response is sent once the topics are
// removed from the metadata. Their files are deleted after file.delete.delay.ms.
// Version notes: v5 adds error messages; v6 topic IDs (KIP-516).
// Differs from Apache: Results are returned in request order, except that topics rejected during
// authorization come last. Apart from its position, a topic that the caller may not describe is
// indistinguishable from one that does not exist.

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/schema"
)

func deleteTopics(b *Broker, c *server.Call, req *kmsg.DeleteTopicsRequest) server.Pending {
	var rejected []kmsg.DeleteTopicsResponseTopic
	reject := func(name *string, id moldau.TopicID, code moldau.Code) {
		out := kmsg.NewDeleteTopicsResponseTopic()
		out.Topic, out.TopicID, out.ErrorCode = name, id, int16(code)
		rejected = append(rejected, out)
	}
	if !b.permittedCluster(c, access.Delete) {
		im := b.Metadata.Committed()
		req.TopicNames = slices.DeleteFunc(req.TopicNames, func(name string) bool {
			denied := !b.allowedTopic(c, access.Delete, name)
			if denied {
				reject(&name, moldau.TopicID{}, moldau.TopicAuthorizationFailed)
			}
			return denied
		})
		req.Topics = slices.DeleteFunc(req.Topics, func(t kmsg.DeleteTopicsRequestTopic) bool {
			if t.Topic != nil {
				denied := !b.allowedTopic(c, access.Delete, *t.Topic)
				if denied {
					reject(t.Topic, moldau.TopicID{}, moldau.TopicAuthorizationFailed)
				}
				return denied
			}
			topic := im.TopicByID(t.TopicID)
			switch {
			case topic == nil:
				reject(nil, t.TopicID, moldau.UnknownTopicID)
			case !b.allowedTopic(c, access.Describe, topic.Name):
				reject(nil, t.TopicID, moldau.TopicAuthorizationFailed)
			case !b.allowedTopic(c, access.Delete, topic.Name):
				reject(&topic.Name, t.TopicID, moldau.TopicAuthorizationFailed)
			default:
				return false
			}
			return true
		})
	}
	env, mutations := b.controllerEnv(), b.newMutationMeter(c, 5)
	env.AdmitMutation = mutations.admit
	return changeMetadata(b, c, func(head *metadata.Image) (*kmsg.DeleteTopicsResponse, []schema.Record) {
		resp, recs := controller.DeleteTopics(head, req, env)
		resp.ThrottleMillis = mutations.throttleMillis()
		resp.Topics = append(resp.Topics, rejected...)
		return resp, recs
	})
}
