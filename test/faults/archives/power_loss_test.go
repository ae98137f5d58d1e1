package archives

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/moldau/moldau/internal/testkit/poll"
	"github.com/moldau/moldau/test/support/subject"
)

const (
	// powerLossDir is the log directory of a node that has lost power. It has the default retention of offsets.
	powerLossDir = "power-loss"
	// journaled is a part of each record, transactional ID and group that only the journal has.
	journaled = "journaled"

	checkOffsetsOften = "offsets.retention.check.interval.ms=100"
)

// powerLossFacts is what the node had acknowledged when it lost power.
type powerLossFacts struct {
	Records map[string][]string // by topic
	Offsets map[string][]string // by group
}

// makePowerLoss writes records after a checkpoint of the journal, and kills the node before the next one. It
// then removes what the segments have gained since the checkpoint, because only the journal was synced.
func (s site) makePowerLoss() *powerLossFacts {
	pages := s.freeAddresses(1)[0]
	n := s.start(powerLossDir, checkOffsetsOften, "moldau.http.listener="+pages)
	n.run("topic create shortened zeroed -p 2")
	n.run("topic create ledger -p 1")
	n.produce("shortened", 10, "old-%d|flushed")
	n.produce("zeroed", 10, "old-%d|flushed")
	n.run("consume shortened --group readers --until end")
	n.addUnusedOffset(pages)
	n.endTransaction("flushed", "first", kgo.TryCommit)
	n.awaitPage(pages, "a checkpoint", func(metrics string) bool {
		_, rest, _ := strings.Cut(metrics, "\nmoldau_log_directory_journal_bytes")
		line, _, _ := strings.Cut(rest, "\n")
		return strings.HasSuffix(line, " 0")
	})
	flushed := s.segmentSizes()

	// The journal also has entries of a topic that is gone, and whose name another one has taken.
	n.run("topic create created -p 1")
	n.produce("created", 3, "deleted-%d|gone")
	n.run("topic delete created --yes")
	n.run("topic create created -p 1")
	for _, topic := range []string{"shortened", "zeroed", "created"} {
		for commit := range 3 {
			n.produce(topic+" --compression none", 4, fmt.Sprint("new-", commit, "-%d|", journaled))
		}
	}
	n.endTransaction(journaled, "aborted", kgo.TryAbort)
	n.endTransaction(journaled, "second", kgo.TryCommit)
	n.run("consume shortened --group readers --until end")
	n.run("consume zeroed --until end --group " + journaled)
	f := &powerLossFacts{Records: map[string][]string{}, Offsets: map[string][]string{}}
	for _, topic := range []string{"shortened", "zeroed", "created", "ledger"} {
		f.Records[topic] = n.records(topic)
	}
	for _, group := range []string{"readers", "abandoned", journaled} {
		f.Offsets[group] = n.offsets(group)
	}
	n.broker.Kill()

	for path, size := range s.segmentSizes() {
		s.check(os.Truncate(path, flushed[path]))
		if strings.HasPrefix(filepath.Base(filepath.Dir(path)), "zeroed-") { // the size has reached the disk
			s.check(os.Truncate(path, size))
		}
	}
	return f
}

// addUnusedOffset commits an offset with a time of last month, which only version 1 of the request can carry.
// It waits until the broker has marked the offset as unused, which removes its metric.
func (n node) addUnusedOffset(pages string) {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.OffsetCommit.Int16(), 1)
	request := kmsg.NewPtrOffsetCommitRequest()
	request.Group = "abandoned"
	request.Topics = []kmsg.OffsetCommitRequestTopic{{
		Topic:      "shortened",
		Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, Timestamp: lastMonth().UnixMilli()}},
	}}
	_, err := request.RequestWith(n.t.Context(), n.client(kgo.MaxVersions(versions)))
	n.check(err)
	n.awaitPage(pages, "only the used offsets have metrics", func(metrics string) bool {
		return strings.Contains(metrics, `consumergroup="readers",topic`) &&
			!strings.Contains(metrics, `consumergroup="abandoned",topic`)
	})
	n.compare("the unused offset", n.offsets("abandoned"), []string{`shortened-0 1 ""`})
}

func lastMonth() time.Time { return time.Now().AddDate(0, -1, 0) }

// awaitPage waits until the metrics at an address meet a condition.
func (s site) awaitPage(address, what string, isMet func(metrics string) bool) {
	poll.Every(100*time.Millisecond).For(timeout).Until(s.t, what, func() bool {
		response, err := http.Get("http://" + address + "/metrics")
		s.check(err)
		defer response.Body.Close()
		metrics, err := io.ReadAll(response.Body)
		s.check(err)
		return isMet(string(metrics))
	})
}

// endTransaction writes a record to the topic ledger in a transaction of its own.
func (n node) endTransaction(id, key string, outcome kgo.TransactionEndTry) {
	client := n.client(kgo.TransactionalID(id))
	n.beginTransaction(client, key)
	n.check(client.EndTransaction(n.t.Context(), outcome))
	subject.AwaitMarkers(n.t, client, "ledger")
}

// segmentSizes returns the sizes of the partitions' segment files in powerLossDir, by path.
func (s site) segmentSizes() map[string]int64 {
	paths, err := filepath.Glob(s.path(powerLossDir + "/*-[0-9]/*.log"))
	s.check(err)
	sizes := map[string]int64{}
	for _, path := range paths {
		info, err := os.Stat(path)
		s.check(err)
		sizes[path] = info.Size()
	}
	return sizes
}

// checkPowerLoss replays the release's journal.
func checkPowerLoss(s site, f facts) {
	for path := range s.segmentSizes() {
		segment, err := os.ReadFile(path)
		s.check(err)
		if bytes.Contains(segment, []byte(journaled)) {
			s.t.Fatalf("%s has records that only the journal should have", path)
		}
	}
	n := s.start(powerLossDir, checkOffsetsOften)
	check := func(when string) {
		for topic, want := range f.PowerLoss.Records {
			s.compare("the records of "+topic+when, n.records(topic), want)
		}
		s.compare("the committed ledger"+when,
			n.run("consume ledger --until end --isolation read_committed", "-f", "%k "), "first second ")
		for group, want := range f.PowerLoss.Offsets {
			s.compare("the offsets of "+group+when, n.offsets(group), want)
		}
	}
	check(" after the power loss")
	if strings.Contains(n.broker.Output(), "ERROR") {
		s.t.Errorf("the node has logged an error:\n%s", n.broker.Output())
	}
	n.broker.Stop(s.t)
	n = s.start(powerLossDir, checkOffsetsOften)
	check(" after another restart")
	n.endTransaction(journaled, "third", kgo.TryCommit)
}
