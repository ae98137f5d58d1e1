// Package console is the web console that a broker serves at / of its HTTP listener.
//
// The console is an ordinary Kafka client of its own broker, built on package admin like the command
// line. Each session has a client that logs in with the user's credentials, so the brokers apply
// their ACLs. The console only asks them which actions to offer. It never receives the node's credentials.
// The credentials are what the user has typed, or the access token of a single sign-on (sso.go).
//
// The browser loads the files in assets, which need no build step, and calls the JSON API in
// routes.go. The API is private to those files. Charts and graph layouts are computed here, by Go
// libraries. Nothing runs or connects until the first request creates a session. The session then
// samples offsets and sizes for its charts until it expires. See docs/internals/services.md.
package console

import (
	"context"
	"embed"
	"io/fs"
	"log/slog"
	"net/http"
	"path"
	"strings"
	"sync"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/fair"
	"github.com/moldau/moldau/internal/kit/resolver"
	"github.com/moldau/moldau/internal/security/saslclient"
	"github.com/moldau/moldau/internal/security/tlsconfig"
	"github.com/moldau/moldau/streams/serde/registry"
)

// Options describes the broker that serves the console.
type Options struct {
	Config    config.Console
	Logger    *slog.Logger
	Version   string
	ClusterID string
	NodeID    int32
	Hosts     []string // the node's own host names, which browsers may use
	// Advertised is the host:port under which the broker advertises Config.Listener, and Local the one
	// at which this process reaches it. They differ behind a port mapping.
	Advertised, Local string
	// Resolver looks up the names of the other brokers. It may be nil.
	Resolver   *resolver.Resolver
	Bootstrap  string   // the host:port to suggest to clients
	Mechanisms []string // of SASL; empty if the listener needs no login
	// TLS returns the settings with which the console connects to the brokers. They lack the node's
	// certificate, so that no user gets its identity. TLS is nil if the listener has no TLS.
	TLS func() *tlsconfig.Context
	// CheckLogin verifies the credentials that a browser at the IP address host has sent. An error
	// means that they could not be checked.
	CheckLogin func(ctx context.Context, host string, c saslclient.Config) (saslclient.Verdict, error)
	// RejectSingleSignOn audits and delays a login that has failed before CheckLogin could refuse it.
	RejectSingleSignOn func(ctx context.Context, host string, cause error)
	// IdentityProvider carries the requests of a single sign-on.
	IdentityProvider http.RoundTripper
	// PasswordVersion returns a value that changes with the stored password of a user. It does not block.
	PasswordVersion func(user string) string
	// Identify tells the HTTP listener whose request r is, such as "User:alice".
	Identify func(r *http.Request, principal string)
	// Registry returns the way to the broker's schema registry for a principal at an IP address, or nil
	// if it is off.
	Registry func(principal string, groups *access.Groups, host string) http.RoundTripper
}

// Console is an http.Handler. It is safe for concurrent use.
type Console struct {
	opt      Options
	handler  func() http.Handler // created on first use
	external *schemaAccess       // to the registry that the config names; nil if there is none

	running context.Context
	stop    context.CancelFunc
	tasks   sync.WaitGroup // one for each session, and one for each single sign-on
	// scans limits the concurrent searches for records, and largeDecodes the decoding of large
	// ones. These cost the broker most, so the users take turns at them.
	scans, largeDecodes *fair.Turns
	signOns             *fair.Turns // for the requests to the identity provider that visitors cause

	mu struct {
		sync.Mutex
		logins map[string]*login   // by token
		byUser map[string][]*login // least recently used first
		active fair.Set[*login]    // those that have a session, by user
	}
}

// scansMax is the number of searches for records that may run at once.
const scansMax = 4

// New returns a console. The caller must close it.
func New(opt Options) (*Console, error) {
	c := &Console{opt: opt, scans: fair.NewTurns(scansMax), largeDecodes: fair.NewTurns(1)}
	c.signOns = fair.NewTurns(signOnsMax)
	if urls := opt.Config.RegistryURLs; len(urls) > 0 {
		user, password, _ := strings.Cut(opt.Config.RegistryUserInfo, ":")
		var err error
		c.external, err = newSchemaAccess(registry.Config{URLs: urls, Username: user, Password: password})
		if err != nil {
			return nil, err
		}
	}
	c.mu.logins = map[string]*login{}
	c.mu.byUser = map[string][]*login{}
	c.running, c.stop = context.WithCancel(context.Background())
	// guard protects the routes against DNS rebinding and cross-site request forgery.
	c.handler = sync.OnceValue(func() http.Handler { return c.guard(c.routes()) })
	return c, nil
}

func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) { c.handler().ServeHTTP(w, r) }

// Close ends all sessions and waits for their goroutines.
func (c *Console) Close() {
	c.mu.Lock()
	c.stop() // under the lock, so that no session starts during the wait
	for _, l := range c.mu.logins {
		c.endLoginLocked(l)
	}
	c.mu.Unlock()
	c.tasks.Wait()
}

//go:embed assets
var assets embed.FS

// serveAsset responds with an embedded file. It does not use the system's table of media types, which
// is wrong for JavaScript on some Windows machines.
func serveAsset(w http.ResponseWriter, r *http.Request, name string) {
	content, err := fs.ReadFile(assets, "assets/"+name)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	types := map[string]string{ // the assets have no other extensions
		".html": "text/html",
		".css":  "text/css",
		".js":   "text/javascript",
		".svg":  "image/svg+xml",
	}
	w.Header().Set("Content-Type", types[path.Ext(name)]+"; charset=utf-8")
	_, _ = w.Write(content) // fails only if the client has disconnected
}
