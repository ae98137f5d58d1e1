package serve

import (
	"context"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/cli/command"
	"github.com/moldau/moldau/internal/cli/pipeline"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/apply"
	"github.com/moldau/moldau/internal/client/schemas"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/must"
	"github.com/moldau/moldau/internal/node/broker"
	"github.com/moldau/moldau/internal/store/logdir"
	"github.com/moldau/moldau/streams/serde/registry"
)

const applyFlagUsage = "apply this file or directory at startup, as 'moldau apply' does; it deletes nothing"

// startupRetryTimeout limits the retries of one request of a StartupApplier.
const startupRetryTimeout = 10 * time.Second

// StartupApplier applies a node's startup file, as `moldau apply` would. It implements
// broker.StartupTask, because the broker must not import its clients.
type StartupApplier struct{ *apply.Startup }

// LoadStartupFile reads what a broker applies at startup: the YAML files at path, and the topics in
// createTopics, the value of KAFKA_CREATE_TOPICS. The result is nil if there is nothing.
func LoadStartupFile(path, createTopics string, variables command.Environ) (*apply.Manifest, error) {
	if path == "" && createTopics == "" {
		return nil, nil
	}
	if path == "-" {
		return nil, command.Usagef("%s must be a file or a directory, not standard input", config.ApplyFileKey)
	}
	sources := apply.Sources{Getenv: variables.Get, CreateTopics: createTopics, Workers: new(pipeline.File).Add}
	if path != "" {
		sources.Paths = []string{path}
	}
	return apply.Load(sources)
}

// RunWithStartupFile is broker.Run for a node that may have something to apply. It calls ready afterwards.
func RunWithStartupFile(ctx context.Context, c *command.CLI, opt broker.Options, ready func(*broker.Broker)) error {
	// Static holds the node's configs by key.
	resolved, err := config.ResolveBroker(opt.Static)
	if err != nil {
		return err
	}
	if !resolved.IsBroker() {
		return broker.Run(ctx, opt, ready)
	}
	manifest, err := LoadStartupFile(opt.Static[config.ApplyFileKey], c.Env.Get(config.CreateTopicsVariable), c.Env)
	if err != nil && !hasStartedBefore(opt.Env.FS, resolved.LogDirs) {
		return err
	}
	if err != nil {
		opt.Logger.Error("the startup file was not applied; the node has data, and starts without it", "error", err)
		opt.StartupTask = invalidStartupFile{err}
		return broker.Run(ctx, opt, ready)
	}
	if manifest == nil {
		return broker.Run(ctx, opt, ready)
	}
	applier := StartupApplier{apply.NewStartup(manifest, opt.Logger)}
	opt.StartupTask = applier
	// The call of ready waits in a goroutine, because the broker must serve while the file is
	// applied.
	var announcement sync.WaitGroup
	defer announcement.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return broker.Run(ctx, opt, func(b *broker.Broker) {
		announcement.Go(func() {
			select {
			case <-applier.Settled(): // the file is applied, or the node has stopped waiting for that
			case <-ctx.Done():
			}
			if ctx.Err() == nil {
				ready(b)
			}
		})
	})
}

// Run implements broker.StartupTask. access lets a client in this process act with the node's own
// authority.
func (s StartupApplier) Run(ctx context.Context, access broker.NodeAccess) {
	cluster := connectAsNode(access)
	defer cluster.Admin.Kafka.Close()
	s.Startup.Run(ctx, apply.Node{
		Cluster:       cluster,
		ClusterID:     access.ClusterID,
		HasPeers:      access.HasPeers,
		ActiveBrokers: access.ActiveBrokers,
		ClusterConfig: access.ClusterConfig,
	})
}

// hasStartedBefore reports whether one of a node's log directories is formatted.
func hasStartedBefore(fsys env.FS, logDirs []string) bool {
	return slices.ContainsFunc(logDirs, func(dir string) bool {
		_, err := logdir.Inspect(fsys, dir)
		return err == nil
	})
}

// invalidStartupFile is a broker.StartupTask that only warns. All nodes may share the file, so a mistake in
// it must not keep each one down that restarts.
type invalidStartupFile struct{ err error }

func (invalidStartupFile) Run(context.Context, broker.NodeAccess) {}

func (invalidStartupFile) NotReadyReason() string { return "" }

func (f invalidStartupFile) Warnings() []string { return apply.StartupWarnings(f.err) }

// applyToDevCluster makes one attempt, because all brokers are running. A mistake ends the command.
func applyToDevCluster(ctx context.Context, manifest *apply.Manifest, b *broker.Broker, logger *slog.Logger) error {
	if manifest == nil {
		return nil
	}
	cluster := connectAsNode(b.NodeAccess())
	defer cluster.Admin.Kafka.Close()
	err := apply.NewStartup(manifest, logger).Attempt(ctx, cluster)
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// connectAsNode returns the cluster as a broker of this process reaches it. The caller must close its
// Kafka client.
func connectAsNode(access broker.NodeAccess) apply.Cluster {
	dial := func(ctx context.Context, _, address string) (net.Conn, error) { return access.Dial(ctx, address) }
	kafka, err := kgo.NewClient(
		kgo.SeedBrokers(access.Address),
		kgo.Dialer(dial),
		kgo.AlwaysRetryEOF(),
		kgo.ClientID("moldau-apply"),
		kgo.RetryTimeout(startupRetryTimeout),
		kgo.RetryBackoffFn(func(int) time.Duration { return admin.RetryBackoff }),
		kgo.MetadataMinAge(admin.RetryBackoff),
		kgo.DisableClientMetrics(),
	)
	must.True(err == nil, "the options are constant, and the broker has checked its address")
	return apply.Cluster{
		Admin: admin.NewClient(kafka),
		Registry: func(context.Context) (*schemas.Client, error) {
			// The transport reaches the node's registry directly, so the URL is only a placeholder.
			return command.NewSchemaClient(registry.Config{URLs: []string{"http://localhost"}, Transport: access.Registry})
		},
	}
}
