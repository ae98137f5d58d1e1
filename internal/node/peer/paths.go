package peer

import (
	"net"
	"sync"

	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Paths knows what lies between this node and the others. It is safe for concurrent use.
type Paths struct {
	isConnected func(ident.BrokerID) bool
	mu          struct {
		sync.Mutex
		proxied map[target]bool // has only true values
	}
}

// NewPaths returns an empty Paths. isConnected reports whether a connection that a node has opened
// to this one is still open.
func NewPaths(isConnected func(ident.BrokerID) bool) *Paths {
	p := &Paths{isConnected: isConnected}
	p.mu.proxied = make(map[target]bool)
	return p
}

// record notes whether a new connection from the address local goes through a proxy. A proxy opens a
// connection of its own, so the other node sees another port. p may be nil.
func (p *Paths) record(addr string, remote wire.HelloMessage, local net.Addr) {
	tcp, ok := local.(*net.TCPAddr)
	if p == nil || !ok {
		return
	}
	t := target{addr, remote.NodeID}
	p.mu.Lock()
	defer p.mu.Unlock()
	if remote.CallerPort != 0 && remote.CallerPort != tcp.Port { // it is 0 if the other node does not know it
		p.mu.proxied[t] = true
	} else {
		delete(p.mu.proxied, t)
	}
}

// isProxied reports whether some address of a node is that of a proxy.
func (p *Paths) isProxied(id ident.BrokerID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for t := range p.mu.proxied {
		if t.id == id {
			return true
		}
	}
	return false
}

// ProvesExit reports whether err, the result of a connection attempt, shows that the process of
// node id has ended. A refusal does, unless it may come from a proxy, or a connection that the node
// has opened is still open.
func (d *Dialer) ProvesExit(err error, id ident.BrokerID) bool {
	if !env.Refused(err) {
		return false
	}
	var refusal health.Refusal
	if d.Paths != nil {
		refusal.Proxied = d.Paths.isProxied(id)
		refusal.StillConnected = d.Paths.isConnected(id)
	}
	return refusal.ProvesExit()
}
