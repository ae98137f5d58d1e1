// Package streams runs applications of the library streams in processes of their own, against a broker of its own, and kills both.
package streams

import (
	"context"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	ossignal "os/signal"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/state/disk"
	"github.com/moldau/moldau/test/subject"
)

// counterOf is the environment variable that makes the test program a counter: address, state, and the names of its topics. One with two topics counts
// minutes.
const counterOf = "MOLDAU_TEST_COUNTER"

func TestMain(m *testing.M) {
	var err error
	switch words := strings.Fields(os.Getenv(counterOf)); len(words) {
	case 9:
		err = countForEver(words[0], words[1], topics{words[2], words[3], words[4], words[5], words[6], words[7], words[8]})
	case 4:
		err = countMinutes(words[0], words[1], words[2], words[3])
	default:
		os.Exit(subject.Main(m))
	}
	fmt.Fprintln(os.Stderr, "the counter has ended:", err)
	os.Exit(1)
}

const (
	application = "counter"
	partitions  = 3
	distinct    = 500 // words
	each        = 60  // of every word
	session     = 6 * time.Second
	spread      = time.Hour     // of the times of lines
	lateMax     = 2 * time.Hour // more than that
)

// countForEver runs the topology of a counter, until SIGTERM.
func countForEver(address, state string, of topics) error {
	topology, err := of.topology()
	if err != nil {
		return err
	}
	kept, err := disk.Open(state, disk.Options{})
	if err != nil {
		return err
	}
	app, err := streams.New(topology, streams.Config{ApplicationID: application, Brokers: []string{address}, State: kept, SessionTimeout: session})
	if err != nil {
		return err
	}
	ctx, stop := ossignal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	return app.Run(ctx)
}

// counter is a process that counts, started again whenever it was killed.
type counter struct {
	t       *testing.T
	env     string
	state   string // the directory
	command *exec.Cmd
	said    *strings.Builder
}

func startCounter(t *testing.T, address string, of topics) *counter {
	return startProcess(t, address, t.TempDir(), of.lines, of.marks, of.counts, of.minutes, of.pairs, of.looked, of.rows)
}

// startProcess is told what counterOf is to say.
func startProcess(t *testing.T, words ...string) *counter {
	c := &counter{t: t, env: counterOf + "=" + strings.Join(words, " "), state: words[1], said: &strings.Builder{}}
	c.start()
	t.Cleanup(func() {
		c.kill()
		if t.Failed() {
			said := c.said.String()
			t.Logf("the counter has said:\n%s", said[max(0, len(said)-6000):])
		}
	})
	return c
}

func (c *counter) start() {
	c.t.Helper()
	c.command = exec.Command(os.Args[0], "-test.run=^$")
	c.command.Env = append(os.Environ(), c.env)
	c.command.Stderr = c.said
	if err := c.command.Start(); err != nil {
		c.t.Fatal(err)
	}
}

func (c *counter) kill() {
	_ = c.command.Process.Kill() // one that has gone has ended
	_ = c.command.Wait()
}

// end stops the process in good order, so that its disk has the last commit.
func (c *counter) end() {
	signal(c.t, c.command.Process, syscall.SIGTERM)
	_ = c.command.Wait() // a counter never ends with 0
}

// broker is Moldau or Apache Kafka.
type broker interface {
	Kill()
	Restart(*testing.T)
}

// TestKills: words are counted while counters and the broker are killed in turn, and one counter is frozen until the other has taken over. Each
// word's committed count only rises, and in the end all are those of a plain count over the same lines, which come in any order of their times: in
// the outputs and in the changelogs. Each line has met its mark, in joins of streams and of tables, and each store on the disks is the fold of its
// changelog. (E1, E2)
func TestKills(t *testing.T) {
	if testing.Short() {
		t.Skip("it kills brokers")
	}
	b := subject.Start(t, t.TempDir())
	faults := []fault{killCounter, killBroker, killCounter, killBoth, freezeCounter}
	killAll(t, b.Address, ours{b}, append(faults, faults...)...)
}

type ours struct{ *subject.Broker }

func (b ours) Restart(t *testing.T) { b.Broker.Restart(t) }

// fault is what happens while lines are processed.
type fault int

const (
	killCounter fault = iota
	killBroker
	killBoth
	freezeCounter // for longer than its session, with work in its hands
)

func killAll(t *testing.T, address string, b broker, faults ...fault) {
	of := newTopics(t, address)
	counters := []*counter{startCounter(t, address, of), startCounter(t, address, of)}
	r := newReader(t, address, of.counts)
	rounds := len(faults) + 2
	all := &batch{t: t, address: address, of: of, rounds: rounds}
	all.write(0)
	for i, fault := range faults {
		r.until(distinct * each * (2*i + 1) / (2 * rounds)) // about half of what is new
		all.write(i + 1)
		switch c := counters[i%2]; fault {
		case killCounter:
			c.kill()
			c.start()
		case killBroker:
			b.Kill()
			b.Restart(t)
		case killBoth:
			b.Kill()
			c.kill()
			b.Restart(t)
			c.start()
		case freezeCounter:
			signal(t, c.command.Process, syscall.SIGSTOP)
			r.until(distinct * (each * (i + 2) / rounds))
			signal(t, c.command.Process, syscall.SIGCONT)
		}
	}
	all.write(rounds - 1)
	all.check(application)
	for _, c := range counters {
		c.end()
	}
	checkStores(t, address, of, counters...)
}

func signal(t *testing.T, p *os.Process, s syscall.Signal) {
	t.Helper()
	if err := p.Signal(s); err != nil {
		t.Fatal(err)
	}
}

func word(i int) string { return fmt.Sprintf("word-%d", i) }

// fill writes the share of a round: each word as often as in others, in lines of some words, in any order, and at any time of an hour.
func fill(t *testing.T, address, topic string, round, rounds int) (lines []*kgo.Record) {
	t.Helper()
	var all []string
	for i := range distinct {
		for range each*(round+1)/rounds - each*round/rounds {
			all = append(all, word(i))
		}
	}
	r := rand.New(rand.NewPCG(1, uint64(round)))
	r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for len(all) > 0 {
		n := min(7, len(all))
		lines = append(lines, &kgo.Record{Topic: topic, Key: fmt.Append(nil, round, "-", len(lines)), Value: []byte(strings.Join(all[:n], " ")), Timestamp: anyTime(r)})
		all = all[n:]
	}
	produce(t, address, lines)
	return lines
}

// mark writes a mark for each line, in another order.
func mark(t *testing.T, address, topic string, lines []*kgo.Record) {
	t.Helper()
	r := rand.New(rand.NewPCG(2, uint64(len(lines))))
	marks := make([]*kgo.Record, len(lines))
	for to, from := range r.Perm(len(lines)) {
		marks[to] = &kgo.Record{Topic: topic, Key: lines[from].Key, Value: []byte(markOf(lines[from])), Timestamp: anyTime(r)}
	}
	produce(t, address, marks)
}

func markOf(line *kgo.Record) string { return "mark of " + string(line.Key) }

func anyTime(r *rand.Rand) time.Time {
	return time.Now().Add(-spread - time.Duration(r.Int64N(int64(spread)))).Truncate(time.Millisecond)
}

func produce(t *testing.T, address string, records []*kgo.Record) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(address))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

// reader reads committed counts, which only rise.
type reader struct {
	t      *testing.T
	client *kgo.Client
	topic  string
	counts map[string]int64
	total  int
}

func newReader(t *testing.T, address, topic string, opts ...kgo.Opt) *reader {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(address), kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return &reader{t: t, client: client, topic: topic, counts: make(map[string]int64)}
}

// until reads until n words are counted.
func (r *reader) until(n int) {
	r.t.Helper()
	for deadline := time.Now().Add(2 * time.Minute); r.total < n; {
		if time.Now().After(deadline) {
			r.t.Fatalf("%s: %d of %d words are counted, and nothing more comes", r.topic, r.total, n)
		}
		ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
		r.client.PollFetches(ctx).EachRecord(func(rec *kgo.Record) {
			word, count := string(rec.Key), int64(binary.BigEndian.Uint64(rec.Value))
			if count <= r.counts[word] {
				r.t.Fatalf("the count of %s goes from %d to %d", word, r.counts[word], count)
			}
			r.total += int(count - r.counts[word])
			r.counts[word] = count
		})
		cancel()
	}
}
