package api

import (
	"context"

	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
)

// accessShareState serves the private request with which another broker reaches the share
// coordinators of this one.
func accessShareState(h *Handlers, c *server.Call) server.Pending {
	var reqs schema.ShareRequests
	if err := schema.DecodeMessage(c.Body, &reqs); err != nil {
		return server.CloseConnection(err)
	}
	results, commands := h.executeShareState(reqs)
	return server.Later(commands.ready, func(r *server.Reply) {
		r.Buf = append(r.Buf, schema.EncodeMessage(&results)...)
	}, nil)
}

// executeShareState runs requests on the share coordinators of this broker. The results are valid
// once commands is ready.
func (h *Handlers) executeShareState(reqs []schema.ShareRequest) (results schema.ShareResults, commands *fanOut) {
	results = make(schema.ShareResults, len(reqs))
	return results, startFanOut(len(reqs), func(i int, done func()) (cancel func()) {
		h.ShareCoordinator.Execute(&reqs[i], func(r schema.ShareResult) {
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
