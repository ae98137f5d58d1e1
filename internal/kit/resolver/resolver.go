// Package resolver keeps slow or failing DNS from stopping nodes and clients. Looking up a host and
// connecting to it are separate steps, so that each can have its own time limit.
package resolver

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// lookupPatience is how long a lookup may delay the connections to a host whose address is known.
	lookupPatience = 100 * time.Millisecond
	// freshTime is how long a client takes a known address without waiting for a slow lookup.
	freshTime = time.Minute
	// hostsMax limits the remembered hosts, and the lookups in progress.
	hostsMax = 1024
)

// Resolver remembers the addresses of hosts. Every connection asks DNS, so that a node that has moved
// is found at once. If the lookup is slow or fails, the connection uses the host's last known addresses.
//
// A lookup outlives the attempt that started it. A caller that knows no address yet therefore connects
// on a retry, however short the deadline of each attempt is. A Resolver is safe for concurrent use.
type Resolver struct {
	env   env.Env
	dns   env.DNS // nil if the network has none
	tasks *env.Tasks
	mu    struct {
		sync.Mutex
		known   map[string]answer
		pending map[string]*lookup
		closed  bool
	}
}

// answer is the result of the last successful lookup of a host.
type answer struct {
	addrs     []net.IPAddr
	at        time.Time
	isRemoved bool // a later lookup has said that the name does not exist
}

// lookup is one query, which all connections to the host share.
type lookup struct {
	slowAt time.Time
	last   answer        // zero if there is none
	done   chan struct{} // closed once addrs and err are set
	addrs  []net.IPAddr
	err    error
}

// New returns a Resolver that knows no host. It has goroutines only while lookups are in progress.
func New(e env.Env) *Resolver {
	r := &Resolver{env: e, tasks: env.NewTasks(context.Background(), e)}
	r.dns, _ = e.Net.(env.DNS)
	r.mu.known = make(map[string]answer)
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
	l = &lookup{slowAt: r.env.Clock.Now().Add(lookupPatience), last: r.mu.known[host], done: make(chan struct{})}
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
		if last, ok := r.mu.known[host]; ok && isNotFound(l.err) {
			last.isRemoved = true
			r.mu.known[host] = last
		}
		return
	}
	if len(r.mu.known) >= hostsMax { // the hosts that are still in use return with their next connection
		clear(r.mu.known)
	}
	r.mu.known[host] = answer{addrs: l.addrs, at: r.env.Clock.Now()}
}

func isNotFound(err error) bool {
	failure, ok := errors.AsType[*net.DNSError](err)
	return ok && failure.IsNotFound
}

// Resolve returns the route to address (host:port). If r is nil, the route leaves the lookup to the dial.
func (r *Resolver) Resolve(ctx context.Context, address string) (Route, error) {
	return r.resolve(ctx, address, false /* isClient */)
}

// ResolveForClient is Resolve for a caller that would not notice if another server has taken over an address,
// as happens to that of a stopped pod. It waits for a slow lookup unless the known address is fresh, and never
// uses that of a removed name.
func (r *Resolver) ResolveForClient(ctx context.Context, address string) (Route, error) {
	return r.resolve(ctx, address, true /* isClient */)
}

func (r *Resolver) resolve(ctx context.Context, address string, isClient bool) (Route, error) {
	host, port, _ := net.SplitHostPort(address) // the dial reports a malformed address
	l := r.startLookup(host)
	if l == nil {
		return Route{address: address}, nil
	}
	route := Route{env: &r.env, port: port, ips: l.last.addrs, isStale: true}
	isUsable := l.last.addrs != nil && (!isClient || !l.last.isRemoved)
	isFresh := r.env.Clock.Now().Sub(l.last.at) < freshTime
	var slow <-chan time.Time
	if isUsable && (isFresh || !isClient) {
		timer := r.env.Clock.NewTimer(l.slowAt.Sub(r.env.Clock.Now()))
		defer timer.Stop()
		slow = timer.C()
	}
	select {
	case <-ctx.Done():
		return Route{}, ctx.Err()
	case <-slow:
	case <-l.done:
		if l.err == nil || !isUsable || (isClient && isNotFound(l.err)) {
			return Route{env: &r.env, port: port, ips: l.addrs}, l.err
		}
		route.LookupErr = l.err
	}
	return route, nil
}
