package broker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"syscall"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/node/status"
	"github.com/moldau/moldau/internal/store/filecache"
)

// statusKey is the setting for the address of the status pages.
const statusKey = "moldau.http.listener"

// bindStatus takes the port of the status pages, where one is configured.
func (b *Broker) bindStatus() (err error) {
	if b.config.HTTPListener == "" {
		return nil
	}
	if b.statusListener, err = b.listenStatus(); err != nil {
		return fmt.Errorf("%s: cannot listen on %s: %w", statusKey, b.config.HTTPListener, err)
	}
	b.onStop(func() { _ = b.statusListener.Close() }) // where the start fails; the server has closed it otherwise
	return nil
}

func (b *Broker) statusAddress() string {
	if b.statusListener == nil {
		return ""
	}
	return b.statusListener.Addr().String()
}

// reportedStaticConfig is the settings as clients are told them: the address of the status pages is where they are, so that a tool
// which speaks to this broker finds them.
func (b *Broker) reportedStaticConfig() map[string]string {
	if b.statusListener == nil || b.statusAddress() == b.config.HTTPListener {
		return b.static
	}
	reported := map[string]string{}
	maps.Copy(reported, b.static)
	reported[statusKey] = b.statusAddress()
	return reported
}

// openStatus serves the pages for metrics and health. It answers before the ports of clients do: a broker that still starts
// says so.
func (b *Broker) openStatus() error {
	if b.statusListener == nil {
		return nil
	}
	srv := status.NewServer(status.New(status.Options{
		Source: statusSource{b}, Version: b.version, StartedAt: b.startedAt, Now: b.env.Clock.Now,
	}), b.logger)
	ended := make(chan struct{})
	b.env.Go("http", func() { // ends when the server is closed below
		defer close(ended)
		if err := srv.Serve(b.statusListener); !errors.Is(err, http.ErrServerClosed) {
			b.logger.Error("the HTTP listener failed; metrics and health are not served", "address", b.statusAddress(), "error", err)
		}
	})
	b.onStop(func() {
		_ = srv.Close() // ends requests under way; nobody waits for the error
		<-ended
	})
	return nil
}

// listenStatus binds the configured address. Where nobody configured one and another broker of this machine has the
// usual port, a free one serves as well.
func (b *Broker) listenStatus() (net.Listener, error) {
	ln, err := b.env.Net.Listen(context.Background(), b.config.HTTPListener)
	if _, explicit := b.static[statusKey]; err == nil || explicit || !errors.Is(err, syscall.EADDRINUSE) {
		return ln, err
	}
	ln, err = b.env.Net.Listen(context.Background(), "127.0.0.1:0")
	if err == nil {
		b.logger.Warn("the usual address for metrics and health is taken; a free port serves them. Set "+statusKey+" to choose one",
			"usual", b.config.HTTPListener, "now", ln.Addr().String())
	}
	return ln, err
}

// statusSource is the broker as the status pages see it.
type statusSource struct{ b *Broker }

func (s statusSource) Stage() status.Stage                  { return status.Stage(s.b.stage.Load()) }
func (s statusSource) Self() moldau.BrokerID                { return s.b.config.NodeID }
func (s statusSource) ClusterID() string                    { return s.b.identity.ClusterID }
func (s statusSource) Image() *metadata.Image               { return s.b.cluster.Image() }
func (s statusSource) Quorum() quorum.Status                { return s.b.cluster.Quorum() }
func (s statusSource) Partitions() []*partition.Partition   { return s.b.partitions.All() }
func (s statusSource) Server() *server.Metrics              { return s.b.server.Metrics() }
func (s statusSource) FetchSessions() (n, p int, out int64) { return s.b.api.FetchSessions() }

func (s statusSource) Files() filecache.Stats { return s.b.storage.files.Stats() }

func (s statusSource) Topics() map[string]*partition.TopicStats { return s.b.stats.all() }

func (s statusSource) Cleaner() status.Cleaner { return s.b.cleaner.currentStatus() }

func (s statusSource) LogDirs() []status.LogDir {
	var dirs []status.LogDir
	for i, d := range s.b.describeDirs() {
		dir := status.LogDir{Path: d.Path, Total: d.Total, Free: d.Free, Failure: d.Failure, Futures: len(d.Futures)}
		if i < len(s.b.storage.dirs) { // behind them come those that could not be opened
			dir.Space, dir.Flusher = s.b.storage.dirs[i].home.Space(), s.b.storage.dirs[i].flusher
		}
		dirs = append(dirs, dir)
	}
	return dirs
}
