// Package mirror runs one task for each mirror of the cluster. A mirror copies topics from another
// cluster, the source. Its task creates the source's topics and partitions here, copies their
// configs, schemas and group offsets, and carries out the commands of an operator. The
// partitions' leaders copy the records, in package mirrorfetcher. The copied topics are read-only
// until a promotion, or a failover if the source is lost, makes them writable.
//
// The leader of mirrortask.StateTopic runs all tasks. A task is a Kafka client of both clusters. It does one
// thing at a time, and each step can be repeated, so that another broker can take over at any point.
// Its writes carry an epoch, so that none takes effect after that (docs/internals/mirrors.md).
package mirror

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/core/registry"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/node/mirror/mirrorsource"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

const (
	// syncInterval is the pause between two passes of a task over the source's topics and groups.
	syncInterval = 5 * time.Second
	// retryBackoff is the pause before a request is repeated, and between two looks at the partitions.
	retryBackoff = 100 * time.Millisecond
	retryTimeout = 5 * time.Second
)

// Options configures a Manager.
type Options struct {
	Env       env.Env
	Logger    *slog.Logger
	Self      ident.BrokerID
	ClusterID string
	Image     func() *metadata.Image
	// Defaults returns each broker's config, from which topics inherit.
	Defaults func() []config.Layers
	// CurrentImage returns metadata with every change that was committed before the call.
	CurrentImage func(context.Context) (*metadata.Image, error)
	// Await waits until Image satisfies a condition.
	Await func(context.Context, func(*metadata.Image) bool) error
	// Change has the controller commit a change, and waits until Image has it.
	Change     func(context.Context, *wire.MirrorChange) error
	OpenSource mirrorsource.Open
	// CopySchemas has the controller change the schema registry. A rejection is a *registry.Error.
	CopySchemas func(context.Context, []registry.CopyStep) error
	// ShareState sends requests to the share coordinators, and returns their results in the same order.
	ShareState func(context.Context, []staterecord.ShareRequest) []staterecord.ShareResult
	// Request sends a request to any broker, including this one.
	Request func(context.Context, ident.BrokerID, kmsg.Request) (kmsg.Response, error)
	// Access returns the address of this broker, and a way to connect to any broker as this node.
	Access func() (address string, dial func(context.Context, string) (net.Conn, error))
}

// Manager runs the tasks while this broker leads the state topic. It is safe for concurrent use.
type Manager struct {
	opt Options
	mu  struct {
		sync.Mutex
		tasks map[string]*task
	}
}

// New returns a Manager, which is idle until Run is called.
func New(opt Options) *Manager {
	m := &Manager{opt: opt}
	m.mu.tasks = map[string]*task{}
	return m
}

// host returns the broker that runs the tasks, or ident.NoBroker.
func host(im *metadata.Image) ident.BrokerID {
	p := im.Partition(moldau.TopicPartition{Topic: mirrortask.StateTopic})
	if p == nil {
		return ident.NoBroker
	}
	return im.Leader(p)
}

// assignment identifies one run of a task. If any field changes, the task is restarted.
type assignment struct {
	stateTopic ident.TopicID
	epoch      ident.LeaderEpoch // of the state topic; between epochs, another broker may have written it
	mirror     string
	mask       int64 // a random number of the mirror, which tells mirrors of one name apart
	patterns   string
}

func (m *Manager) assignments(im *metadata.Image) (assigned []assignment) {
	if host(im) != m.opt.Self {
		return nil
	}
	state := im.Topic(mirrortask.StateTopic)
	for mirror := range im.Mirrors() {
		assigned = append(assigned, assignment{
			stateTopic: state.ID,
			epoch:      state.Partitions[0].LeaderEpoch,
			mirror:     mirror.Name,
			mask:       mirror.ProducerMask,
			patterns:   fmt.Sprintf("%q %q", mirror.Topics, mirror.Groups),
		})
	}
	return assigned
}

// Run starts and stops tasks until ctx ends.
func (m *Manager) Run(ctx context.Context) {
	running := map[assignment]func(){}
	for {
		im := m.opt.Image()
		assigned := m.assignments(im)
		if ctx.Err() != nil {
			assigned = nil
		}
		for a, stop := range running {
			if !slices.Contains(assigned, a) {
				stop()
				delete(running, a)
			}
		}
		for _, a := range assigned {
			if running[a] == nil {
				running[a] = m.start(ctx, a, im.Mirror(a.mirror))
			}
		}
		if ctx.Err() != nil && len(running) == 0 {
			return
		}
		if lacksStateTopic(im) {
			m.replaceStateTopic(ctx)
			continue
		}
		_ = m.opt.Await(ctx, func(im *metadata.Image) bool { // if ctx has ended, the next pass stops the tasks
			return lacksStateTopic(im) || !slices.Equal(m.assignments(im), assigned)
		})
	}
}

// lacksStateTopic reports whether somebody has deleted the state topic, without which no task runs.
func lacksStateTopic(im *metadata.Image) bool {
	return im.Topic(mirrortask.StateTopic) == nil && len(slices.Collect(im.Mirrors())) > 0
}

// replaceStateTopic creates the state topic again. The tasks then copy the offsets of all idle groups once more.
func (m *Manager) replaceStateTopic(ctx context.Context) {
	if err := m.createStateTopic(ctx); err != nil && ctx.Err() == nil {
		m.opt.Logger.Error("the tasks of the mirrors cannot run", "error", err)
	}
	_ = env.Sleep(ctx, m.opt.Env.Clock, time.Second) // the caller checks ctx
}

func (m *Manager) start(ctx context.Context, a assignment, mirror *staterecord.Mirror) (stop func()) {
	t, err := newTask(ctx, &m.opt, a, mirror)
	if err != nil {
		m.opt.Logger.Error("the task of a mirror cannot start", "mirror", mirror.Name, "error", err)
		return func() {} // no retry: only an invalid pattern fails, and other patterns start another task
	}
	m.mu.Lock()
	m.mu.tasks[mirror.Name] = t
	m.mu.Unlock()
	return func() {
		m.mu.Lock()
		delete(m.mu.tasks, mirror.Name)
		m.mu.Unlock()
		t.stop()
	}
}

func (m *Manager) tasks() map[string]*task {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.mu.tasks)
}

// Warnings describes what the tasks on this broker cannot copy, and the clients that still use a
// source after a promotion. A task's keeper adds a warning if it cannot get a snapshot, which is a
// set of the source's offsets to which a failover can return consistently.
func (m *Manager) Warnings() (warnings []string) {
	tasks := m.tasks()
	for _, name := range slices.Sorted(maps.Keys(tasks)) {
		t := tasks[name]
		found := t.findings()
		texts := slices.Concat(t.keeper.Warnings(), found.warnings, found.problems, t.describeRecreated())
		for _, text := range abridge(texts) {
			warnings = append(warnings, fmt.Sprintf("mirror %s: %s", name, text))
		}
	}
	return warnings
}

// WriteMetrics writes the metrics of the tasks on this broker.
func (m *Manager) WriteMetrics(w *metric.Writer) {
	tasks := m.tasks()
	names := slices.Sorted(maps.Keys(tasks))
	for _, name := range names {
		w.IntGauge("moldau_mirror_task_problems", "Topics, configs and groups that the mirror cannot copy.",
			len(tasks[name].findings().problems)+len(tasks[name].describeRecreated()), "mirror", name)
	}
	for _, name := range names {
		w.IntGauge("moldau_mirror_late_changes", "Partitions and groups that changed in the source after a promotion.",
			len(tasks[name].findings().warnings), "mirror", name)
	}
	for _, name := range names {
		w.Gauge("moldau_mirror_snapshot_missing_seconds",
			"Time for which a mirror of a Moldau cluster has copied without a first snapshot, or 0.",
			tasks[name].keeper.MissingFor().Seconds(), "mirror", name)
	}
}

// abridge limits a list of messages to what a person would read.
func abridge(messages []string) []string {
	const limit = 20
	if len(messages) <= limit {
		return messages
	}
	return append(messages[:limit:limit], fmt.Sprintf("and %d more", len(messages)-limit))
}

// clientOptions returns the options of the clients of both clusters.
func clientOptions() []kgo.Opt {
	return []kgo.Opt{
		kgo.RetryTimeout(retryTimeout),
		kgo.RetryBackoffFn(func(int) time.Duration { return retryBackoff }),
		kgo.MetadataMinAge(retryBackoff),
	}
}

// openLocal returns a client of this cluster, which the caller must close.
func (o *Options) openLocal(opts ...kgo.Opt) (*kgo.Client, error) {
	address, dial := o.Access()
	own := []kgo.Opt{
		kgo.SeedBrokers(address),
		kgo.Dialer(func(ctx context.Context, _, address string) (net.Conn, error) { return dial(ctx, address) }),
		kgo.AlwaysRetryEOF(),
		kgo.ClientID("moldau-mirror"),
		kgo.DisableClientMetrics(),
	}
	return kgo.NewClient(slices.Concat(own, clientOptions(), opts)...)
}

// messages returns the text of each error that err joins.
func messages(err error) (texts []string) {
	if err == nil {
		return nil
	}
	if invalid, ok := err.(invalidError); ok {
		return messages(invalid.error)
	}
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return []string{err.Error()}
	}
	for _, e := range joined.Unwrap() {
		texts = append(texts, messages(e)...)
	}
	return texts
}
