package taskrunner

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/membership"
	"github.com/moldau/moldau/streams/internal/memlimit"
	"github.com/moldau/moldau/streams/internal/store"
	"github.com/moldau/moldau/streams/state"
)

// Config configures an Instance.
type Config struct {
	// Identity and group membership.
	Application string // the group ID, and the prefix of internal topics and transactional IDs
	InstanceID  string // unique in the application; a restart with the same ID fences the previous run
	// Static enables static membership (KIP-345): a restarted instance gets its tasks back at once,
	// and they are not reassigned before the session times out.
	Static           bool
	RemainInGroup    bool // stay a member after the shutdown
	SessionTimeout   time.Duration
	RebalanceTimeout time.Duration
	// HandoverTimeout, if positive, is how long a shutdown waits for other members to take the tasks.
	HandoverTimeout time.Duration
	// StandbyReplicas is the number of standbys of each task. The group leader's value applies.
	StandbyReplicas int
	// AcceptableRecoveryLag is how many changelog offsets a member may be behind to take over a
	// task at once. A member that is further behind first catches up as a standby.
	AcceptableRecoveryLag moldau.Offset
	// QueryEndpoint is published to the other members, which route queries to it.
	QueryEndpoint string

	// Workers and commits.
	Workers         int
	PreviousWorkers int  // number of workers in the previous run
	ExactlyOnce     bool // without it, a failure can lose data if Plan.NeedsTransactions
	CommitInterval  time.Duration
	// MinCommitInterval, if not 0, lets a worker commit early, once it has processed all its input,
	// but no more often than this.
	MinCommitInterval time.Duration
	// MaxCommitInterval, if not 0, lets a worker with a backlog extend CommitInterval up to this.
	MaxCommitInterval  time.Duration
	TransactionTimeout time.Duration // must exceed CommitInterval; 0 means 10 s more
	DrainTimeout       time.Duration // limit for the final commits; 0 means defaultDrainTimeout

	// Topics and state.
	Compression  record.Compression
	Replicas     int16 // replication factor of internal topics; 0 means the default of cluster.Topic
	TopicConfigs TopicConfigs
	Engine       state.Engine
	CacheBytes   int64 // memory for cached committed entries, in addition to the engine's

	// MaxTaskIdle is how long records wait for an empty partition of an input topic.
	MaxTaskIdle time.Duration
	// ArrivalOrder processes records as they arrive, without waiting for earlier ones from other
	// inputs.
	ArrivalOrder bool
	// IdleTimeout is the time without records after which an input partition no longer holds back
	// the watermark. If it is 0, that is as soon as the partition has been processed to its end.
	IdleTimeout time.Duration
	// AdvanceWhenIdle lets the watermark follow the wall clock while all partitions are idle.
	AdvanceWhenIdle bool
	// MaxTimestampLead, if not 0, limits how far a timestamp may be ahead of the wall clock. If
	// timestamps leap ahead of a partition's earlier ones by more than this, the watermark follows
	// only after several consecutive records have such timestamps.
	MaxTimestampLead time.Duration
	// UnrelatedClock means that the clock or the input is simulated, so that no timestamp counts as
	// lying in the future.
	UnrelatedClock bool
	// LiveInput means that all input counts as written after the start, even if tasks open only later.
	LiveInput bool

	// Bounded stops the instance at the end of the input that exists when it starts. KeepOpen
	// leaves the windows at that end open.
	Bounded  bool
	KeepOpen bool

	// OnFailure decides how to handle a failed record. If it is nil, a failure stops the
	// application.
	OnFailure func(Failure) FailureAction
	// Paused suspends processing while it is true. It may be nil.
	Paused *atomic.Bool
	// Logger receives events of interest to an operator. If it is nil, they are discarded.
	Logger *slog.Logger
	// Clock is the real one if it is nil.
	Clock env.Clock
	// VerifyUserCode fails if the serde of any stored value loses data, or if a function modifies a record
	// that it has borrowed. It is for tests.
	VerifyUserCode bool
	// Trace, if set, is called with each record that an operator emits. It must not retain the
	// record.
	Trace func(node string, record any)
}

// Instance executes a Plan as one member of an application.
type Instance struct {
	// These are set by New, and do not change.
	plan    *Plan
	config  Config
	cluster cluster.Cluster
	retrier cluster.Retrier
	// steadyPeriod is the time between early commits under steady input, or 0.
	steadyPeriod time.Duration

	// These are set before the goroutines start.
	ctx     context.Context // of the workers; it outlives the context of Run
	manual  bool            // a test drives the instance and controls the time
	workers []*Worker
	// outputRetentions has the output topics whose old records the brokers delete.
	outputRetentions map[string]*outputRetention
	// hasComparedFields has the subjects whose field names an earlier run has committed.
	hasComparedFields map[string]bool

	// The components that the workers share.
	group      *membership.Group
	stores     *store.Manager
	standbys   *store.Standbys
	fetcher    *Fetcher
	codecs     record.Codecs // decompress the input
	globals    globals
	poller     progressPoller // reads the progress of all tasks from the group's offsets
	topicWatch topicWatch     // notices deleted topics
	queries    queryState     // which stores interactive queries may read
	locations  locationCache  // which instance has which task

	// What the group goroutine knows about the input topics.
	tasks        []TaskID         // of the whole application; only the group goroutine modifies it
	loggedCounts map[string]int32 // by topic, the partition count that was last warned about

	// These are safe for concurrent use.
	runCtx     atomic.Pointer[context.Context] // the argument of Run; nil before that
	reassigned env.Signal                      // mu.assigned has been replaced
	stuck      []atomic.Pointer[Task]          // by worker, the task whose user code does not return
	lostTasks  sync.Map                        // the set of TaskIDs whose changelogs have lost records
	// hadRecords tells for each input topic whether it had records at the start. It is nil unless that
	// was the first run.
	hadRecords map[string]bool
	// partitioningErr is set once an input has gained partitions that do not fit the stores.
	partitioningErr atomic.Pointer[error]
	// bufferedPartitions counts the open partitions that have lanes or a sorter. They share a memory
	// limit.
	bufferedPartitions atomic.Int64
	areTopicsReady     atomic.Bool // all topics exist with known partition counts, which queries need
	// outputGrowths counts the times that an input or output topic has gained partitions, or that a
	// pattern has gained or lost a topic.
	outputGrowths atomic.Int64
	shared        sync.Map       // for package streams, such as the stores found with misplaced keys
	watermarks    watermarkBoard // of the open tasks, for the status and the metrics
	quietInput    quietInputLog
	stats         stats

	// assigning is held to apply an assignment, and to drop the stores that it does not use.
	assigning sync.Mutex

	mu struct {
		sync.Mutex
		counts        map[string]int32          // partition counts by topic
		matched       map[string]*regexp.Regexp // the source pattern that reads each topic
		patternTopics []string                  // the matches in the last list of all topics, read or not
		added         map[string]int32          // by topic, the first partition added since startup
		draining      bool                      // the shutdown has begun
		joined        bool                      // an assignment has been received
		hasStarted    bool                      // see checkStarted
		assigned      membership.Assignment
		dropAt        time.Time // when to drop the stores that assigned does not use
	}
}

// New returns an instance that is ready to Run.
func New(c cluster.Cluster, plan *Plan, config Config) *Instance {
	config.CacheBytes = cmp.Or(config.CacheBytes, memlimit.Current().StoreCaches)
	config.Logger = cmp.Or(config.Logger, slog.New(slog.DiscardHandler))
	if config.Clock == nil {
		config.Clock = env.Real().Clock
	}
	i := &Instance{
		plan:         plan,
		config:       config,
		cluster:      c,
		retrier:      cluster.Retrier{Clock: config.Clock, Logger: config.Logger},
		stuck:        make([]atomic.Pointer[Task], config.Workers),
		reassigned:   env.NewSignal(),
		loggedCounts: make(map[string]int32),
	}
	i.steadyPeriod = steadyPeriod(plan, &config)
	i.group = i.newGroup()
	i.fetcher = newFetcher(i)
	i.stores = i.newStoreManager()
	i.standbys = i.stores.NewStandbys(config.AcceptableRecoveryLag)
	i.queries.mu.readable = make(map[storeID]bool)
	i.locations.refreshing = make(chan struct{}, 1) // one refresh at a time
	i.globals.instance = i
	i.poller.init(i)
	i.topicWatch.init(i)
	i.mu.matched = make(map[string]*regexp.Regexp)
	i.mu.counts = make(map[string]int32)
	i.mu.added = make(map[string]int32)
	for _, node := range slices.Sorted(maps.Keys(plan.ConcurrencyLimits)) {
		i.log("a later operator limits the concurrency of calls", plan.ConcurrencyLimits[node], "operator", node)
	}
	if len(plan.InconsistentJoins) > 0 {
		i.log("a filter or processor follows a join of two tables with the same source", errInconsistentJoin,
			"operators", plan.InconsistentJoins)
	}
	return i
}

var errInconsistentJoin = errors.New("if one record updates both tables, it sees a row in between whose values " +
	`never held together; compute them in one Aggregate (see the recipe "Raise an alert")`)

// now reads the clock. Worker.now is the time at which the worker's current iteration began.
func (i *Instance) now() time.Time { return i.config.Clock.Now() }

func (i *Instance) paused() bool { return i.config.Paused != nil && i.config.Paused.Load() }

// log logs an event with attributes as for slog. It is a warning if err is not nil.
func (i *Instance) log(msg string, err error, attrs ...any) {
	if err == nil {
		i.config.Logger.Info(msg, attrs...)
		return
	}
	i.config.Logger.Warn(msg, append(attrs, "err", err)...)
}

// Run processes records until ctx is done, then hands its tasks over, commits and leaves the group. It
// retries transient failures, so a returned error needs an operator's attention.
func (i *Instance) Run(ctx context.Context) error {
	defer i.queries.close()
	i.runCtx.Store(&ctx)
	err := i.prepare(ctx)
	if ctx.Err() != nil {
		return nil // canceled during startup
	}
	if err == nil {
		err = i.process(ctx)
	}
	i.leaveGroup(ctx, err)
	return err
}

// prepare does what must precede the first task.
func (i *Instance) prepare(ctx context.Context) error {
	i.poller.awaitAnswer()
	if err := i.prepareTopics(ctx); err != nil {
		return public(err)
	}
	if err := i.fenceRemovedWorkers(ctx); err != nil { // aborts the transactions of the previous run's extra workers
		return err
	}
	i.poller.noteAnswer()
	return i.globals.load(ctx, moldau.Timestamp(i.now().UnixMilli()))
}

// process runs the instance's goroutines until one fails, or until runCtx is done and the handover has ended.
func (i *Instance) process(runCtx context.Context) error {
	// Fetching stops with ctx. The workers then commit a last time, so their requests and the group
	// membership use a context that outlives ctx.
	workCtx, cancelWork := context.WithCancelCause(context.WithoutCancel(runCtx))
	defer cancelWork(nil)
	i.ctx = workCtx
	ctx, stop := context.WithCancelCause(context.WithoutCancel(runCtx))
	defer stop(nil)
	for n := range i.config.Workers {
		i.workers = append(i.workers, newWorker(workCtx, i, i.transactionalID(n)))
	}
	var loops, workers sync.WaitGroup
	var once sync.Once
	var failure error
	fail := func(err error) {
		if err == nil {
			return
		}
		isStopping := ctx.Err() != nil || runCtx.Err() != nil
		if !isStopping || !errors.Is(err, context.Canceled) { // user code may return Canceled too
			once.Do(func() { failure = err })
		}
		stop(err)
	}
	i.standbys.Fail = fail
	loops.Go(func() { fail(i.fetcher.run(ctx)) })            // ends with ctx
	loops.Go(func() { fail(public(i.group.Run(workCtx))) })  // ends after the workers
	loops.Go(func() { fail(i.topicWatch.run(workCtx)) })     // ends after the workers
	loops.Go(func() { fail(i.watchStorePartitioning(ctx)) }) // ends with ctx
	loops.Go(func() { i.watchLogStarts(ctx) })               // ends with ctx
	loops.Go(func() { i.watchUnusedStores(ctx) })            // ends with ctx
	loops.Go(func() {                                        // ends with ctx, or with a bounded run
		fail(i.poller.run(ctx))
		stop(nil)
	})
	for n, w := range i.workers {
		loops.Go(func() { w.watch(workCtx, &i.stuck[n]) }) // ends after the workers
		workers.Go(func() { fail(w.run(ctx)) })            // ends after ctx, with a last commit
	}
	select {
	case <-ctx.Done():
	case <-runCtx.Done():
		i.handOver(ctx)
		stop(context.Cause(runCtx))
	}
	fail(public(i.drain(&workers, func() { cancelWork(nil) })))
	cancelWork(nil)
	loops.Wait()
	i.standbys.StopUnless(nil) // stops all
	return failure
}

// transactionalID returns a worker's transactional ID, or "" without exactly-once. The ID is stable
// across restarts, so that a new run aborts the previous run's open transaction.
func (i *Instance) transactionalID(worker int) string {
	if !i.config.ExactlyOnce {
		return ""
	}
	return i.producers().ID(worker)
}

// producers names the transactional IDs of the workers.
func (i *Instance) producers() membership.Producers {
	if !i.config.ExactlyOnce {
		return membership.Producers{}
	}
	prefix := i.config.Application + "/" + i.config.InstanceID + "-" // application IDs cannot contain a slash
	return membership.Producers{Prefix: prefix, Count: i.config.Workers}
}

// defaultDrainTimeout is the default for Config.DrainTimeout.
const defaultDrainTimeout = 10 * time.Second

// drain waits for the workers' final commits, and calls cancel if they exceed the drain timeout.
func (i *Instance) drain(workers *sync.WaitGroup, cancel func()) error {
	i.mu.Lock()
	i.mu.draining = true
	i.mu.joined = false
	i.mu.assigned = membership.Assignment{}
	i.mu.Unlock()
	timeout := cmp.Or(i.config.DrainTimeout, defaultDrainTimeout)
	timer := time.AfterFunc(timeout, cancel)
	done := make(chan struct{})
	go func() { // outlives Run only together with an abandoned worker
		defer close(done)
		workers.Wait()
	}()
	// This gives up, with an error, on a worker whose user code does not return.
	err := i.awaitWorkers(done)
	if !timer.Stop() {
		i.log("shutdown timed out; the next owner of the tasks resumes from the last commit", context.DeadlineExceeded,
			"timeout", timeout)
	}
	return err
}

// inputs returns the partitions that tasks read.
func (i *Instance) inputs(tasks []TaskID) (all []moldau.TopicPartition) {
	for _, t := range tasks {
		for _, source := range i.plan.Subs[t.Sub].Sources {
			for _, topic := range i.topicsOf(source) {
				if n, _ := i.cachedPartitionCount(topic); t.Partition < n {
					all = append(all, moldau.TopicPartition{Topic: topic, Partition: t.Partition})
				}
			}
		}
	}
	return all
}

// tasksOf returns the tasks that read any of the partitions, sorted.
func (i *Instance) tasksOf(partitions []moldau.TopicPartition) (tasks []TaskID) {
	for _, p := range partitions {
		for n := range i.plan.Subs {
			sub := &i.plan.Subs[n]
			if i.reads(sub, p.Topic) && p.Partition < i.taskCount(sub) {
				tasks = append(tasks, TaskID{Sub: n, Partition: p.Partition})
			}
		}
	}
	slices.SortFunc(tasks, TaskID.Compare)
	return slices.Compact(tasks)
}

// distribute spreads the instance's tasks over its workers. A worker keeps the tasks that it has. A
// new task goes to the least loaded worker.
func (i *Instance) distribute(tasks []TaskID) {
	byWorker := make([][]TaskID, len(i.workers))
	var unassigned []TaskID
	for _, t := range tasks {
		at := slices.IndexFunc(i.workers, func(w *Worker) bool { return w.isAssigned(t) })
		if at < 0 {
			unassigned = append(unassigned, t)
			continue
		}
		byWorker[at] = append(byWorker[at], t)
	}
	for _, t := range unassigned {
		at := 0
		for n := range byWorker {
			if len(byWorker[n]) < len(byWorker[at]) {
				at = n
			}
		}
		byWorker[at] = append(byWorker[at], t)
	}
	for n, w := range i.workers {
		w.assign(byWorker[n])
	}
}

// assignmentApplied reports whether all workers have closed their revoked tasks.
func (i *Instance) assignmentApplied() bool {
	return !slices.ContainsFunc(i.workers, func(w *Worker) bool { return !w.assignmentApplied() })
}
