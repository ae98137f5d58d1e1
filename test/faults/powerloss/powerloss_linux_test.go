package powerloss

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

// defaultDuration is the length of the test if POWERLOSS_TIME is not set.
const defaultDuration = 40 * time.Second

// plan returns the length and the random choices of a test, or skips it.
func plan(t *testing.T) (time.Duration, *rand.Rand) {
	if testing.Short() {
		t.Skip("simulates power loss for most of a minute")
	}
	subject.SkipIfExternal(t)
	requireFUSE(t)
	length, seed := defaultDuration, uint64(time.Now().UnixNano())
	if text := os.Getenv("POWERLOSS_TIME"); text != "" {
		d, err := time.ParseDuration(text)
		if err != nil {
			t.Fatal(err)
		}
		length = d
	}
	if text := os.Getenv("POWERLOSS_SEED"); text != "" {
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		seed = n
	}
	t.Logf("POWERLOSS_SEED=%d", seed)
	return length, rand.New(rand.NewPCG(seed, 1))
}

// TestPowerLoss repeatedly simulates a power loss under load.
func TestPowerLoss(t *testing.T) {
	length, random := plan(t)
	w := newHarness(t, random)
	for start := time.Now(); time.Since(start) < length || w.powerLosses < int(numLossModes) || w.hasIdleWorkload(); {
		if time.Since(start) > length+5*time.Minute && w.hasIdleWorkload() {
			t.Error("a workload had no acknowledgements, so it tested nothing")
			break
		}
		w.runRound()
	}
	t.Logf("%d power losses; %d records acknowledged, %d of them on durable topics; %d non-durable "+
		"records lost; %d idempotent batches; %d offset commits; %d transactions; %d topic and %d "+
		"broker config changes",
		w.powerLosses, w.acked, w.ackedDurable, w.lost, w.sequence.count, w.offsets.acknowledged,
		w.txns.committed, w.configs[0].acknowledged, w.configs[1].acknowledged)
}

// hasIdleWorkload reports whether a workload has had no acknowledgement yet. On a slow machine, a
// round can end before the first one.
func (h *harness) hasIdleWorkload() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	txns := h.txns.committed - h.rounds // each check commits a transaction itself
	return min(h.acked, h.ackedDurable, h.sequence.count, int(h.offsets.acknowledged), txns,
		h.configs[0].acknowledged, h.configs[1].acknowledged) <= 0
}

// topics lists a topic with default settings, another with many partitions, and one that opts out
// of syncing. Each log is synced individually here, because the broker uses
// syncfs only on file systems where it is known to be durable.
var topics = []struct {
	name       string
	partitions int32
	durable    bool
}{{"ledger", 3, true}, {"accounts", 40, true}, {"pageviews", 3, false}}

// location identifies an offset in a topic partition.
type location struct {
	topic     string
	partition int32
	offset    int64
}

// harness holds the broker, its simulated disk and the state that the clients expect.
type harness struct {
	t       *testing.T
	rand    *rand.Rand
	machine *machine
	broker  *subject.Broker

	rounds, powerLosses, acked, ackedDurable, lost int
	sent                                           int

	mu            sync.Mutex
	ackedValues   map[location]string // acknowledged and not yet found lost
	readValues    map[location]string // consumed from the durable topics
	sentValues    map[string]struct{}
	topicExists   map[string]bool // acknowledged creations (true) and deletions (false)
	epoch         int32           // leader epoch of ledger-0 after the last start
	minEndOffsets map[int32]int64 // per partition of pageviews

	sequence idempotentProducer
	offsets  offsetWorkload
	txns     txnWorkload
	configs  []*configWorkload
}

func newHarness(t *testing.T, r *rand.Rand) *harness {
	w := &harness{
		t:             t,
		rand:          r,
		machine:       newMachine(t),
		ackedValues:   map[location]string{},
		readValues:    map[location]string{},
		sentValues:    map[string]struct{}{},
		topicExists:   map[string]bool{},
		epoch:         -1,
		minEndOffsets: map[int32]int64{},
	}
	w.broker = subject.Start(t, filepath.Join(w.machine.dir, "data"), "log.segment.bytes=1048576",
		"num.recovery.threads.per.data.dir=2")
	t.Cleanup(w.broker.Kill) // before the unmount
	cl := w.client()
	defer cl.Close()
	create := func(name string, partitions int32, durable bool) {
		config := map[string]*string{}
		if !durable {
			config["flush.messages"] = kadm.StringPtr("1000000")
		}
		if _, err := kadm.NewClient(cl).CreateTopic(t.Context(), partitions, 1, config, name); err != nil {
			t.Fatal(err)
		}
	}
	for _, topic := range topics {
		create(topic.name, topic.partitions, topic.durable)
	}
	create(sequencedTopic, 1, true)
	create(transfersTopic, 2, true)
	if err := w.sequence.initIDs(t.Context(), cl); err != nil {
		t.Fatal(err)
	}
	w.configs = []*configWorkload{
		{topic: "pageviews", key: "delete.retention.ms"},
		{key: "log.cleaner.delete.retention.ms"},
	}
	return w
}

// requireFUSE skips the test if a FUSE file system cannot be mounted, which no package installation
// could fix. If POWERLOSS_TIME is set, it fails instead, so that an explicit run cannot pass
// without testing anything.
func requireFUSE(t *testing.T) {
	t.Helper()
	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err == nil {
		err = f.Close()
	}
	if err == nil && os.Getuid() != 0 {
		err = errors.New("not root")
	}
	switch {
	case err == nil:
	case os.Getenv("POWERLOSS_TIME") != "":
		t.Fatalf("cannot simulate power loss: %v", err)
	default:
		t.Skipf("SKIPPED, power loss is not tested with the binary: %v", err)
	}
}

func (h *harness) client(options ...kgo.Opt) *kgo.Client {
	h.t.Helper()
	// The first request after a restart is retried until the broker has started.
	cl, err := kgo.NewClient(append(options, kgo.SeedBrokers(h.broker.Address), kgo.RetryTimeout(2*time.Minute))...)
	if err != nil {
		h.t.Fatal(err)
	}
	return cl
}

// runRound applies load, simulates a power loss, restarts the broker and checks the result.
func (h *harness) runRound() {
	h.t.Helper()
	if h.rounds%agingInterval == 0 {
		h.ageRecords()
	}
	h.rounds++
	h.runLoadAndKill()
	m := lossMode(h.rand.IntN(int(numLossModes)))
	if h.powerLosses < int(numLossModes) {
		m = lossMode(h.powerLosses) // use each mode at least once
	}
	h.losePower(m)
	for h.rand.IntN(3) == 0 { // sometimes lose power again during recovery
		h.broker.Restart(h.t)
		time.Sleep(time.Duration(h.rand.IntN(40)) * time.Millisecond)
		h.broker.Kill()
		m = lossMode(h.rand.IntN(int(numLossModes)))
		h.losePower(m)
	}
	h.broker.Restart(h.t)
	h.check(m)
}

func (h *harness) losePower(m lossMode) {
	h.t.Helper()
	h.machine.losePower(m, h.rand)
	h.powerLosses++
}

// runLoadAndKill runs all workloads for a random time and kills the broker while they are active.
func (h *harness) runLoadAndKill() {
	ctx, cancel := context.WithTimeout(h.t.Context(), time.Duration(500+h.rand.IntN(1500))*time.Millisecond)
	defer cancel()
	var running sync.WaitGroup
	run := func(fn func(context.Context)) {
		running.Add(1)
		go func() {
			defer running.Done()
			fn(ctx)
		}()
	}
	for _, topic := range topics {
		run(func(ctx context.Context) { h.produce(ctx, topic.name, topic.partitions, topic.durable) })
	}
	run(func(ctx context.Context) { h.consumeDurable(ctx, "ledger", "accounts") })
	run(h.churnTopics)
	run(func(ctx context.Context) { h.sequence.produce(ctx, h) })
	run(func(ctx context.Context) { h.offsets.commit(ctx, h) })
	run(func(ctx context.Context) { h.txns.run(ctx, h) })
	for _, s := range h.configs {
		run(func(ctx context.Context) { s.run(ctx, h) })
	}
	<-ctx.Done()
	h.broker.Kill()
	running.Wait()
}

// produce writes unique values with acks=all and tracks the acknowledgements.
func (h *harness) produce(ctx context.Context, topic string, partitions int32, durable bool) {
	cl := h.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.MaxBufferedRecords(500), kgo.ProducerBatchMaxBytes(20_000))
	defer cl.Close() // no flush: the broker is dead
	acknowledged := func(r *kgo.Record, err error) {
		if err != nil {
			return // the outcome is unknown
		}
		h.recordAck(r, durable)
	}
	for n := int32(0); ctx.Err() == nil; n++ {
		cl.Produce(ctx, h.nextRecord(topic, n%partitions), acknowledged)
		if n%200 == 199 {
			time.Sleep(time.Millisecond)
		}
	}
}

// nextRecord returns a record with a new unique value.
func (h *harness) nextRecord(topic string, partition int32) *kgo.Record {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sent++
	value := fmt.Sprintf("%s %d %0*d", topic, h.sent, 1+h.sent%300, 0)
	h.sentValues[value] = struct{}{}
	return &kgo.Record{Topic: topic, Partition: partition, Value: []byte(value)}
}

func (h *harness) recordAck(r *kgo.Record, durable bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.acked++
	if durable {
		h.ackedDurable++
	}
	h.ackedValues[location{r.Topic, r.Partition, r.Offset}] = string(r.Value)
}

const (
	// durableAge is the age at which a record must survive a power loss on any topic. The
	// background flush starts within ten seconds, and the rest is slack for a busy machine.
	durableAge = 13 * time.Second
	// agingInterval is the number of rounds between runs of ageRecords.
	agingInterval = 50
)

// ageRecords writes to the non-durable topic until the first records reach durableAge. It writes
// continuously, to check that a log is flushed on time even if it is never idle.
func (h *harness) ageRecords() {
	h.t.Helper()
	cl := h.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
	defer cl.Close()
	topic, age := topics[2], time.Duration(0)
	for n := int32(0); age < durableAge; n++ {
		start := time.Now()
		r := h.nextRecord(topic.name, n%topic.partitions)
		if err := cl.ProduceSync(h.t.Context(), r).FirstErr(); err != nil {
			h.t.Fatal(err)
		}
		h.recordAck(r, false)
		if n < topic.partitions {
			h.minEndOffsets[r.Partition] = r.Offset + 1
		}
		time.Sleep(5 * time.Millisecond)
		if n >= topic.partitions {
			age += min(time.Since(start), time.Second/2) // the broker cannot flush while the machine stalls
		}
	}
}

// consumeDurable tails the durable topics and tracks what it reads. A consumer must never see a
// record that a power loss can remove.
func (h *harness) consumeDurable(ctx context.Context, topics ...string) {
	cl := h.client(kgo.ConsumeTopics(topics...),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.FetchMaxWait(100*time.Millisecond))
	defer cl.Close()
	for ctx.Err() == nil {
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.readValues[location{r.Topic, r.Partition, r.Offset}] = string(r.Value)
		})
	}
}

// churnTopics creates and deletes topics and tracks the acknowledged changes.
func (h *harness) churnTopics(ctx context.Context) {
	cl := h.client()
	defer cl.Close()
	admin := kadm.NewClient(cl)
	for n := 0; ctx.Err() == nil; n++ {
		name := fmt.Sprintf("made-%d-%d", h.powerLosses, n)
		if _, err := admin.CreateTopic(ctx, 2, 1, nil, name); err != nil {
			return
		}
		h.setTopicExists(name, true)
		if n%3 == 2 {
			h.mu.Lock()
			delete(h.topicExists, name) // unknown until the deletion is acknowledged
			h.mu.Unlock()
			if _, err := admin.DeleteTopic(ctx, name); err != nil {
				return
			}
			h.setTopicExists(name, false)
		}
	}
}

func (h *harness) setTopicExists(topic string, exists bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.topicExists[topic] = exists
}

// check reads everything back and verifies the durability guarantees.
func (h *harness) check(m lossMode) {
	h.t.Helper()
	cl := h.client()
	defer cl.Close()
	admin := kadm.NewClient(cl)
	fail := func(format string, args ...any) {
		h.t.Helper()
		h.t.Fatalf("after power loss %d (%v): %s", h.powerLosses, m, fmt.Sprintf(format, args...))
	}
	details, err := admin.ListTopics(h.t.Context())
	if err != nil {
		fail("%v", err)
	}
	for name, exists := range h.topicExists {
		if details.Has(name) != exists {
			fail("topic %s: want exists=%t, got %t", name, exists, details.Has(name))
		}
	}
	if epoch := details["ledger"].Partitions[0].LeaderEpoch; epoch <= h.epoch {
		fail("the leader epoch is %d, and was %d before the power loss", epoch, h.epoch)
	} else {
		h.epoch = epoch
	}
	ends, err := h.endOffsets(admin, "ledger", "accounts", "pageviews")
	if err != nil {
		fail("%v", err)
	}
	stored, err := h.readAll(ends)
	if err != nil {
		fail("%v", err)
	}
	for loc, value := range stored {
		if _, ok := h.sentValues[value]; !ok {
			fail("%+v has %q, which was never sent", loc, value)
		}
	}
	h.sequence.check(h, fail)
	h.offsets.check(h, fail)
	h.txns.check(h, fail)
	for _, s := range h.configs {
		s.check(h, fail)
	}
	for _, topic := range topics {
		if topic.durable {
			h.checkDurableTopic(topic.name, stored, fail)
		} else {
			h.checkNonDurableTopic(topic.name, stored, ends, fail)
		}
	}
}

// checkDurableTopic verifies that every acknowledged or consumed record is present and unchanged.
func (h *harness) checkDurableTopic(topic string, stored map[location]string, fail func(string, ...any)) {
	h.t.Helper()
	for _, claims := range []struct {
		what string
		list map[location]string
	}{{"acknowledged", h.ackedValues}, {"read", h.readValues}} {
		for place, value := range claims.list {
			if place.topic == topic && stored[place] != value {
				fail("%+v was %s as %.60q and is %.60q", place, claims.what, value, stored[place])
			}
		}
	}
}

// checkNonDurableTopic verifies that at most a tail of each log was lost and that the rest is
// unchanged. Records that reached durableAge or survived an earlier power loss must be present.
func (h *harness) checkNonDurableTopic(
	topic string,
	stored map[location]string,
	ends map[string]map[int32]int64,
	fail func(string, ...any),
) {
	h.t.Helper()
	for p, safe := range h.minEndOffsets {
		if ends[topic][p] < safe {
			fail("%s-%d ends at %d, but the records below %d were acknowledged at least %v ago or survived "+
				"the previous power loss", topic, p, ends[topic][p], safe, durableAge)
		}
	}
	maps.Copy(h.minEndOffsets, ends[topic])
	for place, value := range h.ackedValues {
		switch {
		case place.topic != topic:
		case place.offset >= ends[topic][place.partition]:
			delete(h.ackedValues, place)
			h.lost++
		case stored[place] != value:
			fail("%+v was acknowledged as %.60q and is %.60q", place, value, stored[place])
		}
	}
}

// endOffsets returns the end offsets of all partitions, retrying until every log is loaded.
func (h *harness) endOffsets(admin *kadm.Client, topics ...string) (map[string]map[int32]int64, error) {
	var listed kadm.ListedOffsets
	err := poll.Every(20 * time.Millisecond).For(30 * time.Second).Retry(func() (err error) {
		listed, err = admin.ListEndOffsets(h.t.Context(), topics...)
		return errors.Join(err, listed.Error())
	})
	if err != nil {
		return nil, err
	}
	ends := map[string]map[int32]int64{}
	listed.Each(func(o kadm.ListedOffset) {
		if ends[o.Topic] == nil {
			ends[o.Topic] = map[int32]int64{}
		}
		ends[o.Topic][o.Partition] = o.Offset
	})
	return ends, nil
}

// readAll reads every partition from its start to its end.
func (h *harness) readAll(ends map[string]map[int32]int64) (map[location]string, error) {
	from := map[string]map[int32]kgo.Offset{}
	total := 0
	for topic, partitions := range ends {
		from[topic] = map[int32]kgo.Offset{}
		for p, end := range partitions {
			if end > 0 {
				from[topic][p] = kgo.NewOffset().At(0)
				total += int(end)
			}
		}
	}
	cl := h.client(kgo.ConsumePartitions(from), kgo.FetchMaxWait(100*time.Millisecond))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(h.t.Context(), 60*time.Second)
	defer cancel()
	stored := map[location]string{}
	for len(stored) < total {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, fmt.Errorf("%d of %d records read: %w", len(stored), total, err)
		}
		fetches.EachRecord(func(r *kgo.Record) { stored[location{r.Topic, r.Partition, r.Offset}] = string(r.Value) })
	}
	return stored, nil
}
