package server

import (
	"net"
	"time"

	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Call is one request as its handler sees it. It is reused for the connection's next request.
type Call struct {
	Key      wire.Key
	Version  int16
	ClientID string
	Body     []byte // valid until the handler returns
	Arrived  time.Time
	// BlockedAt is when the handler first called PrepareToBlock, or zero.
	BlockedAt time.Time
	// BeforeBlocking may be set by the handler, and is called by PrepareToBlock.
	BeforeBlocking func()
	// Operation is set by the handler if the request carries one of Moldau's own operations.
	Operation string
	// Groups are those of the login under which the request has arrived. They are no part of Peer, because a
	// re-authentication changes them while earlier requests may still be in progress.
	Groups *access.Groups
	*Peer

	conn *conn // nil if the handler is called without a connection
}

// Name names the request in the audit log.
func (c *Call) Name() string {
	if c.Operation != "" {
		return c.Operation
	}
	return c.Key.String()
}

// Peer describes the client of a connection.
type Peer struct {
	Listener  *Listener
	Remote    string // address without port
	Principal string // such as "User:alice"; Anonymous without authentication
	// HasTokenLogin is set if the client has logged in with a delegation token.
	HasTokenLogin bool
	// The client software reported in ApiVersions (W-31); empty until then.
	Software, SoftwareVersion string
	// Node is the identity of the other node on an internal connection, and nil for a client.
	Node *wire.Identity
	// UnusedSince is when the connection was opened, as long as it has carried only the requests that
	// precede the membership in a group. It is zero afterwards.
	UnusedSince time.Time
	// ProduceState and FetchState belong to those handlers, which keep them between requests.
	ProduceState, FetchState any
	// FetchedUnderQuota belongs to the Fetch handler, which sets it once it has applied a quota to the
	// connection.
	FetchedUnderQuota bool
	// ForwarderConfig is the static config of the broker that forwarded the client's request, if
	// the request depends on it, and otherwise nil.
	ForwarderConfig map[string]string
	// ForwarderRejection is why that broker cannot apply the requested change of its own config, or "".
	ForwarderRejection string
	// ForwarderConfirmedUsers are the users to whom the request gives the same password as that
	// node's static config does. The controller rejects a password that differs from a static one,
	// which would stay valid. It cannot compare them itself.
	ForwarderConfirmedUsers []string
	// ForwarderID is that node's ID. It is set only together with ForwarderConfirmedUsers.
	ForwarderID ident.BrokerID
	// ForwarderUsesGroups is set if OAuth logins have groups on that broker.
	ForwarderUsesGroups bool
	// ForwarderTime is the median of the nodes' clocks, as that broker knows it. It is set for a
	// request about delegation tokens, so that their lifetimes do not depend on the controller's
	// clock.
	ForwarderTime time.Time
	// Repeated is set if that broker has sent the request before, with an unknown outcome. For
	// DeleteTopics, OriginalTopics then holds the IDs that the names had at the first attempt.
	Repeated       bool
	OriginalTopics map[string]ident.TopicID

	awaitsLogin bool // the listener requires a login, and the client has not completed its first
}

// precedesMembership reports whether a consumer can send key to its coordinator before it is a member.
func precedesMembership(key wire.Key) bool {
	switch key {
	case wire.ApiVersions, wire.Metadata, wire.FindCoordinator, wire.JoinGroup:
		return true
	}
	return isLoginRequest(key)
}

// Internal reports whether the caller is another node.
func (p *Peer) Internal() bool { return p.Node != nil }

// SetInternal records that the caller is another node. From then on, the connection uses the memory
// budget for nodes, does not count against connection limits, and is not closed when idle. Clients
// therefore cannot starve the replication that their own requests wait for.
func (c *Call) SetInternal(node wire.Identity) {
	c.Peer.Node = &node
	if c.conn != nil {
		c.conn.node.Store(&node)
		c.conn.srv.markInternal(c.conn)
	}
}

// RemotePort returns the TCP port from which the connection came, or 0 if it is unknown.
func (c *Call) RemotePort() int {
	if c.conn == nil {
		return 0
	}
	if addr, ok := c.conn.nc.RemoteAddr().(*net.TCPAddr); ok {
		return addr.Port
	}
	return 0
}

// OnClose makes the connection call f once it has closed, after its last handler has returned. It
// replaces the function of an earlier request with the same API key. f must not block.
func (c *Call) OnClose(f func()) {
	if c.conn == nil {
		return
	}
	if c.conn.onClose == nil {
		c.conn.onClose = make(map[wire.Key]func())
	}
	c.conn.onClose[c.Key] = f
}

// Closer returns a function with which any goroutine can close the connection. Its cause is logged.
func (c *Call) Closer() func(cause error) {
	if c.conn == nil {
		return func(error) {}
	}
	return c.conn.closeWithError
}

// AllowIdle lets the connection be idle for d from now on, even beyond connections.max.idle.ms.
func (c *Call) AllowIdle(d time.Duration) {
	if c.conn != nil {
		c.conn.idleAllowed.Store(max(int64(d), c.conn.idleAllowed.Load()))
	}
}

// PrepareToBlock must be called by a handler before it blocks. It flushes the buffered responses
// and returns a channel that is closed when the connection closes.
func (c *Call) PrepareToBlock() (closed <-chan struct{}) {
	if c.BeforeBlocking != nil {
		c.BeforeBlocking()
	}
	if c.conn == nil {
		return nil
	}
	if c.BlockedAt.IsZero() {
		c.BlockedAt = c.conn.srv.opt.Env.Clock.Now()
	}
	_ = c.conn.flush() // a write error recurs on the next write
	return c.conn.closed
}

// IsPipelined reports whether the connection has an unsent response, or a part of its next request.
func (c *Call) IsPipelined() bool {
	return c.conn != nil && (c.conn.waiting.Load() > 0 || len(c.conn.out.Buf) > 0 || c.conn.inEnd > c.conn.inStart)
}

// AwaitProduces blocks until the connection's earlier Produce requests have their responses, so that the
// handler sees their records (W-5).
func (c *Call) AwaitProduces() {
	if c.conn != nil && c.conn.waiting.Load() > 0 {
		c.PrepareToBlock()
		c.conn.produces.Wait()
	}
}

// clientSoftware is what a client has reported in ApiVersions.
type clientSoftware struct{ name, version string }

// softwareMax limits the length of the client software name and version in metrics.
const softwareMax = 64

// SetClientSoftware records the software name and version that the client reported.
func (c *Call) SetClientSoftware(name, version string) {
	c.Peer.Software, c.Peer.SoftwareVersion = name, version
	if c.conn != nil {
		c.conn.software.Store(&clientSoftware{
			name:    name[:min(len(name), softwareMax)],
			version: version[:min(len(version), softwareMax)],
		})
	}
}
