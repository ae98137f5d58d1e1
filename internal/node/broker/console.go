package broker

import (
	"context"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/resolver"
	"github.com/moldau/moldau/internal/node/listener/audit"
	"github.com/moldau/moldau/internal/node/listener/httpserver"
	"github.com/moldau/moldau/internal/node/listener/prelogin"
	"github.com/moldau/moldau/internal/node/listener/sasl"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/security/saslclient"
	"github.com/moldau/moldau/internal/security/tlsconfig"
)

// Console serves the paths of the HTTP listener that are not status endpoints. It authorizes its
// requests itself.
type Console interface {
	http.Handler
	// Close ends the console's connections and goroutines. Later requests fail.
	Close()
}

// ConsoleOptions tells the web console how to connect to this broker as a client. It contains none
// of the node's credentials. It has the same fields as console.Options, to which it is converted.
type ConsoleOptions struct {
	Config            config.Console
	Logger            *slog.Logger
	Version           string
	ClusterID         string
	NodeID            int32
	Hosts             []string           // the node's own host names, which browsers may use
	Advertised, Local string             // the listener's address as advertised, and for this process
	Resolver          *resolver.Resolver // the node's own
	Bootstrap         string             // the address to suggest to clients
	Mechanisms        []string           // of SASL; empty if the listener needs no login
	TLS               func() *tlsconfig.Context
	// CheckLogin verifies the credentials from a browser.
	CheckLogin func(ctx context.Context, host string, c saslclient.Config) (saslclient.Verdict, error)
	// RejectSingleSignOn audits and delays a login that has failed before CheckLogin could refuse it.
	RejectSingleSignOn func(ctx context.Context, host string, cause error)
	// IdentityProvider carries the requests of a single sign-on.
	IdentityProvider http.RoundTripper
	// PasswordVersion returns a value that changes with the stored password of a user.
	PasswordVersion func(user string) string
	// Identify attributes the connection of r to a principal. It then no longer counts as one that
	// has not logged in, which package prelogin limits.
	Identify func(r *http.Request, principal string)
	// Registry returns the way to the schema registry for a principal, or nil if it is off.
	Registry func(principal string, groups *access.Groups, host string) http.RoundTripper
}

// startConsole creates the web console, if it is enabled and newConsole is not nil.
func (b *Broker) startConsole(newConsole func(ConsoleOptions) (Console, error)) error {
	c := b.config.Console
	if newConsole == nil || !c.Enabled {
		return nil
	}
	httpHost, _, _ := net.SplitHostPort(b.config.HTTPListener)
	o := ConsoleOptions{
		Config:           c,
		Logger:           b.logger,
		Version:          b.version,
		ClusterID:        b.logs.ClusterID(),
		NodeID:           int32(b.config.NodeID),
		Hosts:            []string{b.hostname(), httpHost},
		Identify:         prelogin.Identify,
		PasswordVersion:  b.passwordVersion,
		Registry:         b.registryTransport,
		IdentityProvider: sasl.NewHTTPClient(b.env).Transport,
	}
	o.CheckLogin = func(ctx context.Context, host string, credentials saslclient.Config) (saslclient.Verdict, error) {
		origin := prelogin.Origin{Listener: prelogin.HTTPListener, Host: host}
		return b.sasl.authenticators[c.Listener].Check(ctx, origin, credentials)
	}
	o.RejectSingleSignOn = func(ctx context.Context, host string, cause error) {
		client := audit.Client{Host: host, Listener: prelogin.HTTPListener}
		b.sasl.authenticators[c.Listener].Reject(ctx, client, "OIDC", cause)
	}
	for _, l := range b.advertised(b.config.AdvertisedListeners) {
		o.Hosts = append(o.Hosts, l.Host)
	}
	o.Advertised, o.Local, o.TLS = b.accessTo(c.Listener)
	o.Resolver = b.brokerDialer.Resolver
	o.Bootstrap = b.bootstrapForClients(o.Advertised)
	for _, m := range b.sasl.config.Listeners[c.Listener] {
		o.Mechanisms = append(o.Mechanisms, m.Name)
	}
	// A browser cannot use GSSAPI. If it is the only mechanism it stays, because an empty list would
	// mean that no login is needed.
	if len(o.Mechanisms) > 1 {
		o.Mechanisms = slices.DeleteFunc(o.Mechanisms, func(name string) bool { return name == config.GSSAPI })
	}
	o.Hosts = slices.DeleteFunc(o.Hosts, func(host string) bool { return host == "" })
	console, err := newConsole(o)
	if err != nil {
		return fmt.Errorf("cannot start the web console: %w", err)
	}
	b.hasConsole = true
	if b.http != nil {
		// The console has its own login form. A certificate only identifies the connection to prelogin.
		login := httpserver.Login{Certificate: true, Anonymous: true}
		b.http.SetDefault(httpserver.Route{Handler: console, Login: login, Refusal: refuseOtherMachines(c.OnlyLocal)})
	}
	b.onStop(console.Close)
	return nil
}

// bootstrapForClients returns the address to suggest to the users of the console. That is the one to which
// the console connects, unless the nodes use it and the broker has another listener.
func (b *Broker) bootstrapForClients(consoleAddress string) string {
	if b.config.Console.Listener != b.config.InterBrokerListener {
		return consoleAddress
	}
	for _, l := range b.config.Listeners { // without the controller listeners
		if l.Name != b.config.InterBrokerListener {
			advertised, _, _ := b.accessTo(l.Name)
			return advertised
		}
	}
	return consoleAddress
}

// passwordVersion returns an opaque value that changes with the user's stored SCRAM credentials.
func (b *Broker) passwordVersion(user string) string {
	im := b.cluster.Committed()
	hash := sha256.New()
	for _, mechanism := range []int8{staterecord.ScramSHA256, staterecord.ScramSHA512} {
		if c := im.ScramCredential(user, mechanism); c != nil {
			hash.Write(c.StoredKey)
		}
	}
	return string(hash.Sum(nil))
}

// consoleURL returns the address of the web console for a browser on this machine, or "".
func (b *Broker) consoleURL() string {
	if !b.hasConsole {
		return ""
	}
	return b.httpURL(b.config.HTTPListener, b.httpAddress) + "/"
}
