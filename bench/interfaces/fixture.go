package interfaces

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/bench/subject"
)

// fixture is a broker and a directory with one input.
type fixture struct {
	*benchmark
	name, dir     string
	records       int
	broker        *subject.Subject
	rest, console string // URLs
	endpoint      *httptest.Server
	env           []string
	runs          int
}

func (b *benchmark) newFixture(ctx context.Context, s shape, records int) (*fixture, error) {
	f := &fixture{benchmark: b, name: fmt.Sprint(s.name, records), records: records}
	f.dir = filepath.Join(b.dir, f.name)
	if err := writeInput(f.dir, s, records); err != nil {
		return nil, err
	}
	ports, err := subject.FreePorts(3)
	if err != nil {
		return nil, err
	}
	console := "127.0.0.1:" + ports[0]
	rest := "127.0.0.1:" + ports[1]
	registry := "127.0.0.1:" + ports[2]
	settings := []string{
		"moldau.http.listener=" + console,
		"moldau.rest.listener=" + rest,
		"moldau.schema.registry.listener=" + registry,
	}
	f.broker, err = subject.Start(ctx, "moldau", subject.Options{Moldau: b.Moldau, Settings: settings}, f.dir)
	if err != nil {
		return nil, err
	}
	f.rest, f.console = "http://"+rest, "http://"+console
	f.endpoint = httptest.NewServer(countPosts())
	// The user's contexts and proxies must not redirect the commands.
	f.env = slices.DeleteFunc(os.Environ(), func(v string) bool { return strings.HasPrefix(v, "MOLDAU_") })
	f.env = append(f.env, "XDG_CONFIG_HOME="+f.dir, "no_proxy=*", "PATH="+b.dir+":"+os.Getenv("PATH"),
		"PYTHON="+b.python, "RUN="+f.name, "REST="+f.rest, "REGISTRY=http://"+registry, "ENDPOINT="+f.endpoint.URL)
	_, err = f.newTrial(f.broker, records).shell(ctx, `moldau topic create t -p 6; moldau produce t -K '\t' keyed
		for kind in avro json protobuf; do moldau schema register $kind $kind.schema --type $kind; done`)
	if err != nil {
		f.close()
		return nil, err
	}
	return f, nil
}

func (f *fixture) close() {
	f.endpoint.Close()
	f.broker.Stop()
	_ = os.RemoveAll(f.dir) // the benchmark removes its parent too
}

// measure runs both sides of w in turn, and adds their costs to r.
func (f *fixture) measure(ctx context.Context, w workload, r *row) error {
	if w.usesPostgres && !f.startPostgres(ctx) {
		r.Peer = "PostgreSQL is missing"
		return nil
	}
	if _, err := f.newTrial(f.broker, r.Units).shell(ctx, w.setup); err != nil {
		return err
	}
	peerBroker, err := f.preparePeer(ctx, w, r)
	if err != nil {
		return err
	}
	for range f.Reps {
		got, err := f.newTrial(f.broker, r.Units).measure(ctx, w, w.ours)
		if err != nil {
			return err
		}
		r.record(moldauSide, got)
		if peerBroker == nil {
			continue
		}
		want, err := f.newTrial(peerBroker, r.Units).measure(ctx, w, w.peer)
		if err != nil {
			return fmt.Errorf("%s: %w", w.peer.name, err)
		}
		if got.count != want.count {
			return fmt.Errorf("the count is %d with Moldau, and %d with %s", got.count, want.count, w.peer.name)
		}
		r.record(peerSide, want)
	}
	return nil
}

// preparePeer returns the broker that the peer of w uses, or nil if there is no peer or it is missing.
func (f *fixture) preparePeer(ctx context.Context, w workload, r *row) (*subject.Subject, error) {
	if w.peer.name == "" {
		return nil, nil
	}
	if !f.succeeds(ctx, w.peer.needs) || (w.peer.usesKafka && !f.startKafka(ctx)) {
		r.Peer += " (missing)"
		return nil, nil
	}
	if !w.peer.usesKafka {
		return f.broker, nil
	}
	t := f.newTrial(f.peers.kafka, r.Units)
	if _, err := t.shell(ctx, w.setup); err != nil {
		return nil, err
	}
	if len(f.result.Warmups) > 0 { // an earlier fixture has run the same requests
		return t.broker, nil
	}
	round := func(d time.Duration) (float64, error) {
		var costs []float64
		for start := time.Now(); time.Since(start) < d; {
			m, err := t.measure(ctx, w, w.peer)
			if err != nil {
				return 0, err
			}
			costs = append(costs, m.cpu.Seconds()*1e6/float64(r.Units))
		}
		return subject.Median(costs), nil
	}
	return t.broker, f.result.Warmups.Run(t.broker, subject.WarmupSpec{
		Workload: w.name + " on " + f.name,
		Unit:     "CPU (µs)",
		Limit:    f.warmup,
		Progress: f.progress,
		Round:    round,
	})
}

func (f *fixture) succeeds(ctx context.Context, script string) bool {
	_, err := f.newTrial(f.broker, f.records).shell(ctx, script)
	return err == nil
}

// trial is one run of one side of a workload.
type trial struct {
	*fixture
	broker *subject.Subject
	units  int
	out    string

	variables []string // more for its scripts, as NAME=VALUE
}

func (f *fixture) newTrial(broker *subject.Subject, units int) *trial {
	f.runs++
	return &trial{fixture: f, broker: broker, units: units, out: fmt.Sprint("out", f.runs)}
}

// measurement is the cost and the outcome of a trial.
type measurement struct {
	cpu       time.Duration
	peakBytes int64 // of the largest client process, or of all services; 0 if unknown
	count     int
}

func (t *trial) measure(ctx context.Context, w workload, s side) (m measurement, err error) {
	defer os.RemoveAll(filepath.Join(t.dir, t.out))
	if _, err := t.shell(ctx, w.before); err != nil {
		return m, err
	}
	if m, err = t.run(ctx, w, s); err != nil {
		return m, err
	}
	if w.count != "" {
		counted, err := t.shell(ctx, w.count)
		if err != nil {
			return m, err
		}
		m.count = counted.count
	}
	if m.count == 0 {
		return m, fmt.Errorf("%s has no result", w.name)
	}
	return m, nil
}

func (t *trial) run(ctx context.Context, w workload, s side) (m measurement, err error) {
	if s.measure != nil {
		return s.measure(ctx, t)
	}
	before, err := t.cpuOutsideScript(w, s)
	if err != nil {
		return m, err
	}
	if s.run != nil {
		m.count, err = s.run(ctx, t)
	} else {
		m, err = t.shell(ctx, s.script)
	}
	after, cpuErr := t.cpuOutsideScript(w, s)
	m.cpu += after - before
	return m, cmp.Or(err, cpuErr)
}

// cpuOutsideScript returns the CPU time so far of the servers, and of this process if it is the client.
func (t *trial) cpuOutsideScript(w workload, s side) (time.Duration, error) {
	total, err := t.broker.CPUTime()
	var more time.Duration
	switch {
	case err != nil:
	case w.usesPostgres:
		more, err = t.peers.postgresSessionsCPU()
	case s.run != nil:
		more, err = (&subject.Process{PID: os.Getpid()}).CPUTime()
	}
	return total + more, err
}

// scriptTimeout ends a script that waits for something that never happens.
const scriptTimeout = 10 * time.Minute

// shell runs a script, and returns the cost of its processes, with the number that it prints, if any.
func (t *trial) shell(ctx context.Context, script string) (measurement, error) {
	if script == "" {
		return measurement{}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, scriptTimeout)
	defer cancel()
	c := t.command(ctx, script)
	var stderr bytes.Buffer
	c.Stderr = &stderr
	out, err := c.Output()
	if err != nil {
		return measurement{}, fmt.Errorf("%s: %w: %.500s", script, err, bytes.TrimSpace(stderr.Bytes()))
	}
	state := c.ProcessState
	m := measurement{cpu: state.UserTime() + state.SystemTime(), peakBytes: subject.PeakBytes(state)}
	m.count, _ = strconv.Atoi(string(bytes.TrimSpace(out))) // other output leaves it 0
	return m, nil
}

func (t *trial) command(ctx context.Context, script string) *exec.Cmd {
	c := exec.CommandContext(ctx, "bash", "-eo", "pipefail", "-c", script)
	c.Dir = t.dir
	c.WaitDelay = time.Second
	address := t.broker.Endpoint.Address
	c.Env = append(slices.Concat(t.env, t.variables), "BROKER="+address, "MOLDAU_BOOTSTRAP="+address,
		"N="+strconv.Itoa(t.units), "OUT="+t.out, "DSN="+t.peers.postgresURL)
	return c
}
