package api

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/sharestate"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// accessShareState serves the private request with which another broker reaches the share
// coordinators of this one. The router has checked CLUSTER_ACTION, as for every private request.
func accessShareState(h *Handlers, c *server.Call) server.Pending {
	var reqs staterecord.ShareRequests
	if err := staterecord.DecodeMessage(c.Body, &reqs); err != nil {
		return server.CloseConnection(err)
	}
	results, commands := h.executeShareState(reqs)
	return server.Later(commands.ready, func(r *server.Reply) {
		r.Buf = append(r.Buf, staterecord.EncodeMessage(&results)...)
	}, nil /* cancel */)
}

// shareTopicResults holds the results for consecutive partitions of one topic.
type shareTopicResults struct {
	id         ident.TopicID
	partitions []sharePartitionResult
}

type sharePartitionResult struct {
	index int32
	staterecord.ShareResult
}

func (r sharePartitionResult) message() *string {
	if r.Code == errcode.None {
		return nil
	}
	return &r.Message
}

// serveShareState serves one of Kafka's requests to the share coordinator, which need CLUSTER_ACTION
// permission. respond converts the results to the response.
func (h *Handlers) serveShareState(
	c *server.Call, reqs []staterecord.ShareRequest, respond func([]shareTopicResults) kmsg.Response,
) server.Pending {
	if !h.authorizeCluster(c, access.ClusterAction) {
		denied := sharestate.Failure(errcode.ClusterAuthorizationFailed, "CLUSTER_ACTION permission is required")
		results := slices.Repeat(staterecord.ShareResults{denied}, len(reqs))
		return respondNow(respond(groupShareResults(reqs, results)), c.Version)
	}
	results, commands := h.executeShareState(reqs)
	return commands.respond(c, func() kmsg.Response { return respond(groupShareResults(reqs, results)) })
}

// groupShareResults arranges results, which are parallel to reqs, by topic.
func groupShareResults(reqs []staterecord.ShareRequest, results staterecord.ShareResults) (topics []shareTopicResults) {
	for i, req := range reqs {
		if i == 0 || req.Key.Topic != reqs[i-1].Key.Topic {
			topics = append(topics, shareTopicResults{id: req.Key.Topic})
		}
		t := &topics[len(topics)-1]
		t.partitions = append(t.partitions, sharePartitionResult{req.Key.Partition, results[i]})
	}
	return topics
}

// executeShareState runs requests on the share coordinators of this broker. The results are valid
// once commands is ready.
func (h *Handlers) executeShareState(
	reqs []staterecord.ShareRequest,
) (results staterecord.ShareResults, commands *fanOut) {
	results = make(staterecord.ShareResults, len(reqs))
	return results, startFanOut(len(reqs), func(i int, done func()) (cancel func()) {
		h.ShareCoordinator.Execute(&reqs[i], func(r staterecord.ShareResult) {
			results[i] = r
			done()
		})
		return nil
	})
}

// CreateShareTopic tries to create __share_group_state, and logs why it cannot.
func (h *Handlers) CreateShareTopic(ctx context.Context) {
	h.createInternalTopic(ctx, ident.ShareTopic)
}
