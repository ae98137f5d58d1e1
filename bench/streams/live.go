package streams

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/loadgen"
)

const (
	liveRate = 200  // records per second
	liveKeys = 1000 // the keys of the table; the applications' topologies assume this number
)

// latency measures the time from the producer to the committed result, and then the CPU time of the
// idle application.
type latency struct{}

// measure runs the topology "pipeline", which passes each record through three repartition topics
// and a table join. t is one run of the workload with one library.
func (latency) measure(ctx context.Context, t *trial) (m measurement, err error) {
	a, err := t.startLive(ctx, "pipeline")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, a.cleanUp(ctx)) }()
	period := t.livePeriod()
	var begun time.Time
	probes, err := t.probe(ctx, func() error {
		begun = time.Now().Add(period) // the JVM has compiled the hot code by then
		return pause(ctx, 2*period)
	})
	if err != nil {
		return nil, err
	}
	var delays []float64
	for _, p := range probes {
		if p.sent.After(begun) {
			delays = append(delays, p.received.Sub(p.sent).Seconds()*1000)
		}
	}
	slices.Sort(delays)
	m = measurement{medianLatency: delays[len(delays)/2], tailLatency: delays[len(delays)*99/100]}

	if err := pause(ctx, 5*time.Second); err != nil { // the library polls less often after 3 s
		return nil, err
	}
	// The application's IdleTimeout ends in the first period, and each task then commits a watermark.
	if m[settlingCPU], err = t.measureCPU(ctx, a, period); err != nil {
		return nil, err
	}
	m[idleCPU], err = t.measureCPU(ctx, a, period)
	return m, err
}

// measureCPU returns the percentage of a core that an application uses in the next period.
func (t *trial) measureCPU(ctx context.Context, a *application, period time.Duration) (float64, error) {
	from, err := a.resources(t)
	if err != nil {
		return 0, err
	}
	if err := pause(ctx, period); err != nil {
		return 0, err
	}
	to, err := a.resources(t)
	return 100 * (to.cpu - from.cpu).Seconds() / to.at.Sub(from.at).Seconds(), err
}

// failover measures how long after kill -9 of one of two instances all results arrive again.
type failover struct{}

func (failover) measure(ctx context.Context, t *trial) (m measurement, err error) {
	victim, err := t.startLive(ctx, "pipeline-standby")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, victim.cleanUp(ctx)) }()
	survivor, err := t.startInstance("pipeline-standby", "-survivor")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, survivor.remove()) }()
	if err := t.awaitBalance(ctx); err != nil {
		return nil, err
	}
	var killed time.Time
	probes, err := t.probe(ctx, func() error {
		err := pause(ctx, t.livePeriod()/3+rand.N(time.Second)) // at any time between two heartbeats
		killed = time.Now()
		victim.Kill()
		// Another second of probes ensures that some need the victim's tasks. The result therefore
		// cannot be below a second.
		return errors.Join(err, pause(ctx, time.Second))
	})
	if err != nil {
		return nil, err
	}
	last := slices.MaxFunc(probes, func(a, b probe) int { return a.received.Compare(b.received) })
	return measurement{resumeTime: last.received.Sub(killed).Seconds()}, nil
}

// livePeriod returns the duration of each phase of a live workload.
func (t *trial) livePeriod() time.Duration { return time.Duration(t.seconds) * time.Second }

// startLive starts an application and waits until it has read its table.
func (t *trial) startLive(ctx context.Context, topology string) (*application, error) {
	if _, err := t.createTopics(ctx, partitions); err != nil {
		return nil, err
	}
	partitionOf := keyPartitioner(partitions)
	// A generator makes record n of a topic and chooses its partition. The table's topic is
	// NAME.with.
	rows := generator(func(_ *rand.Rand, n int) (int, loadgen.Record) {
		key := numbered("", n)
		return partitionOf(key), loadgen.Record{Key: key, Value: []byte("row"), Time: baseTime}
	})
	if err := rows.fill(ctx, t, t.name+".with", liveKeys); err != nil {
		return nil, err
	}
	a, err := t.start(topology)
	if err != nil {
		return nil, err
	}
	if err := a.awaitCaughtUp(ctx, t.name+".with"); err != nil {
		return nil, errors.Join(err, a.cleanUp(ctx))
	}
	return a, nil
}

// awaitBalance waits until each of two instances has some partitions of the table.
func (t *trial) awaitBalance(ctx context.Context) error {
	for {
		groups, err := t.admin.DescribeGroups(ctx, t.name)
		owners := 0
		for _, m := range groups[t.name].Members {
			assigned, ok := m.Assigned.AsConsumer()
			for n := 0; ok && n < len(assigned.Topics); n++ {
				if assigned.Topics[n].Topic == t.name+".with" {
					owners++
				}
			}
		}
		if owners == 2 {
			return nil
		}
		if stopped := pause(ctx, 100*time.Millisecond); stopped != nil {
			return fmt.Errorf("wait for the second instance: %w", errors.Join(stopped, err))
		}
	}
}

// probe is an input record and its result.
type probe struct{ sent, received time.Time }

// probe sends records at liveRate until during returns. It then waits for the remaining results,
// and verifies that each record has exactly one.
func (t *trial) probe(ctx context.Context, during func() error) ([]probe, error) {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(t.cluster.Address),
		kgo.DefaultProduceTopic(t.name+".in"),
		kgo.ProducerLinger(0),
		kgo.ConsumeTopics(t.name+".out"),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	results := &liveResults{received: make(map[string]time.Time)}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	wg.Go(func() { cancel(results.consume(ctx, client)) })
	done := make(chan error, 1)
	wg.Go(func() { done <- during() })

	var probes []probe
	for begun := time.Now(); len(done) == 0 && ctx.Err() == nil; {
		n := len(probes)
		probes = append(probes, probe{sent: time.Now()})
		r := &kgo.Record{Key: numbered("", n%liveKeys), Value: numbered("", n)}
		client.Produce(ctx, r, func(_ *kgo.Record, err error) {
			if err != nil {
				cancel(err)
			}
		})
		time.Sleep(time.Until(begun.Add(time.Duration(n+1) * time.Second / liveRate)))
	}
	if err := <-done; err != nil {
		return nil, err
	}
	for n := range probes {
		probes[n].received, err = results.await(ctx, strconv.Itoa(n))
		if err != nil {
			return nil, fmt.Errorf("wait for result %d of %d: %w", n, len(probes), err)
		}
	}
	return probes, context.Cause(ctx)
}

// liveResults has the arrival time of each result, by its value.
type liveResults struct {
	mu       sync.Mutex
	received map[string]time.Time
}

// consume reads results until ctx is done or one is repeated.
func (l *liveResults) consume(ctx context.Context, client *kgo.Client) error {
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		now := time.Now()
		if err := fetches.Err(); err != nil && ctx.Err() == nil {
			return err
		}
		for _, r := range fetches.Records() {
			l.mu.Lock()
			_, repeated := l.received[string(r.Value)]
			l.received[string(r.Value)] = now
			l.mu.Unlock()
			if repeated {
				return fmt.Errorf("result %s was committed twice", r.Value)
			}
		}
	}
	return nil
}

func (l *liveResults) await(ctx context.Context, value string) (time.Time, error) {
	for {
		l.mu.Lock()
		at, ok := l.received[value]
		l.mu.Unlock()
		if ok {
			return at, nil
		}
		if err := pause(ctx, 10*time.Millisecond); err != nil {
			return at, err
		}
	}
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}
