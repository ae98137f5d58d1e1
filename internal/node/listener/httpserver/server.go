// Package httpserver runs the HTTP listeners of a node. Components mount their handlers on one, each with
// its own timeouts and its own ways to log in.
//
// All connections are subject to the limits of package prelogin, which bound the number, the memory and
// the time of connections that have not logged in (docs/internals/security.md). A request passes these steps:
//
//  1. The first mounted route that matches its path is selected, or else the default route.
//  2. The client is authenticated as the route's [Login] says. Until then the default timeouts apply,
//     so a client that a route rejects gains nothing from that route's longer timeouts.
//  3. The route's timeouts are applied, and its handler is called.
//
// The server authorizes nothing. A handler gets the client from [Principal] and checks the ACLs itself.
package httpserver

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/listener/prelogin"
)

// The limits of a request. prelogin closes a connection without a request sooner than they do.
const (
	defaultReadTimeout  = 15 * time.Second
	defaultWriteTimeout = 30 * time.Second
	idleTimeout         = 3 * time.Minute
	headerBytesMax      = 16 << 10
)

// Options holds the dependencies of a Server.
type Options struct {
	Env      env.Env
	Logger   *slog.Logger
	Prelogin *prelogin.Limiter
	// TLS returns the current settings of the listener. It is nil if the listener has no TLS.
	TLS func() TLSContext
	// Default serves the paths that no mounted route matches.
	Default Route
	// HeaderBytesMax limits the URL and the headers of a request. Zero selects 16 KiB.
	HeaderBytesMax int
}

// TLSContext is one version of the listener's key store and trust store.
type TLSContext interface {
	Server() *tls.Config
	// Principal maps the client certificate of a connection to a principal.
	Principal(*tls.ConnectionState) (string, error)
}

// Route is a handler, and the conditions under which it is called.
type Route struct {
	Handler http.Handler
	Login   Login
	// Refusal returns why a request is forbidden whatever its credentials, which are then not checked or
	// asked for. It returns "" for other requests, and may be nil.
	Refusal func(*http.Request) string
	// ReadTimeout limits the time for the request body, and WriteTimeout the time until the end of the
	// response. Both count from the call of Handler. Zero keeps the default, which is 15 seconds for the
	// whole request, and 30 seconds from its header to the end of the response.
	ReadTimeout, WriteTimeout time.Duration
	// HasMemoryBudget says that Handler limits the memory of bodies itself. Otherwise those of anonymous
	// clients count against the budget of package prelogin.
	HasMemoryBudget bool
}

// Server serves one listener. It is safe for concurrent use.
type Server struct {
	opt     Options
	http    *http.Server
	serving sync.WaitGroup

	mu struct {
		sync.Mutex
		mounts       []mount // only appended to, so a reader may keep the slice
		defaultRoute Route
	}
}

type mount struct {
	matches func(path string) bool
	route   Route
}

// Start serves ln in the background. The caller must call Close, which also closes ln.
func Start(ln net.Listener, opt Options) *Server {
	s := &Server{opt: opt}
	s.mu.defaultRoute = opt.Default
	s.http = &http.Server{
		Handler:        http.HandlerFunc(s.serveRequest),
		ErrorLog:       slog.NewLogLogger(opt.Logger.Handler(), slog.LevelDebug),
		ReadTimeout:    defaultReadTimeout,
		WriteTimeout:   defaultWriteTimeout,
		IdleTimeout:    idleTimeout,
		MaxHeaderBytes: cmp.Or(opt.HeaderBytesMax, headerBytesMax),
	}
	var tlsConfig func() *tls.Config
	if opt.TLS != nil {
		tlsConfig = func() *tls.Config { return opt.TLS().Server() }
	}
	opt.Env.Spawn(&s.serving, "http", func() { // ends with Close
		if err := opt.Prelogin.Serve(s.http, ln, tlsConfig); !errors.Is(err, http.ErrServerClosed) {
			opt.Logger.Error("an HTTP listener failed; its port is no longer served",
				"address", ln.Addr().String(), "error", err)
		}
	})
	return s
}

// Close closes the listener and all connections. It does not wait for the handlers that are running.
func (s *Server) Close() {
	_ = s.http.Close() // the error of closing a listener is of no use
	s.serving.Wait()
}

// Mount adds a route for the URL paths that matches accepts. Earlier routes take precedence. The path
// is decoded but not cleaned, and the handler receives it unchanged.
func (s *Server) Mount(matches func(path string) bool, route Route) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.mounts = append(s.mu.mounts, mount{matches: matches, route: route})
}

// SetDefault replaces the route for the paths that no mounted route matches.
func (s *Server) SetDefault(route Route) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.defaultRoute = route
}

func (s *Server) routeOf(path string) Route {
	s.mu.Lock()
	mounts := s.mu.mounts
	defaultRoute := s.mu.defaultRoute
	s.mu.Unlock()
	for _, m := range mounts {
		if m.matches(path) {
			return m.route
		}
	}
	return defaultRoute
}

func (s *Server) serveRequest(w http.ResponseWriter, r *http.Request) {
	response := &trackedResponse{ResponseWriter: w}
	defer s.recoverHandler(response, r)
	w = response
	route := s.routeOf(r.URL.Path)
	if route.Refusal != nil {
		if reason := route.Refusal(r); reason != "" {
			http.Error(w, reason, http.StatusForbidden)
			return
		}
	}
	client, err := s.authenticate(r, route.Login)
	if err != nil {
		route.Login.reject(w, err)
		return
	}
	s.applyTimeouts(w, r, route)
	if !route.HasMemoryBudget {
		prelogin.CountBody(r)
	}
	route.Handler.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), clientKey{}, client)))
}

// applyTimeouts replaces the default deadlines of a request. That fails only on a closed connection,
// which the handler notices by itself.
func (s *Server) applyTimeouts(w http.ResponseWriter, r *http.Request, route Route) {
	now := s.opt.Env.Clock.Now()
	conn := http.NewResponseController(w)
	// Without a body, net/http is already reading to detect a disconnect, and would take the expiry of a
	// read deadline for one.
	if route.ReadTimeout > 0 && r.Body != http.NoBody {
		_ = conn.SetReadDeadline(now.Add(route.ReadTimeout))
	}
	if route.WriteTimeout > 0 {
		_ = conn.SetWriteDeadline(now.Add(route.WriteTimeout))
	}
}
