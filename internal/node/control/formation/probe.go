package formation

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

const (
	// dialBackTimeout limits an attempt to reach a node at an address that it advertises.
	dialBackTimeout = 2 * time.Second
	// requestTimeout limits a request to another node, which may include two such attempts.
	requestTimeout = 5 * time.Second
	// requestBytesMax limits the body of a request.
	requestBytesMax = 64 << 10
)

// probeRequest is the body of Moldau's private request ProbeCluster. The response is a
// formation.Report, which describes the receiver and its view of its cluster.
type probeRequest struct {
	Sender wire.Identity `json:"sender"`
	// The receiver tries to reach the sender at those endpoints that its own roles will use.
	BrokerEndpoints ident.Endpoints `json:"broker_endpoints,omitempty"`
	QuorumEndpoints ident.Endpoints `json:"quorum_endpoints,omitempty"`
}

// probeSeeds probes all seeds concurrently. The seeds are the configured controllers or the
// addresses of --join.
func (m *Manager) probeSeeds(ctx context.Context, dialBack bool) []formation.Result {
	results := make([]formation.Result, len(m.seeds))
	dialer := m.seedDialer()
	var probes sync.WaitGroup
	for i, seed := range m.seeds {
		if m.isSelf(seed) {
			self := m.report()
			results[i] = formation.Result{Seed: seed, Report: &self}
			continue
		}
		m.opt.Env.Spawn(&probes, "probe", func() {
			results[i] = m.probe(ctx, dialer, seed, dialBack)
		})
	}
	probes.Wait()
	return results
}

// seedDialer returns the dialer for the kind of listener that the seeds name.
func (m *Manager) seedDialer() *peer.Dialer {
	if len(m.opt.Config.Quorum.Join) > 0 {
		return m.brokers
	}
	return m.controllers
}

// probe asks a node for its report. If dialBack is true, that node also checks this node's addresses.
func (m *Manager) probe(ctx context.Context, dialer *peer.Dialer, seed formation.Seed, dialBack bool) formation.Result {
	req := probeRequest{Sender: m.Identity()}
	if dialBack {
		req.BrokerEndpoints = m.brokerEndpoints()
		req.QuorumEndpoints = m.quorumEndpoints()
	}
	var report formation.Report
	if err := m.call(ctx, dialer, seed, wire.ProbeCluster, req, &report); err != nil {
		return formation.Result{Seed: seed, Err: err}
	}
	return formation.Result{Seed: seed, Report: &report}
}

// serveProbe does not log in to an address that an anonymous caller names, because the login would
// hand the caller this node's password or token.
func (m *Manager) serveProbe(c *server.Call) server.Pending {
	anonymous := c.Principal == server.Anonymous
	return handler(m.opt.Env, func(ctx context.Context, req probeRequest) (formation.Report, error) {
		if anonymous && m.brokers.Security.Login != nil {
			req.BrokerEndpoints = ""
		}
		if anonymous && m.controllers.Security.Login != nil {
			req.QuorumEndpoints = ""
		}
		return m.handleProbe(ctx, req)
	})(c)
}

func (m *Manager) handleProbe(ctx context.Context, req probeRequest) (formation.Report, error) {
	report := m.report()
	// A node that has never been in a cluster must first store its directory ID, which the sender
	// may name as that of a voter.
	if report.Self.Directory.IsZero() && report.State == formation.Empty {
		return report, fmt.Errorf("node %d is starting", report.Self.ID)
	}
	if req.Sender.Incarnation == m.opt.Incarnation { // the node has probed itself
		return report, nil
	}
	if m.opt.Config.IsBroker() {
		report.Unreachable = m.dialBack(ctx, m.brokers, req.BrokerEndpoints, req.Sender)
	}
	if m.opt.Config.IsController() && report.Unreachable == nil {
		report.Unreachable = m.dialBack(ctx, m.controllers, req.QuorumEndpoints, req.Sender)
	}
	return report, nil
}

// dialBack checks that sender answers at its endpoints, if it has any.
func (m *Manager) dialBack(
	ctx context.Context, dialer *peer.Dialer, endpoints ident.Endpoints, sender wire.Identity,
) *formation.AddressError {
	address := dialer.AddressOf(endpoints)
	if address == "" {
		return nil
	}
	remote, err := m.identify(ctx, dialer, address)
	switch {
	case err != nil:
		return &formation.AddressError{
			Address:  address,
			Cause:    dialer.ExplainEndpoints(err, sender.NodeID, endpoints).Error(),
			TimedOut: errors.Is(err, context.DeadlineExceeded),
		}
	case remote.Incarnation != sender.Incarnation:
		return &formation.AddressError{
			Address:   address,
			Cause:     fmt.Sprintf("node %d answers there", remote.NodeID),
			Duplicate: remote.NodeID == sender.NodeID && remote.NodeID != ident.NoBroker,
		}
	}
	return nil
}

// identify returns the identity of the node at address.
func (m *Manager) identify(ctx context.Context, dialer *peer.Dialer, address string) (wire.Identity, error) {
	ctx, cancel := env.WithTimeout(ctx, m.opt.Env.Clock, dialBackTimeout)
	defer cancel()
	conn, err := dialer.Dial(ctx, address, ident.NoBroker)
	if err != nil {
		return wire.Identity{}, err
	}
	defer conn.Close()
	return conn.Remote(), nil
}

// report describes this node and its view of the cluster.
func (m *Manager) report() formation.Report {
	m.mu.Lock()
	r, metadata := m.mu.record, m.mu.metadata
	report := formation.Report{
		State:       m.mu.state,
		ClusterID:   r.ClusterID,
		Founders:    r.Founders,       // the initial voters
		Controllers: m.mu.controllers, // the seeds' node IDs, once an empty node has heard from all
		Self:        formation.Replica{ID: r.NodeID, Directory: r.Directory, Endpoints: m.quorumEndpoints()},
		Incarnation: m.opt.Incarnation,
		Level:       m.mu.level,
		Recovery:    r.Recovery, // the latest recovery from a lost majority, or nil
	}
	m.mu.Unlock()
	for name := range m.brokerEndpoints().All() {
		report.Listeners = append(report.Listeners, name)
	}
	if metadata == nil {
		return report
	}
	status := metadata.Quorum()
	report.MetadataEnd = status.End
	membership := metadata.Membership()
	report.Voters = membership.Voters
	report.Seats = membership.Seats // for each former voter, whether it was removed or is to return
	if status.Leader != nil {
		leader := formation.Replica(*status.Leader)
		report.Leader = &leader
	}
	report.Brokers = brokersOf(metadata.Image())
	report.Retention = controller.RetentionOfFiles(metadata.Image())
	return report
}

// brokersOf returns the registered brokers.
func brokersOf(im *metadata.Image) (all []formation.Broker) {
	for b := range im.Brokers() {
		broker := formation.Broker{ID: b.ID, Active: b.Active()}
		for _, e := range b.Endpoints {
			broker.Endpoints = broker.Endpoints.With(e.Name, net.JoinHostPort(e.Host, strconv.Itoa(int(e.Port))))
		}
		all = append(all, broker)
	}
	return all
}

// envelope is the body of every response.
type envelope[T any] struct {
	Error  string `json:"error,omitempty"`
	Result T      `json:"result"`
}

// call sends one request over a new connection and decodes the result into the pointer result.
func (m *Manager) call(
	ctx context.Context, dialer *peer.Dialer, to formation.Seed, key wire.Key, request, result any,
) error {
	ctx, cancel := env.WithTimeout(ctx, m.opt.Env.Clock, requestTimeout)
	defer cancel()
	conn, err := dialer.Dial(ctx, to.Address, to.ID)
	if err != nil {
		return err
	}
	defer conn.Close()
	body, err := json.Marshal(request)
	if err == nil {
		body, err = conn.RoundTrip(ctx, key, 0 /* version */, body, nil /* buf */)
	}
	resp := envelope[any]{Result: result}
	if err == nil {
		err = json.Unmarshal(body, &resp)
	}
	switch {
	case err != nil:
		return fmt.Errorf("%s request to %s: %w", key, to, err)
	case resp.Error != "":
		return fmt.Errorf("%s responded: %s", to, resp.Error)
	}
	return nil
}

// Handler returns the handler of one of this package's private API keys, or nil for any other key.
// The caller must authorize the requests.
func (m *Manager) Handler(key wire.Key) server.Handler {
	switch key {
	case wire.ProbeCluster:
		return m.serveProbe
	case wire.AssignNodeID:
		return handler(m.opt.Env, m.handleAssignNodeID)
	case wire.PromoteVoter:
		return handler(m.opt.Env, m.handlePromote)
	}
	return nil
}

// handler adapts a blocking function to the server. The function's context ends with the connection.
func handler[Q, R any](e env.Env, handle func(context.Context, Q) (R, error)) server.Handler {
	return func(c *server.Call) server.Pending {
		var req Q
		if len(c.Body) > requestBytesMax {
			return server.CloseConnection(fmt.Errorf("%w: %s request", wire.ErrMalformed, c.Key))
		}
		unmarshal := wire.UnmarshalStrict
		if c.Key == wire.ProbeCluster { // which changes nothing
			unmarshal = json.Unmarshal
		}
		if err := unmarshal(c.Body, &req); err != nil {
			return server.CloseConnection(fmt.Errorf("%w: %s request: %w", wire.ErrMalformed, c.Key, err))
		}
		ctx, cancel := env.WithTimeout(context.Background(), e.Clock, requestTimeout)
		closed, ended := c.PrepareToBlock(), make(chan struct{})
		e.Go("formation request", func() {
			defer close(ended)
			select {
			case <-closed:
				cancel()
			case <-ctx.Done():
			}
		})
		result, err := handle(ctx, req)
		cancel()
		<-ended
		resp := envelope[R]{Result: result}
		if err != nil {
			resp = envelope[R]{Error: err.Error()}
		}
		body, err := json.Marshal(resp)
		if err != nil {
			return server.CloseConnection(err)
		}
		return server.Now(func(r *server.Reply) { r.Buf = append(r.Buf, body...) })
	}
}
