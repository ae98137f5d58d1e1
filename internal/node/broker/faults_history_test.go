//go:build synctests

package broker

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/proto/ident"
)

// faultHistory is what the clients of a faultRun observed, and the cluster's final state.
type faultHistory struct {
	mu           sync.Mutex
	violations   []string
	acked        recordLogs // by the idempotent producer
	read         recordLogs // by the consumer without a group
	consumed     recordLogs // by the group's members
	txns         []faultTxn
	offsets      []offsetEvent
	topicExists  map[string]bool // topics whose last change was acknowledged
	deletedBelow map[int32]int64 // the highest DeleteRecords request for each partition of trimmedTopic

	replicas map[moldau.TopicPartition][][]faultRecord // the committed records of each replica, leader first
	endedAt  time.Time
}

type faultRecord struct {
	offset     int64
	key, value string // the value of a tombstone is empty
	unixMilli  int64
}

func newFaultRecord(r *kgo.Record) faultRecord {
	return faultRecord{r.Offset, string(r.Key), string(r.Value), r.Timestamp.UnixMilli()}
}

type recordLogs map[moldau.TopicPartition][]faultRecord

func (l recordLogs) add(records ...*kgo.Record) {
	for _, r := range records {
		tp := moldau.TopicPartition{Topic: r.Topic, Partition: r.Partition}
		l[tp] = append(l[tp], newFaultRecord(r))
	}
}

type faultTxn struct {
	values  []string
	outcome string
}

const txnCommitted, txnAborted, txnUnknown = "committed", "aborted", "unknown"

// offsetEvent is an offset commit, or an offset fetch if fetched is set. No offset is 0.
type offsetEvent struct {
	offset           int64
	fetched, unknown bool
	at               time.Time // of the response
}

func newFaultHistory() *faultHistory {
	return &faultHistory{
		acked:        recordLogs{},
		read:         recordLogs{},
		consumed:     recordLogs{},
		topicExists:  map[string]bool{},
		deletedBelow: map[int32]int64{},
	}
}

func (h *faultHistory) update(change func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	change()
}

func (h *faultHistory) reportf(format string, args ...any) {
	h.update(func() { h.violations = append(h.violations, fmt.Sprintf(format, args...)) })
}

// readReplicas waits until every replica has the leader's end offset and no open transaction, and
// then adds their local records to h.
func (r *faultRun) readReplicas(h *faultHistory) {
	r.eventually(func() error {
		h.replicas = make(map[moldau.TopicPartition][][]faultRecord)
		im := r.activeController().cluster.Image()
		for topic := range im.Topics() {
			for i := range topic.Partitions {
				tp := moldau.TopicPartition{Topic: topic.Name, Partition: int32(i)}
				p := partitionOf(im, topic, i)
				followers := slices.DeleteFunc(slices.Clone(p.Replicas), func(id ident.BrokerID) bool {
					return id == p.Leader
				})
				var ends []moldau.Offset
				for _, id := range append([]ident.BrokerID{p.Leader}, followers...) {
					records, end, err := readReplica(r.broker(id).partitions.Get(topic.ID, tp.Partition))
					ends = append(ends, end)
					if err != nil || end != ends[0] {
						return errors.Join(fmt.Errorf("%s on broker %d, end offsets %v", tp, id, ends), err)
					}
					h.replicas[tp] = append(h.replicas[tp], records)
				}
			}
		}
		return nil
	})
	h.endedAt = time.Now()
}

// readReplica returns what a read_committed consumer would get from a replica, and its end offset.
func readReplica(p *partition.Partition) ([]faultRecord, moldau.Offset, error) {
	if p == nil || p.Log() == nil {
		return nil, 0, errors.New("the replica is not online")
	}
	logs := recordLogs{}
	offset := p.Log().Start()
	end := p.Log().End()
	for offset < end {
		res := p.Read(partition.ReadRequest{
			Offset:           offset,
			Epoch:            ident.NoEpoch,
			LastFetchedEpoch: ident.NoEpoch,
			MaxBytes:         1 << 20,
			Committed:        true,
			FromFollower:     true,
		})
		if res.Region.Len == 0 {
			return nil, end, fmt.Errorf("offset %d is not readable: %+v", offset, res)
		}
		batches, err := res.Region.Append(nil)
		offset = res.Region.Next
		res.Region.Release()
		response := kmsg.FetchResponseTopicPartition{Partition: p.Name.Partition, RecordBatches: batches}
		for _, a := range res.Aborted {
			response.AbortedTransactions = append(response.AbortedTransactions,
				kmsg.FetchResponseTopicPartitionAbortedTransaction{
					ProducerID:  int64(a.Producer),
					FirstOffset: int64(a.First),
				})
		}
		fetched, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{
			Offset:         int64(p.Log().Start()),
			IsolationLevel: kgo.ReadCommitted(),
			Topic:          p.Name.Topic,
			Partition:      p.Name.Partition,
		}, &response, kgo.DefaultDecompressor(), nil)
		if err = errors.Join(err, fetched.Err); err != nil {
			return nil, end, err
		}
		logs.add(fetched.Records...)
	}
	return logs[p.Name], end, nil
}

// check returns the violated guarantees, at most one for each rule and partition.
func (h *faultHistory) check() []string {
	for tp, replicas := range h.replicas {
		h.checkReplicas(tp, replicas)
		final := replicas[0]
		h.checkPresent("acknowledged", tp, h.acked[tp], final)
		h.checkPresent("read", tp, slices.Concat(h.read[tp], h.consumed[tp]), final)
		if !isIncreasing(h.read[tp], func(r faultRecord) int64 { return r.offset }) {
			h.reportf("%s: the consumer's offsets went back", tp)
		}
		switch tp.Topic {
		case plainTopic:
			if !isIncreasing(final, func(r faultRecord) int64 { n, _ := strconv.ParseInt(r.value, 10, 64); return n }) {
				h.reportf("%s: records are duplicated or reordered", tp)
			}
			if r, ok := firstMissing(final, h.consumed[tp]); ok {
				h.reportf("%s: the group skipped %v", tp, r)
			}
			copied := h.replicas[moldau.TopicPartition{Topic: copyTopic, Partition: tp.Partition}][0]
			if !slices.Equal(valuesOf(final), valuesOf(copied)) {
				h.reportf("%s: the copy differs:\n%v\n%v", tp, valuesOf(final), valuesOf(copied))
			}
		case compactedTopic:
			if got, want := latestValues(final), latestValues(h.acked[tp]); !maps.Equal(got, want) {
				h.reportf("%s: the latest values are\n%v, want\n%v", tp, got, want)
			}
		}
		if n := len(h.read[tp]); n > 0 && tp.Topic != trimmedTopic && tp.Topic != compactedTopic {
			if r, ok := firstMissing(final, h.read[tp]); ok && r.offset < h.read[tp][n-1].offset {
				h.reportf("%s: the consumer skipped %v", tp, r)
			}
		}
	}
	for name, want := range h.topicExists {
		if _, exists := h.replicas[moldau.TopicPartition{Topic: name}]; exists != want {
			h.reportf("topic %s exists: %v, want %v", name, exists, want)
		}
	}
	h.checkTransactions()
	h.checkOffsets()
	return h.violations
}

// checkReplicas compares the replicas. Each applies retention and compaction by itself.
func (h *faultHistory) checkReplicas(tp moldau.TopicPartition, replicas [][]faultRecord) {
	for _, follower := range replicas[1:] {
		leader, same := replicas[0], false
		switch {
		case tp.Topic == compactedTopic || ident.IsInternalTopic(tp.Topic):
			same = maps.Equal(latestValues(leader), latestValues(follower))
		case tp.Topic == trimmedTopic:
			n := min(len(leader), len(follower))
			same = slices.Equal(leader[len(leader)-n:], follower[len(follower)-n:])
		default:
			same = slices.Equal(leader, follower)
		}
		if !same {
			h.reportf("%s: the replicas differ:\n%+v\n%+v", tp, leader, follower)
			return
		}
	}
}

// checkPresent checks that the final log has the records, unless their topic may remove them.
func (h *faultHistory) checkPresent(how string, tp moldau.TopicPartition, records, final []faultRecord) {
	records = slices.DeleteFunc(slices.Clone(records), func(r faultRecord) bool {
		if slices.ContainsFunc(final, func(f faultRecord) bool { return f.offset == r.offset }) {
			return false
		}
		return tp.Topic == compactedTopic || (tp.Topic == trimmedTopic &&
			(r.offset < h.deletedBelow[tp.Partition] || h.endedAt.Sub(time.UnixMilli(r.unixMilli)) >= faultRetention))
	})
	if r, ok := firstMissing(records, final); ok {
		h.reportf("%s: %v was %s but is not in the log", tp, r, how)
	}
}

func (h *faultHistory) checkTransactions() {
	copies := make(map[string]int)
	for p := range int32(faultPartitions) {
		for _, r := range h.replicas[moldau.TopicPartition{Topic: txnTopic, Partition: p}][0] {
			copies[r.value]++
		}
	}
	for _, txn := range h.txns {
		want := map[string]int{txnCommitted: 1, txnAborted: 0, txnUnknown: min(copies[txn.values[0]], 1)}[txn.outcome]
		if i := slices.IndexFunc(txn.values, func(v string) bool { return copies[v] != want }); i >= 0 {
			h.reportf("record %s of a transaction with the outcome %s is visible %d times",
				txn.values[i], txn.outcome, copies[txn.values[i]])
			return
		}
	}
}

// checkOffsets checks that each fetch returns the last acknowledged commit, or one with an unknown
// outcome, which may take effect at any later time.
func (h *faultHistory) checkOffsets() {
	var acked offsetEvent
	unknown := make(map[int64]bool)
	for _, e := range h.offsets {
		switch {
		case e.unknown:
			unknown[e.offset] = true
		case !e.fetched:
			acked = e
		case e.offset != acked.offset && !unknown[e.offset]:
			h.reportf("the committed offset is %d at %s, after a commit of %d at %s",
				e.offset, e.at.Format(time.StampMilli), acked.offset, acked.at.Format(time.StampMilli))
			return
		}
	}
}

func firstMissing(records, from []faultRecord) (faultRecord, bool) {
	for _, r := range records {
		if !slices.Contains(from, r) {
			return r, true
		}
	}
	return faultRecord{}, false
}

func isIncreasing(records []faultRecord, by func(faultRecord) int64) bool {
	for i := 1; i < len(records); i++ {
		if by(records[i]) <= by(records[i-1]) {
			return false
		}
	}
	return true
}

func valuesOf(records []faultRecord) (values []string) {
	for _, r := range records {
		values = append(values, r.value)
	}
	return values
}

func latestValues(records []faultRecord) map[string]string {
	latest := make(map[string]string)
	for _, r := range records {
		latest[r.key] = r.value
		if r.value == "" {
			delete(latest, r.key)
		}
	}
	return latest
}

// TestFaultHistoryDetectsViolations edits the history of a run without faults.
func TestFaultHistoryDetectsViolations(t *testing.T) {
	var h *faultHistory
	synctest.Test(t, func(t *testing.T) {
		h = startFaultRun(t, 1).run(func() { <-time.After(10 * time.Second) })
	})
	if violations := h.check(); len(violations) > 0 {
		t.Fatal(violations)
	}
	plain, last := moldau.TopicPartition{Topic: plainTopic}, h.txns[len(h.txns)-1]
	appendTo := func(topic string, r faultRecord) {
		tp := moldau.TopicPartition{Topic: topic}
		h.replicas[tp][0] = append(h.replicas[tp][0], r)
	}
	for _, step := range []struct {
		want string
		edit func()
	}{
		{"consumer skipped", func() { h.read[plain] = h.read[plain][1:] }},
		{"offsets went back", func() { h.read[plain] = append(h.read[plain], h.read[plain][0]) }},
		{"group skipped", func() { h.consumed[plain] = nil }},
		{"replicas differ", func() { h.replicas[plain][2][0].value = "x" }},
		{"copy differs", func() { appendTo(copyTopic, faultRecord{}) }},
		{"duplicated", func() { appendTo(plainTopic, h.acked[plain][0]) }},
		{"was acknowledged", func() { h.acked[plain][0].offset = -1 }},
		{"was read", func() { h.read[plain][0].value = "x" }},
		{"latest values", func() { appendTo(compactedTopic, faultRecord{key: "deleted", value: "x"}) }},
		{"is visible", func() { appendTo(txnTopic, faultRecord{value: last.values[0]}) }},
		{"committed offset", func() { h.offsets = append(h.offsets, offsetEvent{fetched: true}) }},
		{"exists", func() { h.topicExists["lost"] = true }},
	} {
		for _, want := range []bool{false, true} {
			h.violations = nil
			if got := strings.Join(h.check(), "\n"); strings.Contains(got, step.want) != want {
				t.Fatalf("want %q reported: %v, got:\n%s", step.want, want, got)
			}
			if !want {
				step.edit()
			}
		}
	}
}
