package broker

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/listener/certs"
	"github.com/moldau/moldau/internal/node/listener/httpserver"
	"github.com/moldau/moldau/internal/node/observe/diagnostics"
	"github.com/moldau/moldau/internal/node/observe/status"
)

// httpListenerKey is the config key for the address of the HTTP listener.
const httpListenerKey = "moldau.http.listener"

// bindHTTP binds the HTTP listener, if one is configured, and mounts the status pages. Until the
// node's components have started, the pages only name the step that it is waiting for.
func (b *Broker) bindHTTP() error {
	starting := status.NewStarting(b.waitReason)
	b.statusPages.Store(&starting)
	if b.config.HTTPListener == "" {
		return nil
	}
	ln, err := b.listenHTTP()
	if err != nil {
		return fmt.Errorf("%s: cannot listen on %s: %w", httpListenerKey, b.config.HTTPListener, err)
	}
	b.httpAddress = ln.Addr().String()
	// Anybody may connect. status.Guard checks the ACLs for each page.
	pages := httpserver.Route{
		Handler: status.Guard(http.HandlerFunc(b.serveStatusPage), b.authorizeHTTP, b.env.Clock),
		Login:   httpserver.Login{Certificate: true, Anonymous: true},
	}
	b.http = httpserver.Start(ln, httpserver.Options{
		Env:      b.env,
		Logger:   b.logger,
		Prelogin: b.prelogin,
		TLS:      b.httpTLS(),
		Default:  pages, // until the console takes its place
	})
	// Each Serves reports whether a URL path belongs to its package.
	b.http.Mount(status.Serves, pages)
	b.http.Mount(diagnostics.Serves, b.diagnosticsRoute())
	b.onStop(b.http.Close)
	return nil
}

func (b *Broker) serveStatusPage(w http.ResponseWriter, r *http.Request) {
	(*b.statusPages.Load()).ServeHTTP(w, r)
}

// refuseOtherMachines returns a Route.Refusal that gives clients on other machines a reason, or nil if
// that is empty.
func refuseOtherMachines(reason string) func(*http.Request) string {
	if reason == "" {
		return nil
	}
	return func(r *http.Request) string {
		if diagnostics.IsFromThisMachine(r) {
			return ""
		}
		return reason
	}
}

// httpTLS returns the source of the HTTP listener's TLS settings, or nil if it has no TLS.
func (b *Broker) httpTLS() func() httpserver.TLSContext {
	current := b.certs.Source(certs.HTTP)
	if current == nil {
		return nil
	}
	return func() httpserver.TLSContext { return current() }
}

// listenHTTP binds the configured address. If that is the default address and it is in use, for
// example by another broker on this machine, it falls back to a free port.
func (b *Broker) listenHTTP() (net.Listener, error) {
	ln, err := b.env.Net.Listen(context.Background(), b.config.HTTPListener)
	_, isExplicit := b.staticConfig[httpListenerKey]
	if isExplicit || !env.AddressInUse(err) {
		return ln, err
	}
	ln, err = b.env.Net.Listen(context.Background(), "127.0.0.1:0")
	if err == nil {
		b.logger.Warn("default address for metrics and health is in use; using a free port. "+
			"Set "+httpListenerKey+" to choose one",
			"default_address", b.config.HTTPListener, "address", ln.Addr().String())
	}
	return ln, err
}

// reportedStaticConfig returns the static config as reported to clients. The ports of the HTTP
// listener and the schema registry are replaced with the bound ones, so that tools can find them.
func (b *Broker) reportedStaticConfig() map[string]string {
	reported := map[string]string{}
	maps.Copy(reported, b.staticConfig)
	if address := withBoundPort(b.config.HTTPListener, b.httpAddress); address != b.config.HTTPListener {
		reported[httpListenerKey] = address
	}
	registry := b.config.HTTPAPIs.RegistryListener
	if address := withBoundPort(registry, b.registryAddress); address != registry {
		reported[config.RegistryListenerKey] = address
	}
	return reported
}

// withBoundPort returns a listener's configured address with the port that it has bound, if it has one.
// The host stays as configured, because a certificate names that and not the IP address behind it.
func withBoundPort(configured, bound string) string {
	host, _, hostErr := net.SplitHostPort(configured)
	_, port, portErr := net.SplitHostPort(bound)
	if hostErr != nil || portErr != nil {
		return configured
	}
	return net.JoinHostPort(host, port)
}
