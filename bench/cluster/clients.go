package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/bench/subject"
)

const (
	// settleTime passes between the first writes and the fault. A new franz-go client reads the metadata
	// twice, five seconds apart, and cannot do so again for another five.
	settleTime = 10 * time.Second
	// steadyWaitMax is the longest that a record may wait in the second before the fault.
	steadyWaitMax = 500 * time.Millisecond
	// writeTimeAfterFault is how long the producers go on. The records around the fault wait longest.
	writeTimeAfterFault = 2 * time.Second
)

// measuredClient is a library with one set of settings.
type measuredClient struct {
	name      string
	producers producers
	target    float64      // the longest stall on Moldau in seconds, or 0 if there is no target
	stalls    subject.Runs // in seconds, one for each producer and fault
}

// measuredClients returns each library with its defaults, and with the settings for producers from
// docs/operate/production.md.
func measuredClients(java, python []string) []*measuredClient {
	const target = 1
	javaSettings := []string{"request.timeout.ms=5000", "socket.connection.setup.timeout.ms=3000"}
	pythonSettings := []string{
		"enable.idempotence=true",
		"topic.metadata.refresh.interval.ms=250",
		"metadata.max.age.ms=900000",
		"allow.auto.create.topics=false",
		"socket.timeout.ms=5000",
		"socket.connection.setup.timeout.ms=3000",
	}
	goSettings := goProducers{
		kgo.MetadataMinAge(250 * time.Millisecond),
		kgo.RequestTimeoutOverhead(3 * time.Second),
		kgo.ProduceRequestTimeout(3 * time.Second),
		kgo.DialTimeout(3 * time.Second),
	}
	return []*measuredClient{
		{name: "Java by default", producers: programProducers{command: java}},
		{name: "librdkafka by default", producers: programProducers{command: python}},
		{name: "franz-go by default", producers: goProducers{}},
		{name: "Java with the checklist", producers: programProducers{java, javaSettings}, target: target},
		{name: "librdkafka with the checklist", producers: programProducers{python, pythonSettings}, target: target},
		{name: "franz-go with the checklist", producers: goSettings, target: target},
	}
}

// clients measures the write stall of common client libraries after a broker or the active controller
// is killed.
func (b *benchmark) clients(ctx context.Context) error {
	java, python, err := installProducers(ctx, b.dir)
	if err != nil {
		return err
	}
	clients := measuredClients(java, python)
	for _, f := range []fault{killedBroker, killedController} {
		err := b.repeat(func(c *subject.Cluster) error { return b.measureClients(ctx, c, f, clients) })
		if err != nil {
			return err
		}
	}
	for _, client := range clients {
		for _, c := range b.clusters {
			name := fmt.Sprintf("write stall of %s, %s", client.name, c.Name)
			b.result.Metrics.Add(name+", median", client.stalls.Median[c.Name], "s")
			longest := slices.Max(client.stalls.Samples[c.Name])
			if client.target > 0 && c.Name == "moldau" {
				b.result.Metrics.AtMost(client.target, name+", longest", longest, "s")
			} else {
				b.result.Metrics.Add(name+", longest", longest, "s")
			}
		}
	}
	return nil
}

// measureClients lets all clients write to a new topic, injects f, and adds to their stalls. It then
// repairs the node.
func (b *benchmark) measureClients(ctx context.Context, c *subject.Cluster, f fault, clients []*measuredClient) error {
	topic, err := b.createTopic(ctx, c, producerPartitions)
	if err != nil {
		return err
	}
	admin, err := c.NewClient()
	if err != nil {
		return err
	}
	defer admin.Close()
	if err := electPreferred(ctx, admin, topic); err != nil {
		return err
	}
	w := startClients(ctx, c, topic, clients)
	defer func() { _ = w.finish() }() // after an earlier error
	if err := w.awaitSteady(ctx); err != nil {
		return errors.Join(err, w.finish())
	}
	time.Sleep(settleTime)
	victim, err := chooseVictim(ctx, c, admin, f.controller)
	if err != nil {
		return err
	}
	if err := w.awaitSteady(ctx); err != nil {
		return errors.Join(err, w.finish())
	}
	repair, err := f.inject(c, victim)
	if err != nil {
		return err
	}
	time.Sleep(writeTimeAfterFault)
	if err := errors.Join(w.finish(), repair(ctx)); err != nil {
		return fmt.Errorf("after %s: %w", f.name, err)
	}
	for i, client := range clients {
		var seconds []float64
		for _, stall := range w.waits[i].take() {
			seconds = append(seconds, stall.Seconds())
			client.stalls.Add(c.Name, stall.Seconds())
		}
		fmt.Fprintf(b.progress, "%s on %s: %s stalls for %.2f s\n", f.name, c.Name, client.name, seconds)
	}
	return errors.Join(c.AwaitInSync(ctx), c.DeleteTopic(ctx, topic))
}

// runningClients are the producers of all measured clients.
type runningClients struct {
	waits []waits // by client
	// finish stops the producers and waits for their acknowledgements. It may be called again.
	finish func() error
}

// startClients starts the producers. The caller must call finish.
func startClients(ctx context.Context, c *subject.Cluster, topic string, clients []*measuredClient) *runningClients {
	ctx, cancel := context.WithTimeout(ctx, 2*subject.RecoveryTimeout)
	w := &runningClients{waits: make([]waits, len(clients))}
	stop := make(chan struct{})
	errs := make([]error, len(clients))
	var running sync.WaitGroup
	for i, client := range clients {
		running.Go(func() {
			if err := client.producers.run(ctx, c.Addresses(), topic, stop, &w.waits[i]); err != nil {
				errs[i] = fmt.Errorf("%s: %w", client.name, err)
			}
		})
	}
	w.finish = sync.OnceValue(func() error {
		defer cancel()
		close(stop)
		running.Wait()
		return errors.Join(errs...)
	})
	return w
}

// awaitSteady waits for a second in which every producer gets its acknowledgements promptly. A cluster
// that is cold or short of CPU falls behind, and that backlog would count as a stall.
func (r *runningClients) awaitSteady(ctx context.Context) error {
	takeAll := func() (all []time.Duration) {
		for i := range r.waits {
			all = append(all, r.waits[i].take()...)
		}
		return all
	}
	return subject.Retry(ctx, func() error {
		takeAll()
		time.Sleep(time.Second)
		longest := takeAll()
		if slices.Min(longest) == 0 || slices.Max(longest) > steadyWaitMax {
			return errors.New("the cluster does not keep up with the producers; use an idle machine")
		}
		return nil
	})
}
