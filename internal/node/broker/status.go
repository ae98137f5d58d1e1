package broker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"syscall"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/audit"
	"github.com/moldau/moldau/internal/node/cluster"
	"github.com/moldau/moldau/internal/node/logmanager"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/prelogin"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/node/status"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/filecache"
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
		Source:       statusSource{b},
		Version:      b.version,
		StartedAt:    b.startedAt,
		Now:          b.env.Clock.Now,
		Waiting:      b.waiting,
		Quotas:       b.quotas.Usage,
		Logins:       b.loginCounts,
		Warnings:     b.warnings,
		Prelogin:     b.prelogin,
		Health:       b.health.Status,
		ClockSkew:    b.clock.Skew,
		Strays:       b.logs.Strays,
		Certificates: b.certs.Status,
		Tier:         b.tier,
		RemoteReader: b.remoteReader,
	})
	b.statusPages.Store(&pages)
}

// warnings describes the problems of this node that its replicas do not show.
func (b *Broker) warnings() []string {
	return slices.Concat(b.health.Warnings(), b.foreignWarnings(), b.formation.Warnings(),
		b.certificateWarnings(), b.tierWarnings(), b.logs.Warnings(),
		b.clockWarnings(), b.lostRetentionWarnings())
}

func (b *Broker) clockWarnings() []string {
	if !b.config.IsBroker() {
		return nil // the brokers report the clock of a dedicated controller
	}
	return b.clock.Warnings()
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

func (s statusSource) Stage() status.Stage                 { return status.Stage(s.b.stage.Load()) }
func (s statusSource) Self() ident.BrokerID                { return s.b.config.NodeID }
func (s statusSource) ClusterID() string                   { return s.b.logs.ClusterID() }
func (s statusSource) Image() *metadata.Image              { return s.b.cluster.Image() }
func (s statusSource) Controller() cluster.ControllerStats { return s.b.controller.Stats() }
func (s statusSource) CommittedOffset() moldau.Offset      { return s.b.cluster.Committed().Offset() }
func (s statusSource) Quorum() quorum.Status               { return s.b.cluster.Quorum() }
func (s statusSource) Partitions() []*partition.Partition  { return s.b.partitions.All() }
func (s statusSource) Server() *server.Metrics             { return s.b.server.Metrics() }
func (s statusSource) FetchSessions() (sessions, partitions int, evictions int64) {
	return s.b.api.FetchSessions()
}

func (s statusSource) Roles() (broker, controller bool) {
	return s.b.config.IsBroker(), s.b.config.IsController()
}

func (s statusSource) Replication() status.Replication {
	isr := s.b.isr
	r := status.Replication{
		Fetchers:    s.b.fetchers.Stats(),
		ISRShrinks:  isr.Shrinks.Load(),
		ISRExpands:  isr.Expands.Load(),
		ISRFailures: isr.Failures.Load(),
	}
	r.UnfinishedRepairs, r.ReplacedLogs = s.b.replicas.RepairStats()
	return r
}

func (s statusSource) Observers() []quorum.VoterStatus { return s.b.cluster.Raft().Observers() }

func (s statusSource) AuditCounts() []audit.Count { return s.b.audit.Counts() }

func (s statusSource) Files() filecache.Stats { return s.b.logs.FileStats() }

func (s statusSource) Topics() map[string]*partition.TopicStats { return s.b.replicas.TopicStats() }

func (s statusSource) Cleaner() logmanager.CleanerStatus { return s.b.logs.CleanerStatus() }

// FailingTasks implements status.Source.
func (s statusSource) FailingTasks() int { return len(s.b.logs.FailingTasks()) }

func (s statusSource) Scrubs() logmanager.ScrubStatus { return s.b.logs.ScrubStatus() }

func (s statusSource) Recovery() logmanager.RecoveryStatus { return s.b.logs.RecoveryStatus() }

func (s statusSource) LogDirs() []status.LogDir {
	var dirs []status.LogDir
	for _, d := range s.b.logs.DescribeDirs() {
		dirs = append(dirs, status.LogDir{
			Path:    d.Path,
			Total:   d.Total,
			Free:    d.Free,
			Failure: d.Failure,
			Space:   d.Space,
			Flusher: d.Flusher,
			Futures: len(d.Futures),
		})
	}
	return dirs
}
