package hook

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/client/webhook"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/node/listener/prelogin"
)

// No connection ever counts as logged in, because a proxy passes the requests of all clients over the same ones.
// So package prelogin bounds them all: when it is full, it closes the oldest of the address that has the most.
const (
	connectionsMax = 2048
	memoryBytesMax = 128 << 20
	headerBytesMax = 16 << 10
	// requestTimeout limits the time for the header and the body of a request.
	requestTimeout = 15 * time.Second
)

const pathPrefix = "/hooks/"

// PathOf returns the path of a hook's URL.
func PathOf(name string) string { return pathPrefix + name }

// Server serves hooks on a port, and nothing else.
type Server struct {
	listener net.Listener
	limiter  *prelogin.Limiter
	tls      func() *tls.Config // nil for plain text
	log      *slog.Logger
	hooks    sync.Map // an http.Handler for each name
}

// Listen opens the port. certificate may be nil for plain text.
func Listen(address string, certificate *Certificate, log *slog.Logger) (*Server, error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("serve hooks: %w", err)
	}
	e := env.Real()
	room := min(connectionsMax, e.FilesMax()/2) // the other connectors of the process need files too
	s := &Server{listener: listener, limiter: prelogin.New(e, func() int { return room }), log: log}
	s.limiter.LimitMemory(memoryBytesMax)
	scheme := "http://"
	if certificate != nil {
		s.tls = func() *tls.Config { return certificate.current(log) }
		scheme = "https://"
	}
	log.Info("serving hooks", "url", scheme+listener.Addr().String()+pathPrefix)
	return s, nil
}

// Close closes the port. It is needed only if Serve is not called.
func (s *Server) Close() { _ = s.listener.Close() } // it may be closed already

// Route adds or replaces the hook of a name.
func (s *Server) Route(name string, hook http.Handler) { s.hooks.Store(name, hook) }

// Serve works until ctx ends, and then finishes the requests that have begun. It closes the port.
func (s *Server) Serve(ctx context.Context) error {
	server := &http.Server{
		Handler:                      http.HandlerFunc(s.dispatch),
		ErrorLog:                     slog.NewLogLogger(s.log.Handler(), slog.LevelDebug),
		ReadTimeout:                  requestTimeout,
		WriteTimeout:                 requestTimeout + 2*storeTimeout,
		MaxHeaderBytes:               headerBytesMax,
		DisableGeneralOptionsHandler: true,
	}
	ctx, stop := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer stop()
	tasks.Go(func() {
		s.limiter.Run(ctx)
		draining, cancel := context.WithTimeout(context.Background(), storeTimeout+time.Second)
		defer cancel()
		if server.Shutdown(draining) != nil {
			_ = server.Close() // their senders get no acknowledgement
		}
	})
	if err := s.limiter.Serve(server, s.listener, s.tls); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("serve hooks: %w", err)
	}
	return nil
}

// dispatch ignores the query, to which senders add parameters. It never redirects.
func (s *Server) dispatch(w http.ResponseWriter, r *http.Request) {
	prelogin.CountBody(r)
	name, hasPrefix := strings.CutPrefix(r.URL.Path, pathPrefix)
	hook, isKnown := s.hooks.Load(strings.TrimSuffix(name, "/"))
	if !hasPrefix || !isKnown {
		http.Error(w, "there is no such hook", http.StatusNotFound)
		return
	}
	if r.Method == http.MethodPost {
		hook.(http.Handler).ServeHTTP(w, r)
		return
	}
	w.Header().Set("Allow", "OPTIONS, POST")
	if r.Method == http.MethodOptions {
		webhook.AllowCloudEvents(w.Header(), r.Header)
		return
	}
	http.Error(w, "a hook takes POST", http.StatusMethodNotAllowed)
}

// WriteMetrics writes those of the port.
func (s *Server) WriteMetrics(w *metric.Writer) {
	stats := s.limiter.Stats()
	w.IntGauge("moldau_hook_connections", "Open connections to the port of the hooks.", stats.Connections)
	w.Counter("moldau_hook_evictions_total", "Connections that were closed to stay within the limits.", stats.Evicted)
}
