package server

import (
	"errors"
	"fmt"
	"math"

	"github.com/moldau/moldau/internal/proto/tlsconfig"
	"github.com/moldau/moldau/internal/proto/wire"
)

// Anonymous is the principal of a client that has not proved an identity (S-14).
const Anonymous = tlsconfig.Anonymous

const (
	// loginFrameBytes is the request size up to which a login needs no shared memory. It fits every
	// ordinary token, so clients that hold large requests half sent cannot keep others out.
	loginFrameBytes = 16 << 10
	// loginBudgetBytes limits the memory of all larger requests before a login.
	loginBudgetBytes = 16 << 20
)

var errLoginTimeout = errors.New("the client has not completed the TLS handshake or the SASL login in time")

// loginBudgets keep the memory of unauthenticated connections apart from that of the others.
type loginBudgets struct{ small, large *Budget }

func newLoginBudgets() loginBudgets {
	return loginBudgets{small: NewBudget(math.MaxInt64), large: NewBudget(loginBudgetBytes)}
}

func (b loginBudgets) forFrame(size int) *Budget {
	if size <= loginFrameBytes {
		return b.small
	}
	return b.large
}

// Authenticated reports whether the connection may send every request. It is false on a SASL
// listener until SetPrincipal is called.
func (p *Peer) Authenticated() bool { return !p.awaitsLogin }

// SetPrincipal records a successful SASL login, such as "User:alice", and lifts the limits of an
// unauthenticated connection. Only a handler may call it.
func (c *Call) SetPrincipal(principal string) {
	first := c.awaitsLogin
	c.Principal, c.awaitsLogin = principal, false
	if first && c.conn != nil {
		c.conn.budget = c.Listener.Budget
		c.conn.loginDeadline.Store(0)
	}
}

// isLoginRequest reports whether key belongs to a SASL login.
func isLoginRequest(key wire.Key) bool {
	return key == wire.SaslHandshake || key == wire.SaslAuthenticate
}

// checkAuthenticated returns an error if the connection must log in before it sends key (W-20).
func (c *conn) checkAuthenticated(key wire.Key) error {
	if c.peer.Authenticated() || key == wire.ApiVersions || isLoginRequest(key) {
		return nil
	}
	return fmt.Errorf("request %s before a SASL login: set security.protocol of the client to SASL_PLAINTEXT or SASL_SSL", key)
}

// isLoggingIn reports whether the TLS handshake or the SASL login is still incomplete. Unlike
// Peer.Authenticated, any goroutine may call it.
func (c *conn) isLoggingIn() bool { return c.loginDeadline.Load() != 0 }

// isLoginOverdue reports whether the connection has used up its time for authentication.
func (c *conn) isLoginOverdue(now int64) bool {
	deadline := c.loginDeadline.Load()
	return deadline != 0 && now > deadline
}
