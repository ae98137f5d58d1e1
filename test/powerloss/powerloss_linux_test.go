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

	"github.com/moldau/moldau/test/subject"
)

func TestMain(m *testing.M) { os.Exit(subject.Main(m)) }

// defaultDuration is how long the cuts go on where POWERLOSS_TIME does not say otherwise.
const defaultDuration = 40 * time.Second

// TestPowerLoss cuts the power again and again under load.
func TestPowerLoss(t *testing.T) {
	if testing.Short() {
		t.Skip("cuts the power for most of a minute")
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
	w := newHarness(t, rand.New(rand.NewPCG(seed, 1)))
	for start := time.Now(); time.Since(start) < length || w.powerLosses < int(numLossModes); {
		w.runRound()
	}
	t.Logf("%d cuts; %d records acknowledged, %d of them on topics whose acknowledgements are durable; %d lost that were not promised; "+
		"%d batches of one sequence; %d commits of a group; %d transactions; %d and %d changes of settings",
		w.powerLosses, w.acked, w.ackedDurable, w.lost, w.sequence.count, w.offsets.acknowledged, w.txns.committed, w.configs[0].acknowledged, w.configs[1].acknowledged)
	// Each check commits a transaction itself.
	if min(w.acked, w.ackedDurable, w.sequence.count, int(w.offsets.acknowledged), w.txns.committed-w.rounds, w.configs[0].acknowledged, w.configs[1].acknowledged) <= 0 {
		t.Error("of some kind nothing was acknowledged, so nothing was tried")
	}
}

// The topics: one that asks for durable acknowledgements, one with many partitions, and one that asks for nothing. Each log is
// synced by itself here: the broker takes only file systems that it knows for ones that syncfs makes durable.
var topics = []struct {
	name       string
	partitions int32
	durable    bool
}{{"ledger", 3, true}, {"accounts", 40, true}, {"pageviews", 3, false}}

// location is a place in a topic.
type location struct {
	topic     string
	partition int32
	offset    int64
}

// harness is the broker on its disk, and what clients know of it.
type harness struct {
	t      *testing.T
	rand   *rand.Rand
	disk   *disk
	dir    string
	broker *subject.Broker
	umount func() error

	rounds, powerLosses, acked, ackedDurable, lost int
	sent                                           int

	mu            sync.Mutex
	ackedValues   map[location]string // what was acknowledged and not found lost
	readValues    map[location]string // what a consumer has read, on the durable topics
	sentValues    map[string]struct{} // every value that was sent
	topicExists   map[string]bool     // topics beside: whether they were acknowledged as made (true) or deleted
	epoch         int32               // of ledger-0 after the last start
	minEndOffsets map[int32]int64     // where pageviews may not end before, by partition

	sequence idempotentProducer
	offsets  offsetWorkload
	txns     txnWorkload
	configs  []*configWorkload
}

func newHarness(t *testing.T, r *rand.Rand) *harness {
	w := &harness{t: t, rand: r, disk: newDisk(), dir: t.TempDir(), ackedValues: map[location]string{}, readValues: map[location]string{}, sentValues: map[string]struct{}{}, topicExists: map[string]bool{}, epoch: -1,
		minEndOffsets: map[int32]int64{}}
	w.mount()
	t.Cleanup(func() {
		if err := w.umount(); err != nil {
			t.Error(err)
		}
	})
	w.broker = subject.Start(t, filepath.Join(w.dir, "data"), "log.segment.bytes=1048576", "num.recovery.threads.per.data.dir=2")
	t.Cleanup(w.broker.Kill) // before the unmount
	cl := w.client()
	defer cl.Close()
	create := func(name string, partitions int32, durable bool) {
		config := map[string]*string{}
		if durable {
			one := "1"
			config["flush.messages"] = &one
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
	w.configs = []*configWorkload{{topic: "pageviews", key: "delete.retention.ms"}, {key: "log.cleaner.delete.retention.ms"}}
	return w
}

func (w *harness) mount() {
	w.t.Helper()
	umount, err := w.disk.mount(w.dir)
	if err != nil {
		w.t.Fatal(err)
	}
	w.umount = umount
}

// requireFUSE skips where this machine lets nobody mount a file system: no package can bring a device. Who has said how long the power is to
// be cut is not told that all is well without a cut.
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
		t.Fatalf("no power was cut: %v", err)
	default:
		t.Skipf("SKIPPED, a loss of power is not tested with the binary: %v", err)
	}
}

func (w *harness) client(options ...kgo.Opt) *kgo.Client {
	w.t.Helper()
	cl, err := kgo.NewClient(append(options, kgo.SeedBrokers(w.broker.Address), kgo.RetryTimeout(10*time.Second))...)
	if err != nil {
		w.t.Fatal(err)
	}
	return cl
}

// runRound is a while of load, a cut, and a look at what is left.
func (w *harness) runRound() {
	w.t.Helper()
	if w.rounds%agingInterval == 0 {
		w.ageRecords()
	}
	w.rounds++
	w.runLoadAndKill()
	m := lossMode(w.rand.IntN(int(numLossModes)))
	if w.powerLosses < int(numLossModes) {
		m = lossMode(w.powerLosses) // each of them at least once
	}
	w.losePower(m)
	for w.rand.IntN(3) == 0 { // and again while it recovers
		w.broker.Restart(w.t)
		time.Sleep(time.Duration(w.rand.IntN(40)) * time.Millisecond)
		w.broker.Kill()
		m = lossMode(w.rand.IntN(int(numLossModes)))
		w.losePower(m)
	}
	w.broker.Restart(w.t)
	w.check(m)
}

// losePower ends a broker that was killed for good: what it had not synced goes.
func (w *harness) losePower(m lossMode) {
	w.t.Helper()
	if err := w.umount(); err != nil {
		w.t.Fatal(err)
	}
	w.disk.losePower(m, w.rand)
	w.powerLosses++
	w.mount()
}

// runLoadAndKill lets clients write, read and change topics, and kills the broker in the midst of it.
func (w *harness) runLoadAndKill() {
	ctx, cancel := context.WithTimeout(w.t.Context(), time.Duration(500+w.rand.IntN(1500))*time.Millisecond)
	defer cancel()
	var running sync.WaitGroup
	run := func(fn func(context.Context)) {
		running.Add(1)
		go func() { // ends with ctx
			defer running.Done()
			fn(ctx)
		}()
	}
	for _, topic := range topics {
		run(func(ctx context.Context) { w.produce(ctx, topic.name, topic.partitions, topic.durable) })
	}
	run(w.consumeDurable)
	run(w.churnTopics)
	run(func(ctx context.Context) { w.sequence.produce(ctx, w) })
	run(func(ctx context.Context) { w.offsets.commit(ctx, w) })
	run(func(ctx context.Context) { w.txns.run(ctx, w) })
	for _, s := range w.configs {
		run(func(ctx context.Context) { s.run(ctx, w) })
	}
	<-ctx.Done()
	w.broker.Kill()
	running.Wait()
}

// produce writes values of which no two are alike, with acks=all, and notes what is acknowledged.
func (w *harness) produce(ctx context.Context, topic string, partitions int32, durable bool) {
	cl := w.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.MaxBufferedRecords(500), kgo.ProducerBatchMaxBytes(20_000))
	defer cl.Close() // without a flush: the broker is gone
	acknowledged := func(r *kgo.Record, err error) {
		if err != nil {
			return // it may be there or not
		}
		w.recordAck(r, durable)
	}
	for n := int32(0); ctx.Err() == nil; n++ {
		cl.Produce(ctx, w.nextRecord(topic, n%partitions), acknowledged)
		if n%200 == 199 {
			time.Sleep(time.Millisecond)
		}
	}
}

// nextRecord is the next one to be sent.
func (w *harness) nextRecord(topic string, partition int32) *kgo.Record {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sent++
	value := fmt.Sprintf("%s %d %0*d", topic, w.sent, 1+w.sent%300, 0)
	w.sentValues[value] = struct{}{}
	return &kgo.Record{Topic: topic, Partition: partition, Value: []byte(value)}
}

func (w *harness) recordAck(r *kgo.Record, durable bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acked++
	if durable {
		w.ackedDurable++
	}
	w.ackedValues[location{r.Topic, r.Partition, r.Offset}] = string(r.Value)
}

const (
	// durableAge is how old a record has to be for no cut to take it, whatever its topic asks for: its sync begins within ten seconds, and
	// the rest is for that, on a machine that is busy.
	durableAge = 13 * time.Second
	// agingInterval is how many rounds have one in which a record gets so old.
	agingInterval = 50
)

// ageRecords writes to the topic that asks for nothing until the first of these records are safe. The others are behind them all the time: a log
// is synced in time also where it never rests.
func (w *harness) ageRecords() {
	w.t.Helper()
	cl := w.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
	defer cl.Close()
	topic, start := topics[2], time.Time{}
	for n := int32(0); n < topic.partitions || time.Since(start) < durableAge; n++ {
		r := w.nextRecord(topic.name, n%topic.partitions)
		if err := cl.ProduceSync(w.t.Context(), r).FirstErr(); err != nil {
			w.t.Fatal(err)
		}
		w.recordAck(r, false)
		if n < topic.partitions {
			w.minEndOffsets[r.Partition] = r.Offset + 1
			start = time.Now()
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// consumeDurable notes what can be read at the ends of the durable topics: nobody may see what a cut can take back.
func (w *harness) consumeDurable(ctx context.Context) {
	cl := w.client(kgo.ConsumeTopics("ledger", "accounts"), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()), kgo.FetchMaxWait(100*time.Millisecond))
	defer cl.Close()
	for ctx.Err() == nil {
		cl.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.readValues[location{r.Topic, r.Partition, r.Offset}] = string(r.Value)
		})
	}
}

// churnTopics makes topics and deletes them, and notes what was acknowledged.
func (w *harness) churnTopics(ctx context.Context) {
	cl := w.client()
	defer cl.Close()
	admin := kadm.NewClient(cl)
	for n := 0; ctx.Err() == nil; n++ {
		name := fmt.Sprintf("made-%d-%d", w.powerLosses, n)
		if _, err := admin.CreateTopic(ctx, 2, 1, nil, name); err != nil {
			return
		}
		w.setTopicExists(name, true)
		if n%3 == 2 {
			w.mu.Lock()
			delete(w.topicExists, name) // until it is known
			w.mu.Unlock()
			if _, err := admin.DeleteTopic(ctx, name); err != nil {
				return
			}
			w.setTopicExists(name, false)
		}
	}
}

func (w *harness) setTopicExists(topic string, exists bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.topicExists[topic] = exists
}

// check reads everything back and compares it with what was promised.
func (w *harness) check(m lossMode) {
	w.t.Helper()
	cl := w.client()
	defer cl.Close()
	admin := kadm.NewClient(cl)
	fail := func(format string, args ...any) {
		w.t.Helper()
		w.t.Fatalf("after cut %d (%v): %s", w.powerLosses, m, fmt.Sprintf(format, args...))
	}
	details, err := admin.ListTopics(w.t.Context())
	if err != nil {
		fail("%v", err)
	}
	for name, exists := range w.topicExists {
		if details.Has(name) != exists {
			fail("topic %s: acknowledged as made %t, there %t", name, exists, details.Has(name))
		}
	}
	if epoch := details["ledger"].Partitions[0].LeaderEpoch; epoch <= w.epoch {
		fail("the leader epoch is %d, and was %d before the cut", epoch, w.epoch)
	} else {
		w.epoch = epoch
	}
	ends, err := w.endOffsets(admin)
	if err != nil {
		fail("%v", err)
	}
	stored, err := w.readAll(ends)
	if err != nil {
		fail("%v", err)
	}
	for place, value := range stored {
		if _, ok := w.sentValues[value]; !ok {
			fail("%+v has %q, which nobody wrote", place, value)
		}
	}
	w.sequence.check(w, fail)
	w.offsets.check(w, fail)
	w.txns.check(w, fail)
	for _, s := range w.configs {
		s.check(w, fail)
	}
	for _, topic := range topics {
		if topic.durable {
			w.checkDurableTopic(topic.name, stored, fail)
		} else {
			w.checkNonDurableTopic(topic.name, stored, ends, fail)
		}
	}
}

// promised: on a durable topic everything that was acknowledged or read is there, unchanged.
func (w *harness) checkDurableTopic(topic string, stored map[location]string, fail func(string, ...any)) {
	w.t.Helper()
	for _, claims := range []struct {
		what string
		list map[location]string
	}{{"acknowledged", w.ackedValues}, {"read", w.readValues}} {
		for place, value := range claims.list {
			if place.topic == topic && stored[place] != value {
				fail("%+v was %s as %.60q and is %.60q", place, claims.what, value, stored[place])
			}
		}
	}
}

// prefix: on another topic the end may be gone, but for what was old enough or has outlived a cut before, and what is left is as it was.
func (w *harness) checkNonDurableTopic(topic string, stored map[location]string, ends map[string]map[int32]int64, fail func(string, ...any)) {
	w.t.Helper()
	for p, safe := range w.minEndOffsets {
		if ends[topic][p] < safe {
			fail("%s-%d ends at %d, and what is before %d was acknowledged %v before, or there after the last cut", topic, p, ends[topic][p], safe, durableAge)
		}
	}
	maps.Copy(w.minEndOffsets, ends[topic])
	for place, value := range w.ackedValues {
		switch {
		case place.topic != topic:
		case place.offset >= ends[topic][place.partition]:
			delete(w.ackedValues, place)
			w.lost++
		case stored[place] != value:
			fail("%+v was acknowledged as %.60q and is %.60q", place, value, stored[place])
		}
	}
}

// endOffsets are the ends of all partitions, once all are open.
func (w *harness) endOffsets(admin *kadm.Client) (map[string]map[int32]int64, error) {
	var last error
	for start := time.Now(); time.Since(start) < 30*time.Second; time.Sleep(20 * time.Millisecond) {
		listed, err := admin.ListEndOffsets(w.t.Context(), "ledger", "accounts", "pageviews")
		if last = errors.Join(err, listed.Error()); last != nil {
			continue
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
	return nil, last
}

// readAll reads every partition from its start to its end.
func (w *harness) readAll(ends map[string]map[int32]int64) (map[location]string, error) {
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
	cl := w.client(kgo.ConsumePartitions(from), kgo.FetchMaxWait(100*time.Millisecond))
	defer cl.Close()
	ctx, cancel := context.WithTimeout(w.t.Context(), 60*time.Second)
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
