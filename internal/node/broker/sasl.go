package broker

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/node/listener/sasl"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/security/kerberos"
	"github.com/moldau/moldau/internal/security/saslclient"
)

// keySetRetryInterval is the time between two attempts to load the keys of an identity provider that was
// down at the start. A login with a token tries sooner.
const keySetRetryInterval = 5 * time.Second

// nodeSASL holds the SASL state of a node. Only updateProblem changes once the listeners are bound.
type nodeSASL struct {
	config         config.SASL
	logins         map[string]saslclient.Mechanism // for connections to other nodes, by listener name
	authenticators sasl.Authenticators
	initialUsers   []*staterecord.ScramCredential // stored if the cluster has no SCRAM credential
	tokens         config.DelegationTokens
	updateProblem  atomic.Pointer[string] // why the dynamic settings are not in effect, or nil

	replays       *kerberos.ReplayCache // also on a voter without SASL, which other nodes ask
	voterRequests *env.Tasks            // ask the replay caches of the voters
	// hasPlaintextListener is set if a SASL listener lacks TLS. An eavesdropper could then record a
	// Kerberos login.
	hasPlaintextListener bool
}

// loadSASL reads the SASL settings and prepares the logins to other nodes.
func (b *Broker) loadSASL() (err error) {
	if b.sasl.config, err = config.ResolveSASL(b.staticConfig, &b.config); err != nil {
		return err
	}
	b.sasl.tokens = config.ResolveDelegationTokens(b.staticConfig)
	b.sasl.logins = make(map[string]saslclient.Mechanism)
	for listener, login := range b.sasl.config.Logins {
		b.sasl.logins[listener], err = saslclient.New(saslclient.Config(login), sasl.NewHTTPClient(b.env))
		if err != nil {
			return err
		}
	}
	b.sasl.initialUsers, err = sasl.NewCredentials(b.sasl.config.InitialUsers, b.env.Rand)
	return err
}

// createAuthenticators creates the authenticator of each SASL listener.
func (b *Broker) createAuthenticators(ctx context.Context) (err error) {
	if b.sasl.replays, err = kerberos.OpenReplayCache(b.env, b.config.MetadataLogDir); err != nil {
		return err
	}
	b.sasl.voterRequests = env.NewTasks(context.Background(), b.env)
	b.onStop(b.sasl.voterRequests.Stop)
	listeners := slices.Sorted(maps.Keys(b.sasl.config.Listeners))
	created := make([]*sasl.Authenticator, len(listeners))
	errs := make([]error, len(listeners))
	var creating sync.WaitGroup // together, because each may wait for an identity provider that is down
	for i, listener := range listeners {
		b.env.Spawn(&creating, "authenticator", func() { created[i], errs[i] = b.newAuthenticator(ctx, listener) })
	}
	creating.Wait()
	b.sasl.authenticators = make(sasl.Authenticators)
	for i, listener := range listeners {
		if errs[i] != nil {
			return fmt.Errorf("listener %s: %w", listener, errs[i])
		}
		if !b.config.Security[listener].UsesTLS() {
			b.sasl.hasPlaintextListener = true
		}
		b.sasl.authenticators[listener] = created[i]
		b.runTask("OAuth key set", func(ctx context.Context) {
			for env.Sleep(ctx, b.env.Clock, keySetRetryInterval) == nil {
				created[i].RetryKeySet(ctx)
			}
		})
	}
	return nil
}

func (b *Broker) newAuthenticator(ctx context.Context, listener string) (*sasl.Authenticator, error) {
	return sasl.New(ctx, sasl.Options{
		Env:          b.env,
		Logger:       b.logger,
		Audit:        b.audit,
		Mechanisms:   b.sasl.config.Listeners[listener],
		FailureDelay: b.sasl.config.FailureDelay,
		Prelogin:     b.prelogin, // limits the connections that have not logged in
		Image:        b.awaitCurrentImage,
		ClusterID:    func() string { return b.identity().ClusterID },
		CurrentImage: b.currentImage,
		TokenKey:     b.sasl.tokens.Key,

		AdmitKerberosLogin: b.admitKerberosLogin,
	})
}

// keySetWarnings reports the listeners that refuse tokens, because they lack the identity provider's keys.
func (b *Broker) keySetWarnings() (warnings []string) {
	for _, listener := range slices.Sorted(maps.Keys(b.sasl.authenticators)) {
		if err := b.sasl.authenticators[listener].KeySetProblem(); err != nil {
			warnings = append(warnings, fmt.Sprintf("listener %s refuses OAuth tokens until it has loaded the "+
				"identity provider's keys: %v; check that the node can reach sasl.oauthbearer.jwks.endpoint.url",
				listener, err))
		}
	}
	return warnings
}

// followUserDeletions ends the connections of each stored user that is deleted from now on.
func (b *Broker) followUserDeletions() {
	if len(b.sasl.authenticators) == 0 {
		return
	}
	b.runTask("user deletions", func(ctx context.Context) {
		for {
			checked := b.cluster.Image().Offset()
			for _, a := range b.sasl.authenticators { // order does not matter: listeners are independent
				a.EndDeletedUsers()
			}
			if b.cluster.Await(ctx, func(im *metadata.Image) bool { return im.Offset() > checked }) != nil {
				return
			}
		}
	})
}

// saslSessions returns the constructor of the SASL sessions of a listener, or nil if it has no SASL.
func (b *Broker) saslSessions(l config.Listener) func() server.Session {
	if !b.config.Security[l.Name].UsesSASL() {
		return nil
	}
	return b.sasl.authenticators[l.Name].NewSession
}

// currentImage returns the metadata if the node serves clients, and otherwise nil.
func (b *Broker) currentImage() *metadata.Image {
	select {
	case <-b.router.clientsOpen:
		return b.cluster.Committed()
	default:
		return nil
	}
}

// awaitCurrentImage returns the metadata once the node serves clients, or nil if that takes too long.
// Earlier metadata could still contain a deleted user or an old password.
func (b *Broker) awaitCurrentImage(ctx context.Context) *metadata.Image {
	timer := b.env.Clock.NewTimer(startupWaitMax)
	defer timer.Stop()
	select {
	case <-b.router.clientsOpen:
		return b.cluster.Committed()
	case <-timer.C():
	case <-ctx.Done():
	}
	return nil
}

// peerLogin returns the SASL login for connections to a listener of other nodes, or nil.
func (b *Broker) peerLogin(s config.Security) func(context.Context, *peer.Conn) error {
	if !s.UsesSASL() {
		return nil
	}
	return func(ctx context.Context, c *peer.Conn) error {
		mechanism := b.sasl.logins[s.Listener]
		if mechanism == nil {
			return fmt.Errorf("this node has no credentials for listener %s; "+
				"add them to sasl.jaas.config and restart it", s.Listener)
		}
		return c.Login(ctx, mechanism)
	}
}

// warnAboutUsers reports the listeners that have no user yet, and the passwords in the static config
// that the stored users override or have revoked. The metadata must be current.
func (b *Broker) warnAboutUsers() {
	im := b.cluster.Committed()
	c := b.sasl.config
	hasStoredUsers := im.ScramCredentialCount() > 0 || len(c.InitialUsers) > 0
	for _, listener := range slices.Sorted(maps.Keys(c.Listeners)) {
		hasOtherUsers := slices.ContainsFunc(c.Listeners[listener], func(m config.SASLMechanism) bool {
			return m.Name == config.OAuthBearer || m.Name == config.GSSAPI || len(m.Users) > 0
		})
		if !hasStoredUsers && !hasOtherUsers {
			b.logger.Warn("nobody can log in yet, because the cluster has no user; "+
				"run `moldau user create` through another listener, or set "+config.InitialUsersKey,
				"listener", listener)
		}
	}
	for _, user := range c.StaticUsers() {
		switch {
		// A stored user is one in the metadata. It takes the place of a static user of the same
		// name, unless that is in the user list of a PLAIN mechanism.
		case user.YieldsToStored && hasOtherPassword(im, user.Name, user.Password):
			b.logger.Error("the password in the JAAS configuration is refused, because the stored user has another; "+
				"nodes cannot log in with it until the two are the same", "user", user.Name)
		case sasl.IsRevoked(im, user.Name, user.Password):
			b.logger.Error("the password in the JAAS configuration is refused, because a stored user with that "+
				"name and password was changed or deleted; remove it, or choose another password", "user", user.Name)
		}
	}
	for _, user := range slices.Sorted(maps.Keys(c.InitialUsers)) {
		if hasOtherPassword(im, user, c.InitialUsers[user]) {
			b.logger.Warn("the password in "+config.InitialUsersKey+" has no effect, because the user exists "+
				"with another; remove the key, and change passwords with `moldau user set-password`", "user", user)
		}
	}
}

// hasOtherPassword reports whether a stored credential of the user does not have the password.
func hasOtherPassword(im *metadata.Image, user, password string) bool {
	return slices.ContainsFunc([]int8{staterecord.ScramSHA256, staterecord.ScramSHA512}, func(mechanism int8) bool {
		stored := im.ScramCredential(user, mechanism)
		return stored != nil && !sasl.HasPassword(stored, password)
	})
}

func (b *Broker) writeSASLMetrics(w *metric.Writer) {
	if len(b.sasl.authenticators) == 0 {
		return
	}
	w.Gauge("moldau_kerberos_replay_cache_entries", "Recent Kerberos logins that the node remembers",
		float64(b.sasl.replays.Len()))
	if im := b.currentImage(); im != nil {
		w.Gauge("moldau_delegation_tokens", "Delegation tokens, including expired ones that are not removed yet",
			float64(im.DelegationTokenCount()))
	}
}
