package broker

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/config"
)

// createDirtyTopic creates a compacted topic with one partition and writes n records of 300 kB,
// alternating between two keys.
func createDirtyTopic(t *testing.T, b *Broker, topic string, n int) *partition.Partition {
	t.Helper()
	c := client(t, b, kgo.ProducerBatchCompression(kgo.NoCompression()))
	policy := "compact"
	if _, err := kadm.NewClient(c).CreateTopic(t.Context(), 1, 1, map[string]*string{"cleanup.policy": &policy}, topic); err != nil {
		t.Fatal(err)
	}
	produceDuplicateKeys(t, c, topic, n)
	return b.partitions.Get(b.cluster.Image().Topic(topic).ID, 0)
}

func produceDuplicateKeys(t *testing.T, c *kgo.Client, topic string, n int) {
	t.Helper()
	value := bytes.Repeat([]byte{'v'}, 300_000)
	for i := range n {
		if err := c.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Key: fmt.Appendf(nil, "key %d", i%2), Value: value}).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
}

// changeSettings modifies a partition's settings, as a topic config change would.
func changeSettings(p *partition.Partition, change func(*partition.Settings)) {
	s := *p.Settings()
	change(&s)
	p.Reconfigure(&s)
}

// A log is selected when its dirty ratio is high enough or a dirty record is older than
// max.compaction.lag.ms. Records younger than min.compaction.lag.ms are never compacted, and the
// dirtiest log goes first (L-60).
func TestCleanerSelectsDirtiestLog(t *testing.T) {
	b, _ := start(t, t.TempDir(), "log.segment.bytes=1048576", "log.cleaner.enable=false")
	c := b.cleaner
	c.throttler.setRate(b.config.Cleaner.BytesPerSecond)
	chosen := func(threads int32) *partition.Partition {
		for _, p := range b.partitions.All() { // only flushed data is compacted
			if err := p.Flush(); err != nil {
				t.Fatal(err)
			}
		}
		return c.selectDirtiestLog(config.Cleaner{Threads: threads})
	}
	release := func(ps ...*partition.Partition) {
		for _, p := range ps {
			delete(c.mu.active, p)
		}
	}
	p := createDirtyTopic(t, b, "t", 12)
	if got := chosen(1); got != p {
		t.Fatalf("selected %v, want the only dirty log", got)
	}
	c.runPass(t.Context(), p, b.config.Cleaner)
	produceDuplicateKeys(t, client(t, b, kgo.ProducerBatchCompression(kgo.NoCompression())), "t", 3) // one segment stays clean
	d, _, err := p.CleanableRange(time.Now(), 1<<40)
	if err != nil || d.Ratio() < 0.1 || d.Ratio() > 0.9 {
		t.Fatalf("%+v %v", d, err)
	}
	for _, tt := range []struct {
		name     string
		ratio    float64
		min, max time.Duration // the lags
		want     bool
	}{
		{"dirty enough", d.Ratio() - 0.01, 0, 1000 * time.Hour, true},
		{"not dirty enough", d.Ratio() + 0.01, 0, 1000 * time.Hour, false},
		{"dirty enough and too young", 0, time.Hour, 1000 * time.Hour, false},
		{"not dirty enough and overdue", 1, 0, 0, true},
		{"overdue and too young", 1, time.Hour, 0, false},
	} {
		changeSettings(p, func(s *partition.Settings) {
			s.DirtyRatioMin, s.Log.MinCompactionLagMs, s.Log.MaxCompactionLagMs = tt.ratio, tt.min.Milliseconds(), tt.max.Milliseconds()
		})
		if got := chosen(1); (got == p) != tt.want {
			t.Errorf("%s: chosen %v, want %v", tt.name, got == p, tt.want)
		}
		release(p)
	}
	if late := c.currentStatus().DelayMax; late != 0 {
		t.Errorf("a log that is too young to compact reports a delay of %v", late)
	}

	changeSettings(p, func(s *partition.Settings) { s.DirtyRatioMin, s.Log.MinCompactionLagMs = 0, 0 })
	dirtier := createDirtyTopic(t, b, "u", 8)
	if got := chosen(1); got != dirtier {
		t.Errorf("selected %v instead of the dirtier log", got.Name)
	}
	if got := chosen(1); got != nil {
		t.Errorf("started a second pass, on %v, with one thread", got.Name)
	}
	if got := chosen(2); got != p {
		t.Errorf("the second of two threads gets %v", got)
	}
	release(p, dirtier)
}

// The cleaner's thread count and rate limit can change while passes are active (L-66).
func TestCleanerDynamicConfig(t *testing.T) {
	const slow = "log.cleaner.io.max.bytes.per.second=1"
	b, _ := start(t, t.TempDir(), "log.segment.bytes=1048576", "log.cleaner.backoff.ms=5", slow)
	for _, topic := range []string{"t", "u"} {
		createDirtyTopic(t, b, topic, 8)
	}
	active := func(n int) func() bool { return func() bool { return b.cleaner.currentStatus().ActivePasses == n } }
	eventually(t, "one thread is at work", active(1))
	alter := func(key, value string) {
		t.Helper()
		resp, err := kadm.NewClient(client(t, b)).AlterBrokerConfigs(t.Context(), []kadm.AlterConfig{{Name: key, Value: &value}})
		if err != nil || resp[0].Err != nil {
			t.Fatal(err, resp)
		}
	}
	if active(2)() {
		t.Error("one thread compacts two logs")
	}
	alter("log.cleaner.threads", "2")
	eventually(t, "two threads are at work", active(2))
	if passes := b.cleaner.currentStatus().Passes; passes != 0 {
		t.Errorf("%d passes over a megabyte finished at one byte per second", passes)
	}
	alter("log.cleaner.io.max.bytes.per.second", "1e9")
	eventually(t, "both logs are compacted", func() bool { return active(0)() && b.cleaner.currentStatus().Passes >= 2 })
}

// logBuffer collects a broker's log output. It is safe for concurrent use.
type logBuffer struct {
	sync.Mutex
	text strings.Builder
}

func (j *logBuffer) Write(b []byte) (int, error) {
	j.Lock()
	defer j.Unlock()
	return j.text.Write(b)
}

func (j *logBuffer) String() string {
	j.Lock()
	defer j.Unlock()
	return j.text.String()
}

// An uncleanable log is reported once in the log and in the metrics, and is left unchanged. Other
// logs are still compacted (L-65).
func TestUncleanableLog(t *testing.T) {
	var lines logBuffer
	dir := t.TempDir()
	settings, err := config.Merge(nil, nil, []string{"log.dirs=" + dir, "listeners=PLAINTEXT://127.0.0.1:0", "moldau.http.listener=127.0.0.1:0",
		"log.segment.bytes=1048576", "log.cleaner.backoff.ms=5", "log.cleaner.min.compaction.lag.ms=3600000"})
	if err != nil {
		t.Fatal(err)
	}
	b, err := Start(Options{Env: env.Real(), Logger: slog.New(slog.NewTextHandler(&lines, nil)), Static: settings.Static()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = b.Stop() })
	bad, good := createDirtyTopic(t, b, "bad", 12), createDirtyTopic(t, b, "good", 8) // the corrupt log is dirtier, so it is selected first
	f, err := os.OpenFile(filepath.Join(dir, "bad-0", "00000000000000000003.log"), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("!"), 1000); err != nil {
		t.Fatal(err)
	}
	f.Close()
	size := bad.Log().Size()
	for _, p := range []*partition.Partition{bad, good} {
		changeSettings(p, func(s *partition.Settings) { s.Log.MinCompactionLagMs = 0 })
	}
	eventually(t, "the other log is compacted", func() bool { return good.Log().FirstDirty() > 0 })
	eventually(t, "the metrics report the uncleanable log", func() bool {
		text := httpGet(t, "http://"+b.Info().HTTP+"/metrics")
		return strings.Contains(text, "kafka_log_logcleanermanager_uncleanable_partitions_count{logDirectory=\""+dir+"\"} 1\n") &&
			strings.Contains(text, fmt.Sprintf("kafka_log_logcleanermanager_uncleanable_bytes{logDirectory=%q} %v\n", dir, float64(size)))
	})
	timesLogged := func() int { return strings.Count(lines.String(), "the partition is uncleanable until restart") }
	if timesLogged() != 1 || !strings.Contains(lines.String(), "partition=bad-0") {
		t.Errorf("logged %d times: %s", timesLogged(), lines.String())
	}
	if bad.Log().FirstDirty() != 0 || bad.Log().Size() != size || bad.Log().Poisoned() != nil {
		t.Errorf("of %d bytes %d are left, compacted up to %d, %v", size, bad.Log().Size(), bad.Log().FirstDirty(), bad.Log().Poisoned())
	}
	produceDuplicateKeys(t, client(t, b), "bad", 1) // it still accepts writes
}
