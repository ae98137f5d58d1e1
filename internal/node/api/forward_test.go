package api

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/cluster"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Without a controller, every forwarded request gets a retriable error and keeps its connection.
func TestForwardedRequestsFailWithoutController(t *testing.T) {
	h := newHarness(t)
	h.controllerErr = cluster.ErrNoController
	for _, r := range Routes() {
		if !r.Forwarded() {
			continue
		}
		req := requiredPermissions[r.Key].request()
		var codes []moldau.Code
		forEachErrorCode(call[kmsg.Response](h, req, r.Advertised.Max), func(code moldau.Code) { codes = append(codes, code) })
		if codes = slices.Compact(codes); !slices.Equal(codes, []moldau.Code{moldau.RequestTimedOut}) {
			t.Errorf("%s returned %v", r.Key, codes)
		}
	}
}

// A client must be able to tell a change that was not made from one that may have been made.
func TestForwardingReportsUnknownOutcome(t *testing.T) {
	for _, test := range []struct {
		controllerErr, changeErr error
		want                     string
	}{
		{controllerErr: cluster.ErrNoController, want: "was not executed"},
		{controllerErr: errors.New("connection reset"), want: "may or may not"},
		{changeErr: fmt.Errorf("%w: %w", quorum.ErrUnknownOutcome, quorum.ErrNotLeader), want: "may or may not"},
	} {
		h := newHarness(t)
		h.controllerErr, h.changeErr = test.controllerErr, test.changeErr
		got := call[*kmsg.CreateTopicsResponse](h, requiredPermissions[wire.CreateTopics].request(), 7).Topics[0]
		if moldau.Code(got.ErrorCode) != moldau.RequestTimedOut || !strings.Contains(*got.ErrorMessage, test.want) {
			t.Errorf("%+v: got %s: %s", test, moldau.Code(got.ErrorCode), *got.ErrorMessage)
		}
	}
}

// laggingMetadata applies committed changes only when a handler waits for them.
type laggingMetadata struct {
	Metadata
	applied *metadata.Image
}

func (m *laggingMetadata) Image() *metadata.Image { return m.applied }

func (m *laggingMetadata) Await(_ context.Context, reached func(*metadata.Image) bool) error {
	if !reached(m.applied) {
		m.applied = m.Committed()
	}
	return nil
}

func TestForwardedResponseWaitsForTheLocalMetadata(t *testing.T) {
	h := newHarness(t)
	lagging := &laggingMetadata{h, h.Image()}
	h.Metadata = lagging
	h.createTopic("t", 1)
	if lagging.applied.Topic("t") == nil {
		t.Error("the broker responded before it knew the topic")
	}
}

func TestEnvelope(t *testing.T) {
	h := newHarness(t)
	h.listener = server.Listener{Name: "CONTROLLER", Kind: server.ForControllers}
	alice := &server.Call{Peer: &server.Peer{Listener: &server.Listener{Name: "EXTERNAL"}, Remote: "192.0.2.7", Principal: "User:alice"}}
	send := func(req kmsg.Request, version int16) *kmsg.EnvelopeResponse {
		req.SetVersion(version)
		return call[*kmsg.EnvelopeResponse](h, h.newEnvelope(alice, req), 0)
	}
	create := requiredPermissions[wire.CreateTopics].request()

	h.auth.deny = func(a access.Action) bool { return a.Principal == "User:alice" }
	resp, _, err := enclosedResponse(create, send(create, 7))
	if err != nil || moldau.Code(resp.(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode) != moldau.TopicAuthorizationFailed {
		t.Errorf("the forwarding node's permissions were used: %+v, %v", resp, err)
	}
	want := access.Action{Principal: "User:alice", Host: "192.0.2.7", Listener: "EXTERNAL", Operation: access.Create, Resource: access.Topic, Name: "new"}
	if checked := h.auth.drain(); !slices.Contains(checked, want) {
		t.Errorf("authorized %+v", checked)
	}

	if got := moldau.Code(send(produceRequest("t", 0, 1, nil), 9).ErrorCode); got != moldau.InvalidRequest {
		t.Errorf("an enclosed Produce request returned %s", got)
	}
	h.changeErr = quorum.ErrNotLeader
	if got := moldau.Code(send(create, 7).ErrorCode); got != moldau.NotController {
		t.Errorf("after a loss of leadership: %s", got)
	}
}

func TestClientsCannotSendControllerRequestsToBrokers(t *testing.T) {
	h := newHarness(t)
	for _, r := range Routes() {
		if r.On != onController {
			continue
		}
		req := requiredPermissions[r.Key].request()
		req.SetVersion(r.Advertised.Max)
		if _, err := h.start(req).Await(nil); err == nil {
			t.Errorf("%s was served", r.Key)
		}
	}
}

func TestControllerWithoutAuthorizerRejectsBrokerWithOne(t *testing.T) {
	h := newHarness(t)
	c := &server.Call{Peer: &server.Peer{Listener: &server.Listener{}, Principal: "User:alice"}}
	req := requiredPermissions[wire.CreateTopics].request()
	req.SetVersion(7)
	for enforced, want := range map[bool]moldau.Code{false: moldau.None, true: moldau.SecurityDisabled} {
		h.Config.Broker.Authorization.Enabled = enforced
		e := h.newEnvelope(c, req)
		h.Config.Broker.Authorization.Enabled = false
		if _, got := h.openEnvelope(c, e); got != want {
			t.Errorf("forwarded by a broker that enforces ACLs: %t: got %v, want %v", enforced, got, want)
		}
	}
}
