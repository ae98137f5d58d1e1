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
// its first response when ctx ends or FirstResponseTimeout has passed.
//
// The kernel accepts connections for a broker that is frozen. franz-go starts each connection with
// ApiVersions, and waits for that response regardless of the context of the request. All requests for
// that broker queue up meanwhile, including those that any other broker could serve.
func (c Connector) DialResponsive(ctx context.Context, network, address string) (net.Conn, error) {
	waiting, cancel := c.limitFirstResponse(ctx)
	conn, err := c.Dial(waiting, network, address)
	if err != nil {
		defer cancel()
		if errors.Is(context.Cause(waiting), errSilent) {
			return nil, c.silenceError(address)
		}
		return nil, err
	}
	stopClosing := context.AfterFunc(waiting, func() { _ = conn.Close() }) // Read reports the cause
	// endWait returns nil if it is called before the connection has been closed for its silence.
	endWait := func() error {
		defer cancel()
		if stopClosing() {
			return nil
		}
		if errors.Is(context.Cause(waiting), errSilent) {
			return c.silenceError(address)
		}
		return waiting.Err()
	}
	return &firstReadConn{Conn: conn, endWait: sync.OnceValue(endWait)}, nil
}

func (c Connector) limitFirstResponse(ctx context.Context) (context.Context, context.CancelFunc) {
	if c.FirstResponseTimeout == 0 {
		return context.WithCancel(ctx)
	}
	return context.WithTimeoutCause(ctx, c.FirstResponseTimeout, errSilent)
}

// silenceError wraps a network timeout, after which franz-go retries, with another broker if it can.
func (c Connector) silenceError(address string) error {
	return &Error{
		Message: "no response from " + address + " within " + c.FirstResponseTimeout.Round(time.Millisecond).String(),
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
