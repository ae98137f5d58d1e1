package peer

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// attemptTimeout is how long TCP may try to connect before it starts afresh. It doubles the delay
// between its own attempts, and so would notice late that an outage has ended.
const attemptTimeout = 3 * time.Second

// connect opens a TCP connection to addr (host:port). If another node has taken over the host's last
// known address, the Hello request detects that.
func (d *Dialer) connect(ctx context.Context, addr string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, err
	}
	route, err := d.Resolver.Resolve(ctx, addr)
	if err != nil {
		return nil, explainTimeout(ctx, "the DNS lookup of "+host, err)
	}
	conn, err := route.Dial(ctx, d.openSocket)
	return conn, explainTimeout(ctx, "the TCP connection", err)
}

// openSocket connects to one address. While nothing answers there, it keeps trying until ctx ends.
func (d *Dialer) openSocket(ctx context.Context, addr string) (net.Conn, error) {
	for {
		attempt, cancel := env.WithTimeout(ctx, d.Env.Clock, attemptTimeout)
		conn, err := d.Env.Net.Dial(attempt, addr)
		hasTimedOut := attempt.Err() != nil && ctx.Err() == nil
		cancel()
		if err == nil {
			env.RetransmitSteadily(conn) // nodes take a silence of little more than a second for a failure
			return conn, nil
		}
		if !hasTimedOut {
			return nil, err
		}
	}
}

// explainTimeout returns err, the result of a step. If the step has failed because ctx has ended, it
// returns the cause of that and names the step.
func explainTimeout(ctx context.Context, step string, err error) error {
	if err == nil || ctx.Err() == nil {
		return err
	}
	return fmt.Errorf("%w while waiting for %s", context.Cause(ctx), step)
}
