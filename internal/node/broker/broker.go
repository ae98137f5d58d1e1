// Package broker wires the components of one node together.
//
// [Start] opens the log directories (logmanager), binds the listeners (server, api), starts the
// metadata quorum and registers the broker (cluster), and then passes the metadata to the replica
// manager (replicas) and accepts connections. [Broker.Stop] undoes these steps in reverse order.
// The package also creates the two coordinators, schedules the periodic tasks, and adapts the
// components to the status pages.
//
// Its tests run a whole broker and cover behaviour that spans several components.
package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/api"
	"github.com/moldau/moldau/internal/node/cluster"
	"github.com/moldau/moldau/internal/node/logmanager"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/node/replicas"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/node/status"
	"github.com/moldau/moldau/internal/node/transactions"
	"github.com/moldau/moldau/internal/proto/config"
)

// Options configures a broker.
type Options struct {
	Env    env.Env
	Logger *slog.Logger
	// Static is the static broker config, keyed by Kafka's config names.
	Static map[string]string
	// Authorizer authorizes every request. If it is nil, all requests are allowed.
	Authorizer access.Authorizer
	Version    string // program version, reported by /metrics
}

// Broker is one running node.
type Broker struct {
	env     env.Env
	logger  *slog.Logger
	config  config.Broker
	static  map[string]string
	dynamic cluster.Config // resolves dynamic configs

	incarnation moldau.UUID // new for every start
	dialer      *peer.Dialer
	pool        *peer.Pool
	brokers     *peer.Brokers

	controllerClient *cluster.ControllerClient

	logs       *logmanager.Manager
	cluster    *cluster.Metadata
	member     *cluster.Member // nil until the broker is registered
	partitions *partition.Table
	replicas   *replicas.Manager

	groups         *api.GroupCoordinator
	journal        groupJournal // recent group rebalances
	transactions   *transactions.Coordinator
	markers        *transactions.MarkerWriter
	txnRecovery    *transactions.CrashRecovery
	api            *api.Broker
	server         *server.Server
	boundListeners map[string]boundListener // by listener name
	statusListener net.Listener             // HTTP listener for metrics and health; nil if disabled
	version        string
	stage          atomic.Int32 // a status.Stage

	startedAt   time.Time
	startupTime time.Duration // time from startup until the ports opened
	stopFuncs   []func()      // cleanup functions, run in reverse order
	failed      chan error    // the first fatal error; capacity 1
}

// boundListener is a configured listener and the port that it was bound to.
type boundListener struct {
	listener config.Listener
	kind     server.Kind
	port     int
}

// Run runs a broker until ctx is done or a fatal error occurs. If ready is not nil, Run calls it
// once the broker is serving.
func Run(ctx context.Context, opt Options, ready func(*Broker)) error {
	b, err := Start(opt)
	if err != nil {
		return err
	}
	if ready != nil {
		ready(b)
	}
	select {
	case <-ctx.Done():
		return b.Stop()
	case err := <-b.failed:
		return errors.Join(err, b.Stop())
	}
}

// Start starts a broker. When it returns, the ports are open and the metadata is loaded, but
// partitions that were not closed cleanly may still be recovering. The caller must call Stop.
func Start(opt Options) (*Broker, error) {
	b := &Broker{
		env: opt.Env, logger: opt.Logger, static: opt.Static, startedAt: opt.Env.Clock.Now(),
		cluster: cluster.NewMetadata(), partitions: partition.NewTable(),
		boundListeners: make(map[string]boundListener), failed: make(chan error, 1), version: opt.Version,
	}
	var err error
	if b.config, err = config.ResolveBroker(opt.Static); err != nil {
		return nil, err
	}
	b.dynamic = cluster.Config{Static: &b.config, Properties: b.static, Logger: b.logger}
	b.createPeers()
	b.createMembership()
	authorizer := opt.Authorizer
	if authorizer == nil {
		authorizer = access.AllowAll{}
	}
	for _, step := range []func() error{b.openLogs, func() error { return b.bind(authorizer) }, b.startQuorum, b.openStatus, b.register, b.serve} {
		if err := step(); err != nil {
			b.runStopFuncs()
			return nil, err
		}
	}
	b.startupTime = b.env.Clock.Now().Sub(b.startedAt)
	b.stage.Store(int32(status.Serving))
	return b, nil
}

// runStopFuncs runs the functions registered with onStop in reverse order.
func (b *Broker) runStopFuncs() {
	for i := len(b.stopFuncs) - 1; i >= 0; i-- {
		b.stopFuncs[i]()
	}
	b.stopFuncs = nil
}

// onStop registers fn to run when the broker stops or a later startup step fails.
func (b *Broker) onStop(fn func()) { b.stopFuncs = append(b.stopFuncs, fn) }

// createPeers prepares the connections to other nodes. They are closed after everything else.
func (b *Broker) createPeers() {
	b.incarnation = moldau.NewUUID(b.env.Rand)
	b.dialer = &peer.Dialer{Env: b.env, Self: b.identity}
	b.pool = peer.NewPool(b.dialer)
	b.brokers = &peer.Brokers{Pool: b.pool, Image: b.cluster.Image, Listener: b.config.InterBrokerListener}
	b.onStop(b.pool.Close)
}

// identity returns the identity that this node states to other nodes.
func (b *Broker) identity() peer.Identity {
	return peer.Identity{ClusterID: b.logs.ClusterID(), NodeID: b.config.NodeID, Incarnation: b.incarnation}
}

// openLogs locks and verifies the log directories and creates the replica manager. It opens no log
// yet.
func (b *Broker) openLogs() (err error) {
	b.logs, err = logmanager.Open(logmanager.Options{
		Env: b.env, Logger: b.logger, Config: &b.config, Partitions: b.partitions, Fail: b.fail,
	})
	if err != nil {
		return err
	}
	b.onStop(b.logs.Close)
	b.replicas = replicas.New(replicas.Options{
		Logger: b.logger, Config: b.dynamic, Partitions: b.partitions, Logs: b.logs, Listener: replicaListener{b},
	})
	return nil
}

// bind creates the request handlers and binds the listeners, so that their port numbers are known.
// The server does not accept connections yet.
func (b *Broker) bind(authorizer access.Authorizer) error {
	b.txnRecovery = transactions.NewCrashRecovery(transactions.RecoveryOptions{
		Clock: b.env.Clock, Logger: b.logger, Partitions: b.partitions, Logs: b.logs,
		ProducerExpiration: func() time.Duration { return b.liveConfig().ProducerIDExpiration },
	})
	b.groups, b.transactions = b.newGroupCoordinator(), b.newTxnCoordinator()
	b.markers = transactions.NewMarkerWriter(transactions.MarkerOptions{
		Clock: b.env.Clock, Logger: b.logger, Self: b.config.NodeID, Image: b.cluster.Image,
		Partitions: b.partitions, Coordinator: b.transactions, Groups: b.groups,
	})
	b.onStop(b.stopCoordinators)
	if err := b.bindStatus(); err != nil {
		return err
	}
	b.api = api.New(api.Options{
		Env: b.env, Logger: b.logger, Metadata: b.cluster, Partitions: b.partitions, Groups: b.groups, Transactions: b.transactions,
		Markers: b.markers, ProducerIDs: transactions.NewProducerIDPool(b.config.NodeID, b.cluster), Authorizer: authorizer,
		ControllerClient: b.controllerClient,
		Controllers:      func() []config.Listener { return b.advertised(b.config.AdvertisedControllers) },
		Identity:         b.identity, Logs: b.logs, NewUUID: func() moldau.UUID { return moldau.NewUUID(b.env.Rand) },
		Config: api.Config{
			ClusterID: b.logs.ClusterID(), Self: b.config.NodeID, Broker: &b.config, Static: b.reportedStaticConfig(),
			AutoCreateTopics: b.config.AutoCreateTopics, FetchMaxBytes: int(b.config.FetchMaxBytes),
			FetchSessions: int(b.config.FetchSessionSlots), PartitionsPerResponse: int(b.config.MaxRequestPartitionSizeLimit),
			RequestTimeout: b.config.RequestTimeout,
		},
	})
	b.onStop(b.api.StopRegexResolutions) // runs after serve's cleanup has stopped the coordinators
	b.server = server.New(server.Options{Env: b.env, Logger: b.logger, Router: b.api, Limits: b.limits()})
	b.onStop(b.server.Close) // in case startup fails; Close is idempotent
	for _, l := range b.config.Listeners {
		if err := b.listen(l, server.ForBrokers); err != nil {
			return err
		}
	}
	for _, l := range b.config.ControllerListeners {
		if err := b.listen(l, server.ForControllers); err != nil {
			return err
		}
	}
	return nil
}

func (b *Broker) listen(l config.Listener, kind server.Kind) error {
	addr, err := b.server.Listen(server.Listener{Name: l.Name, Kind: kind, Address: l.Addr()})
	if err != nil {
		return err
	}
	port, err := portOf(addr)
	if err != nil {
		return err
	}
	b.boundListeners[l.Name] = boundListener{l, kind, port}
	return nil
}

func (b *Broker) limits() server.Limits {
	c := b.config
	return server.Limits{
		FrameMax: c.SocketRequestMaxBytes, RequestMemory: c.RequestMemoryBytes,
		ConnectionLimits: connectionLimits(&c), Idle: c.ConnectionsMaxIdle, RequestArrival: 30 * time.Second,
		SocketSendBytes: int(c.SocketSendBufferBytes), SocketReceiveBytes: int(c.SocketReceiveBufferBytes),
	}
}

func connectionLimits(c *config.Broker) server.ConnectionLimits {
	l := server.ConnectionLimits{
		Connections: translateLimit(c.MaxConnections), ConnectionsPerIP: translateLimit(c.MaxConnectionsPerIP),
		ConnectionRate: translateLimit(c.MaxConnectionCreationRate), ConnectionsOf: make(map[string]int),
		ListenerConnections: make(map[string]int), ListenerConnectionRate: make(map[string]int),
	}
	if c.MaxConnectionsPerIP == 0 {
		l.ConnectionsPerIP = -1
	}
	for address, n := range c.MaxConnectionsPerIPOverrides {
		l.ConnectionsOf[address] = int(n)
	}
	for name, n := range c.ListenerMaxConnections {
		l.ListenerConnections[name] = int(n)
	}
	for name, n := range c.ListenerConnectionCreationRate {
		l.ListenerConnectionRate[name] = translateLimit(n)
	}
	return l
}

// translateLimit maps Kafka's value for "no limit", math.MaxInt32, to the server's, which is 0.
func translateLimit(n int32) int {
	if n == math.MaxInt32 {
		return 0
	}
	return int(n)
}

// startQuorum opens the metadata log and waits until this replica is its leader.
func (b *Broker) startQuorum() error {
	dir := filepath.Join(b.config.MetadataLogDir, cluster.MetadataDir)
	dirID, logEnv, shutdown := b.logs.MetadataLogDir()
	log, err := quorum.OpenLog(logEnv, dir, shutdown)
	if err != nil {
		return fmt.Errorf("metadata log %s: %w", dir, err)
	}
	b.onStop(func() {
		if err := log.Close(); err != nil {
			b.logger.Error("failed to close metadata log", "error", err)
		}
	})
	b.logs.LogRecoveryResult("the metadata log", dir, log.Recovery())
	self := quorum.Voter{ID: b.config.NodeID, Directory: dirID}
	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	stop, err := b.cluster.Start(quorum.Options{
		Env: logEnv, Dir: dir, Self: self, Voters: []quorum.Voter{self}, Log: log, Logger: b.logger,
	}, func(err error) { b.fail(err); cancel(err) })
	if err != nil {
		return err
	}
	b.onStop(stop)
	return b.cluster.AwaitActive(ctx)
}

// fail reports a fatal error to Run. Only the first error is kept.
func (b *Broker) fail(err error) {
	select {
	case b.failed <- err:
	default:
	}
}

// register adds this broker to the cluster. It does not bootstrap a new cluster over existing logs.
func (b *Broker) register() (err error) {
	if b.cluster.IsEmpty() {
		if err := b.logs.CheckUnused(); err != nil {
			return err
		}
	}
	b.member, err = b.cluster.Register(b.dynamic, cluster.Registration{
		ClusterID: b.logs.ClusterID(), Incarnation: b.incarnation,
		Listeners: b.advertised(b.config.AdvertisedListeners), LogDirs: b.logs.DirectoryIDs(),
	})
	return err
}

// liveConfig returns the static broker config with the current dynamic overrides applied.
func (b *Broker) liveConfig() *config.Broker { return b.dynamic.Broker(b.cluster.Image()) }

// serve starts loading logs in the background, starts the periodic tasks and begins to accept
// connections. It does not wait for the logs.
func (b *Broker) serve() error {
	b.logs.Start(logmanager.StartOptions{
		Controller: b.member, Image: b.cluster.Image(), LiveConfig: b.liveConfig, Requests: b.server.Metrics().Transfers,
	})
	b.onStop(func() { b.logs.Stop(b.member.Epoch()) })
	ctx, cancel := context.WithCancel(context.Background())
	var tasks sync.WaitGroup
	b.onStop(func() { cancel(); tasks.Wait() })
	b.onStop(b.stopCoordinators) // before the logs close, because coordinators write to them
	b.onStop(b.cluster.Subscribe(b.replicas.Reconcile))
	if b.logs.Unclean() {
		b.logger.Warn("recovering logs after an unclean shutdown or a restore; partitions are unavailable until "+
			"recovered, see /readyz", "partitions", b.partitions.Len())
	}
	b.logs.StartMaintenance()
	b.runPeriodically(ctx, &tasks, "checkpoint high watermarks", b.config.HWCheckpointInterval, b.logs.CheckpointHighWatermarks)
	b.runPeriodically(ctx, &tasks, "checkpoint recovery points", b.config.FlushCheckpointInterval, b.logs.CheckpointRecoveryPoints)
	b.runPeriodically(ctx, &tasks, "checkpoint log starts", b.config.StartOffsetCheckpointInterval, func() {
		b.logs.CheckpointLogStarts() // a failure is logged
	})
	b.runPeriodically(ctx, &tasks, "producer expiry", b.config.ProducerExpiryCheckInterval, b.logs.ExpireProducers)
	b.runPeriodically(ctx, &tasks, "hanging transactions", b.hangingTxnMargin(), b.abortHanging)
	tasks.Add(1)
	b.env.Go("crash recovery", func() { // ends with ctx
		defer tasks.Done()
		b.txnRecovery.Run(ctx, b.markers)
	})
	b.server.Serve()
	b.onStop(b.server.Close) // before the logs close, so that clients see no storage errors
	return nil
}

// runPeriodically starts a goroutine that calls fn once per interval until ctx is done. It does
// nothing if interval is not positive.
func (b *Broker) runPeriodically(ctx context.Context, tasks *sync.WaitGroup, name string, interval time.Duration, fn func()) {
	if interval <= 0 {
		return
	}
	tasks.Add(1)
	b.env.Go(name, func() { // exits when ctx is done; shutdown waits for tasks
		defer tasks.Done()
		for env.Sleep(ctx, b.env.Clock, interval) == nil {
			fn()
		}
	})
}

// Stop shuts the broker down cleanly. It closes the listeners and connections, closes the logs and
// writes the clean shutdown markers.
func (b *Broker) Stop() error {
	b.stage.Store(int32(status.Stopping))
	b.runStopFuncs()
	return nil
}
