package broker

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/testkit/poll"
)

// Compaction removes superseded records while the topic is being written, and the last value of
// each key survives a restart. The cleaner checkpoints its progress and reports it in the metrics.
func TestCompactedTopicKeepsTheLastOfEachKey(t *testing.T) {
	dir := t.TempDir()
	const backoff = "log.cleaner.backoff.ms=5"
	b, stop := start(t, dir, "log.segment.bytes=1048576", backoff, "moldau.http.listener=127.0.0.1:0")
	c := client(t, b, kgo.ProducerBatchCompression(kgo.NoCompression()))
	policy, ratio := "compact", "0.01" // a low ratio, so that new segments trigger another pass
	if _, err := kadm.NewClient(c).CreateTopic(t.Context(), 1, 1, map[string]*string{
		"cleanup.policy":            &policy,
		"min.cleanable.dirty.ratio": &ratio,
	}, "t"); err != nil {
		t.Fatal(err)
	}
	value := bytes.Repeat([]byte{'v'}, 300_000)
	for i := range 16 {
		r := &kgo.Record{
			Topic: "t",
			Key:   fmt.Appendf(nil, "key %d", i%2),
			Value: append(fmt.Appendf(nil, "%d ", i), value...),
		}
		if err := c.ProduceSync(t.Context(), r).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	p := b.partitions.Get(b.cluster.Image().Topic("t").ID, 0)
	poll.Until(t, "the sealed segments are compacted", func() bool {
		return p.Log().FirstDirty() >= 12 && p.Log().Size() < 2_500_000
	})
	poll.Until(t, "the metrics report a pass", func() bool { // a pass is counted only after its last commit
		text := httpGet(t, "http://"+b.Info().HTTP+"/metrics")
		return !strings.Contains(text, "moldau_cleaner_passes_total 0") &&
			strings.Contains(text, "kafka_log_logcleanermanager_uncleanable_partitions_count")
	})
	stop()
	text, err := os.ReadFile(filepath.Join(dir, "cleaner-offset-checkpoint"))
	if err != nil || !strings.HasPrefix(string(text), "0\n2\nt 0 1") {
		t.Errorf("%q %v", text, err)
	}
	if err := os.WriteFile(filepath.Join(dir, "cleaner-offset-checkpoint"), []byte("nonsense"), 0o600); err != nil {
		t.Fatal(err)
	}
	b, _ = start(t, dir, backoff) // the whole log is dirty again, but nothing is lost
	last := map[string]string{}
	c = client(t, b, kgo.ConsumeTopics("t"))
	for end := false; !end; {
		fetched := c.PollFetches(t.Context())
		if err := fetched.Err(); err != nil {
			t.Fatal(err)
		}
		fetched.EachRecord(func(r *kgo.Record) {
			last[string(r.Key)], _, _ = strings.Cut(string(r.Value), " ")
			end = end || r.Offset == 15
		})
	}
	if last["key 0"] != "14" || last["key 1"] != "15" || len(last) != 2 {
		t.Errorf("the last values are %v", last)
	}
}

// max.compaction.lag.ms also applies to an idle topic, where no append rolls the active segment
// (KIP-354).
func TestIdleTopicIsCompactedInTime(t *testing.T) {
	b, _ := start(t, t.TempDir(), "log.cleanup.policy=compact", "log.cleaner.max.compaction.lag.ms=50",
		"log.cleaner.backoff.ms=10",
		"log.retention.check.interval.ms=10")
	c := client(t, b)
	createTopic(t, c, "t", 1)
	key := []byte("customer")
	err := c.ProduceSync(t.Context(), &kgo.Record{
		Topic: "t",
		Key:   key,
		Value: []byte("secret"),
	}, &kgo.Record{Topic: "t", Key: key}).FirstErr()
	if err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the record before the tombstone is dropped", func() bool {
		return b.logs.CleanerStatus().RecordsDropped == 1
	})
}
