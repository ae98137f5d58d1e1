package admin

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"time"
)

// errSilent is the cause with which the wait for a new connection's first response expires.
var errSilent = errors.New("the broker is silent")

// DialResponsive is the dialer of a franz-go client. It gives up on a connection that has not delivered
// its first response when FirstResponseTimeout has passed. ctx limits only the dial, because franz-go
// cancels it afterwards.
//
// The kernel accepts connections for a broker that is frozen. franz-go starts each connection with
// ApiVersions. All requests for that broker queue up until the response arrives, including those that
// any other broker could serve.
func (d Dialer) DialResponsive(ctx context.Context, network, address string) (net.Conn, error) {
	if d.FirstResponseTimeout == 0 {
		return d.Dial(ctx, network, address)
	}
	to, err := d.resolve(ctx, address)
	if err != nil {
		return nil, err
	}
	deadline := time.Now().Add(d.FirstResponseTimeout)
	ctx, cancel := context.WithDeadlineCause(ctx, deadline, errSilent)
	defer cancel()
	conn, err := d.dialRoute(ctx, network, to)
	if err != nil {
		if errors.Is(context.Cause(ctx), errSilent) {
			return nil, d.silenceError(address)
		}
		return nil, err
	}
	closing := time.AfterFunc(time.Until(deadline), func() { _ = conn.Close() }) // Read reports the cause
	// endWait returns nil if it is called before the connection has been closed for its silence.
	endWait := func() error {
		if closing.Stop() {
			return nil
		}
		return d.silenceError(address)
	}
	return &firstReadConn{Conn: conn, endWait: sync.OnceValue(endWait)}, nil
}

// silenceError wraps a network timeout, after which franz-go retries, with another broker if it can.
func (d Dialer) silenceError(address string) error {
	return &Error{
		Message: "no response from " + address + " within " + d.FirstResponseTimeout.Round(time.Millisecond).String(),
		Hint:    "check the cluster with: moldau cluster health; for a slow network, increase --timeout",
		Err:     &net.OpError{Op: "read", Net: "tcp", Err: os.ErrDeadlineExceeded},
	}
}

// firstReadConn is a connection that is closed if its first Read takes too long.
type firstReadConn struct {
	net.Conn
	// endWait lifts the limit. If that has already closed the connection, it returns the reason.
	endWait func() error
}

func (c *firstReadConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if expired := c.endWait(); expired != nil {
		return 0, expired
	}
	return n, err
}
