package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// diagnosticTimeout limits the work on a diagnostic, beyond the time of its recording.
const diagnosticTimeout = time.Minute

// serveDiagnostic responds to the tagged field wire.DiagnosticsTag of DescribeCluster, which asks
// for one diagnostic of a node, such as its recent log or a CPU profile.
func (h *Handlers) serveDiagnostic(c *server.Call, field []byte) server.Pending {
	var req wire.DiagnosticsRequest
	if err := json.Unmarshal(field, &req); err != nil {
		return server.CloseConnection(fmt.Errorf("malformed request for a diagnostic: %w", err))
	}
	needed := access.Alter
	switch {
	case c.Internal(): // the node that forwards it has authorized its client
		needed = access.ClusterAction
	case req.Diagnostic == wire.NodeDiagnostic:
		needed = access.Describe
	}
	// A denial of NodeDiagnostic is not audited. Every description of the cluster asks for it to show
	// the nodes' builds, and manages without it.
	isDeniedQuietly := needed == access.Describe && !h.isAuthorizedOnCluster(c, needed)
	if isDeniedQuietly || !h.authorizeCluster(c, needed) {
		resp := kmsg.NewPtrDescribeClusterResponse()
		resp.ErrorCode = int16(errcode.ClusterAuthorizationFailed)
		resp.ErrorMessage = messagef("%s permission on the cluster is required", needed)
		return respondNow(resp, c.Version)
	}
	return respondAfterContext(c, func(ctx context.Context) kmsg.Response {
		// The clamp only keeps the timeout sane. Collect rejects a duration that is out of range.
		recording := min(max(req.Duration, 0), req.Diagnostic.DurationMax())
		ctx, cancel := env.WithTimeout(ctx, h.Env.Clock, recording+diagnosticTimeout)
		defer cancel()
		if req.Node != nil && ident.BrokerID(*req.Node) != h.Config.Self {
			return h.forwardDiagnostic(ctx, req)
		}
		return diagnosticResponse(h.Diagnostics.Collect(ctx, req.Diagnostic, req.Duration))
	})
}

// forwardDiagnostic asks another node, which the client may be unable to reach or to log in to.
func (h *Handlers) forwardDiagnostic(ctx context.Context, req wire.DiagnosticsRequest) kmsg.Response {
	node := ident.BrokerID(*req.Node)
	req.Node = nil // the receiver answers for itself
	field, err := json.Marshal(req)
	if err != nil {
		return diagnosticResponse(nil /* content */, err)
	}
	forwarded := kmsg.NewPtrDescribeClusterRequest()
	forwarded.UnknownTags.Set(wire.DiagnosticsTag, field)
	resp, err := h.SendToNode(ctx, node, forwarded)
	if err != nil {
		return diagnosticResponse(nil /* content */, err)
	}
	described := resp.(*kmsg.DescribeClusterResponse)
	if code := errcode.Code(described.ErrorCode); code != errcode.None {
		err := fmt.Errorf("the node rejected the forwarded request with %s", code)
		return diagnosticResponse(nil /* content */, err)
	}
	if wire.TaggedField(&described.UnknownTags, wire.DiagnosticsTag) == nil {
		return diagnosticResponse(nil /* content */, errors.New("the node's build has no diagnostics"))
	}
	return resp
}

func diagnosticResponse(content []byte, err error) kmsg.Response {
	result := wire.DiagnosticsResponse{Content: content}
	if err != nil {
		result.Error = err.Error()
	}
	field, _ := json.Marshal(result) // cannot fail for a string and bytes
	resp := kmsg.NewPtrDescribeClusterResponse()
	resp.UnknownTags.Set(wire.DiagnosticsTag, field)
	return resp
}
