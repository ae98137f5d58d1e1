package run

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/state"
)

// Config says how an instance is to run.
type Config struct {
	Application string // group, and beginning of the names of internal topics and transactional ids
	InstanceID  string // among those of the application; one that is started again fences its former self by it
	// Static members have their tasks back at once when they are started again, and nobody gets them before the session is over.
	Static           bool
	RemainInGroup    bool // in the group when it ends, so that the same holds for it then
	Workers          int
	PreviousWorkers  int // of the process before it was started again
	CommitInterval   time.Duration
	ExactlyOnce      bool
	SessionTimeout   time.Duration
	RebalanceTimeout time.Duration
	DrainTimeout     time.Duration // how long workers may take for their last commit; 0 for drainTimeout
	Compression      record.Compression
	Replicas         int16 // of internal topics; 0 for as many as brokers give them by default
	Engine           state.Engine
	CacheBytes       int64 // that stores may hold, beside the engine, of what is committed
	// OnFailure decides what becomes of a record with which something went wrong. Without it the application ends.
	OnFailure func(Failure) FailureAction
	// Paused has the workers process nothing while it is true; nil for never.
	Paused *atomic.Bool
	// Log is told what happened that a person may want to know; err may be nil.
	Log func(msg string, err error)
	// Trace, if set, is shown each record that an operator sends on. It may not keep it.
	Trace func(node string, record any)
}

// Instance is a process at work on a plan.
type Instance struct {
	plan             *Plan
	config           Config
	cluster          cluster.Cluster
	group            *Group
	fetcher          *Fetcher
	workers          []*Worker
	tasks            []TaskID         // that there are; only the group's loop changes them
	loggedCounts     map[string]int32 // partitions of topics that a person was told of
	caches           cacheBudget
	globals          globals
	poller           progressPoller
	watermarkedTasks atomic.Int32 // tasks that have a watermark
	soleOwnerSince   atomic.Int32 // the generation of the group since which this process has all tasks; 0 while others have some
	stats            stats

	mu struct {
		sync.Mutex
		counts    map[string]int32          // of partitions
		matched   map[string]*regexp.Regexp // topics that a pattern matches, and which
		added     map[string]int32          // the first partition that was added while this process was there
		described map[string]cluster.Description
		draining  bool
		joined    bool     // the group has given this process its tasks:
		assigned  []TaskID // open, or to be opened
	}
	ctx context.Context
}

// New makes an instance.
func New(c cluster.Cluster, plan *Plan, config Config) *Instance {
	i := &Instance{plan: plan, config: config, cluster: c}
	i.group = &Group{instance: i, applied: make(chan struct{}, 1)}
	i.fetcher = newFetcher(i)
	i.globals.instance, i.poller = i, progressPoller{instance: i, wake: make(chan struct{}, 1)}
	i.loggedCounts, i.mu.matched = make(map[string]int32), make(map[string]*regexp.Regexp)
	i.mu.counts, i.mu.added, i.mu.described = make(map[string]int32), make(map[string]int32), make(map[string]cluster.Description)
	i.caches.bytes = cmp.Or(config.CacheBytes, defaultCacheBytes)
	return i
}

func (i *Instance) paused() bool { return i.config.Paused != nil && i.config.Paused.Load() }

func (i *Instance) log(msg string, err error) {
	if i.config.Log != nil {
		i.config.Log(msg, err)
	}
}

// Run works until ctx ends, drains, and leaves the group. An error is one that a person has to look at.
func (i *Instance) Run(ctx context.Context) error {
	err := i.prepareTopics(ctx)
	if err == nil {
		err = i.fenceRemovedWorkers(ctx)
	}
	if err == nil {
		err = i.globals.load(ctx, moldau.Timestamp(time.Now().UnixMilli()))
	}
	if ctx.Err() != nil {
		return nil // it was stopped before it had begun
	}
	if err != nil {
		return err
	}
	// Reading ends with ctx. The workers commit then, for which their requests must still go through, and the process must still be a member of
	// the newest generation of its group.
	workCtx, cancelWork := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancelWork(nil)
	i.ctx = workCtx
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	for n := range i.config.Workers {
		i.workers = append(i.workers, newWorker(workCtx, i, i.transactionalID(n)))
	}
	var loops, workers sync.WaitGroup
	var once sync.Once
	var failure error
	fail := func(err error) {
		if err != nil && !errors.Is(err, context.Canceled) {
			once.Do(func() { failure = err })
			stop(err)
		}
	}
	loops.Go(func() { fail(i.fetcher.run(ctx)) })   // ends with ctx
	loops.Go(func() { fail(i.group.run(workCtx)) }) // ends after the workers
	loops.Go(func() { fail(i.poller.run(ctx)) })    // ends with ctx
	for _, w := range i.workers {
		workers.Go(func() { fail(w.run(ctx.Done())) }) // ends after ctx, with a last commit
	}
	<-ctx.Done()
	i.drain(&workers, func() { cancelWork(nil) })
	cancelWork(nil)
	loops.Wait()
	leaving, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	if m := i.group.member(); m.ID != "" && !i.config.RemainInGroup {
		if err := i.cluster.Leave(leaving, m); err != nil {
			i.log("the group will notice only after a while that this process has left", err)
		}
	}
	return failure
}

// transactionalID is that of a worker. It stays the same when the process is started again, and so ends what its former self left open.
func (i *Instance) transactionalID(worker int) string {
	if !i.config.ExactlyOnce {
		return ""
	}
	return fmt.Sprintf("%s/%s-%d", i.config.Application, i.config.InstanceID, worker) // no application's id has a slash
}

// defaultDrainTimeout is Config.DrainTimeout where nothing else is said.
const defaultDrainTimeout = 10 * time.Second

// drain waits for the last commits of the workers, and has their requests given up when the time for that is over.
func (i *Instance) drain(workers *sync.WaitGroup, cancel func()) {
	i.mu.Lock()
	i.mu.draining, i.mu.joined, i.mu.assigned = true, false, nil
	i.mu.Unlock()
	timeout := cmp.Or(i.config.DrainTimeout, defaultDrainTimeout)
	timer := time.AfterFunc(timeout, cancel)
	workers.Wait()
	if !timer.Stop() {
		i.log(fmt.Sprintf("this process has not drained within %v: whoever has its tasks next goes on from the last commit", timeout), context.DeadlineExceeded)
	}
}

// inputs are the partitions that tasks read.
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

// tasksOf are the tasks that read partitions.
func (i *Instance) tasksOf(partitions []moldau.TopicPartition) (tasks []TaskID) {
	for _, t := range i.tasks {
		if slices.ContainsFunc(partitions, func(p moldau.TopicPartition) bool {
			return p.Partition == t.Partition && i.reads(&i.plan.Subs[t.Sub], p.Topic)
		}) {
			tasks = append(tasks, t)
		}
	}
	return tasks
}

// distribute gives the tasks of this process to its workers: each keeps what it has, and what is new goes to those with the least.
func (i *Instance) distribute(tasks []TaskID) {
	i.setAssigned(i.group.member().ID != "", tasks)
	if len(tasks) < len(i.tasks) {
		i.soleOwnerSince.Store(0)
	} else {
		i.soleOwnerSince.CompareAndSwap(0, i.group.member().Generation)
	}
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
		if at := slices.IndexFunc(byWorker, func(has []TaskID) bool { return i.plan.Subs[t.Sub].TimeAligned && hasSub(has, t.Sub) }); at >= 0 {
			byWorker[at] = append(byWorker[at], t)
			continue
		}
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

// assignmentApplied reports whether the workers have given up what is no longer theirs.
func (i *Instance) assignmentApplied() bool {
	return !slices.ContainsFunc(i.workers, func(w *Worker) bool { return !w.assignmentApplied() })
}
