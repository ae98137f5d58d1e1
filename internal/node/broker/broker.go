// Package broker wires the components of one node together.
//
// [Start] locks the log directories (logmanager), binds the listeners (server), finds or founds the
// cluster (formation), starts the metadata quorum and registers the broker (cluster), and then
// passes the metadata to the replica manager (replicas) and admits clients (api). A dedicated
// controller stops after the quorum. [Broker.Stop] first hands the node's leaderships to other nodes
// and then undoes these steps in reverse order.
// The package also creates the group, transaction and share coordinators, schedules the periodic
// tasks, and lists the components for the status pages.
//
// Its tests run a whole broker and cover behaviour that spans several components.
package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/api"
	"github.com/moldau/moldau/internal/node/control/cluster"
	"github.com/moldau/moldau/internal/node/control/formation"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/coordinator/transactions"
	"github.com/moldau/moldau/internal/node/listener/audit"
	"github.com/moldau/moldau/internal/node/listener/certs"
	"github.com/moldau/moldau/internal/node/listener/httpserver"
	"github.com/moldau/moldau/internal/node/listener/prelogin"
	"github.com/moldau/moldau/internal/node/listener/quota"
	"github.com/moldau/moldau/internal/node/listener/server"
	"github.com/moldau/moldau/internal/node/mirror"
	"github.com/moldau/moldau/internal/node/mirror/mirrorfetcher"
	"github.com/moldau/moldau/internal/node/mirror/snapshot"
	"github.com/moldau/moldau/internal/node/observe/diagnostics"
	"github.com/moldau/moldau/internal/node/observe/status"
	"github.com/moldau/moldau/internal/node/peer"
	"github.com/moldau/moldau/internal/node/read/fetchsession"
	"github.com/moldau/moldau/internal/node/read/remotereader"
	"github.com/moldau/moldau/internal/node/registry"
	"github.com/moldau/moldau/internal/node/replication/fetcher"
	"github.com/moldau/moldau/internal/node/replication/logmanager"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/node/replication/replicas"
	"github.com/moldau/moldau/internal/node/share"
	"github.com/moldau/moldau/internal/node/share/deadletter"
	"github.com/moldau/moldau/internal/node/share/sharestate"
	"github.com/moldau/moldau/internal/node/tier"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/store/objectstore"
)

// Options configures a broker.
type Options struct {
	Env    env.Env
	Logger *slog.Logger
	// Static is the static broker config, keyed by Kafka's config names.
	Static map[string]string
	// Resolver resolves the placeholders of config providers (KIP-297) in the TLS settings. If it
	// is nil, there are no config providers.
	Resolver *config.Resolver
	Version  string // program version, reported by /metrics
	// MemoryLimit, unless it is 0, lowers the default sizes of the budgets and caches.
	MemoryLimit config.MemoryLimit
	// Settings are the sources of Static, and Secrets are values from elsewhere that the diagnostics must
	// not contain. Both may be nil.
	Settings []config.Setting
	Secrets  []string
	// SecondAddress, if set, is another host:port for the listener of a broker that has only one for
	// clients. The broker also starts if it is in use.
	SecondAddress string
	// IPv6Loopback makes a listener for clients that is bound to 127.0.0.1 bind ::1 too, if it can.
	// Where localhost has both addresses, librdkafka picks one at random.
	IPv6Loopback bool
	// NewConsole creates the web console once the broker serves clients. It may be nil. The console is
	// a Kafka client, so the broker does not import it.
	NewConsole func(ConsoleOptions) (Console, error)
	// NewRESTProxy is the same for the HTTP access to records.
	NewRESTProxy func(RESTOptions) RESTProxy
	// StartupTask administers the cluster as a client, such as to create topics, once the node
	// serves clients. The node must be a broker. It may be nil.
	StartupTask StartupTask
	// ObjectStore, if not nil, takes the place of the store that moldau.remote.storage.url names. The
	// broker does not close it.
	ObjectStore objectstore.Store
	// LingerContext, if not nil, lets Stop keep answering clients for up to two seconds after other brokers
	// have taken over the partitions. It derives the context of that wait, which can cut it short.
	LingerContext func(context.Context) (context.Context, context.CancelFunc)

	// If a voter's disk is rolled back, the cluster can go on without metadata changes that this
	// node has applied. Run then starts the node again, without its metadata log. lostRetention
	// holds the retention configs from that log, to warn about topics whose retention may now be shorter.
	lostRetention []retentionSetting
	formerVoters  []ident.Endpoints      // the endpoints of the other voters in that log
	recentLog     *diagnostics.RecentLog // the logger's newest lines, which outlast such a restart
}

// Broker is one running node.
//
// Its fields are grouped by the startup step that sets them. A field is zero before that step, and
// is not assigned again unless its comment says so. The startup runs on one goroutine, so there is
// no lock: any other goroutine uses a field only if it was started after that step, or serves a
// request that the router has held back until then.
type Broker struct {
	// Set by StartContext before the steps. Afterwards the config is valid and the credentials are
	// loaded. No log directory or port is in use, and the metadata and the partition table are empty.
	env           env.Env
	logger        *slog.Logger
	version       string
	config        config.Broker      // two startup steps may change MetadataLogDir and NodeID
	staticConfig  map[string]string  // the step form may replace it, to add the node ID
	dynamic       cluster.Config     // resolves dynamic configs
	resolver      *config.Resolver   // may be nil
	startupTask   StartupTask        // may be nil
	lostRetention []retentionSetting // retention configs in metadata that the cluster has lost
	formerVoters  []ident.Endpoints  // the endpoints of the other voters in that metadata
	memoryLimit   config.MemoryLimit
	fetchGrowth   *peer.GrowthBudget // shared by all fetchers
	heap          status.HeapWatch
	forgetting    status.ForgottenProducersWatch
	startedAt     time.Time
	clock         *cluster.Clock    // the time on which the nodes agree; unused on a dedicated controller
	cluster       *cluster.Metadata // has no quorum until startQuorum
	partitions    *partition.Table  // empty until serve
	router        router            // holds requests back until the node can serve them
	quotas        *quota.Manager
	prelogin      *prelogin.Limiter // limits the connections that have not logged in
	diagnostics   *diagnostics.Collector
	recentLog     *diagnostics.RecentLog // has the level of logger
	certs         *certs.Manager
	sasl          nodeSASL // createAuthenticators completes it

	// Set by createPeers, also before the steps. The dialers are not used before form.
	incarnation ident.UUID // new for every start
	// Connections to inter-broker listeners and to controller listeners may differ in security.
	brokerDialer, controllerDialer *peer.Dialer
	controllerPool                 *peer.Pool
	brokers                        *peer.Brokers

	// Set by lockLogs. Afterwards no other process can use the log directories, which are unchanged.
	logs      *logmanager.Manager // opens no log until serve
	diskTimer *env.DiskTimer      // times the I/O in the log directories

	// Set by createGuard and openObjectStore. Afterwards requests can be authorized and audited, but
	// the ACLs apply only from loadACLs on.
	guard   api.Guard
	acls    *aclAuthorizer // nil if ACLs are not enforced
	audit   *audit.Log
	objects objectstore.Store // nil without tiered storage

	// Set by bind. Afterwards the port numbers are known, and the HTTP listener says what the node is
	// waiting for. The other listeners accept no connection until form.
	server         *server.Server
	boundListeners map[string]boundListener // by listener name
	secondAddress  string                   // see Options
	ipv6Loopback   bool
	http           *httpserver.Server // nil if the HTTP listener is disabled
	httpAddress    string             // as bound, or ""

	// Set by form. Afterwards the node ID and the cluster ID are final, the log directories carry
	// them, and the listeners answer the probes of other nodes.
	formation *formation.Manager // finds or founds the node's cluster
	place     formation.Outcome  // the cluster ID, this node's IDs and the initial voters

	// Set by createComponents, also on a dedicated controller. Afterwards all components exist, but
	// they are idle until the steps that runStartupSteps describes.
	controller       *cluster.Controller
	controllerClient *cluster.ControllerClient
	member           *cluster.Member // registers and sends heartbeats; unused on a dedicated controller
	health           *cluster.Health
	replicas         *replicas.Manager
	isr              *replicas.ISRUpdater
	fetchers         *fetcher.Manager
	mirrorFetchers   *mirrorfetcher.Manager // copy the records of mirrored topics from other clusters
	snapshots        *snapshot.Server       // gives the mirrors of other clusters consistent offsets
	tier             *tier.Manager          // nil without tiered storage
	remoteReader     *remotereader.Reader   // nil without tiered storage
	coordinators     coordinator.Table      // by internal topic
	groups           *api.GroupCoordinator
	transactions     *transactions.Coordinator
	producerIDs      *transactions.ProducerIDPool
	markers          *transactions.MarkerWriter
	txnRecovery      *transactions.CrashRecovery // fences producers whose records may have been lost
	txnCluster       *transactions.Cluster       // sends the requests of transactions to other brokers
	shareCoordinator *sharestate.Coordinator
	shareState       *sharestate.Client
	api              *api.Handlers
	deadLetters      *deadletter.Writer // for the records that share groups cannot deliver
	shares           *share.Manager
	mirrorTasks      *mirror.Manager // manages the mirrors; nil on a dedicated controller
	registryClient   *cluster.RegistryClient
	registry         *registry.Server  // nil unless this node serves the schema registry
	reporting        status.Components // those with metrics or warnings

	// Set by StartContext after the steps.
	hasConsole                   bool
	registryListener             net.Listener  // nil unless this node serves the schema registry
	registryAddress, restAddress string        // of the schema registry and the REST proxy as bound, or ""
	startupTime                  time.Duration // time from startup until the ports opened

	// These change while the node runs, and any goroutine may use them.
	stage       atomic.Int32                   // a status.Stage
	restProxy   atomic.Pointer[RESTProxy]      // nil unless it is served
	waitingFor  atomic.Pointer[func() string]  // says what the startup is waiting for
	statusPages atomic.Pointer[http.Handler]   // set by bind, and replaced by startQuorum
	reconciling atomic.Pointer[metadata.Image] // the newest given to the replicas; nil until serve
	dnsWait     atomic.Pointer[string]         // why /readyz waits for DNS; nil if it does not
	foreign     foreignClusters                // other clusters whose nodes have contacted this one
	journal     groupJournal                   // recent group rebalances
	// running ends with the first fatal error as its cause, which is passed to fail.
	running context.Context
	fail    context.CancelCauseFunc

	// Only the goroutines that call StartContext and Stop use these.
	stopFuncs  []func() // cleanup functions, run in reverse order
	stopErrors []error  // what has failed in them
	// lingerContext is Options.LingerContext.
	lingerContext func(context.Context) (context.Context, context.CancelFunc)
}

// Start is StartContext without a way to interrupt it.
func Start(opt Options) (*Broker, error) { return StartContext(context.Background(), opt) }

// StartContext starts a node. It waits for the other nodes as long as necessary, and returns the
// cause of ctx if ctx ends first. When it returns, clients are served and the metadata is current,
// but partitions that were not closed cleanly may still be recovering. The caller must call Stop.
func StartContext(ctx context.Context, opt Options) (*Broker, error) {
	opt, err := opt.withRecentLog().withRestoredDefaults()
	if err != nil {
		return nil, err
	}
	opt.Static = opt.MemoryLimit.WithDefaults(opt.Static)
	b := &Broker{
		env:            opt.Env,
		logger:         opt.Logger,
		staticConfig:   opt.Static,
		memoryLimit:    opt.MemoryLimit,
		fetchGrowth:    peer.NewGrowthBudget(opt.MemoryLimit.FetchGrowthBytes()),
		startedAt:      opt.Env.Clock.Now(),
		cluster:        cluster.NewMetadata(),
		partitions:     partition.NewTable(),
		boundListeners: make(map[string]boundListener),
		secondAddress:  opt.SecondAddress,
		ipv6Loopback:   opt.IPv6Loopback,
		version:        opt.Version,
		objects:        opt.ObjectStore,
		lostRetention:  opt.lostRetention,
		formerVoters:   opt.formerVoters,
		resolver:       opt.Resolver,
		recentLog:      opt.recentLog,
		startupTask:    opt.StartupTask,
		lingerContext:  opt.LingerContext,
	}
	if b.config, err = config.ResolveBroker(opt.Static); err != nil {
		return nil, err
	}
	b.logMemoryLimit()
	b.clock = cluster.NewClock(b.env.Clock, b.logger, b.config.Membership.HeartbeatInterval)
	b.env.Cluster = b.clock // the components read the cluster's time with Env.ClusterClock
	b.running, b.fail = context.WithCancelCause(context.Background())
	b.router = router{b: b, nodesOpen: make(chan struct{}), clientsOpen: make(chan struct{})}
	b.router.anonymousNodeListeners = b.config.AnonymousNodeListeners()
	b.quotas = quota.NewManager(b.env.Clock, b.cluster.Committed, b.config.QuotaWindows)
	b.dynamic = cluster.Config{Static: &b.config, Properties: b.staticConfig, Logger: b.logger}
	b.prelogin = prelogin.New(b.env, b.descriptorsForLogins)
	b.prelogin.LimitMemory(int(b.memoryLimit.PreloginBytes()))
	b.diagnostics = b.newDiagnostics(opt)
	if err := b.loadSecurity(); err != nil {
		return nil, err
	}
	b.createPeers()
	if err := b.runStartupSteps(ctx); err != nil {
		if stopErr := b.runStopFuncs(); stopErr != nil {
			b.logger.Error("the shutdown after a failed startup was not clean", "error", stopErr)
		}
		return nil, err
	}
	b.serveRegistry()
	if err := b.serveREST(opt.NewRESTProxy); err != nil {
		return nil, errors.Join(err, b.Stop())
	}
	if err := b.startConsole(opt.NewConsole); err != nil {
		return nil, errors.Join(err, b.Stop())
	}
	b.warnAboutIgnoredACLs()
	b.followSASLUpdates()
	b.followUserDeletions()
	b.warnAboutUsers()
	b.logClientAddresses()
	close(b.router.clientsOpen)
	b.startupTime = b.env.Clock.Now().Sub(b.startedAt)
	b.stage.Store(int32(status.Serving))
	b.runTask("heap watch", func(ctx context.Context) { b.heap.Run(ctx, b.env.Clock, b.logger) })
	b.runTask("producer watch", func(ctx context.Context) {
		b.forgetting.Run(ctx, b.env.Clock, b.logger, b.logs.ForgottenProducers)
	})
	b.runStartupTask()
	if b.mirrorTasks != nil {
		b.runTask("mirror tasks", b.mirrorTasks.Run)
	}
	return b, nil
}

// runStartupSteps runs the steps in order. The comment of each says what holds after it. Their context
// ends with ctx or with a fatal error. Each step registers its own cleanup with onStop.
func (b *Broker) runStartupSteps(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stopWatching := context.AfterFunc(b.running, func() { cancel(context.Cause(b.running)) })
	defer stopWatching()
	stopLogging := b.startTask("startup log", b.logWaiting)
	defer stopLogging()
	steps := []func(context.Context) error{
		b.locateMetadataLog,      // the config names the directory that has the metadata log
		b.lockLogs,               // the log directories are locked
		b.createGuard,            // the audit log is open
		b.createAuthenticators,   // the SASL listeners can check logins
		b.openObjectStore,        // the store has a client, which has sent nothing
		b.bind,                   // the ports are bound
		b.watchDNS,               // the wait for the node's DNS name has begun
		b.form,                   // the node knows its cluster and its ID
		b.createComponents,       // all components exist
		b.checkObjectStore,       // the store has not rejected the configuration
		b.startQuorum,            // the metadata log is open; other nodes and all status pages are served
		b.checkOmittedAuthorizer, // the node's own metadata does not call for an authorizer that it lacks
		b.awaitQuorum,            // the active controller is known
		b.loadACLs,               // the ACLs are current and apply
	}
	if b.config.IsBroker() {
		steps = append(steps,
			b.register,            // the broker is registered as fenced, and sends heartbeats
			b.skipLostProducerIDs, // no new producer gets an ID that the logs have from lost metadata
			b.serve,               // the replicas follow the metadata, and their logs open in the background
			b.skipLostEpochs,      // the broker cannot be elected in an epoch that it knows to be used
			b.unfence,             // the broker can be elected as a leader
			b.startTier,           // uploads and deletions run
		)
	}
	steps = append(steps, b.declareUsers) // reports a dedicated controller's static SASL users
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
	}
	return nil
}

// startTask calls run on a new goroutine. stop ends run's context and waits until it has returned.
func (b *Broker) startTask(name string, run func(context.Context)) (stop func()) {
	tasks := env.NewTasks(context.Background(), b.env)
	tasks.Go(name, run)
	return tasks.Stop
}

// runTask calls run on a new goroutine, until the shutdown reaches this point.
func (b *Broker) runTask(name string, run func(context.Context)) { b.onStop(b.startTask(name, run)) }

// runStopFuncs runs the functions registered with onStop in reverse order, and returns their errors.
func (b *Broker) runStopFuncs() error {
	for i := len(b.stopFuncs) - 1; i >= 0; i-- {
		b.stopFuncs[i]()
	}
	err := errors.Join(b.stopErrors...)
	b.stopFuncs = nil
	b.stopErrors = nil
	return err
}

// onStop registers fn to run when the broker stops or a later startup step fails.
func (b *Broker) onStop(fn func()) { b.stopFuncs = append(b.stopFuncs, fn) }

// onStopChecked is like onStop for a function whose failure makes the shutdown fail.
func (b *Broker) onStopChecked(fn func() error) {
	b.onStop(func() { b.stopErrors = append(b.stopErrors, fn()) })
}

// identity returns the identity that this node states to other nodes.
func (b *Broker) identity() peer.Identity { return b.formation.Identity() }

// lockLogs locks the log directories, reads their identity and checks that this release can use
// them. It changes nothing in them.
func (b *Broker) lockLogs(context.Context) (err error) {
	b.diskTimer = env.NewDiskTimer(b.env.Clock, b.env.FS, b.config.DataDirs()...)
	// The log manager does its I/O through the timer, which reveals a disk that hangs.
	timed := b.env
	timed.FS = b.diskTimer
	b.logs, err = logmanager.Open(logmanager.Options{
		Env:        timed,
		Logger:     b.logger,
		Config:     &b.config,
		Partitions: b.partitions,
		Fail:       b.fail,

		ProducerStateBytes: b.memoryLimit.ProducerStateBytes(),
	})
	if err != nil {
		return err
	}
	b.onStop(b.logs.Close)
	return cluster.CheckStoredLevel(b.env.FS, b.config.MetadataLogDir)
}

// liveConfig returns the static broker config with the current dynamic overrides applied.
func (b *Broker) liveConfig() *config.Broker { return b.dynamic.Broker(b.cluster.Image()) }

// serve starts loading logs in the background and starts the periodic tasks.
// It does not wait for the logs.
func (b *Broker) serve(context.Context) error {
	b.logs.Start(logmanager.StartOptions{
		Controller:    b.member,
		Image:         b.cluster.Image(),
		LiveConfig:    b.liveConfig,
		Requests:      b.server.Metrics().Transfers, // compaction yields while this count grows
		DeletedTopics: b.cluster.TakeDeletedTopics(),
		Faulted:       b.replicas.ScheduleRepair, // for a replica that is offline or corrupt
		Tier:          b.notifyTier,
	})
	b.onStopChecked(func() error { return b.logs.Stop(b.member.Epoch()) })
	tasks := env.NewTasks(context.Background(), b.env)
	b.onStop(tasks.Stop)
	b.onStop(b.stopCoordinators) // before the logs close, because coordinators write to them
	b.onStop(b.fetchers.Stop)
	b.onStop(b.stopTier)
	b.onStop(b.deadLetters.Stop) // before the logs and the remote reader, which it uses
	b.onStop(b.cluster.Subscribe(b.onMetadata))
	if b.logs.Unclean() {
		b.logger.Warn("recovering logs after an unclean shutdown or a restore; partitions are unavailable until "+
			"recovered, see /readyz", "partitions", b.partitions.Len())
	}
	b.logs.StartMaintenance()
	tasks.Go("replica repairs", b.replicas.RunRepairs)
	b.runTask("mirror fetchers", b.mirrorFetchers.Run) // stops before the tiered storage that it uses
	tasks.Go("ISR updates", b.isr.Run)
	tasks.Every("checkpoint high watermarks", b.config.HWCheckpointInterval, b.logs.CheckpointHighWatermarks)
	tasks.Every("checkpoint recovery points", b.config.FlushCheckpointInterval, b.logs.CheckpointRecoveryPoints)
	tasks.Every("checkpoint log starts", b.config.StartOffsetCheckpointInterval, func() {
		b.logs.CheckpointLogStarts() // a failure is logged
	})
	tasks.Every("producer expiry", b.config.ProducerExpiryCheckInterval, b.logs.ExpireProducers)
	tasks.Every("fetch session expiry", fetchsession.ExpiryInterval, b.api.ExpireFetchSessions)
	tasks.Every("hanging transactions", b.hangingTxnCheckInterval(), b.abortHanging)
	// This has the leaders load the share partitions that have work although no member fetches.
	tasks.Every("resume share partitions", share.ResumeInterval, func() { b.shares.Resume(tasks.Context()) })
	if b.config.Groups.KeepsOverdueOffsets {
		tasks.Every("overdue offsets", b.config.Groups.OffsetRetentionCheck, func() {
			b.dropOverdueOffsets(tasks.Context())
		})
	}
	tasks.Go("check share groups", b.checkShareGroups)
	tasks.Every("queue holds", holdReviewInterval, func() { b.reviewQueueHolds(tasks.Context()) })
	tasks.Go("interrupted transactions", b.markers.ResolveInterrupted)
	tasks.Go("crash recovery", func(ctx context.Context) { b.txnRecovery.Run(ctx, b.markers) })
	// At shutdown, the listeners close before the logs, so that clients see no storage errors.
	b.leaveOnStop()
	return nil
}

// Stop shuts the broker down cleanly. It hands its leaderships to other nodes, gives its clients time
// to notice, closes the listeners and connections, closes the logs and writes the clean shutdown
// markers. It completes all steps even if one fails, and returns the failures.
func (b *Broker) Stop() error {
	b.logger.Info("stopping")
	b.stage.Store(int32(status.Stopping))
	if err := b.runStopFuncs(); err != nil {
		return fmt.Errorf("the shutdown was not clean, and the next startup may have to recover logs: %w", err)
	}
	b.logger.Info("stopped")
	return nil
}
