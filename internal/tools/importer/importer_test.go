package importer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/store/logdir"
	"github.com/moldau/moldau/internal/testkit/cluster"
)

// testdata/apache was written by Apache Kafka 4.3.1. In the folder test:
//
//	go test ./migration -run TestRecord -record ../../internal/tools/importer/testdata/apache
const apache = "testdata/apache"

// loadFixture copies the Apache Kafka directory to /kafka on an in-memory file system.
func loadFixture(t *testing.T) (*memfs.FS, env.Env) {
	t.Helper()
	fsys := memfs.New()
	err := filepath.WalkDir(apache, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		to := "/kafka" + strings.TrimPrefix(filepath.ToSlash(path), apache)
		if d.IsDir() {
			return fsys.MkdirAll(to)
		}
		b, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		return replaceFile(fsys, to, b)
	})
	if err != nil {
		t.Fatal(err)
	}
	e := env.Real()
	e.FS = fsys
	if err := fsys.SyncDir("/"); err != nil {
		t.Fatal(err)
	}
	return fsys, e
}

// replaceFile durably replaces a file.
func replaceFile(fsys *memfs.FS, name string, content []byte) error {
	if err := fsys.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := fsys.Create(name)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(content, 0)
	return errors.Join(err, f.Sync(), f.Close(), fsys.SyncDir(filepath.Dir(name)))
}

func readFile(t *testing.T, fsys env.FS, name string) []byte {
	t.Helper()
	b, err := env.ReadFile(fsys, name, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func options(e env.Env, to string) Options {
	return Options{Env: e, Logger: slog.New(slog.DiscardHandler), To: to, Command: "moldau import /kafka --to " + to}
}

func mustPlan(t *testing.T, fsys env.FS, paths ...string) *Plan {
	t.Helper()
	p, err := NewPlan(fsys, paths)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = p.Close() }) // some tests close it themselves
	return p
}

// dumpTree returns the name and content of every file under dir.
func dumpTree(t *testing.T, fsys env.FS, dir string) (all []string) {
	t.Helper()
	entries, err := fsys.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if e.IsDir() {
			all = append(all, path)
			all = append(all, dumpTree(t, fsys, path)...)
			continue
		}
		all = append(all, fmt.Sprintf("%s %x", path, readFile(t, fsys, path)))
	}
	return all
}

func TestPlan(t *testing.T) {
	p := mustPlan(t, env.OS{}, apache)
	if p.ClusterID != "bW9sZGF1LXRlc3QtcGVlcg" || p.NodeID != 1 || !p.Clean || p.NextProducerID == 0 {
		t.Errorf("the plan is of node %d of cluster %s, clean %t, next producer %d",
			p.NodeID, p.ClusterID, p.Clean, p.NextProducerID)
	}
	var topics []string
	for _, topic := range p.Topics {
		topics = append(topics, fmt.Sprintf("%s/%d", topic.Name, len(topic.Partitions)))
		if topic.Name == "orders" &&
			(topic.Configs["retention.ms"] != "-1" || topic.Configs["segment.bytes"] != "1048576" ||
				topic.Partitions[1].HighWatermark != 10) {
			t.Errorf("orders: %+v", topic)
		}
	}
	if want := []string{"__transaction_state/2", "later/1", "orders/2"}; !slices.Equal(topics, want) {
		t.Errorf("topics %v, want %v", topics, want)
	}
	var skipped []string
	for _, l := range p.Skipped {
		if l.Kind != "feature" {
			skipped = append(skipped, l.Kind+": "+l.Name)
		}
	}
	if skipped != nil {
		t.Errorf("skipped %q", skipped)
	}
	want := []string{
		`ALLOW User:alice READ on topic "orders" from *`, "alice: SCRAM-SHA-256", "user=alice: producer_byte_rate=1000",
	}
	if got := slices.Concat(p.Security.ACLs, p.Security.Users, p.Security.Quotas); !slices.Equal(got, want) {
		t.Errorf("imported %q, want %q", got, want)
	}
	i := slices.IndexFunc(p.Configs, func(r Resource) bool { return r.Name == "all brokers" })
	if i < 0 || p.Configs[i].Set["log.cleaner.threads"] != "2" {
		t.Errorf("configs %+v", p.Configs)
	}
}

// Message formats older than Apache Kafka 0.11 are not corruption. The plan skips the topic and
// gives the reason.
func TestOldFormatsAreSkipped(t *testing.T) {
	for magic, old := range [][]byte{
		{0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 15, 1, 2, 3, 4, 0, 0, 255, 255, 255, 255, 0, 0, 0, 1, 'a'},
		{0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 23, 1, 2, 3, 4, 1, 0, 0, 0, 0, 0, 0, 0, 0, 9, 255, 255, 255,
			255, 0, 0, 0, 1, 'a'},
	} {
		fsys, e := loadFixture(t)
		if err := replaceFile(fsys, "/kafka/orders-1/00000000000000000000.log", old); err != nil {
			t.Fatal(err)
		}
		p := mustPlan(t, fsys, "/kafka")
		want := fmt.Sprintf("partition 1 has records in message format v%d", magic)
		if !slices.ContainsFunc(p.Skipped, func(l Skipped) bool {
			return l.Name == "orders" && strings.HasPrefix(l.Reason, want)
		}) {
			t.Errorf("format v%d: skipped %+v", magic, p.Skipped)
		}
		o := options(e, "/moldau")
		if _, err := p.Run(t.Context(), o); !errors.Is(err, ErrPartial) {
			t.Errorf("format v%d: %v", magic, err)
		}
		o.Partial = true
		if report, err := p.Run(t.Context(), o); err != nil || report.Partitions != 3 {
			t.Errorf("format v%d, without the topic: %+v %v", magic, report, err)
		}
	}
}

// A broker on the imported directory serves the existing records and accepts new ones. The source
// is unchanged.
func TestImportIsServed(t *testing.T) {
	to := filepath.Join(t.TempDir(), "moldau")
	before := dumpTree(t, env.OS{}, apache)
	p := mustPlan(t, env.OS{}, apache)
	var last int64
	o := options(env.Real(), to)
	o.Progress = func(done, _ int64) { last = done }
	report, err := p.Run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if report.Partitions != 5 || last != p.Bytes || len(report.Recovered) > 0 {
		t.Errorf("%+v, the last progress at %d of %d", report, last, p.Bytes)
	}
	if len(report.Open) != 1 || !strings.HasPrefix(report.Open[0], "orders-0: producer ") {
		t.Errorf("open transactions %v", report.Open)
	}
	if after := dumpTree(t, env.OS{}, apache); !slices.Equal(before, after) {
		t.Error("the source was changed")
	}
	b := cluster.StartBroker(t, cluster.BrokerOptions(t, to))
	if info := b.Info(); info.ClusterID != p.ClusterID || info.Recovered {
		t.Errorf("started as %+v", info)
	}
	c, err := kgo.NewClient(kgo.SeedBrokers(b.Info().Bootstrap), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"orders": {1: kgo.NewOffset().AtStart()}}))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if r, err := c.ProduceSync(ctx, &kgo.Record{
		Topic:     "orders",
		Partition: 1,
		Value:     []byte("21"),
	}).First(); err != nil || r.Offset != 10 {
		t.Fatalf("appended at %+v, %v", r, err)
	}
	var got []string
	for len(got) < 11 {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		fetches.EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
	}
	if strings.Join(got, " ") != "1 3 5 7 9 11 13 15 17 19 21" {
		t.Errorf("read %v", got)
	}
}

// A crash at any write of an import leaves the source unchanged, and never leaves a partial target
// that a broker accepts. Repeating the import succeeds.
func TestCrashAnywhere(t *testing.T) {
	step := 1
	if testing.Short() {
		step = 13
	}
	crashed := errors.New("crash")
	for at := 0; ; at += step {
		fsys, e := loadFixture(t)
		before := dumpTree(t, fsys, "/kafka")
		p := mustPlan(t, fsys, "/kafka")
		var n atomic.Int64
		fsys.SetHook(func(op memfs.Op) error {
			if op.Changes() && n.Add(1) > int64(at) {
				return crashed
			}
			return nil
		})
		_, err := p.Run(t.Context(), options(e, "/data/moldau"))
		fsys.SetHook(nil)
		if err == nil {
			if at < 100 {
				t.Fatalf("import made only %d writes: the hook is not intercepting them", n.Load())
			}
			return
		}
		if err := p.Close(); err != nil {
			t.Fatal(err)
		}
		for _, keep := range memfs.Keeps {
			after := fsys.Crash(keep, uint64(at))
			if d, err := logdir.Open(after, "/data/moldau"); err == nil {
				_, formatted := d.Identity()
				if formatted { // the crash came after the unfinished marker was removed
					checkComplete(t, d)
				}
				if err := d.Close(); err != nil {
					t.Fatal(err)
				}
				if formatted {
					continue
				}
			}
			e.FS = after
			p := mustPlan(t, after, "/kafka")
			if got := dumpTree(t, after, "/kafka"); !slices.Equal(got, before) {
				t.Fatalf("change %d, %v: the source was changed", at, keep)
			}
			if report, err := p.Run(t.Context(), options(e, "/data/moldau")); err != nil || report.Partitions != 5 {
				t.Fatalf("change %d, %v: the second try: %+v, %v", at, keep, report, err)
			}
			if err := p.Close(); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func checkComplete(t *testing.T, d *logdir.Directory) {
	t.Helper()
	id, _ := d.Identity()
	if err := d.Claim(id); err != nil {
		t.Fatal(err)
	}
	clean, err := d.HasCleanMarker()
	parts, err2 := d.Partitions()
	if !clean || err != nil || err2 != nil || len(parts) != 5 || len(d.ManifestPartitions()) != 5 {
		t.Fatalf("broker accepted an incomplete target: clean %t, %d partitions, %d listed, %v, %v",
			clean, len(parts), len(d.ManifestPartitions()), err, err2)
	}
}

func TestCancelled(t *testing.T) {
	fsys, e := loadFixture(t)
	p := mustPlan(t, fsys, "/kafka")
	ctx, cancel := context.WithCancel(t.Context())
	o := options(e, "/moldau")
	o.Progress = func(int64, int64) { cancel() }
	if _, err := p.Run(ctx, o); !errors.Is(err, context.Canceled) {
		t.Errorf("error %v", err)
	}
	_, err := logdir.Open(fsys, "/moldau")
	if err == nil || !strings.Contains(err.Error(), "moldau import /kafka --to /moldau") {
		t.Errorf("the target is opened: %v", err)
	}
}

func TestUncleanSourceRequiresRecover(t *testing.T) {
	fsys, e := loadFixture(t)
	if err := fsys.Remove("/kafka/.kafka_cleanshutdown"); err != nil {
		t.Fatal(err)
	}
	segment := "/kafka/orders-1/00000000000000000000.log"
	torn := readFile(t, fsys, segment)
	if err := replaceFile(fsys, segment, torn[:len(torn)-5]); err != nil {
		t.Fatal(err)
	}
	points := "/kafka/recovery-point-offset-checkpoint"
	if err := replaceFile(fsys, points, []byte("0\n0\n")); err != nil {
		t.Fatal(err)
	}
	// empty until Kafka's first checkpoint
	if err := replaceFile(fsys, "/kafka/replication-offset-checkpoint", nil); err != nil {
		t.Fatal(err)
	}
	before := dumpTree(t, fsys, "/kafka")
	p := mustPlan(t, fsys, "/kafka")
	o := options(e, "/moldau")
	if _, err := p.Run(t.Context(), o); !errors.Is(err, ErrUnclean) {
		t.Errorf("without Recover: %v", err)
	}
	o.Recover, o.Link = true, true
	if _, err := p.Run(t.Context(), o); !errors.Is(err, ErrUnclean) {
		t.Errorf("linked: %v", err)
	}
	o.Link = false
	report, err := p.Run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(report.Recovered, func(s string) bool {
		return strings.HasPrefix(s, "orders-1: truncated at offset 9")
	}) {
		t.Errorf("recovered %q", report.Recovered)
	}
	if !slices.Equal(before, dumpTree(t, fsys, "/kafka")) {
		t.Error("the source was changed")
	}
}

// A corrupt batch in the source is reported and does not stop the import.
func TestCorruptionIsReported(t *testing.T) {
	fsys, e := loadFixture(t)
	segment := "/kafka/orders-1/00000000000000000000.log"
	b := readFile(t, fsys, segment)
	b[len(b)/2] ^= 1
	if err := replaceFile(fsys, segment, b); err != nil {
		t.Fatal(err)
	}
	if err := fsys.Remove("/kafka/.kafka_cleanshutdown"); err != nil { // forces recovery to read the batch
		t.Fatal(err)
	}
	points := "/kafka/recovery-point-offset-checkpoint"
	if err := replaceFile(fsys, points, []byte("0\n0\n")); err != nil {
		t.Fatal(err)
	}
	o := options(e, "/moldau")
	o.Recover = true
	report, err := mustPlan(t, fsys, "/kafka").Run(t.Context(), o)
	if err != nil || len(report.Corrupt) != 1 ||
		!strings.HasPrefix(report.Corrupt[0], "orders-1: corrupt from offset ") {
		t.Fatalf("%+v, %v", report, err)
	}
	d, err := logdir.Open(fsys, "/moldau")
	if err != nil {
		t.Fatal(err)
	}
	if clean, err := d.HasCleanMarker(); clean || err != nil {
		t.Errorf("the target says that it is clean, %v", err)
	}
	if err := d.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestInvalidSourcesAndTargetsAreRejected(t *testing.T) {
	for name, c := range map[string]struct {
		change func(t *testing.T, fsys *memfs.FS)
		want   string
	}{
		"running": {func(t *testing.T, fsys *memfs.FS) {
			if _, err := fsys.Lock("/kafka/.lock"); err != nil {
				t.Fatal(err)
			}
		}, "Apache Kafka is running on /kafka"},
		"no metadata": {func(t *testing.T, fsys *memfs.FS) {
			if err := fsys.RemoveAll("/kafka/__cluster_metadata-0"); err != nil {
				t.Fatal(err)
			}
		}, "metadata.log.dir"},
		"not formatted": {func(t *testing.T, fsys *memfs.FS) {
			if err := fsys.Remove("/kafka/meta.properties"); err != nil {
				t.Fatal(err)
			}
		}, "is not a log directory"},
		"ours": {func(t *testing.T, fsys *memfs.FS) {
			text := "version=1\nmoldau.version=1\ncluster.id=x\nnode.id=1\ndirectory.id=AAAAAAAAAAAAAAAAAAAAAA\n"
			if err := replaceFile(fsys, "/kafka/meta.properties", []byte(text)); err != nil {
				t.Fatal(err)
			}
		}, "already a Moldau log directory"},
		"corrupt metadata": {func(t *testing.T, fsys *memfs.FS) {
			name := "/kafka/__cluster_metadata-0/00000000000000000000.log"
			b := readFile(t, fsys, name)
			b[len(b)-3] ^= 1
			if err := replaceFile(fsys, name, b); err != nil {
				t.Fatal(err)
			}
		}, "incomplete or invalid batch"},
	} {
		t.Run(name, func(t *testing.T) {
			fsys, _ := loadFixture(t)
			c.change(t, fsys)
			if p, err := NewPlan(fsys, []string{"/kafka"}); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("plan %+v, error %v, want one with %q", p, err, c.want)
			}
		})
	}
	fsys, e := loadFixture(t)
	p := mustPlan(t, fsys, "/kafka")
	if err := fsys.MkdirAll("/used/photos"); err != nil {
		t.Fatal(err)
	}
	if _, err := p.Run(t.Context(), options(e, "/used")); !errors.Is(err, logdir.ErrNotEmpty) {
		t.Errorf("non-empty target: %v", err)
	}
	_, err := p.Run(t.Context(), options(e, "/kafka/moldau"))
	if err == nil || !strings.Contains(err.Error(), "is inside the source") {
		t.Errorf("a target in the source: %v", err)
	}
	if again, err := NewPlan(fsys, []string{"/kafka", "/kafka/"}); err == nil ||
		!strings.Contains(err.Error(), "specified twice") {
		t.Errorf("a source that is named twice: %+v, %v", again, err)
	}
	if got := dumpTree(t, fsys, "/used"); len(got) != 1 {
		t.Errorf("the non-empty target directory was modified: %v", got)
	}
}

// Several log directories are merged into one. Stale checkpoint entries in a partition's former
// directory are ignored.
func TestSeveralDirectories(t *testing.T) {
	fsys, e := loadFixture(t)
	if err := fsys.MkdirAll("/second"); err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string]string{
		"meta.properties":                  string(readFile(t, fsys, "/kafka/meta.properties")),
		".kafka_cleanshutdown":             string(readFile(t, fsys, "/kafka/.kafka_cleanshutdown")),
		"recovery-point-offset-checkpoint": "0\n1\norders 1 10\n",
		"replication-offset-checkpoint":    "0\n1\norders 1 10\n",
		"log-start-offset-checkpoint":      "0\n1\norders 1 4\n",
	} {
		if err := replaceFile(fsys, "/second/"+name, []byte(content)); err != nil {
			t.Fatal(err)
		}
	}
	if err := fsys.Rename("/kafka/orders-1", "/second/orders-1"); err != nil {
		t.Fatal(err)
	}
	if err := replaceFile(fsys, "/kafka/log-start-offset-checkpoint", []byte("0\n1\norders 1 9\n")); err != nil {
		t.Fatal(err)
	}
	if p := mustPlan(t, fsys, "/kafka"); !slices.ContainsFunc(p.Skipped, func(l Skipped) bool {
		return l.Name == "orders" && strings.Contains(l.Reason, "log.dirs")
	}) {
		t.Errorf("with one of two directories: %+v", p.Skipped)
	} else if err := p.Close(); err != nil {
		t.Fatal(err)
	}
	p := mustPlan(t, fsys, "/second", "/kafka")
	report, err := p.Run(t.Context(), options(e, "/moldau"))
	if err != nil || report.Partitions != 5 {
		t.Fatalf("%+v, %v", report, err)
	}
	if got := string(readFile(t, fsys, "/moldau/log-start-offset-checkpoint")); !strings.Contains(got, "orders 1 4\n") {
		t.Errorf("log starts %q", got)
	}
}

// Apache Kafka keeps a log's cleaner checkpoint entry after compaction is disabled. Offset gaps in
// such a log are legitimate, not lost segments.
func TestFormerlyCompactedLog(t *testing.T) {
	for _, compacted := range []bool{true, false} {
		fsys, e := loadFixture(t)
		nextSegment := slices.Clone(readFile(t, fsys, "/kafka/orders-1/00000000000000000000.log"))
		nextSegment = nextSegment[:len(nextSegment)/10]
		nextSegment[7] = 20 // the base offset; the first segment ends at 10
		for name, content := range map[string][]byte{
			"orders-1/00000000000000000020.log": nextSegment,
			"recovery-point-offset-checkpoint":  []byte("0\n1\norders 1 21\n"),
			"cleaner-offset-checkpoint": fmt.Appendf(nil, "0\n1\norders %d 20\n",
				map[bool]int{true: 1, false: 0}[compacted]),
		} {
			if err := replaceFile(fsys, "/kafka/"+name, content); err != nil {
				t.Fatal(err)
			}
		}
		report, err := mustPlan(t, fsys, "/kafka").Run(t.Context(), options(e, "/moldau"))
		if err != nil || compacted != (len(report.Corrupt) == 0) {
			t.Errorf("compacted %t: corrupt %q, %v", compacted, report.Corrupt, err)
		}
	}
}

// With Link, sealed segments are hard-linked. The active segment is always copied, because it will
// be appended to.
func TestLinks(t *testing.T) {
	fsys, e := loadFixture(t)
	batch := readFile(t, fsys, "/kafka/orders-1/00000000000000000000.log")
	second := slices.Clone(batch[:len(batch)/10])
	second[7] = 10 // the base offset
	if err := replaceFile(fsys, "/kafka/orders-1/00000000000000000010.log", second); err != nil {
		t.Fatal(err)
	}
	p := mustPlan(t, fsys, "/kafka")
	linked, mu := []string{}, sync.Mutex{}
	fsys.SetHook(func(op memfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if op.Kind == "link" {
			linked = append(linked, op.Name)
		}
		return nil
	})
	o := options(e, "/moldau")
	o.Link = true
	if _, err := p.Run(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	if want := []string{"/kafka/orders-1/00000000000000000000.log"}; !slices.Equal(linked, want) {
		t.Errorf("linked %v, want %v", linked, want)
	}
}

func TestSwapsBelowACleanedFileAreImported(t *testing.T) {
	fsys := memfs.New()
	const complete = "00000000000000000000.log.swap"
	for _, name := range []string{
		complete,
		"00000000000000000010.index.swap",
		"00000000000000000010.log.cleaned",
		"00000000000000000020.log.swap",
	} {
		if err := replaceFile(fsys, "/"+name, nil); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := unfinishedSwaps(fsys, "/"); err != nil || !slices.Equal(got, []string{complete}) {
		t.Errorf("got %v, %v; want only %s", got, err, complete)
	}
}

func TestSecondMetadataLogIsRejected(t *testing.T) {
	fsys, _ := loadFixture(t)
	if err := fsys.MkdirAll("/second/" + apacheMetadata); err != nil {
		t.Fatal(err)
	}
	if err := replaceFile(fsys, "/second/meta.properties", readFile(t, fsys, "/kafka/meta.properties")); err != nil {
		t.Fatal(err)
	}
	if _, err := NewPlan(fsys, []string{"/second", "/kafka"}); !strings.Contains(fmt.Sprint(err), "not in use") {
		t.Errorf("got %v, want an error about the two metadata logs", err)
	}
}
