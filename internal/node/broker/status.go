package broker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"syscall"

	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/prelogin"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/node/status"
	"github.com/moldau/moldau/internal/node/transactions"
	"github.com/moldau/moldau/internal/proto/ident"
)

// statusKey is the config key for the address of the status pages.
const statusKey = "moldau.http.listener"

// bindStatus binds the HTTP listener, if one is configured. Until openStatus, the pages only say
// what the node is waiting for.
func (b *Broker) bindStatus() (err error) {
	if b.config.HTTPListener == "" {
		return nil
	}
	if b.statusListener, err = b.listenStatus(); err != nil {
		return fmt.Errorf("%s: cannot listen on %s: %w", statusKey, b.config.HTTPListener, err)
	}
	starting := status.NewStarting(b.waiting)
	b.statusPages.Store(&starting)
	b.serveStatus()
	return nil
}

func (b *Broker) statusAddress() string {
	if b.statusListener == nil {
		return ""
	}
	return b.statusListener.Addr().String()
}

// reportedStaticConfig returns the static config as reported to clients. The address of the status
// pages is replaced with the bound address, so that tools can find them.
func (b *Broker) reportedStaticConfig() map[string]string {
	if b.statusListener == nil || b.statusAddress() == b.config.HTTPListener {
		return b.static
	}
	reported := map[string]string{}
	maps.Copy(reported, b.static)
	reported[statusKey] = b.statusAddress()
	return reported
}

// openStatus switches to the complete status pages, which need all components.
func (b *Broker) openStatus() {
	pages := status.New(status.Options{
		Source:     statusSource{b},
		Storage:    b.logs,
		Components: b.reporting,
		Version:    b.version,
		StartedAt:  b.startedAt,
		Now:        b.env.Clock.Now,
		Waiting:    b.waiting,
		Health:     b.health.Status,
	})
	b.statusPages.Store(&pages)
}

// reportingComponents lists the components that have metrics or warnings, in the order of the warnings.
func (b *Broker) reportingComponents() (c status.Components) {
	c.Add(b.health)
	c.Add(status.WarningsFunc(b.foreignWarnings))
	c.Add(b.formation)
	if b.certs.Enabled() {
		c.Add(b.certs)
		c.Add(status.MetricsFunc(b.server.Metrics().WriteTLSMetrics))
	}
	if b.tier != nil {
		c.Add(b.tier)
		c.Add(b.remoteReader)
	}
	c.Add(b.logs)
	if b.config.IsBroker() {
		c.Add(b.clock)
		c.Add(b.replicas)
		c.Add(b.isr)
		c.Add(b.fetchers)
		c.Add(status.MetricsFunc(b.writeFetchSessions))
		c.Add(groupMetrics{b})
		c.Add(transactions.Metrics{Markers: b.markers, LateAfter: b.config.Transactions.TimeoutMax + lateTxnMargin})
	} else {
		c.Add(status.MetricsFunc(b.clock.WriteMetrics)) // the brokers warn about a dedicated controller's clock
	}
	if b.config.IsController() {
		c.Add(b.controller)
	}
	c.Add(status.WarningsFunc(b.lostRetentionWarnings))
	c.Add(b.cluster)
	c.Add(b.server.Metrics())
	c.Add(b.prelogin)
	c.Add(b.sasl.authenticators)
	c.Add(b.audit)
	c.Add(b.quotas)
	return c
}

// warnings describes the problems of this node that its replicas do not show.
func (b *Broker) warnings() []string { return b.reporting.Warnings() }

// topicExists reports whether the published metadata has a topic with that name.
func (b *Broker) topicExists(name string) bool { return b.cluster.Image().Topic(name) != nil }

func (b *Broker) writeFetchSessions(w *metric.Writer) {
	count, partitions, evictions := b.api.FetchSessions()
	writeFetchSessions(w, count, partitions, evictions)
}

func (b *Broker) serveStatus() {
	pages := status.Guard(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		(*b.statusPages.Load()).ServeHTTP(w, r)
	}), b.authorizeHTTP, b.env.Clock)
	srv := status.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if principal := b.httpPrincipal(r); principal != server.Anonymous {
			prelogin.Identify(r, principal)
		}
		if console := b.console.Load(); console != nil && !status.Serves(r.URL.Path) {
			(*console).ServeHTTP(w, r)
			return
		}
		pages.ServeHTTP(w, r)
	}), b.logger)
	ended := make(chan struct{})
	b.env.Go("http", func() { // ends when the server is closed below
		defer close(ended)
		if err := b.prelogin.Serve(srv, b.statusListener, b.httpTLS()); !errors.Is(err, http.ErrServerClosed) {
			b.logger.Error("the HTTP listener failed; metrics and health are not served",
				"address", b.statusAddress(), "error", err)
		}
	})
	b.onStop(func() {
		_ = srv.Close() // aborts active requests; the error is of no use
		<-ended
	})
}

// listenStatus binds the configured address. If that is the default address and it is in use, for
// example by another broker on this machine, it falls back to a free port.
func (b *Broker) listenStatus() (net.Listener, error) {
	ln, err := b.env.Net.Listen(context.Background(), b.config.HTTPListener)
	if _, explicit := b.static[statusKey]; err == nil || explicit || !errors.Is(err, syscall.EADDRINUSE) {
		return ln, err
	}
	ln, err = b.env.Net.Listen(context.Background(), "127.0.0.1:0")
	if err == nil {
		b.logger.Warn(
			"default address for metrics and health is in use; using a free port. Set "+statusKey+" to choose one",
			"default_address", b.config.HTTPListener, "address", ln.Addr().String())
	}
	return ln, err
}

// statusSource adapts a Broker to status.Source.
type statusSource struct{ b *Broker }

func (s statusSource) Stage() status.Stage                   { return status.Stage(s.b.stage.Load()) }
func (s statusSource) Self() ident.BrokerID                  { return s.b.config.NodeID }
func (s statusSource) ClusterID() string                     { return s.b.logs.ClusterID() }
func (s statusSource) Image() *metadata.Image                { return s.b.cluster.Image() }
func (s statusSource) Partitions() []*partition.Partition    { return s.b.partitions.All() }
func (s statusSource) IsActiveController() bool              { return s.b.cluster.Quorum().Leading }
func (s statusSource) QuorumWarnings() []string              { return s.b.controller.QuorumWarnings() }
func (s statusSource) Journal(name string) []group.Rebalance { return s.b.journal.forGroup(name) }

func (s statusSource) Roles() (broker, controller bool) {
	return s.b.config.IsBroker(), s.b.config.IsController()
}
