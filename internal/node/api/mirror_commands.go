package api

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
)

// mirrorCommandGrace is added to the timeout of a command, to allow for forwarding it to another
// broker.
const mirrorCommandGrace = 10 * time.Second

// serveMirrorCommand serves an operator's command for a mirror, which copies topics from another
// cluster. field is the command in JSON, from a private tagged field of DescribeCluster. One broker
// runs the tasks of all mirrors, and the others forward the command to it.
func (h *Handlers) serveMirrorCommand(c *server.Call, field []byte) server.Pending {
	var command mirrorctl.Command
	if err := json.Unmarshal(field, &command); err != nil {
		return server.CloseConnection(fmt.Errorf("malformed command for a mirror: %w", err))
	}
	isForwarded := c.Internal()
	needed := access.Alter
	switch {
	case isForwarded: // the other broker has authorized its client
		needed = access.ClusterAction
	case command.Action == mirrorctl.Describe:
		needed = access.Describe
	}
	if !h.authorizeCluster(c, needed) {
		resp := kmsg.NewPtrDescribeClusterResponse()
		resp.ErrorCode = int16(errcode.ClusterAuthorizationFailed)
		resp.ErrorMessage = messagef("%s permission on the cluster is required", needed)
		return respondNow(resp, c.Version)
	}
	if h.MirrorCommand == nil {
		return respondNow(mirrorResponse(mirrorctl.Reply{Error: "a dedicated controller runs no mirrors"}), c.Version)
	}
	if needed == access.Alter {
		h.Logger.Info("an operator changes a mirror", "principal", c.Principal, "command", string(field))
	}
	return respondAfterContext(c, func(ctx context.Context) kmsg.Response {
		ctx, cancel := env.WithTimeout(ctx, h.Env.Clock, mirrorctl.CommandTimeout+mirrorCommandGrace)
		defer cancel()
		reply, other := h.MirrorCommand(ctx, command) // other runs the tasks, if this broker does not
		switch {
		case other != ident.NoBroker && isForwarded:
			return mirrorResponse(mirrorctl.Reply{Error: "the mirror's task is moving", Retriable: true})
		case other != ident.NoBroker:
			return h.forwardMirrorCommand(ctx, other, field)
		}
		return mirrorResponse(reply)
	})
}

// forwardMirrorCommand asks the broker that runs the tasks. It gives up if that broker is fenced meanwhile.
func (h *Handlers) forwardMirrorCommand(ctx context.Context, id ident.BrokerID, field []byte) kmsg.Response {
	ctx, cancel := context.WithCancel(ctx)
	watcher := env.NewTasks(ctx, h.Env)
	defer watcher.Stop()
	watcher.Go("mirror command", func(ctx context.Context) {
		defer cancel()
		_ = h.Metadata.Await(ctx, func(im *metadata.Image) bool { // fails when watcher is stopped
			return im.Broker(id) == nil || im.Broker(id).Fenced
		})
	})
	req := kmsg.NewPtrDescribeClusterRequest()
	req.UnknownTags.Set(mirrorctl.CommandTag, field)
	resp, err := h.SendToNode(ctx, id, req)
	if err != nil {
		message := fmt.Sprintf("broker %d runs the mirror's task and has not responded: %v", id, err)
		return mirrorResponse(mirrorctl.Reply{Error: message, Retriable: true})
	}
	return resp
}

func mirrorResponse(reply mirrorctl.Reply) kmsg.Response {
	field, _ := json.Marshal(reply) // strings, finite numbers and times always encode
	resp := kmsg.NewPtrDescribeClusterResponse()
	resp.UnknownTags.Set(mirrorctl.CommandTag, field)
	return resp
}
