package resolver

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

const (
	// staleAddressTimeout limits an attempt at a last known address. If the host has moved, nothing
	// may answer there, and the next attempt should soon ask DNS again.
	staleAddressTimeout = 2 * time.Second
	// nextAddressDelay is how long a silent address delays the attempt at the host's next one (RFC 8305).
	nextAddressDelay = 250 * time.Millisecond
)

// A Route has the IP addresses at which to connect to a host.
type Route struct {
	// LookupErr is set if the route has the last known addresses because the lookup has failed.
	LookupErr error

	address string // to dial as it is, if there are no ips
	env     *env.Env
	ips     []net.IPAddr
	port    string
	isStale bool // ips are the last known addresses
}

// An OpenFunc connects to one address.
type OpenFunc func(ctx context.Context, address string) (net.Conn, error)

// Dial connects to one of the route's addresses.
func (r Route) Dial(ctx context.Context, open OpenFunc) (net.Conn, error) {
	switch {
	case r.ips == nil:
		return open(ctx, r.address)
	case !r.isStale:
		return r.connectToAny(ctx, open)
	}
	limited, cancel := env.WithTimeout(ctx, r.env.Clock, staleAddressTimeout)
	defer cancel()
	conn, err := r.connectToAny(limited, open)
	if err != nil && limited.Err() != nil && ctx.Err() == nil {
		silence := &net.OpError{Op: "dial", Net: "tcp", Err: context.DeadlineExceeded}
		return nil, fmt.Errorf("%w while waiting for the last known address, %s", silence, r.ips[0].String())
	}
	return conn, err
}

// connectToAny returns the first connection that succeeds, or the error of the first address.
func (r Route) connectToAny(ctx context.Context, open OpenFunc) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	connected := make(chan net.Conn, 1)
	errs := make([]error, len(r.ips))
	var attempts sync.WaitGroup
	for i, ip := range r.ips {
		turn, endTurn := env.WithTimeout(ctx, r.env.Clock, nextAddressDelay)
		r.env.Spawn(&attempts, "connect", func() {
			defer endTurn()
			conn, err := open(ctx, net.JoinHostPort(ip.String(), r.port))
			if err != nil {
				errs[i] = err
				return
			}
			select {
			case connected <- conn:
				cancel()
			default:
				_ = conn.Close() // another attempt was faster
			}
		})
		<-turn.Done()
		if ctx.Err() != nil {
			break
		}
	}
	attempts.Wait()
	if len(connected) == 0 {
		return nil, errs[0]
	}
	return <-connected, nil
}
