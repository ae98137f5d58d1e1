// Package peer owns the connections that a node opens to other nodes: for Raft, replication,
// transaction markers and requests to the controller.
//
// After the TLS handshake and the SASL login, if the listener has them, every connection starts
// with a Hello request, in which both sides state their identity. A node of another cluster, or
// another node than the expected one, is therefore detected before any request can change data. The
// receiving server treats the connection as internal from then on: it has its own memory budget and
// is never evicted in favour of a client.
//
// A [Conn] pipelines requests. A [Pool] lends each request a connection of its own, so that a slow
// request delays no other. [BrokerQueues] collects entries for each broker into few requests.
// [Dialer.AwaitExit] detects the death of another node's process.
//
// [Watchdog] and [ResponseGrowth] adapt a series of fetches to its network. They do not depend on a Conn.
package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/resolver"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/security/tlsconfig"
)

// Identity identifies one run of a node.
type Identity = wire.Identity

var (
	// ErrNotSent is wrapped by the error of a request that certainly did not reach the other node.
	// After any other error, the outcome of the request is unknown.
	ErrNotSent = errors.New("request not sent")
	// ErrWrongCluster means that the node at an address belongs to another cluster.
	ErrWrongCluster = errors.New("wrong cluster ID")
	// ErrWrongNode means that the node at an address is not the expected one.
	ErrWrongNode = errors.New("wrong node ID")
	// ErrHandshake means that an address has accepted the connection, but the TLS handshake, the login or
	// the exchange of identities has failed.
	ErrHandshake = errors.New("the handshake has failed")
)

var errNotJoined = errors.New("the node rejected the connection: it has not joined a cluster yet")

// dialTimeout limits the time to connect and exchange identities.
const dialTimeout = 10 * time.Second

// Dialer opens connections to other nodes. It is safe for concurrent use.
type Dialer struct {
	Env      env.Env
	Security Security // of the listener that the dialer connects to
	// Self returns this node's identity. Its cluster ID may be set after the first connections.
	Self func() Identity
	// OnWrongCluster, if not nil, is called whenever a node of another cluster answers.
	OnWrongCluster func(addr string, remote Identity)
	// Paths, if not nil, tells a refusal by a proxy or a firewall from the exit of a process.
	Paths *Paths
	// Resolver, if not nil, bridges outages of DNS. The dialers of a node share it.
	Resolver *resolver.Resolver
}

// Dial connects to the node at addr (host:port) and exchanges identities. want is the expected node
// ID, or ident.NoBroker for any node. The caller must close the connection.
//
// Every error wraps ErrNotSent. If another node answers, it also wraps ErrWrongCluster or
// ErrWrongNode.
func (d *Dialer) Dial(ctx context.Context, addr string, want ident.BrokerID) (*Conn, error) {
	c, err := d.DialExclusive(ctx, addr, want)
	if err == nil {
		c.share(d.Env)
	}
	return c, err
}

// DialExclusive is Dial for a connection on which only one goroutine awaits responses. That goroutine reads them
// itself, which saves waking it for each. Others may call Send. Done does not report that the other side has closed
// an idle connection.
func (d *Dialer) DialExclusive(ctx context.Context, addr string, want ident.BrokerID) (*Conn, error) {
	c, err := d.dial(ctx, addr, want)
	if err != nil {
		return nil, notSentError{fmt.Errorf("cannot connect to %s: %w", describe(want, addr), err)}
	}
	return c, nil
}

func (d *Dialer) dial(ctx context.Context, addr string, want ident.BrokerID) (*Conn, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer d.Env.Clock.AfterFunc(dialTimeout, func() { cancel(fmt.Errorf("no response within %s", dialTimeout)) }).Stop()
	nc, err := d.connect(ctx, addr)
	if err != nil {
		return nil, err
	}
	self := d.Self()
	c, err := d.secure(ctx, nc, addr, fmt.Sprint(wire.NodeClientIDPrefix, self.NodeID))
	if err != nil {
		return nil, d.explainHandshake(ctx, err)
	}
	remote, err := hello(ctx, c, self, want)
	c.remote = remote.Identity
	if err != nil {
		c.Close()
		if errors.Is(err, ErrWrongCluster) && d.OnWrongCluster != nil {
			d.OnWrongCluster(addr, c.remote)
		}
		return nil, d.explainHandshake(ctx, err)
	}
	d.Paths.record(addr, remote, nc.LocalAddr()) // notes whether a proxy lies in between
	// A node that is still finding its cluster passes the check for any, so a Pool does not reuse
	// such a connection.
	c.isClusterChecked = self.ClusterID != "" && c.remote.ClusterID != ""
	return c, nil
}

// explainHandshake names this node's listener in err, unless its settings cannot be the cause.
func (d *Dialer) explainHandshake(ctx context.Context, err error) error {
	isOtherNode := errors.Is(err, ErrWrongCluster) || errors.Is(err, ErrWrongNode)
	if ctx.Err() != nil || isOtherNode || errors.Is(err, errNotJoined) {
		return err
	}
	if d.Security.Listener != "" {
		err = fmt.Errorf("with the settings of this node's listener %s: %w", d.Security.Listener, err)
	}
	return handshakeError{err}
}

// handshakeError adds ErrHandshake to an error without changing its message.
type handshakeError struct{ error }

func (e handshakeError) Unwrap() []error { return []error{e.error, ErrHandshake} }

// AddressOf returns the one of a node's endpoints to which d connects, or "" if there is none.
func (d *Dialer) AddressOf(e ident.Endpoints) string { return e.Address(d.Security.Listener) }

// ExplainEndpoints returns err, the result of a request to node id at its endpoints e. If the handshake
// has failed and the node lacks the listener that d uses, it says that first.
func (d *Dialer) ExplainEndpoints(err error, id ident.BrokerID, e ident.Endpoints) error {
	if !errors.Is(err, ErrHandshake) || !e.Lacks(d.Security.Listener) {
		return err
	}
	return fmt.Errorf("this node connects to the listener %s, but node %d advertises only %s: %w",
		d.Security.Listener, id, e, err)
}

// hello exchanges identities and checks the one that it receives, which it also returns with
// ErrWrongCluster.
func hello(ctx context.Context, c *Conn, self Identity, want ident.BrokerID) (wire.HelloMessage, error) {
	own := wire.HelloMessage{Identity: self, Version: wire.MoldauVersionMax}
	sentAt := c.clock.Now()
	body, err := c.RoundTrip(ctx, wire.Hello, 0 /* version */, own.AppendTo(nil), nil /* buf */)
	if err != nil {
		if ctx.Err() == nil && !tlsconfig.IsRejection(err) {
			err = fmt.Errorf("%w; the node is stopping, or this is not a Moldau listener, "+
				"or it expects another security protocol "+
				"(TLS or SASL) than this node uses", err)
		}
		return wire.HelloMessage{}, explainTimeout(ctx, "the node to identify itself", err)
	}
	c.recordRoundTrip(sentAt)
	remote, err := wire.ParseHello(body)
	switch {
	case err != nil:
		return wire.HelloMessage{}, err
	case !self.SameCluster(remote.Identity):
		// The IDs can be equal, as after a recovery, so each name says how it differs from the
		// other.
		return remote, fmt.Errorf("%w: that node belongs to %s, and this node to %s",
			ErrWrongCluster, remote.Cluster(self), self.Cluster(remote.Identity))
	case remote.Rejected != "" && remote.Joining:
		return wire.HelloMessage{}, errNotJoined
	case remote.Rejected != "":
		return wire.HelloMessage{}, fmt.Errorf("the node rejected the connection: %s", remote.Rejected)
	case want != ident.NoBroker && remote.NodeID != want:
		return wire.HelloMessage{}, fmt.Errorf("%w: node %d answers at that address; "+
			"check advertised.listeners of node %d",
			ErrWrongNode, remote.NodeID, want)
	}
	return remote, nil
}

func describe(id ident.BrokerID, addr string) string {
	if id == ident.NoBroker {
		return addr
	}
	return fmt.Sprintf("node %d at %s", id, addr)
}

// notSentError adds ErrNotSent to an error without changing its message.
type notSentError struct{ error }

func (e notSentError) Unwrap() []error { return []error{e.error, ErrNotSent} }

// The delay between the attempts of AwaitExit starts short, because a dying process may accept a
// connection just before its listener closes.
const (
	probeBackoffMin = 2 * time.Millisecond
	probeBackoffMax = time.Second
)

// AwaitExit blocks until the process of node id at addr is known to have ended, and returns nil. It
// returns ctx's error if ctx ends first. incarnation identifies the process; if it is zero, the
// first process that answers is meant.
//
// AwaitExit keeps an idle connection to the node, which the operating system closes when the
// process ends. The process is dead if a new connection is then answered by another process, or is
// refused while there is neither a proxy in between nor an open connection from that node. A silent
// host proves nothing and must be detected by timeouts. A firewall that resets all connections
// looks like a dead process, so callers must not base safety on the result.
func (d *Dialer) AwaitExit(ctx context.Context, addr string, id ident.BrokerID, incarnation ident.UUID) error {
	for backoff := probeBackoffMin; ; backoff = min(2*backoff, probeBackoffMax) {
		c, err := d.Dial(ctx, addr, id)
		if d.ProvesExit(err, id) || errors.Is(err, ErrWrongCluster) || errors.Is(err, ErrWrongNode) {
			return nil
		}
		if err == nil {
			if incarnation.IsZero() {
				incarnation = c.remote.Incarnation
			}
			if c.remote.Incarnation != incarnation {
				c.Close()
				return nil
			}
			connected := d.Env.Clock.Now()
			select {
			case <-c.Done():
			case <-ctx.Done():
			}
			c.Close()
			// The connection has lasted, so its end may be the exit. Check again soon.
			if d.Env.Clock.Now().Sub(connected) > probeBackoffMax {
				backoff = probeBackoffMin
			}
		}
		if err := env.Sleep(ctx, d.Env.Clock, backoff); err != nil {
			return err
		}
	}
}

// AwaitClosedPort is AwaitExit for a listener that this node cannot authenticate to. It sends
// nothing, so it detects only that connections are refused, and not that another process answers.
func (d *Dialer) AwaitClosedPort(ctx context.Context, addr string, id ident.BrokerID) error {
	for backoff := probeBackoffMin; ; backoff = min(2*backoff, probeBackoffMax) {
		nc, err := d.DialPort(ctx, addr)
		if d.ProvesExit(err, id) {
			return nil
		}
		if err == nil {
			connected := d.Env.Clock.Now()
			stop := context.AfterFunc(ctx, func() { _ = nc.Close() })
			_, _ = nc.Read(make([]byte, 1)) // returns when the process or its time for a login ends
			stop()
			_ = nc.Close()
			if d.Env.Clock.Now().Sub(connected) > probeBackoffMax {
				backoff = probeBackoffMin
			}
		}
		if err := env.Sleep(ctx, d.Env.Clock, backoff); err != nil {
			return err
		}
	}
}

// DialPort opens a TCP connection and sends nothing. The caller must close it.
func (d *Dialer) DialPort(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := env.WithTimeout(ctx, d.Env.Clock, dialTimeout)
	defer cancel()
	return d.connect(ctx, addr)
}
