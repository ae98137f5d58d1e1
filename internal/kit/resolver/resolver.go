package peer

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// lookupPatience is how long a lookup may delay the connections to a host whose address is known.
	lookupPatience = 100 * time.Millisecond
	// hostsMax limits the remembered hosts, and the lookups in progress.
	hostsMax = 1024
)

// Resolver keeps slow or failing DNS from stopping a cluster. Every connection asks DNS, so that a
// node that has moved is found at once. If the lookup is slow or fails, the connection uses the host's
// last known addresses. The Hello request detects an address that another node has taken over.
//
// A lookup outlives the attempt that started it. A node that knows no address yet therefore connects
// on a retry, however short the deadline of each attempt is. A Resolver is safe for concurrent use.
type Resolver struct {
	clock env.Clock
	dns   env.DNS // nil if the network has none
	tasks *env.Tasks
	mu    struct {
		sync.Mutex
		known   map[string][]net.IPAddr
		pending map[string]*lookup
		closed  bool
	}
}

// lookup is one query, which all connections to the host share.
type lookup struct {
	slowAt time.Time
	last   []net.IPAddr  // the result of the last successful lookup, or nil
	done   chan struct{} // closed once addrs and err are set
	addrs  []net.IPAddr
	err    error
}

// NewResolver returns a Resolver that knows no host. The caller must close it.
func NewResolver(e env.Env) *Resolver {
	r := &Resolver{clock: e.Clock, tasks: env.NewTasks(context.Background(), e)}
	r.dns, _ = e.Net.(env.DNS)
	r.mu.known = make(map[string][]net.IPAddr)
	r.mu.pending = make(map[string]*lookup)
	return r
}

// Close ends the lookups in progress.
func (r *Resolver) Close() {
	r.mu.Lock()
	r.mu.closed = true
	r.mu.Unlock()
	r.tasks.Stop()
}

// startLookup starts or joins a lookup of host. It returns nil if the caller should dial host as it
// is. r may be nil.
func (r *Resolver) startLookup(host string) *lookup {
	_, err := netip.ParseAddr(host)
	isName := err != nil && host != ""
	if !isName || r == nil || r.dns == nil {
		return nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.mu.pending[host]
	if l != nil || r.mu.closed || len(r.mu.pending) >= hostsMax {
		return l
	}
	l = &lookup{slowAt: r.clock.Now().Add(lookupPatience), last: r.mu.known[host], done: make(chan struct{})}
	r.mu.pending[host] = l
	r.tasks.Go("DNS lookup", func(ctx context.Context) {
		l.addrs, l.err = r.dns.LookupHost(ctx, host)
		r.finishLookup(host, l)
	})
	return l
}

func (r *Resolver) finishLookup(host string, l *lookup) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.mu.pending, host)
	close(l.done)
	if l.err != nil {
		return
	}
	if len(r.mu.known) >= hostsMax { // the hosts that are still in use return with their next connection
		clear(r.mu.known)
	}
	r.mu.known[host] = l.addrs
}

// await returns the addresses to connect to. isStale means that they are the last known ones.
func (l *lookup) await(ctx context.Context, clock env.Clock) (addrs []net.IPAddr, isStale bool, err error) {
	var slow <-chan time.Time
	if l.last != nil {
		timer := clock.NewTimer(l.slowAt.Sub(clock.Now()))
		defer timer.Stop()
		slow = timer.C()
	}
	select {
	case <-ctx.Done():
		return nil, false, ctx.Err()
	case <-slow:
	case <-l.done:
		if l.err == nil || l.last == nil {
			return l.addrs, false, l.err
		}
	}
	return l.last, true, nil
}
