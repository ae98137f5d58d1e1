// Package sasl authenticates the clients of SASL listeners with PLAIN, SCRAM, OAUTHBEARER and
// GSSAPI. SCRAM also accepts delegation tokens.
//
// An [Authenticator] belongs to one listener and creates a session for each connection. The server
// shows every request to the session first. Until the client has logged in, the session lets only
// ApiVersions through, and it handles SaslHandshake and SaslAuthenticate itself. It closes the
// connection at the first request after the login has expired (KIP-368). The deletion of a stored user
// closes its connections too.
//
// Users come from the static config or from the cluster metadata. A static user can log in before
// the metadata is loaded, which is how nodes authenticate to each other while they form a cluster
// (docs/internals/security.md). Afterwards a stored user takes the place of a static one with its
// name (docs/internals/security.md). An unknown user goes through the same exchange as a known one,
// with a credential that matches no password, and gets the same error.
package sasl

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/listener/audit"
	"github.com/moldau/moldau/internal/node/listener/prelogin"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/security/kerberos"
)

// Options holds the dependencies of an Authenticator.
type Options struct {
	Env          env.Env
	Logger       *slog.Logger
	Audit        *audit.Log
	Mechanisms   []config.SASLMechanism
	FailureDelay time.Duration
	Prelogin     *prelogin.Limiter // limits the cost of clients that have not logged in; may be nil
	// Image returns the cluster metadata. It waits while the node starts, and returns nil if the
	// metadata is not current soon or if ctx ends.
	Image func(ctx context.Context) *metadata.Image
	// CurrentImage is like Image, but does not wait.
	CurrentImage func() *metadata.Image
	// ClusterID returns the ID of the cluster, or "" if the node has not joined one.
	ClusterID func() string
	TokenKey  config.TokenKey // signs delegation tokens; empty if they are disabled
	// AdmitKerberosLogin rejects replays. It is needed only for GSSAPI.
	AdmitKerberosLogin kerberos.AdmitFunc
}

// Authenticator authenticates the connections of one listener. It is safe for concurrent use.
type Authenticator struct {
	opt        Options
	enabled    atomic.Pointer[Mechanisms]
	remembered rememberedLogins // caches successful logins, by a salted hash of the credentials
	sessions   userSessions
	Counters
}

// Counters counts the outcomes of the authentications on one listener.
type Counters struct {
	Logins, Failures                   atomic.Int64 // first authentications of a connection
	Reauthentications, ReauthsRejected atomic.Int64
	Expired                            atomic.Int64 // connections closed for a request after expiry
}

// Mechanisms holds the mechanisms of a listener. It is immutable.
type Mechanisms struct {
	opt    Options // with the settings of these mechanisms
	byName map[string]mechanism
	names  []string // in the configured order
	oauth  *oauth   // nil unless OAUTHBEARER is among them
}

// mechanism is one enabled SASL mechanism.
type mechanism struct {
	begin      func(caller) exchange
	sessionMax time.Duration
}

// caller describes the client of an exchange.
type caller struct {
	origin prelogin.Origin
	// claimsToBeNode is true if the client ID is that of a node. PLAIN and SCRAM refuse the nodes'
	// own static login to other clients. Anybody can state that ID, so after such a login the
	// session accepts only the requests of a node.
	claimsToBeNode bool
}

// exchange is the server's side of one authentication.
type exchange interface {
	// step processes a token of the client. It may block until ctx ends. An error ends the exchange.
	step(ctx context.Context, token []byte) (stepResult, error)
}

// stepResult is the outcome of one step of an exchange.
type stepResult struct {
	challenge []byte
	user      string // the user that the client claims to be, if known; also set with an error
	done      bool   // the client has proved that it is user
	expiry    time.Time
	groups    *access.Groups // that an OAuth token lists
	tokenID   string         // of the delegation token that the client has used, or ""
	isStored  bool           // the client has proved a password in the cluster metadata
	// isNodeLogin is true if the client has used the static login in sasl.jaas.config, which only
	// nodes may use.
	isNodeLogin bool
	// confirm is set if a static user has logged in before the metadata was current. It reports whether
	// the login is valid according to the metadata too.
	confirm func(*metadata.Image) bool
	// rejected is set if the exchange has failed, but the client must acknowledge challenge before it
	// receives this error.
	rejected error
}

var (
	// errBadCredentials does not say which of the two is wrong (W-22).
	errBadCredentials = errors.New("invalid username or password")
	errOtherIdentity  = errors.New("the authorization ID differs from the authenticated user")
	// errNotReady means that the credentials could not be checked, so the client should try again.
	errNotReady = errors.New("the node cannot check these credentials yet")
)

// New returns an Authenticator with opt.Mechanisms. It fails if Prepare does.
func New(ctx context.Context, opt Options) (*Authenticator, error) {
	a := &Authenticator{opt: opt}
	opt.Env.Rand(a.remembered.salt[:])
	mechanisms, err := a.Prepare(ctx, opt.Mechanisms)
	if err != nil {
		return nil, err
	}
	a.Enable(mechanisms)
	return a, nil
}

// Prepare returns the mechanisms with the given settings. It loads the key set of the identity provider
// for OAUTHBEARER and the keytab for GSSAPI, and fails if it cannot. An outage of the provider is no
// failure; see RetryKeySet.
func (a *Authenticator) Prepare(ctx context.Context, settings []config.SASLMechanism) (*Mechanisms, error) {
	all := &Mechanisms{opt: a.opt, byName: map[string]mechanism{}}
	all.opt.Mechanisms = settings
	for _, c := range settings {
		begin, err := a.prepareMechanism(ctx, all, c)
		if err != nil {
			return nil, err
		}
		all.byName[c.Name] = mechanism{begin: begin, sessionMax: c.SessionMax}
		all.names = append(all.names, c.Name)
	}
	return all, nil
}

func (a *Authenticator) prepareMechanism(
	ctx context.Context, all *Mechanisms, c config.SASLMechanism,
) (begin func(caller) exchange, err error) {
	opt := all.opt
	switch c.Name {
	case config.Plain:
		return func(from caller) exchange { return newPlain(opt, c, from) }, nil
	case config.GSSAPI:
		m, err := newGSSAPI(opt, c.Kerberos)
		if err != nil {
			return nil, err
		}
		return m.begin, nil
	case config.OAuthBearer:
		if current := a.enabled.Load(); current != nil && current.oauth != nil {
			all.oauth = current.oauth // its settings are static, and it has the key set
			return current.byName[c.Name].begin, nil
		}
		oauth, err := newOAuth(ctx, opt, c.OAuth)
		if err != nil {
			return nil, fmt.Errorf("sasl.oauthbearer.jwks.endpoint.url: %w", err)
		}
		all.oauth = oauth
		return func(caller) exchange { return oauth }, nil
	}
	// The remaining mechanisms are the two of SCRAM.
	return newScram(opt, c).begin, nil
}

// Enable makes new logins use m, which is a result of Prepare. It closes no connection.
func (a *Authenticator) Enable(m *Mechanisms) { a.enabled.Store(m) }

// Disable refuses all new logins until the next call of Enable.
func (a *Authenticator) Disable() { a.enabled.Store(&Mechanisms{opt: a.enabled.Load().opt}) }

// RetryKeySet tries to load the identity provider's keys if KeySetProblem reports that they are missing.
// The owner of the Authenticator must call it at intervals.
func (a *Authenticator) RetryKeySet(ctx context.Context) {
	if oauth := a.enabled.Load().oauth; oauth != nil {
		oauth.validator.keys.retry(ctx)
	}
}

// KeySetProblem returns why the identity provider's keys have never been loaded, or nil.
func (a *Authenticator) KeySetProblem() error {
	oauth := a.enabled.Load().oauth
	if oauth == nil {
		return nil
	}
	if missing := oauth.validator.keys.missing.Load(); missing != nil {
		return *missing
	}
	return nil
}

// NewSession returns the authentication state of a new connection.
func (a *Authenticator) NewSession() server.Session { return &session{auth: a} }
