package streams

import (
	"fmt"
	"maps"
	"runtime/metrics"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/testkit/soak"
	"github.com/moldau/moldau/streams/state/disk"
)

// quietWindow is the time for which the quietTopologies keep a record.
const quietWindow = 10 * time.Second

// quietTopologies have one kind of expiring state each. They use the topics in, other and out.
var quietTopologies = map[string]func(in, other Stream[string, string]){
	"outer join": func(in, other Stream[string, string]) {
		OuterJoin(in, other, Within(quietWindow, Grace(0)), func(_, _ Opt[string]) string { return "joined" }).To("out")
	},
	"sessions": func(in, _ Stream[string, string]) {
		CountSessions(in.GroupByKey(), Session(quietWindow, Grace(0)), EmitFinal()).ToStream().To("out")
	},
	"sliding windows": func(in, _ Stream[string, string]) {
		CountWindows(in.GroupByKey(), Sliding(quietWindow, Grace(0)), EmitFinal()).ToStream().To("out")
	},
	"tumbling windows": func(in, _ Stream[string, string]) {
		CountWindows(in.GroupByKey(), Tumbling(quietWindow, Grace(0)), EmitFinal()).ToStream().To("out")
	},
	"deduplication": func(in, _ Stream[string, string]) {
		in.DeduplicateByKey(quietWindow, Grace(0)).To("out")
	},
	"time to live": func(in, _ Stream[string, string]) {
		in.ToTable(TimeToLive(quietWindow)).ToStream().To("out")
	},
	"suppression": func(in, _ Stream[string, string]) {
		in.ToTable(EmitEach()).Suppress(quietWindow).ToStream().To("out")
	},
	"timers": func(in, _ Stream[string, string]) {
		Process(in, func() Processor[string, string, string, string] {
			return &timeoutProcessor{timers: deadlines, wait: quietWindow}
		}, WithStores(deadlines)).To("out")
	},
}

// The limits of TestQuietJobNeedsLittleMemory. A step may allocate a new memtable.
const (
	quietStepBytesMax = 32 << 20
	quietHeldBytesMax = 64 << 20 // of both instances
)

// TestQuietJobNeedsLittleMemory commits a few records at a time to state on disk, which therefore takes
// days to fill a memtable. Neither a commit nor a restart may need more memory as event time passes, in the
// active instance or its standby. A soak run takes each kind of state through a week. The test measures the
// process heap, so it cannot run in parallel.
func TestQuietJobNeedsLittleMemory(t *testing.T) {
	if testing.Short() {
		t.Skip("commits thousands of times")
	}
	const step = 30 * time.Second // the interval at which a standby deletes what has expired
	names, length := []string{"sessions"}, 12*time.Hour
	if soak.IsOn() {
		names, length = slices.Sorted(maps.Keys(quietTopologies)), 7*24*time.Hour
	}
	for _, name := range names {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				job := newQuietJob(t, quietTopologies[name])
				defer func() { job.stop() }()
				for job.elapsed < length {
					job.measure("a commit", func() { job.advance(step) })
				}
				running := heapBytes()
				job.stop()
				heldBytes := running - heapBytes()
				if heldBytes > quietHeldBytesMax {
					t.Errorf("the two instances hold %d MiB", heldBytes>>20)
				}
				job.measure("the restart", func() {
					job.start()
					job.advance(step)
				})
				if results := len(job.read("out")); results < int(length/step) {
					t.Errorf("only %d results", results)
				}
				t.Logf("the instances hold %d MiB; a step allocates up to %d MiB", heldBytes>>20, job.peakBytes>>20)
			})
		})
	}
}

// quietJob is an active instance and its standby, both with state on disk.
type quietJob struct {
	*testApp
	activeDir, standbyDir string
	stop                  func() // idempotent
	elapsed               time.Duration
	peakBytes             uint64
}

func newQuietJob(t *testing.T, build func(in, other Stream[string, string])) *quietJob {
	b := NewBuilder()
	build(stringSource(b, "in"), stringSource(b, "other"))
	j := &quietJob{testApp: newTestApp(t, b, 1, "in", "other", "out"), activeDir: t.TempDir(), standbyDir: t.TempDir()}
	j.kill()
	j.start()
	return j
}

func (j *quietJob) start() {
	active, standby := j.openEngine(j.activeDir), j.openEngine(j.standbyDir)
	j.config.Engine = active
	j.restart()
	stopStandby := startStandby(j.t, j.testApp, standby)
	j.stop = func() {
		j.kill()
		stopStandby()
		for _, engine := range []*disk.Engine{active, standby} {
			if err := engine.Close(); err != nil {
				j.t.Error(err)
			}
			*engine = disk.Engine{} // the stopped instance still refers to it
		}
		j.stop = func() {}
	}
}

func (j *quietJob) openEngine(dir string) *disk.Engine {
	engine, err := disk.Open(dir, disk.Options{CacheBytes: 1 << 20})
	if err != nil {
		j.t.Fatal(err)
	}
	return engine
}

// advance lets time pass, and commits a few records with new keys.
func (j *quietJob) advance(by time.Duration) {
	j.elapsed += by
	j.now = j.now.Add(by)
	at := moldau.Timestamp(j.elapsed.Milliseconds())
	for n := range 5 {
		j.send("in", 0, record.Record{Key: fmt.Append(nil, n, at), Value: []byte("x"), Timestamp: at})
	}
	j.send("other", 0, record.Record{Key: fmt.Append(nil, 0, at), Value: []byte("x"), Timestamp: at})
	j.processAll()
	<-time.After(by) // the standby follows
}

// measure fails the test if step allocates too much.
func (j *quietJob) measure(what string, step func()) {
	before := allocatedBytes()
	step()
	bytes := allocatedBytes() - before
	j.peakBytes = max(j.peakBytes, bytes)
	if bytes > quietStepBytesMax {
		j.t.Fatalf("after %v, %s allocates %d MiB", j.elapsed, what, bytes>>20)
	}
}

func allocatedBytes() uint64 {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}
