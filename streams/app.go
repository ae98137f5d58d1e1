package streams

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/kafka"
	"github.com/moldau/moldau/streams/internal/query"
	"github.com/moldau/moldau/streams/internal/storequery"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/state"
)

// Guarantee is the processing guarantee, like processing.guarantee in Kafka Streams.
type Guarantee int

const (
	// ExactlyOnce reflects each input record exactly once in state and output, despite failures.
	ExactlyOnce Guarantee = iota
	// AtLeastOnce may process some records again after a failure, but loses none. It does without
	// transactions only if the topology has no state stores other than global tables. Any other
	// topology runs as with ExactlyOnce, because a partial commit would lose updates and tombstones.
	AtLeastOnce
)

// Config configures an App. ApplicationID and Brokers are required.
type Config struct {
	// ApplicationID identifies the application. All instances that share its work use the same ID.
	// It is also the consumer group ID and the prefix of internal topic names.
	ApplicationID string
	// Brokers lists the bootstrap brokers as host:port.
	Brokers []string
	// ClientOptions holds additional client options, such as kgo.DialTLSConfig and kgo.SASL.
	ClientOptions []kgo.Opt
	// InstanceID identifies this instance for static group membership, for example by its pod name
	// in a StatefulSet. An instance that restarts with the same ID resumes immediately, even after
	// kill -9. If InstanceID is empty, the instance is identified by an ID that State keeps on
	// disk.
	InstanceID string

	// StandbyReplicas is the number of other instances that keep a copy of each task's state
	// stores, like num.standby.replicas. If an instance fails, they take over without a restore.
	// Moldau's brokers then also remove an instance whose process has died after 1.5 s, instead of
	// SessionTimeout, unless RemainInGroup is set.
	// All instances should have the same value. The default is 0.
	StandbyReplicas int
	// AcceptableRecoveryLag is the number of changelog records that an instance may have to restore
	// when it takes over a task from a live instance (KIP-441). If the changelogs have more, it first
	// warms up, while the task keeps running where it is: it reads to the end that they had at that
	// time, and then until it is at most this far behind. The default is 10,000.
	AcceptableRecoveryLag int64
	// QueryEndpoint is the URL at which the other instances reach this instance's queryhttp.Handler,
	// such as "http://10.0.0.7:8080/query". It corresponds to application.server.
	QueryEndpoint string

	// OnFailure decides how to handle a record that fails. If it is nil, such a record stops the
	// application. Workers may call it concurrently.
	OnFailure func(Failure) FailureAction
	// OnStatus is called when the Status changes: tasks were assigned or revoked, or restoration
	// progressed. It runs on a dedicated goroutine and may block; changes that occur meanwhile are
	// coalesced into one call. Run waits for the last call to return.
	OnStatus func(Status)

	Guarantee Guarantee
	// State is the storage engine of the state stores. The default is in memory and is restored
	// from the changelogs on every start; disk.Open returns a persistent engine. The caller closes
	// the engine after Run returns.
	State state.Engine
	// CommitInterval is the time between commits, which make results visible. A table emits one
	// update per key and commit, and a full cache commits earlier. If it is 0, a record after a quiet
	// time is committed at once. Steady input is committed every 100 ms, or more often if results pass
	// several repartition topics, so that they take less than 200 ms. While a worker catches up with a
	// backlog, the interval grows to a second.
	CommitInterval time.Duration
	SessionTimeout time.Duration // group session timeout; default 10 s
	DrainTimeout   time.Duration // limit for the final commit on shutdown; default 10 s
	// HandoverTimeout is how long an instance keeps processing after the context of Run is done, while
	// other instances warm up its tasks. DrainTimeout follows it. The default of 15 s thus fits into
	// Kubernetes' default grace period of 30 s. A negative value turns the handover off.
	HandoverTimeout time.Duration
	// TransactionTimeout is how long a transaction may stay open before the brokers abort it. It
	// must exceed CommitInterval by more than the slowest call of one of the application's
	// functions. The default is CommitInterval plus 10 s. After a crash, the open transaction
	// blocks read_committed consumers for this long, unless the instance restarts or the others
	// take over its tasks.
	TransactionTimeout time.Duration
	// MaxTaskIdle is how long a record waits for older ones to be written to the other partitions
	// of the input topics, like max.task.idle.ms. Set it if a table's producer may lag behind the
	// stream that is joined with it; windows do not need it. By default, a record waits only for
	// the older ones that were written before it. For a lag without a bound, or for input that is
	// out of order, use Builder.SortInputs instead.
	MaxTaskIdle time.Duration
	// ArrivalOrder processes each record without waiting for older ones, like max.task.idle.ms=-1, so
	// that the other instances go on processing while one is slow or has failed. Windows and
	// stream-stream joins lose nothing, but close only when that instance's input has been processed.
	// Stream-table joins, ToTable, a time to live and processors can give other results.
	//
	// Records behind the open transaction of a failed instance still wait; see TransactionTimeout.
	ArrivalOrder bool
	// IdleTimeout is how long an input partition may have no records before it stops holding back
	// the watermark, the event time that all input has reached. If it later receives records for
	// windows that have closed meanwhile, they are late. Time with a backlog, or in which brokers
	// are unreachable, does not count, and neither does time in which an upstream application has
	// more to write. Records that are skipped because they cannot be read do not end the idle time.
	// The default is 5 minutes. A quiet partition delays final windows, timers and other results that
	// wait for the watermark by that long, which the application logs once.
	IdleTimeout time.Duration
	// AdvanceWhenIdle lets the watermark advance with the wall clock while all partitions are idle, so
	// that windows close and timers fire without further input. That begins after IdleTimeout, and
	// applies only to Run.
	AdvanceWhenIdle bool
	// SimulatedTime lets watermarks pass the wall clock, for simulations and benchmarks whose timestamps
	// lie in the future. By default they do not, so that a producer with a fast clock cannot close the
	// windows of the others. Its records keep their timestamps, and their windows close on time.
	SimulatedTime bool
	// MaxTimestampLead limits the damage that a producer's wrong clock can do, in two ways:
	//   - A record whose timestamp is ahead of this machine's clock by more than this fails with
	//     ErrFutureTimestamp; see OnFailure.
	//   - A record that is ahead of the earlier ones in its partition by more than this is
	//     processed, but does not move the watermark at first. That takes ten such records in a row
	//     whose timestamps span this duration. The watermark also follows the jump once the
	//     input has paused for as long as the jump exceeds this duration.
	//
	// Choose more than the usual gap between records. The default, 0, sets no limit. Even then, a
	// jump in the timestamps of a partition moves the watermark only once it is confirmed: by the
	// next record, by the same jump in all active partitions, or by all input going idle.
	MaxTimestampLead time.Duration
	// RemainInGroup keeps the instance in the consumer group after a clean shutdown, so that its
	// tasks wait for it to restart instead of being restored elsewhere. SessionTimeout must then be
	// longer than a restart.
	RemainInGroup bool
	Workers       int // concurrent processing goroutines; default GOMAXPROCS
	// CacheBytes is the size of the cache for committed state store entries. The default is 128 MiB, or a
	// tenth of GOMEMLIMIT if that is less. Uncommitted entries may take as much again.
	CacheBytes int64
	// Compression is the codec for output and internal topics: none (the default), gzip, snappy,
	// lz4 or zstd.
	Compression string
	// ReplicationFactor applies to new internal topics. The default is 3, or the number of
	// brokers if that is lower, or the brokers' default.replication.factor if that is higher.
	ReplicationFactor int16
	// TopicConfigs sets configs of the internal topics, like the prefix "topic." and
	// withLoggingEnabled in Kafka Streams. A key is a topic's name without the application ID, or a
	// pattern for path.Match: "*" for all, "*-changelog", or "counts-*" for the topics of one
	// operator. If two keys match and set the same config, the longer key wins. Run also sets the
	// configs of topics that exist. New rejects a config that could lose data, such as a limited
	// retention.
	TopicConfigs map[string]map[string]string
	Logger       *slog.Logger // default slog.Default()
}

// The defaults of Config.
const (
	defaultIdleTimeout           = 5 * time.Minute
	defaultSessionTimeout        = 10 * time.Second
	defaultHandoverTimeout       = 15 * time.Second
	defaultAcceptableRecoveryLag = 10_000
)

// The limits for the time between commits if Config.CommitInterval is 0.
const (
	defaultCommitInterval = 100 * time.Millisecond
	minCommitInterval     = 10 * time.Millisecond
	maxCommitInterval     = time.Second // during a backlog
)

// App is one instance of a streams application, like KafkaStreams in Java.
type App struct {
	storeProvider
	topology *Topology
	config   Config
	instance atomic.Pointer[taskrunner.Instance] // non-nil only during Run
	paused   atomic.Bool
	// finalCounters has the counters of the last run that has ended, or nil.
	finalCounters atomic.Pointer[[]taskrunner.Metric]

	minCommitInterval, maxCommitInterval time.Duration // 0 if Config.CommitInterval was set
}

// New validates c, applies its defaults and returns an App for t. It does not contact the brokers.
func New(t *Topology, c Config) (*App, error) {
	if c.ApplicationID == "" || len(c.Brokers) == 0 {
		return nil, errors.New("invalid config: ApplicationID and Brokers are required")
	}
	if c.CommitInterval < 0 || c.SessionTimeout < 0 || c.DrainTimeout < 0 || c.Workers < 0 || c.ReplicationFactor < 0 {
		return nil, errors.New("invalid config: CommitInterval, SessionTimeout, DrainTimeout, Workers and " +
			"ReplicationFactor must not be negative")
	}
	if c.MaxTaskIdle < 0 || c.IdleTimeout < 0 || c.MaxTimestampLead < 0 {
		return nil, errors.New("invalid config: MaxTaskIdle, IdleTimeout and MaxTimestampLead must not be negative")
	}
	if c.ArrivalOrder && c.MaxTaskIdle > 0 {
		return nil, errors.New("invalid config: with ArrivalOrder no record waits, so MaxTaskIdle must be 0")
	}
	if t == nil {
		return nil, errors.New("topology is nil: check the error returned by Build")
	}
	if c.ArrivalOrder && t.graph.Plan.SortsInputs {
		return nil, errors.New("invalid config: SortInputs does not support ArrivalOrder")
	}
	c.IdleTimeout = cmp.Or(c.IdleTimeout, defaultIdleTimeout)
	if c.StandbyReplicas < 0 || c.AcceptableRecoveryLag < 0 {
		return nil, errors.New("invalid config: StandbyReplicas and AcceptableRecoveryLag must not be negative")
	}
	u, err := url.Parse(c.QueryEndpoint)
	isURL := err == nil && u.Scheme != "" && u.Hostname() != ""
	if c.QueryEndpoint != "" && !isURL {
		return nil, fmt.Errorf("invalid config: QueryEndpoint %q is not a URL like http://host:port/path",
			c.QueryEndpoint)
	}
	if err := taskrunner.CheckTopicConfigs(t.graph.Plan, c.TopicConfigs); err != nil {
		return nil, fmt.Errorf("invalid config: TopicConfigs: %w", err)
	}
	c.Compression = cmp.Or(c.Compression, record.Uncompressed.String())
	if _, err := record.ParseCodec(c.Compression); err != nil {
		return nil, fmt.Errorf("invalid config: Compression: %w", err)
	}
	a := &App{topology: t}
	if c.CommitInterval == 0 {
		c.CommitInterval = defaultCommitInterval
		a.minCommitInterval = minCommitInterval
		a.maxCommitInterval = maxCommitInterval
	}
	if c.TransactionTimeout != 0 && c.TransactionTimeout <= c.CommitInterval {
		return nil, fmt.Errorf("invalid config: TransactionTimeout %v must exceed CommitInterval %v",
			c.TransactionTimeout, c.CommitInterval)
	}
	if err := ident.CheckTopicName(c.ApplicationID); err != nil && t.graph.HasInternalTopics() {
		return nil, fmt.Errorf("invalid config: ApplicationID is the prefix of internal topics: %w", err)
	}
	c.SessionTimeout = cmp.Or(c.SessionTimeout, defaultSessionTimeout)
	c.HandoverTimeout = cmp.Or(c.HandoverTimeout, defaultHandoverTimeout)
	c.AcceptableRecoveryLag = cmp.Or(c.AcceptableRecoveryLag, defaultAcceptableRecoveryLag)
	c.Workers = cmp.Or(c.Workers, runtime.GOMAXPROCS(0))
	if c.State == nil {
		c.State = state.NewMemory()
	}
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.Guarantee == AtLeastOnce && t.graph.Plan.NeedsTransactions() {
		c.Logger.Warn("using transactions despite AtLeastOnce, because the topology has state stores; allow the "+
			"application to write its transactional IDs, and read its output with isolation.level=read_committed",
			"application", c.ApplicationID, "transactional_id_prefix", c.ApplicationID+"/")
		c.Guarantee = ExactlyOnce
	}
	a.config = c
	a.storeProvider = storequery.NewProvider(a.stores())
	return a, nil
}

// Run processes records until ctx is done. It then hands its tasks over: it keeps processing and
// answering queries until other instances have warmed up, for at most HandoverTimeout. What the
// application's functions use must therefore stay open until Run returns. If one of them fails
// meanwhile, its task retries the record, and leaves Config.OnFailure to its next owner. At last Run
// finishes the records in flight and commits within DrainTimeout.
//
// There is no handover without another instance that stays, with RemainInGroup, after a failure, or
// if at most AcceptableRecoveryLag records have ever been written to the changelogs of its tasks.
//
// Run logs and retries while brokers are unavailable. It returns an error only if the error is not
// retriable. If a function still has not returned shortly after DrainTimeout, Run abandons its
// goroutine and returns an error that names the record; the process should then exit.
func (a *App) Run(ctx context.Context) error { return a.run(ctx, runUntilCanceled) }

// RunToEnd processes the records that the input topics have now, and returns. At the end of the
// input it acts like a batch job: it drains the repartition topics, emits all final windows,
// suppressed updates and unmatched join records, fires the pending stream-time Timers, and commits.
// The progress is logged and shown in Status.RemainingInput.
//
// Any number of instances can call RunToEnd. They share the work, and each returns when all of it
// is done. If ctx ends first, RunToEnd commits and returns the context's error; the next call
// resumes that run, with the same end, and logs a warning if there are newer records. After a complete
// run, Run or RunToEnd continue with the newer records. Those that belong to a window that was emitted
// are late; see CatchUp.
//
// An instance that calls Run cannot share the work. If it keeps the run from completing, RunToEnd
// returns an error once that instance has stayed for its Config.SessionTimeout.
//
// Applications that read the output follow the watermark to the highest timestamp of the input, so the
// results of a later run can be late for them too. If a job will not run again, delete its group after
// they have read its output, and before you delete its input.
func (a *App) RunToEnd(ctx context.Context) error { return a.run(ctx, runToEnd) }

// CatchUp is like RunToEnd for an input that continues, as in a job that runs every few minutes. It
// emits only what the watermarks have closed, and leaves the other windows open for the next run. A
// partition is idle once consecutive runs that span Config.IdleTimeout have found no record in it.
//
// RunToEnd and CatchUp do not resume each other's runs, but start a new one. An instance that is
// still in the replaced run returns an error.
func (a *App) CatchUp(ctx context.Context) error { return a.run(ctx, runToCatchUp) }

type runMode int

const (
	runUntilCanceled runMode = iota
	runToEnd
	runToCatchUp
)

func (a *App) run(ctx context.Context, mode runMode) error {
	a.finalCounters.Store(nil)
	bounded := mode != runUntilCanceled
	c := a.config
	brokers, err := kafka.Dial(ctx, append([]kgo.Opt{
		kgo.SeedBrokers(c.Brokers...), kgo.ClientID(c.ApplicationID), kgo.WithLogger(newClientLog(c.Logger)),
	}, c.ClientOptions...)...)
	if err != nil {
		return err
	}
	defer brokers.Close()
	fillRandom := func(b []byte) { _, _ = rand.Read(b) } // rand.Read never fails
	// The state engine keeps the instance's ID and the number of workers of its previous run. If
	// there are fewer now, the instance aborts the transactions that the others have left open.
	instanceID, previousWorkers, err := taskrunner.LoadIdentity(c.State, c.Workers, fillRandom)
	if err != nil {
		return err
	}
	instanceID = cmp.Or(c.InstanceID, instanceID)
	codec, _ := record.ParseCodec(c.Compression) // validated by New
	instance := taskrunner.New(brokers, a.topology.graph.Plan, taskrunner.Config{
		Application:        c.ApplicationID,
		InstanceID:         instanceID,
		Static:             true, // static group membership (KIP-345)
		RemainInGroup:      c.RemainInGroup,
		Workers:            c.Workers,
		PreviousWorkers:    previousWorkers,
		CommitInterval:     c.CommitInterval,
		MinCommitInterval:  a.minCommitInterval,
		MaxCommitInterval:  a.maxCommitInterval,
		TransactionTimeout: c.TransactionTimeout,
		ExactlyOnce:        c.Guarantee == ExactlyOnce,
		SessionTimeout:     c.SessionTimeout,
		HandoverTimeout:    c.HandoverTimeout,
		DrainTimeout:       c.DrainTimeout,
		RebalanceTimeout:   30 * time.Second,
		Compression:        record.Compression{Codec: codec},
		Replicas:           c.ReplicationFactor,
		TopicConfigs:       c.TopicConfigs,
		Engine:             c.State,
		CacheBytes:         c.CacheBytes,
		OnFailure:          adaptFailureHandler(c.OnFailure),
		Paused:             &a.paused,
		MaxTaskIdle:        c.MaxTaskIdle,
		IdleTimeout:        c.IdleTimeout,
		ArrivalOrder:       c.ArrivalOrder,
		AdvanceWhenIdle:    c.AdvanceWhenIdle,
		MaxTimestampLead:   c.MaxTimestampLead,
		UnrelatedClock:     c.SimulatedTime,
		Bounded:            bounded,              // stop at the current end of the input
		KeepOpen:           mode == runToCatchUp, // leave the windows open that the watermarks have not closed

		StandbyReplicas:       c.StandbyReplicas,
		AcceptableRecoveryLag: moldau.Offset(c.AcceptableRecoveryLag),
		QueryEndpoint:         c.QueryEndpoint,

		Logger: c.Logger.With("application", c.ApplicationID),
	})
	if c.OnStatus != nil {
		var wg sync.WaitGroup
		done := make(chan struct{})
		wg.Go(func() { a.watchStatus(done) }) // Run waits for it below
		defer wg.Wait()
		defer close(done)
	}
	a.instance.Store(instance)
	defer a.instance.Store(nil) // the caller may close the engine after Run
	defer a.saveCounters(instance)
	if err := instance.Run(ctx); err != nil {
		return err
	}
	if !bounded || instance.HasReachedEnd() {
		return nil
	}
	return fmt.Errorf("stopped before the end of the input: %w", ctx.Err())
}

// Pause stops this instance from processing records until Resume is called. Completed work is
// committed, and the instance keeps its tasks.
func (a *App) Pause() { a.paused.Store(true) }

// Resume continues processing after Pause.
func (a *App) Resume() { a.paused.Store(false) }

// storeProvider is embedded in App under an unexported name, so that only storequery.Of reaches it.
type storeProvider = storequery.Provider

func (a *App) stores() *query.Stores {
	return query.NewStores(a.topology.graph, a.config.ApplicationID, a.config.QueryEndpoint, a.instance.Load)
}
