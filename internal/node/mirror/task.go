package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/mirror/snapshot"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/mirrorctl"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// errInterrupted ends an operation that must make way for a command.
var errInterrupted = errors.New("another command for the mirror has taken precedence")

// task manages one mirror, which copies topics and group offsets from another cluster, the source.
// It runs one operation at a time: the periodic sync, or a command of an operator.
type task struct {
	opt            *Options
	logger         *slog.Logger
	mirror         *staterecord.Mirror
	topics, groups mirrortask.Filter
	// The task stores its progress in an internal topic, the state topic, and runs on the leader of
	// that. assignment names this leadership.
	assignment assignment
	background *env.Tasks
	// keeper regularly commits a snapshot: offsets at which no transaction is copied only in part.
	// A failover can truncate the topics to it.
	keeper *snapshot.Keeper
	// schemaTurn is a lock, which the keeper or an operation holds while it copies schemas.
	schemaTurn chan struct{}

	// turn is a lock: it holds a value while an operation runs. Only that operation uses the
	// fields up to mu.
	turn  chan struct{}
	state *state // nil until it is loaded
	// isMoldauSource is nil until the task has found out.
	isMoldauSource *bool
	// deletedSince has when the task found that the source lacks a topic whose copy does not expire yet.
	deletedSince map[ident.TopicID]time.Time
	// sourceGroups is the last reading of the source's groups, so that unchanged offsets are not fetched again.
	sourceGroups map[string]mirrortask.Group
	// configsReadAt has, by topic, when the configs in findings.sourceTopics were read. An operation that
	// needs the current ones clears it.
	configsReadAt map[string]time.Time
	// epoch fences the task's writes: the brokers reject those of an earlier one. It is nil until
	// the first has begun.
	epoch *taskEpoch
	local *kgo.Client // the client of this cluster, whose client ID carries the epoch

	mu struct {
		sync.Mutex
		source *kgo.Client // nil until an operation needs it
		// interrupt and priority belong to the operation that took the turn last. waiting holds the
		// priorities of the operations that wait for it.
		interrupt context.CancelCauseFunc
		priority  priority
		waiting   []priority
		findings  findings
	}
}

// findings are the results of the latest operations. Their slices and maps are not modified.
type findings struct {
	lastSync time.Time
	groups   []string // those whose offsets have been copied
	problems []string // what cannot be copied
	warnings []string // what clients have done in the source since topics became writable here

	lacksPartitions bool // some selected partitions of the source could not be created here

	detached map[ident.TopicID]string // why topics no longer follow the source

	// The remaining fields serve to list the differences between the clusters.

	schemas          schemaCopy
	sourceTopics     map[string]mirrortask.TopicSettings // as they were last copied
	hasRegistryTopic bool                                // the source has the topic of Confluent's registry
	queues           []string                            // the groups that are queues
	movedQueues      []string                            // those that have kept their local state in a promotion
	omittedQueues    []string                            // the source's groups whose names belong to other queues here
	leftoverQueues   []string                            // the queues of reversed topics that the source lacks
}

// isFromMoldau reports whether the source is known to send its schemas and the state of its queues.
func (f findings) isFromMoldau() bool { return f.schemas.export != nil }

// An operation interrupts those of a lower priority, which may be waiting for a source that is gone.
type priority int

const (
	periodic  priority = iota // the sync
	requested                 // most commands
	urgent                    // a failover or a deletion
)

// newTask starts a task. The caller must stop it.
func newTask(ctx context.Context, opt *Options, a assignment, mirror *staterecord.Mirror) (*task, error) {
	t := &task{
		opt:        opt,
		logger:     opt.Logger.With("mirror", mirror.Name),
		mirror:     mirror,
		assignment: a,
		turn:       make(chan struct{}, 1),
		schemaTurn: make(chan struct{}, 1),

		configsReadAt: map[string]time.Time{},
	}
	var err error
	if t.topics, err = mirrortask.NewFilter(mirror.Topics); err != nil {
		return nil, err
	}
	if t.groups, err = mirrortask.NewFilter(mirror.Groups); err != nil {
		return nil, err
	}
	t.background = env.NewTasks(ctx, opt.Env)
	t.startKeeper()
	t.background.Go("mirror task", t.run)
	return t, nil
}

func (t *task) run(ctx context.Context) {
	for {
		err := t.operate(periodic, t.sync)
		if ctx.Err() == nil && !errors.Is(err, errInterrupted) {
			t.setProblems(err)
		}
		if env.Sleep(ctx, t.opt.Env.Clock, syncInterval) != nil {
			return
		}
	}
}

// stop ends the current operation, and admits no other.
func (t *task) stop() {
	t.background.Stop()
	t.turn <- struct{}{}
	t.closeLocal()
	t.closeSource()
}

// operate runs an operation once no other runs. It does not depend on the client that has asked for it, so
// an operator who disconnects leaves nothing half done.
func (t *task) operate(p priority, operation func(context.Context) error) error {
	limited, cancel := env.WithTimeout(t.background.Context(), t.opt.Env.Clock, mirrorctl.CommandTimeout)
	defer cancel()
	ctx, interrupt := context.WithCancelCause(limited)
	defer interrupt(nil)
	if err := t.takeTurn(ctx, p, interrupt); err != nil {
		return err
	}
	defer func() { <-t.turn }()
	defer t.closeSourceAfter(ctx)()
	err := t.ensureEpoch(ctx)
	if err == nil {
		err = t.loadState(ctx)
	}
	if err == nil {
		err = t.forgetObsoleteOffsets(ctx)
	}
	if err == nil {
		err = operation(ctx)
		t.update(func(f *findings) { f.groups = t.state.groups() })
	}
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("%w: %s", context.Cause(ctx), messages(err)[0])
	}
	return err
}

// takeTurn waits until no other operation runs. It interrupts a running one of a lower priority. If
// one of a higher priority is waiting by then, it interrupts the caller's own.
func (t *task) takeTurn(ctx context.Context, p priority, interrupt context.CancelCauseFunc) (err error) {
	t.mu.Lock()
	t.mu.waiting = append(t.mu.waiting, p)
	if t.mu.interrupt != nil && t.mu.priority < p {
		t.mu.interrupt(errInterrupted)
	}
	t.mu.Unlock()
	select {
	case t.turn <- struct{}{}:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if err == nil {
		t.mu.interrupt = interrupt
		t.mu.priority = p
		if slices.Max(t.mu.waiting) > p {
			interrupt(errInterrupted)
		}
	}
	own := slices.Index(t.mu.waiting, p)
	t.mu.waiting = slices.Delete(t.mu.waiting, own, own+1)
	return err
}

// openSource returns the client of the source.
func (t *task) openSource(ctx context.Context) (*kgo.Client, error) {
	t.mu.Lock()
	source := t.mu.source
	t.mu.Unlock()
	if source != nil {
		return source, nil
	}
	source, err := t.opt.OpenSource(t.mirror.Name, clientOptions()...)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	t.mu.source = source
	t.mu.Unlock()
	return source, context.Cause(ctx)
}

// closeSourceAfter closes the client of the source when ctx ends, because a context does not interrupt
// the setup of a connection. Once stop has returned, the close cannot affect the next operation.
func (t *task) closeSourceAfter(ctx context.Context) (stop func()) {
	taken := make(chan struct{})
	cancel := context.AfterFunc(ctx, func() {
		source := t.takeSource()
		close(taken)
		if source != nil {
			source.Close()
		}
	})
	return func() {
		if !cancel() {
			<-taken
		}
	}
}

// closeSource fails the requests to the source. The next client reads the address and credentials again.
func (t *task) closeSource() {
	if source := t.takeSource(); source != nil {
		source.Close()
	}
}

// takeSource removes the client of the source from the task, and returns it or nil.
func (t *task) takeSource() *kgo.Client {
	t.mu.Lock()
	defer t.mu.Unlock()
	source := t.mu.source
	t.mu.source = nil
	return source
}

func (t *task) findings() findings {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.findings
}

func (t *task) update(change func(*findings)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	change(&t.mu.findings)
}

func (t *task) setProblems(err error) {
	problems := messages(err)
	t.logNew("the mirror cannot copy everything", t.findings().problems, problems)
	t.update(func(f *findings) { f.problems = problems })
}

// logNew logs the messages in current that are not in known.
func (t *task) logNew(event string, known, current []string) {
	for _, text := range abridge(current) {
		if !slices.Contains(known, text) {
			t.logger.Warn(event, "reason", text)
		}
	}
}

// change has the controller commit a change of this mirror. A change of the topics' state begins an epoch,
// so that no write that was meant for their old state arrives in the new one.
func (t *task) change(ctx context.Context, c wire.MirrorChange) error {
	if c.Op == wire.SetMirrorState || c.Op == wire.FailOverToSnapshot {
		if err := t.beginEpoch(ctx); err != nil {
			return err
		}
	}
	c.Mirror = t.mirror.Name
	c.TaskEpoch = t.epoch.number
	return t.opt.Change(ctx, &c)
}

// topicsIn returns the mirror's topics that are in one of the states.
func (t *task) topicsIn(states ...staterecord.MirrorState) (topics []*metadata.Topic) {
	for topic := range t.opt.Image().MirrorTopics(t.mirror.Name) {
		if slices.Contains(states, topic.Mirror.State) {
			topics = append(topics, topic)
		}
	}
	return topics
}

func namesOf(topics []*metadata.Topic) (names []string) {
	for _, topic := range topics {
		names = append(names, topic.Name)
	}
	return names
}

// sync is the periodic operation. The error joins all problems, and one does not hold up the rest.
func (t *task) sync(ctx context.Context) error {
	unfinished := t.finishInterrupted(ctx)
	// connect reads the source's topics after its groups. Deleting a topic also deletes its offsets.
	// That order shows that the topic is gone, so that the offsets of its copy are kept.
	var source *sourceCluster
	var groups map[string]mirrortask.Group
	var groupsErr error
	client, err := t.reachSource(ctx)
	if err == nil {
		groups, groupsErr = t.readSourceGroups(ctx, client, false /* requireStable */)
		source, err = t.connect(ctx)
	}
	if err != nil {
		hasPromoted := len(t.state.finalEnds) > 0 // saved for each topic that is made writable
		isDone := hasPromoted && len(t.followedTopics()) == 0
		if isDone { // the source may have been shut down
			t.update(func(f *findings) { f.lacksPartitions = false })
			return unfinished
		}
		return errors.Join(unfinished, err)
	}
	if t.isSuperseded(source) {
		t.update(func(f *findings) { f.lacksPartitions = false })
		t.watchSource(ctx, source, groups) // for the topics that the other mirror leaves out
		return unfinished
	}
	t.noteMoldauSource(ctx, source) // before the first topic is created
	schemasErr := t.syncSchemas(ctx, source)
	topicsErr := errors.Join(t.copyTopics(ctx, source), t.resumeRestored(ctx, source))
	t.expireDeleted(ctx, source)
	conflictsErr := t.findings().schemas.conflictsOf(t.followedTopics())
	queuesErr := t.copyQueueConfigs(ctx, source.client, groups)
	if groupsErr == nil {
		groupsErr = t.followQueueDeletions(ctx, groups)
	}
	offsetsErr := t.syncOffsets(ctx, source, groups)
	t.noteQueues(groups)
	t.watchSource(ctx, source, groups) // for clients that still use it although their topics are writable here
	t.update(func(f *findings) { f.lastSync = t.opt.Env.Clock.Now() })
	return errors.Join(unfinished, schemasErr, conflictsErr, topicsErr, groupsErr, queuesErr, offsetsErr)
}

// finishInterrupted deals with topics that a failed command or another broker has left in the state
// promoting, the step before they become writable. A failover, which does without the source, is
// completed. An ordinary promotion is undone, because its checks of the source are out of date.
func (t *task) finishInterrupted(ctx context.Context) error {
	var failedOver, abandoned []*metadata.Topic
	for _, topic := range t.topicsIn(staterecord.Promoting) {
		if topic.Mirror.Failover {
			failedOver = append(failedOver, topic)
		} else {
			abandoned = append(abandoned, topic)
		}
	}
	undoErr := t.setState(ctx, abandoned, staterecord.Mirroring)
	// Only an operator may accept a failover whose groups cannot get consistent offsets.
	return errors.Join(undoErr, t.finishFailover(ctx, failedOver, false /* acceptsDamage */))
}

func (t *task) setState(ctx context.Context, topics []*metadata.Topic, state staterecord.MirrorState) error {
	if len(topics) == 0 {
		return nil
	}
	return t.change(ctx, wire.MirrorChange{Op: wire.SetMirrorState, Topics: namesOf(topics), State: state})
}
