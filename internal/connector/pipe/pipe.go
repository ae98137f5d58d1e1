// Package pipe filters, changes and routes records from topics to topics.
//
// The copies of a pipe share its input as a consumer group. In one cluster, a transaction commits the output
// of each poll together with the group's offsets, so each record has its effect exactly once. Between two
// clusters, the offsets are committed after the output is acknowledged, so a failure may repeat records.
//
// A pipe keeps no state but those offsets and its definition. After any error, it starts a new
// session from them.
package pipe

import (
	"context"
	"crypto/rand"
	"errors"
	"hash/maphash"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/internal/connector"
)

// Options say what a pipe does.
type Options struct {
	Topics  []string
	Mapping *recordjson.Mapping
	// To is the topic of the results for which the mapping names none. If it is empty, they keep the name of
	// their input, which needs another cluster.
	To string
	// Destination describes where the records go, for the status.
	Destination string

	Mode Mode // may be empty
	// Keys has the changes of Mapping to the key, and Destinations lists the topics that it chooses, if it
	// does. Both are for the mode Table.
	Keys         *recordjson.Mapping
	Destinations []string

	// Rejects is a topic in the source cluster for the records that fail. Without it, they stop the pipe.
	Rejects string

	From  admin.Position  // applies to a topic in which the pipe has no offsets
	Until *admin.Position // nil runs for ever
	// FromText and UntilText are as they were typed, or empty.
	FromText, UntilText string

	KeyFormat, ValueFormat recordjson.Format // of the input
	IsPlain                bool              // write JSON instead of using schemas
	Compression            kgo.CompressionCodec
	DropsTombstones        bool

	Source     Cluster
	Target     *Cluster // nil for Source
	TargetName string   // of its context
}

// Cluster is the way to the brokers and the schema registry of a cluster.
type Cluster struct {
	Connect func(context.Context) (*admin.Client, error)
	Schemas func(context.Context) recordjson.Schemas
}

// Pipe is one copy of a pipe.
type Pipe struct {
	runner  *connector.Runner
	options Options
	// instance tells this copy's transactional ID from those of the others. The group's generation fences a
	// copy that has lost its partitions (KIP-447).
	instance string
	stops    admin.Offsets // of Until; resolved once, so that a retry does not move them
	isRetry  bool          // an earlier session has failed
	counts   counts
	// hasStarted means that this process has checked the definition, and committed where it begins.
	hasStarted bool

	pollRecords     int // the limit of the next poll
	fetchSizer      fetchSizer
	hasLargeRecords bool // see errLargeRecord

	deletions *connector.DeletionGuard // of the current session

	recentKeys  recentKeys
	isOvertaken map[string]bool // the topics in which recentKeys has found a key
}

// New returns a pipe, and adds its metrics to the runner.
func New(runner *connector.Runner, options Options) *Pipe {
	p := &Pipe{runner: runner, options: options, instance: rand.Text()[:12], pollRecords: firstPollRecords}
	p.recentKeys.seed = maphash.MakeSeed()
	p.isOvertaken = map[string]bool{}
	p.counts.mu.byTopic = map[string]count{}
	runner.Metrics = p.writeMetrics
	return p
}

// Run works until ctx ends or all copies have reached Until, or returns an error that needs an operator.
func (p *Pipe) Run(ctx context.Context) error {
	p.isRetry = p.runner.IsRestart
	inspector := &inspector{pipe: p}
	defer inspector.close()
	return p.runner.RunShared(ctx, p.work, inspector.inspect)
}

func (p *Pipe) work(ctx context.Context) error {
	defer func() { p.isRetry = true }()
	err := p.runSession(ctx)
	if errors.Is(err, errLargeRecord) {
		p.runner.Log.Info("compressing with zstd from now on", "cause", err)
		p.hasLargeRecords = true
		err = p.runSession(ctx)
	}
	return err
}

func (p *Pipe) runSession(ctx context.Context) error {
	clusters, err := p.connect(ctx)
	if err != nil {
		return err
	}
	defer clusters.close()
	t, err := p.newTransformer(ctx, clusters)
	if err != nil {
		return err
	}
	starts, err := p.resolveRange(ctx, clusters.source)
	if err != nil {
		return err
	}
	if err := p.begin(ctx, clusters.source, starts); err != nil {
		return err
	}
	if err := p.copyRange(ctx, clusters, t, starts); err != nil || ctx.Err() != nil {
		return err
	}
	p.markFinished(ctx, clusters.source)
	return nil
}

func (p *Pipe) copyRange(ctx context.Context, c clusters, t *transformer, starts starts) error {
	if p.stops != nil && !isAnyBeyond(p.stops, starts.all) {
		return nil // a member could not leave its group while it joins
	}
	s, err := p.openSession(ctx, c, t)
	if err != nil {
		return err
	}
	defer s.close()
	return s.run(ctx)
}

// clusters has a client for requests to each side. They are the same one if the cluster is.
type clusters struct{ source, target *admin.Client }

func (c clusters) areOne() bool { return c.source == c.target }

func (c clusters) close() {
	c.source.Kafka.Close()
	if !c.areOne() {
		c.target.Kafka.Close()
	}
}

func (p *Pipe) connect(ctx context.Context) (clusters, error) {
	source, err := p.options.Source.Connect(ctx)
	if err != nil {
		return clusters{}, err
	}
	c := clusters{source: source, target: source}
	if p.options.Target == nil {
		return c, nil
	}
	target, err := p.options.Target.Connect(ctx)
	if err != nil {
		c.close()
		return clusters{}, err
	}
	c.target = target
	if err := checkDistinct(ctx, c); err != nil {
		c.close()
		return clusters{}, err
	}
	return c, nil
}

// checkDistinct keeps a pipe from feeding its own input through another address of its cluster.
func checkDistinct(ctx context.Context, c clusters) error {
	var ids []string
	for _, cl := range []*admin.Client{c.source, c.target} {
		metadata, err := cl.Kadm.BrokerMetadata(ctx)
		if err != nil {
			return admin.Translate(err)
		}
		ids = append(ids, metadata.Cluster)
	}
	if len(slices.Compact(ids)) == 1 {
		return connector.Stopf("leave out --to-context, which also makes the pipe exactly-once",
			"the destination is the cluster that the pipe reads from")
	}
	return nil
}
