package api

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

func TestForwardedDiagnosticReportsWhyItIsMissing(t *testing.T) {
	for code, want := range map[errcode.Code]string{
		errcode.None:                       "build has no diagnostics",
		errcode.ClusterAuthorizationFailed: "CLUSTER_AUTHORIZATION_FAILED",
	} {
		var h Handlers
		h.SendToNode = func(context.Context, ident.BrokerID, kmsg.Request) (kmsg.Response, error) {
			return &kmsg.DescribeClusterResponse{ErrorCode: int16(code)}, nil
		}
		req := wire.DiagnosticsRequest{Diagnostic: wire.NodeDiagnostic, Node: new(int32(2))}
		resp := h.forwardDiagnostic(t.Context(), req).(*kmsg.DescribeClusterResponse)

		var result wire.DiagnosticsResponse
		if err := json.Unmarshal(wire.TaggedField(&resp.UnknownTags, wire.DiagnosticsTag), &result); err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(result.Error, want) {
			t.Errorf("after a response with %s, the error is %q, want %q in it", code, result.Error, want)
		}
	}
}
