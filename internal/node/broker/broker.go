// Package broker wires the parts of one node together: it starts them bottom up, makes the
// partitions what the metadata says, and stops everything in reverse.
package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/api"
	"github.com/moldau/moldau/internal/node/cluster"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/node/status"
	"github.com/moldau/moldau/internal/node/transactions"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
	"github.com/moldau/moldau/internal/store/filecache"
	"github.com/moldau/moldau/internal/store/logdir"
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

	identity      logdir.Identity
	incarnation   moldau.UUID
	cleanShutdown bool // the previous shutdown was clean
	ranBefore     bool // the log directories were used by an earlier run
	logsMayBeOpen bool // startup has reached the step that opens logs

	storage    *storage
	cluster    *cluster.Metadata
	member     *cluster.Member // nil until the broker is registered
	partitions *partition.Table
	// flushingTopics is the set of user topics with flush.messages=1. While it is not empty, the
	// internal topics also flush every write. Only the quorum's loop accesses it.
	flushingTopics map[string]bool
	// syncedTopics, crash and startupImage are used to recover from a machine crash. startupImage
	// is the metadata as of startup.
	syncedTopics *syncedTopics
	crash        *crashRecovery
	startupImage *metadata.Image

	cleaner        *cleaner
	groups         *api.GroupCoordinator
	journal        groupJournal // recent group rebalances
	transactions   *transactions.Coordinator
	markers        *transactions.MarkerWriter
	stats          topicStats
	scrubbers      atomic.Pointer[[]*scrubber]
	codecs         record.Codecs
	api            *api.Broker
	server         *server.Server
	boundListeners map[string]boundListener // by listener name
	statusListener net.Listener             // HTTP listener for metrics and health; nil if disabled
	version        string
	stage          atomic.Int32 // a status.Stage

	moves        *moveQueue
	retentionDue chan struct{} // triggers retention ahead of schedule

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
		incarnation: moldau.NewUUID(opt.Env.Rand), cluster: cluster.NewMetadata(), partitions: partition.NewTable(), flushingTopics: make(map[string]bool),
		boundListeners: make(map[string]boundListener), failed: make(chan error, 1), retentionDue: make(chan struct{}, 1), moves: newMoveQueue(), version: opt.Version,
	}
	var err error
	if b.config, err = config.ResolveBroker(opt.Static); err != nil {
		return nil, err
	}
	b.dynamic = cluster.Config{Static: &b.config, Properties: b.static, Logger: b.logger}
	b.cleaner = newCleaner(b)
	b.crash = newCrashRecovery()
	authorizer := opt.Authorizer
	if authorizer == nil {
		authorizer = access.AllowAll{}
	}
	for _, step := range []func() error{b.openStorage, func() error { return b.bind(authorizer) }, b.startQuorum, b.openStatus, b.register, b.serve} {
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

// maxOpenLogFiles returns how many files the logs may keep open, given the process's file
// descriptor limit. Logs get half of the limit, because connections need the other half. The result
// is capped at the number of partitions that one broker can keep busy.
func maxOpenLogFiles(processMax int) int {
	const limit = 64 << 10
	if processMax <= 0 {
		return limit
	}
	return max(min(processMax/2, limit), 16)
}

// openStorage locks the log directories, verifies their identity, and reads their clean shutdown
// markers and checkpoints.
func (b *Broker) openStorage() error {
	b.storage = &storage{
		env: b.env, logger: b.logger, partitions: b.partitions, alarm: make(chan struct{}, 1), files: filecache.New(maxOpenLogFiles(b.env.FilesMax())),
	}
	b.cleanShutdown = true
	var opened []*logDir
	for _, path := range b.config.LogDirs {
		d, err := b.storage.openDir(path)
		if err == nil {
			opened = append(opened, d)
			b.onStop(d.release)
		} else if err := b.markDirOffline(path, err); err != nil {
			return err
		}
	}
	if err := b.resolveIdentity(opened); err != nil {
		return err
	}
	for _, d := range opened {
		err := b.loadDir(d)
		if err == nil {
			b.storage.dirs = append(b.storage.dirs, d)
		} else if err := b.markDirOffline(d.path, err); err != nil {
			return err
		}
	}
	return b.storage.recoverMoves()
}

// markDirOffline records that a log directory cannot be opened, so that the broker starts without
// it. It returns the error instead if the directory holds the metadata log or is the last
// one left. It also does so if the directory is locked or belongs to another broker, because the
// operator must notice that mistake immediately.
func (b *Broker) markDirOffline(path string, cause error) error {
	if path == b.metadataLogDirPath() || len(b.storage.unopened) == len(b.config.LogDirs)-1 ||
		errors.Is(cause, env.ErrLocked) || errors.Is(cause, logdir.ErrForeign) {
		return cause
	}
	b.cleanShutdown = false
	b.storage.unopened = append(b.storage.unopened, api.LogDir{Path: path, Total: -1, Free: -1, Failure: cause})
	b.logger.Error("cannot open log directory; its partitions are offline", "directory", path, "error", cause)
	return nil
}

// resolveIdentity takes the cluster ID from the first formatted log directory. If all directories
// are new, it uses the configured ID or generates one.
func (b *Broker) resolveIdentity(opened []*logDir) error {
	b.identity = logdir.Identity{NodeID: b.config.NodeID, ClusterID: b.config.ClusterID}
	for _, d := range opened {
		if id, ok := d.Identity(); ok {
			if b.config.ClusterID != "" && b.config.ClusterID != id.ClusterID {
				return fmt.Errorf("%w: log directory %s belongs to cluster %s, but CLUSTER_ID or moldau.cluster.id is %s: correct or unset it",
					logdir.ErrForeign, d.path, id.ClusterID, b.config.ClusterID)
			}
			b.identity.ClusterID, b.ranBefore = id.ClusterID, true
			return nil
		}
	}
	if b.identity.ClusterID == "" {
		b.identity.ClusterID = moldau.NewUUID(b.env.Rand).String()
	}
	return nil
}

// loadDir formats a new log directory or verifies the identity of an existing one. It then consumes
// the clean shutdown marker and loads the directory's state.
func (b *Broker) loadDir(d *logDir) error {
	want := b.identity
	want.DirectoryID = moldau.NewUUID(b.env.Rand)
	if err := d.Claim(want); err != nil {
		return err
	}
	id, _ := d.Identity()
	d.id = id.DirectoryID
	for _, other := range b.storage.dirs {
		if other.id == d.id {
			return fmt.Errorf("%w: log directories %s and %s have the same directory id %s; one is a copy of the other: remove it from log.dirs",
				logdir.ErrForeign, other.path, d.path, d.id)
		}
	}
	epoch, clean, err := d.TakeCleanMarker()
	if err != nil {
		return err
	}
	if clean || !d.formatted {
		b.onStop(func() { b.restoreCleanMarker(d, epoch) })
	}
	d.clean = clean
	b.cleanShutdown = b.cleanShutdown && clean
	if d.ManifestLost() {
		b.logger.Warn("log directory manifest is missing; a lost partition directory is detected only if a checkpoint lists it",
			"directory", d.path)
	}
	if d.lastShutdown, err = d.BeginBoot(b.env.BootID(), clean || !d.formatted); err != nil {
		return err
	}
	return d.load()
}

// restoreCleanMarker rewrites the clean shutdown marker if startup failed before any log was
// opened, for example because a port was in use. The logs are unchanged, so the next startup need
// not recover them.
func (b *Broker) restoreCleanMarker(d *logDir, epoch moldau.BrokerEpoch) {
	if b.logsMayBeOpen {
		return // closeLogs writes the marker
	}
	if err := d.WriteCleanMarker(epoch); err != nil {
		b.logger.Error("failed to write clean shutdown marker", "directory", d.path, "error", err)
	}
}

// bind creates the request handlers and binds the listeners, so that their port numbers are known.
// The server does not accept connections yet.
func (b *Broker) bind(authorizer access.Authorizer) error {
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
		Controllers: func() []config.Listener { return b.advertised(b.config.AdvertisedControllers) },
		LogDirs:     b.describeDirs, MoveReplica: b.moveReplica, SaveLogStarts: func() map[*partition.Directory]error { return b.storage.checkpoint(logStarts) }, NewUUID: func() moldau.UUID { return moldau.NewUUID(b.env.Rand) },
		Config: api.Config{
			ClusterID: b.identity.ClusterID, Self: b.config.NodeID, Broker: &b.config, Static: b.reportedStaticConfig(),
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
	for address, n := range c.MaxConnectionsPerIPByHost {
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
	home, logEnv, shutdown := b.metadataLogDir()
	log, err := quorum.OpenLog(logEnv, dir, shutdown)
	if err != nil {
		return fmt.Errorf("metadata log %s: %w", dir, err)
	}
	b.onStop(func() {
		if err := log.Close(); err != nil {
			b.logger.Error("failed to close metadata log", "error", err)
		}
	})
	b.storage.logRecoveryResult("the metadata log", dir, log.Recovery())
	self := quorum.Voter{ID: b.config.NodeID, Directory: home.id}
	stop, err := b.cluster.StartSingleVoter(quorum.Options{Env: logEnv, Dir: dir, Self: self, Log: log, Logger: b.logger}, b.fail)
	if err != nil {
		return err
	}
	b.onStop(stop)
	return nil
}

// metadataLogDirPath returns the log directory that holds the metadata log, or the first log
// directory if the metadata log is stored elsewhere. The broker cannot run without this directory.
func (b *Broker) metadataLogDirPath() string {
	if slices.Contains(b.config.LogDirs, b.config.MetadataLogDir) {
		return b.config.MetadataLogDir
	}
	return b.config.LogDirs[0]
}

// metadataLogDir returns the directory that metadataLogDirPath names, the environment through which
// the metadata log does its I/O, and how the log was last shut down.
func (b *Broker) metadataLogDir() (d *logDir, e env.Env, shutdown commitlog.ShutdownKind) {
	e = b.env
	d = b.storage.dirs[slices.IndexFunc(b.storage.dirs, func(d *logDir) bool { return d.path == b.metadataLogDirPath() })]
	if d.path != b.config.MetadataLogDir {
		return d, e, commitlog.ShutdownUnknown
	}
	e.FS = d.fs
	return d, e, d.lastShutdown
}

// fail reports a fatal error to Run. Only the first error is kept.
func (b *Broker) fail(err error) {
	select {
	case b.failed <- err:
	default:
	}
}

// register adds this broker to the cluster. It refuses to bootstrap a new cluster over existing logs.
func (b *Broker) register() (err error) {
	if b.cluster.IsEmpty() {
		if err := b.storage.checkUnused(); err != nil {
			return err
		}
	}
	b.member, err = b.cluster.Register(b.dynamic, cluster.Registration{
		ClusterID: b.identity.ClusterID, Incarnation: b.incarnation,
		Listeners: b.advertised(b.config.AdvertisedListeners), LogDirs: b.storage.directoryIDs(),
	})
	return err
}

// liveConfig returns the static broker config with the current dynamic overrides applied.
func (b *Broker) liveConfig() *config.Broker { return b.dynamic.Broker(b.cluster.Image()) }

// serve starts loading logs in the background, starts the periodic tasks and begins to accept
// connections. It does not wait for the logs.
func (b *Broker) serve() error {
	b.logsMayBeOpen = true
	b.startupImage = b.cluster.Image()
	b.syncedTopics = newSyncedTopics(b.storage, b.startupImage)
	b.storage.start(int(b.config.RecoveryThreadsPerDir))
	b.onStop(b.closeLogs)
	ctx, cancel := context.WithCancel(context.Background())
	var tasks sync.WaitGroup
	tasks.Add(1)
	b.env.Go("log directories", func() { // ends with ctx
		defer tasks.Done()
		b.monitorLogDirs(ctx)
	})
	for _, d := range b.storage.dirs {
		tasks.Add(1)
		b.env.Go("flusher", func() { // ends with ctx
			defer tasks.Done()
			d.flusher.Run(ctx.Done(), b.storage.saveRecoveryPoints)
		})
	}
	b.onStop(func() { cancel(); tasks.Wait() })
	b.onStop(b.stopCoordinators) // before the logs close, because coordinators write to them
	if err := b.cluster.Subscribe(b.reconcile); err != nil {
		return err
	}
	if b.ranBefore && !b.cleanShutdown {
		b.logger.Warn("recovering logs after an unclean shutdown or a restore; partitions are unavailable until "+
			"recovered, see /readyz", "partitions", b.partitions.Len())
	}
	b.runPeriodically(ctx, &tasks, "checkpoint high watermarks", b.config.HWCheckpointInterval, func() {
		b.storage.checkpoint(highWatermarks)
	})
	b.runPeriodically(ctx, &tasks, "checkpoint recovery points", b.config.FlushCheckpointInterval, b.storage.saveRecoveryPoints)
	b.runPeriodically(ctx, &tasks, "checkpoint log starts", b.config.StartOffsetCheckpointInterval, func() {
		b.storage.checkpoint(logStarts)
	})
	tasks.Add(1)
	b.env.Go("retention", func() { // ends with ctx
		defer tasks.Done()
		b.runRetentionLoop(ctx, b.config.RetentionCheckInterval)
	})
	b.startScrubbers(ctx, &tasks)
	if b.config.Cleaner.Enabled {
		tasks.Add(1)
		b.env.Go("cleaner", func() { // ends with ctx
			defer tasks.Done()
			b.cleaner.run(ctx)
		})
	}
	b.runPeriodically(ctx, &tasks, "producer expiry", b.config.ProducerExpiryCheckInterval, b.expireProducers)
	b.runPeriodically(ctx, &tasks, "hanging transactions", b.hangingTxnMargin(), b.abortHanging)
	tasks.Add(1)
	b.env.Go("crash recovery", func() { // ends with ctx
		defer tasks.Done()
		b.recoverFromCrash(ctx)
	})
	tasks.Add(1)
	b.env.Go("move replicas", func() { // ends with ctx
		defer tasks.Done()
		b.runMoveLoop(ctx)
	})
	b.server.Serve()
	b.onStop(b.server.Close) // before the logs close, so that clients see no storage errors
	return nil
}

// closeLogs closes all logs and writes the checkpoints. It then writes a clean shutdown marker in
// each directory whose logs all closed without error.
func (b *Broker) closeLogs() {
	b.storage.stop()
	b.storage.checkpoint(highWatermarks)
	var mu sync.Mutex
	dirty := make(map[*partition.Directory]bool)
	all := b.partitions.All()
	b.storage.forEachParallel(len(all), func(i int) {
		p := all[i]
		err := p.WithLog(func(log *commitlog.Log) error { return log.Close() })
		if err == nil {
			return
		}
		if !errors.Is(err, partition.ErrOffline) && !errors.Is(err, commitlog.ErrCorrupt) { // already logged, or never opened
			b.logger.Error("failed to close log; it will be recovered at the next startup", "partition", p.Name.String(), "error", err)
		}
		mu.Lock()
		defer mu.Unlock()
		dirty[p.LogDir()] = true
	})
	b.storage.checkpoint(recoveryPoints)
	b.storage.checkpoint(logStarts)
	for _, d := range b.storage.dirs {
		// A clean marker would hide a machine crash from the next start while producers are not
		// fenced.
		if dirty[d.home] || d.home.Failure() != nil || d.lostPower() && !b.storage.recovered.Load() {
			continue
		}
		if err := d.WriteCleanMarker(b.member.Epoch()); err != nil {
			b.logger.Error("failed to write clean shutdown marker", "directory", d.path, "error", err)
		}
	}
}

// Stop shuts the broker down cleanly. It closes the listeners and connections, closes the logs and
// writes the clean shutdown markers.
func (b *Broker) Stop() error {
	b.stage.Store(int32(status.Stopping))
	b.runStopFuncs()
	return nil
}
