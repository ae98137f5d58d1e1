package sasl

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/listener/audit"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/security/kerberos"
)

const (
	// reauthIntervalMin is the shortest time between two re-authentications of a connection (KIP-368).
	reauthIntervalMin = time.Second
	// apiVersionsMax limits the ApiVersions requests before the login. A client sends a second one if
	// the broker does not know the version of the first.
	apiVersionsMax = 4
	// requestBytesMax limits a SASL request, also on a connection that is authenticated already.
	requestBytesMax = 512 << 10
)

// session is the authentication state of one connection (W-20 to W-23). Only the connection's reader
// uses it.
type session struct {
	auth        *Authenticator
	apiVersions int // ApiVersions requests before the login

	// The exchange in progress.
	exchange  exchange // nil if there is none
	mechanism string
	enabled   *Mechanisms // when the exchange began
	raw       bool        // the tokens have no request header (SaslHandshake v0)
	rejected  error       // the failure to report once the client has acknowledged the challenge

	// The current login.
	user, loginMechanism string    // empty before the first login
	expiry               time.Time // zero if the login does not expire
	reauthenticatedAt    time.Time
	// confirm checks a login from before the metadata was current. It is nil if no such check is
	// pending.
	confirm     func(*metadata.Image) bool
	tokenID     string      // of the delegation token that it has used, or ""
	isNodeLogin bool        // it has used the static login that only nodes may use
	ofUser      *sessionSet // nil unless it has used a stored password
}

// ExpectsRawToken implements server.Session. It reports whether the next frame is a bare SASL
// token.
func (s *session) ExpectsRawToken() bool { return s.exchange != nil && s.raw }

// Intercept implements server.Session. It sees each request first, and returns the response if it
// has handled the request itself. A connection is Internal once it has been accepted as another
// node's, and its login then does not expire.
func (s *session) Intercept(c *server.Call) (p server.Pending, handled bool) {
	switch {
	case s.ofUser != nil && s.ofUser.isDeleted.Load():
		return server.CloseConnection(userDeletedError(s.user)), true
	case s.exchange != nil && c.Key == wire.SaslAuthenticate:
		return s.authenticate(c), true
	case s.exchange != nil:
		return server.CloseConnection(fmt.Errorf("the client sent %s during the SASL exchange", c.Key)), true
	case c.Key == wire.SaslHandshake && (s.user == "" || s.mayReauthenticate(c)):
		return s.handshake(c), true
	case s.user == "" && c.Key == wire.ApiVersions && s.apiVersions < apiVersionsMax:
		s.apiVersions++
	case s.user == "":
		return server.CloseConnection(fmt.Errorf("the client sent %s instead of SaslHandshake", c.Key)), true
	case !s.expiry.IsZero() && !c.Arrived.Before(s.expiry) && !c.Internal():
		s.auth.Expired.Add(1)
		return server.CloseConnection(fmt.Errorf("the session of %.100q has expired, "+
			"and the client has not re-authenticated", c.Principal)), true
	case s.hasTokenEnded(): // also for a token of a node's principal
		s.auth.Expired.Add(1)
		return server.CloseConnection(errTokenEnded), true
	case s.isNodeLogin && !c.Internal() && !c.Key.FormsCluster():
		// Until it is accepted as a node, the client may only introduce itself or form a cluster.
		return server.CloseConnection(errOnlyForNodes), true
	default:
		return s.confirmLogin(c)
	}
	return p, false
}

// hasTokenEnded reports whether the login has used a delegation token that is no longer valid.
func (s *session) hasTokenEnded() bool {
	if s.tokenID == "" {
		return false
	}
	_, remaining := s.auth.opt.tokenValidity(s.tokenID)
	return remaining <= 0
}

// confirmLogin closes the connection if the metadata, once it is current, contradicts a login from
// before. A client's request to a broker would wait for that metadata anyway.
func (s *session) confirmLogin(c *server.Call) (p server.Pending, handled bool) {
	if s.confirm == nil {
		return p, false
	}
	im := s.auth.opt.CurrentImage()               // nil until this node has caught up with the metadata
	isFromNode := c.Internal() || c.Key.Private() // private API keys are those that only nodes use
	// The metadata can become current only through such requests, so they must not wait for it.
	if im == nil && (isFromNode || c.Listener.Kind == server.ForControllers) {
		return p, false
	}
	if im == nil {
		im = s.auth.opt.Image(server.ContextUntil(c.PrepareToBlock()))
	}
	if im == nil {
		return server.ResetConnection(), true
	}
	if s.enabled != s.auth.enabled.Load() { // the dynamic configs have replaced the static users
		return server.CloseConnection(errors.New("the SASL settings have changed since the login")), true
	}
	if !s.confirm(im) {
		cause := fmt.Errorf("the password with which %.100q has logged in was changed or deleted", c.Principal)
		return server.CloseConnection(cause), true
	}
	s.confirm = nil
	return p, false
}

// mayReauthenticate reports whether a SaslHandshake request starts a re-authentication. Otherwise its
// handler responds with ILLEGAL_SASL_STATE.
func (s *session) mayReauthenticate(c *server.Call) bool {
	usesRawTokens := c.Version <= 0
	return !s.expiry.IsZero() && !usesRawTokens && c.Arrived.Sub(s.reauthenticatedAt) >= reauthIntervalMin
}

func (s *session) handshake(c *server.Call) server.Pending {
	req, err := decode(c)
	if err != nil {
		return server.CloseConnection(err)
	}
	resp := req.ResponseKind().(*kmsg.SASLHandshakeResponse)
	s.enabled = s.auth.enabled.Load()
	resp.SupportedMechanisms = s.enabled.names
	s.mechanism = req.(*kmsg.SASLHandshakeRequest).Mechanism
	s.raw = c.Version == 0
	m, ok := s.enabled.byName[s.mechanism]
	if !ok {
		err := fmt.Errorf("the SASL mechanism %.40q is not enabled; the listener has %s",
			s.mechanism, strings.Join(s.enabled.names, ", "))
		s.reportFailure(c, "" /* user */, err)
		// This waits only while failed logins are frequent.
		ctx := server.ContextUntil(c.PrepareToBlock())
		s.auth.opt.Prelogin.DelayFailure(ctx, s.auth.opt.Env.Clock, 0 /* usual delay */)
		resp.ErrorCode = int16(errcode.UnsupportedSaslMechanism)
		return respond(resp, errcode.UnsupportedSaslMechanism).ThenClose(err)
	}
	// The client ID is only a claim. Intercept confines such a login until the node is accepted.
	s.exchange = m.begin(caller{
		origin:         c.Origin(),
		claimsToBeNode: strings.HasPrefix(c.ClientID, wire.NodeClientIDPrefix),
	})
	return respond(resp, errcode.None)
}

// authenticate processes one token of the exchange.
func (s *session) authenticate(c *server.Call) server.Pending {
	token := c.Body
	if !s.raw {
		req, err := decode(c)
		if err != nil {
			return server.CloseConnection(err)
		}
		token = req.(*kmsg.SASLAuthenticateRequest).SASLAuthBytes
	}
	ctx := server.ContextUntil(c.PrepareToBlock())
	if s.rejected != nil {
		return s.reject(ctx, c, s.rejected)
	}
	result, err := s.exchange.step(ctx, token)
	isReauthenticated := err == nil && result.done && s.user != ""
	isTokenLogin := result.tokenID != ""
	changesLogin := result.user != s.user || s.mechanism != s.loginMechanism || isTokenLogin != (s.tokenID != "")
	if isReauthenticated && changesLogin {
		err = errors.New("a re-authentication cannot change the user or the mechanism")
	}
	switch {
	case errors.Is(err, errNotReady): // the cluster metadata or the provider's keys are not loaded yet
		return server.ResetConnection() // clients do not retry after an authentication error
	case s.enabled != s.auth.enabled.Load(): // the new settings may not admit the user
		return server.ResetConnection()
	case errors.Is(err, kerberos.ErrUncertain): // a later attempt can succeed
		s.reportFailure(c, result.user, err)
		return server.CloseConnection(err)
	case err != nil:
		s.reportFailure(c, result.user, err)
		return s.reject(ctx, c, err)
	case result.rejected != nil: // the challenge is sent first, and the error follows the next token
		s.rejected = result.rejected
		s.reportFailure(c, result.user, result.rejected)
	}
	var lifetime time.Duration
	if result.done {
		lifetime = s.login(c, result)
	}
	if s.raw {
		return server.Now(func(r *server.Reply) { r.Buf = append(r.Buf, result.challenge...) })
	}
	return respond(&kmsg.SASLAuthenticateResponse{
		Version:               c.Version,
		SASLAuthBytes:         result.challenge,
		SessionLifetimeMillis: lifetime.Milliseconds(),
	}, errcode.None)
}

// login completes the exchange and returns the lifetime of the session, or 0 if it has no limit.
// As in Kafka, it is also 0 for an OAuth token that has expired but is accepted within
// sasl.oauthbearer.clock.skew.seconds. That session has already ended.
func (s *session) login(c *server.Call, result stepResult) (lifetime time.Duration) {
	now := s.auth.opt.Env.Clock.Now()
	if s.user == "" {
		c.HasTokenLogin = result.tokenID != ""
		c.SetPrincipal("User:" + result.user)
		s.auth.Logins.Add(1)
	} else {
		s.reauthenticatedAt = now
		s.auth.Reauthentications.Add(1)
	}
	c.Groups = result.groups
	method := s.mechanism
	if result.tokenID != "" {
		method += " with delegation token " + result.tokenID
	}
	s.auth.opt.Audit.Login(auditClient(c, c.Principal), method, c.Groups.Names()...)
	s.tokenID = result.tokenID
	s.exchange = nil
	s.user = result.user
	s.loginMechanism = s.mechanism
	s.expiry = time.Time{}
	s.confirm = result.confirm
	if s.confirm == nil && s.auth.opt.CurrentImage() == nil {
		s.confirm = func(*metadata.Image) bool { return true } // only the settings can be outdated
	}
	s.isNodeLogin = result.isNodeLogin
	if result.isStored && s.ofUser == nil {
		s.watchUser(c)
	}
	lifetime = s.enabled.byName[s.mechanism].sessionMax
	if lifetime > 0 {
		s.expiry = now.Add(lifetime)
	}
	credentialExpires := !result.expiry.IsZero()
	if credentialExpires && (s.expiry.IsZero() || result.expiry.Before(s.expiry)) {
		s.expiry = result.expiry
		lifetime = max(s.expiry.Sub(now), 0)
	}
	return lifetime
}

// reject fails the exchange and closes the connection. The delay slows down password guessing.
func (s *session) reject(ctx context.Context, c *server.Call, cause error) server.Pending {
	s.auth.opt.Prelogin.DelayFailure(ctx, s.auth.opt.Env.Clock, s.auth.opt.FailureDelay)
	cause = fmt.Errorf("SASL %s authentication failed: %w", s.mechanism, cause)
	if s.raw { // raw tokens cannot carry an error
		return server.CloseConnection(cause)
	}
	message := cause.Error()
	return respond(&kmsg.SASLAuthenticateResponse{
		Version:      c.Version,
		ErrorCode:    int16(errcode.SaslAuthenticationFailed),
		ErrorMessage: &message,
	}, errcode.SaslAuthenticationFailed).ThenClose(cause)
}

func (s *session) reportFailure(c *server.Call, user string, cause error) {
	if s.user == "" {
		s.auth.Failures.Add(1)
	} else {
		s.auth.ReauthsRejected.Add(1)
	}
	if user != "" {
		user = "User:" + user
	}
	s.auth.opt.Audit.LoginFailed(auditClient(c, user), s.mechanism, cause)
}

func auditClient(c *server.Call, principal string) audit.Client {
	return audit.Client{Principal: principal, Host: c.Remote, Listener: c.Listener.Name}
}

func decode(c *server.Call) (kmsg.Request, error) {
	// Every version that Apache Kafka advertises for the request is served.
	if served := c.Key.Apache(); c.Version < served.Min || c.Version > served.Max {
		return nil, &server.UnsupportedVersionError{Key: c.Key, Version: c.Version, Served: served}
	}
	if len(c.Body) > requestBytesMax {
		return nil, fmt.Errorf("%s request of %d bytes exceeds the limit of %d", c.Key, len(c.Body), requestBytesMax)
	}
	memoryMax := 1<<10 + 2*int64(len(c.Body)) // that the decoded request may take
	req, err := wire.Decode(c.Key, c.Version, c.Body, memoryMax)
	if err != nil {
		return nil, fmt.Errorf("malformed %s request, version %d: %w", c.Key, c.Version, err)
	}
	return req, nil
}

// respond returns resp, whose version is set and whose error code is code.
func respond(resp kmsg.Response, code errcode.Code) server.Pending {
	return server.Now(func(r *server.Reply) {
		r.Buf = resp.AppendTo(r.Buf)
		r.CountErrorCode(code)
	})
}
