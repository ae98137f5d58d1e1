package streams

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/moldau/moldau/bench/subject"
)

// Names of the libraries under test.
const (
	libMoldau   = "moldau"
	libKafka    = "kafka"
	libBaseline = "baseline" // an older revision of Moldau's library
)

// appConfig is the thread count and cache size of an application.
type appConfig struct {
	Threads    int   `json:"threads"`
	CacheBytes int64 `json:"cache_bytes"` // 0 is the library's default
}

func (c appConfig) String() string {
	if c == (appConfig{}) {
		return "default settings"
	}
	text := "1 thread"
	if c.Threads > 1 {
		text = fmt.Sprintf("%d threads", c.Threads)
	}
	if c.CacheBytes > 0 {
		text += fmt.Sprintf(", cache of %d MiB", c.CacheBytes>>20)
	}
	return text
}

// programs holds the compiled applications.
type programs struct {
	goBinaries map[string]string // path of the compiled app, by library
	javaArgs   []string          // JVM arguments, ending with the class name
	dir        string
}

// partitions is the partition count of the topics, unless a workload has its own.
const partitions = 4

// build compiles the applications into dir.
func build(ctx context.Context, dir string, o *options, libraries []string) (*programs, error) {
	root, err := subject.Root()
	if err != nil {
		return nil, err
	}
	p := &programs{dir: dir, goBinaries: make(map[string]string)}
	for _, library := range libraries {
		switch library {
		case libMoldau:
			p.goBinaries[library], err = subject.Build(filepath.Join(dir, "app"), ".", "./bench/streams/app")
			if err != nil {
				return nil, err
			}
		case libBaseline:
			if p.goBinaries[library], err = buildBaseline(ctx, o.baseline, dir); err != nil {
				return nil, err
			}
		case libKafka:
			classPath, err := subject.CompileStreamsApplication(ctx, filepath.Join(root, "bench/streams/App.java"), dir)
			if err != nil {
				return nil, err
			}
			p.javaArgs = []string{"-cp", classPath, "App"}
			if o.Heap != "" {
				p.javaArgs = append([]string{"-Xmx" + o.Heap}, p.javaArgs...)
			}
		default:
			return nil, fmt.Errorf("unknown library %q: use %s or %s", library, libMoldau, libKafka)
		}
	}
	return p, nil
}

// application is a running benchmark application.
type application struct {
	*subject.Process        // measures its CPU time and memory
	name             string // application ID and group ID
	admin            *kadm.Client
	state            string // the state directory
	newCommand       func() *exec.Cmd
	log              string // the path of the file with its output
}

// errUnknownTopology means that the application is of an older revision, which lacks the workload's
// topology.
var errUnknownTopology = errors.New("unknown topology")

// start starts an application with the given topology for t, which is one run of a workload with
// one library. Its topics must exist.
func (t *trial) start(topology string) (*application, error) { return t.startInstance(topology, "") }

// startInstance is like start. suffix distinguishes the files of several processes.
func (t *trial) startInstance(topology, suffix string) (*application, error) {
	files := filepath.Join(t.dir, t.name+suffix)
	a := &application{name: t.name, admin: t.admin, state: files, log: files + ".log"}
	args := []string{
		t.cluster.Address, t.name, topology, a.state, strconv.Itoa(t.Threads), strconv.FormatInt(t.CacheBytes, 10),
	}
	a.newCommand = func() *exec.Cmd {
		if t.library != libKafka {
			return exec.Command(t.goBinaries[t.library], args...)
		}
		return exec.Command("java", append(t.javaArgs[:len(t.javaArgs):len(t.javaArgs)], args...)...)
	}
	return a, a.run()
}

func (a *application) run() error {
	log, err := os.OpenFile(a.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close() // the child process has its own descriptor
	c := a.newCommand()
	c.Stdout, c.Stderr = log, log
	a.Process, err = subject.Run(c)
	return err
}

// remove stops the process and deletes its state directory.
func (a *application) remove() error {
	a.Stop()
	return os.RemoveAll(a.state)
}

// cleanUp stops the application and deletes its topics and state directory.
func (a *application) cleanUp(ctx context.Context) error {
	if err := a.remove(); err != nil {
		return err
	}
	all, err := a.admin.ListTopics(ctx)
	if err != nil {
		return err
	}
	var names []string
	for _, name := range all.Names() {
		if strings.HasPrefix(name, a.name+".") || strings.HasPrefix(name, a.name+"-") {
			names = append(names, name)
		}
	}
	deleted, err := a.admin.DeleteTopics(ctx, names...)
	return errors.Join(err, deleted.Error())
}

// trailingMarkers is the number of transaction markers that may follow Kafka Streams' committed
// offset in a fully processed partition.
const trailingMarkers = 2

// awaitCaughtUp waits until the application's committed offsets reach the end of topics, which may
// include repartition topics.
func (a *application) awaitCaughtUp(ctx context.Context, topics ...string) error {
	return a.awaitLag(ctx, func(left int64) bool { return left == 0 }, topics...)
}

// awaitLag waits until the application's lag on topics satisfies enough.
func (a *application) awaitLag(ctx context.Context, enough func(left int64) bool, topics ...string) error {
	for {
		lag, err := a.lag(ctx, topics)
		if err == nil && enough(lag) {
			return nil
		}
		select {
		case <-a.Exited():
			output, _ := os.ReadFile(a.log)
			if strings.Contains(string(output), errUnknownTopology.Error()) {
				return errUnknownTopology
			}
			return fmt.Errorf("%s exited; its output:\n%s", a.name, output[max(0, len(output)-4000):])
		case <-ctx.Done():
			return fmt.Errorf("wait for %s, which has %d records left: %w", a.name, lag, errors.Join(ctx.Err(), err))
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// lag returns the number of unprocessed records. It reads the committed offsets first, so that any
// records produced by the committed input are included in the end offsets.
func (a *application) lag(ctx context.Context, topics []string) (lag int64, err error) {
	committed, err := a.admin.FetchOffsets(ctx, a.name)
	if err == nil {
		err = committed.Error()
	}
	if err != nil {
		return 0, err
	}
	ends, err := a.admin.ListEndOffsets(ctx, topics...)
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		return 0, err
	}
	ends.Each(func(end kadm.ListedOffset) {
		at, _ := committed.Lookup(end.Topic, end.Partition)
		if n := end.Offset - max(at.At, 0); n > trailingMarkers {
			lag += n
		}
	})
	return lag, nil
}

// resources is a snapshot of cumulative resource usage.
type resources struct {
	at          time.Time
	cpu, broker time.Duration // the CPU time of the application and of all brokers
	memory      float64       // peak, in MiB
}

func (a *application) resources(t *trial) (r resources, err error) {
	r.at = time.Now()
	var memory int64
	var errs [3]error
	r.cpu, errs[0] = a.CPUTime()
	r.broker, errs[1] = t.cpuTime()
	memory, errs[2] = a.MemoryPeak()
	r.memory = float64(memory) / (1 << 20)
	return r, errors.Join(errs[:]...)
}
