package writes

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/moldau/moldau/bench/company"
	"github.com/moldau/moldau/internal/client/loadgen"
)

func workloads() []*workload {
	short := func(name string, u unit, open opener, title string) *workload {
		return &workload{name: name, title: title, unit: u, open: open}
	}
	long := func(name string, u unit, open opener, title string) *workload {
		w := short(name, u, open, title)
		w.isLong = true
		return w
	}
	return []*workload{
		short("one", inRecords(), waiting(1, 1).open, "one client waits for each record of 100 bytes"),
		short("waiters", inRecords(), waiting(50, 6).open, "50 waiting clients on six partitions"),
		short("bulk", inBytes(), bulk(64<<10, 1).open, "one producer on one partition, 64 KiB batches"),
		short("bulk-16k", inBytes(), bulk(16<<10, 1).open, "one producer on one partition, 16 KiB batches"),
		short("bulk-1m", inBytes(), bulk(1e6, 1).open, "one producer on one partition, 1 MB batches"),
		short("six", inBytes(), bulk(64<<10, 6).open, "one producer on six partitions, 64 KiB batches"),
		short("keyed", inBytes(), keyed().open, "20 producers on 100 partitions, 16 KiB batches"),
		short("keyed-go", inBytes(), openKeyedFranz, "the same with franz-go, which builds the batches"),
		short("delivery", inRecords(), openDelivery, "the time from producer to consumer at 1,000 records/s"),
		short("beside", inBytes(), openBeside, "the latency of six waiting clients, beside the rate of 'six'"),
		long("company", inRecords(), openCompany, "50 topics, 50 producers, 100 groups and 300 records/s"),
		long("java", inBytes(), openJava, "kafka-producer-perf-test with its defaults and 1 KiB records"),
		long("backlog", inBytes(), openBacklog, "the rate of reading a backlog from disk, and the latency of writes"),
		long("retention", inBytes(), openRetention, "writes that outlast the dirty pages while retention runs"),
	}
}

// findWorkload returns nil for an unknown name.
func findWorkload(name string) *workload {
	for _, w := range workloads() {
		if w.name == name {
			return w
		}
	}
	return nil
}

// producers are idempotent clients with acks=all, which write to one topic.
type producers struct {
	spec                   loadgen.ProduceSpec // without the topic, the batch and the limits
	partitions             int
	valueBytes, batchBytes int    // a batch has at least one record
	payload                string // a kind of loadgen.Payload; text by default
}

func waiting(clients, partitions int) producers {
	spec := loadgen.ProduceSpec{Clients: clients, PartitionsPerRequest: 1}
	return producers{spec: spec, partitions: partitions, valueBytes: 100}
}

// bulk is a producer that has five requests in flight to each leader, each with a batch for all its partitions.
func bulk(batchBytes, partitions int) producers {
	spec := loadgen.ProduceSpec{InFlight: 5}
	return producers{spec: spec, partitions: partitions, valueBytes: 1024, batchBytes: batchBytes}
}

// keyed are producers whose keys spread over all partitions. Their requests stay below Java's limit of 1 MiB.
func keyed() producers {
	p := bulk(16<<10, 100)
	p.spec.Clients = 20
	p.spec.PartitionsPerRequest = 50
	return p
}

func (p producers) newBatch() (loadgen.Batch, error) {
	payload := loadgen.Payload(cmp.Or(p.payload, "text"), 64<<10)
	return loadgen.NewBatch(0 /* records */, p.valueBytes, p.batchBytes, "none", payload)
}

// produce writes for d, or until the limits of p.spec are reached.
func (p producers) produce(ctx context.Context, c *contender, topic string, d time.Duration) (*loadgen.Report, error) {
	batch, err := p.newBatch()
	if err != nil {
		return &loadgen.Report{}, err
	}
	spec := p.spec
	spec.Topic = topic
	spec.Batch = batch
	spec.Acks = -1
	spec.Idempotent = true
	spec.Duration = d
	return c.Produce(ctx, spec)
}

// fill writes about that many bytes.
func (p producers) fill(ctx context.Context, c *contender, topic string, bytes int64) error {
	p.spec.PartitionsPerRequest = 1
	p.spec.Requests = bytes / int64(p.batchBytes)
	_, err := p.produce(ctx, c, topic, 0 /* no time limit */)
	return err
}

func (p producers) open(_ context.Context, _ *benchmark, c *contender) (*load, error) {
	run := func(ctx context.Context, t trial) (outcome, error) {
		r, err := p.produce(ctx, c, t.topics[0], t.duration)
		return outcomeOf(r, r), err
	}
	return &load{partitions: []int{p.partitions}, run: run}, nil
}

// produceDuring writes until work has returned.
func (p producers) produceDuring(
	ctx context.Context, c *contender, topic string, work func() error,
) (r *loadgen.Report, err error) {
	stop := make(chan struct{})
	p.spec.Stop = stop
	var writing sync.WaitGroup
	writing.Go(func() { r, err = p.produce(ctx, c, topic, time.Hour) })
	workErr := work()
	close(stop)
	writing.Wait()
	return r, errors.Join(err, workErr)
}

func openDelivery(_ context.Context, _ *benchmark, c *contender) (*load, error) {
	run := func(ctx context.Context, t trial) (outcome, error) {
		r, err := c.EndToEnd(ctx, loadgen.EndToEndSpec{Topic: t.topics[0], Rate: 1000, Duration: t.duration})
		return outcomeOf(r, r), err
	}
	return &load{partitions: []int{1}, run: run}, nil
}

func openBeside(_ context.Context, _ *benchmark, c *contender) (*load, error) {
	small, large := waiting(6, 6), bulk(64<<10, 6)
	run := func(ctx context.Context, t trial) (outcome, error) {
		var rate *loadgen.Report
		latency, err := small.produceDuring(ctx, c, t.topics[0], func() (err error) {
			rate, err = large.produce(ctx, c, t.topics[1], t.duration)
			return err
		})
		o := outcomeOf(rate, latency)
		o.bytesProduced += latency.Bytes
		return o, err
	}
	return &load{partitions: []int{small.partitions, large.partitions}, run: run}, nil
}

// openCompany keeps each subject's clients connected, because they take seconds to join their groups. Outside of
// the subject's runs, they only send heartbeats and empty fetches.
func openCompany(ctx context.Context, _ *benchmark, c *contender) (*load, error) {
	var topics []string
	for range company.Topics {
		topic, err := c.createTopic(ctx, company.Partitions, nil /* config */)
		if err != nil {
			return nil, err
		}
		topics = append(topics, topic)
	}
	co, err := company.Start(ctx, c.cluster, topics)
	if err != nil {
		return nil, err
	}
	co.SetPaused(true)
	run := func(_ context.Context, t trial) (outcome, error) {
		co.SetPaused(false)
		defer co.SetPaused(true)
		before := co.Delivered()
		d := 2 * t.duration
		err := co.Wait(d)
		return outcome{records: co.Delivered() - before, elapsed: d}, err
	}
	closeLoad := func(ctx context.Context) (err error) {
		co.Stop()
		for _, topic := range topics {
			err = cmp.Or(err, c.cluster.DeleteTopic(ctx, topic))
		}
		return err
	}
	return &load{run: run, close: closeLoad}, nil
}
