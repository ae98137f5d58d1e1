package streams

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/test/support/subject"
)

// topics names the topics of a counter application. lines and marks are inputs: each line of words
// has one mark with the same key and an independent timestamp. The rest are outputs.
type topics struct{ lines, marks, counts, minutes, pairs, lookups, rows string }

func newTopics(t *testing.T, address string) topics {
	create := func() string { return subject.CreateTopic(t, address, partitions) }
	return topics{create(), create(), create(), create(), create(), create(), create()}
}

// topology counts words in total and per minute. It also joins lines and marks with a
// stream-stream, a stream-table and a table-table join.
func (ts topics) topology() (*streams.Topology, error) {
	b := streams.NewBuilder()
	lines := streams.Source(b, ts.lines, serde.String, serde.String)
	words := streams.GroupBy(streams.FlatMapValues(lines, strings.FieldsSeq), func(_, w string) string { return w })
	words.Count(streams.Materialized("counts")).ToStream().To(ts.counts)
	streams.CountWindows(words, streams.Tumbling(time.Minute, streams.Grace(lateMax)),
		streams.Materialized("minutes")).ToStream().To(ts.minutes)
	marks := streams.Source(b, ts.marks, serde.String, serde.String)
	// built before the join, so that every pair finds its line in the table
	table := lines.ToTable(streams.Materialized("lines"))
	pairs := streams.Join(lines, marks, streams.Within(lateMax, streams.Grace(0)), joinValues,
		streams.Materialized("pairs"))
	pairs.To(ts.pairs)
	streams.JoinTable(pairs, table, joinValues).To(ts.lookups)
	streams.JoinTables(table, marks.ToTable(streams.Materialized("marks")), joinValues).ToStream().To(ts.rows)
	return b.Build()
}

func joinValues(left, right string) string { return left + " & " + right }

// workload produces the counters' input and verifies their output against a batch computation.
type workload struct {
	t       *testing.T
	address string
	topics  topics
	rounds  int
	lines   []*kgo.Record
	marked  int // number of lines whose mark was produced
}

// write produces the lines of a round. Half of their marks follow in the next round, so join state
// must survive the fault in between.
func (w *workload) write(round int) {
	lines := produceLines(w.t, w.address, w.topics.lines, round, w.rounds)
	w.lines = append(w.lines, lines...)
	end := len(w.lines)
	if round < w.rounds-1 {
		end -= len(lines) / 2
	}
	produceMarks(w.t, w.address, w.topics.marks, w.lines[w.marked:end])
	w.marked = end
}

// check waits for the output of all rounds and verifies it, along with the changelogs of the counts
// (INV-E1).
func (w *workload) check(id string) {
	counts, minutes := make(map[string]int64), make(map[string]int64)
	for i := range distinctWords {
		counts[word(i)] = perWord
	}
	countWords(minutes, w.lines)
	for topic, want := range map[string]map[string]int64{
		w.topics.counts: counts, id + "-counts-changelog": counts, w.topics.minutes: minutes,
		id + "-minutes-changelog": withStoreKeys(minutes),
	} {
		r := newReader(w.t, w.address, topic)
		r.readUntilTotal(distinctWords * perWord)
		if !maps.Equal(r.counts, want) {
			w.t.Errorf("%s has %d counts, which differ from the batch computation: %v", topic, len(r.counts), r.counts)
		}
	}
	pairs := w.joined(w.topics.pairs)
	lookups := w.joined(w.topics.lookups)
	rows := w.joined(w.topics.rows)
	for _, line := range w.lines {
		key, pair := string(line.Key), joinValues(string(line.Value), markOf(line))
		expectOneResult := func(join string, got []string, want string) {
			if !slices.Equal(got, []string{want}) {
				w.t.Fatalf("the %s join produced %q for line %s, want %q", join, got, key, want)
			}
		}
		expectOneResult("streams", pairs[key], pair)
		expectOneResult("stream and table", lookups[key], joinValues(pair, string(line.Value)))
		// both sides may emit a row that changed within one commit
		expectOneResult("tables", slices.Compact(rows[key]), pair)
	}
}

// joined returns a join's output values by line key.
func (w *workload) joined(topic string) map[string][]string {
	values := make(map[string][]string)
	for _, r := range readAll(w.t, w.address, topic, len(w.lines)) {
		values[string(r.Key)] = append(values[string(r.Key)], string(r.Value))
	}
	if len(values) != len(w.lines) {
		w.t.Errorf("%s has %d keys for %d lines", topic, len(values), len(w.lines))
	}
	return values
}

// countWords adds the words of lines to the per-minute counts, using windowed output keys.
func countWords(minutes map[string]int64, lines []*kgo.Record) {
	for _, line := range lines {
		for _, w := range strings.Fields(string(line.Value)) {
			minutes[string(binary.BigEndian.AppendUint64([]byte(w),
				uint64(line.Timestamp.Truncate(time.Minute).UnixMilli())))]++
		}
	}
}

// withStoreKeys converts windowed keys to changelog keys, which end in a 4-byte sequence number.
func withStoreKeys(windows map[string]int64) map[string]int64 {
	all := make(map[string]int64)
	for key, n := range windows {
		all[key+"\x00\x00\x00\x00"] = n
	}
	return all
}

// readAll reads committed records until it has seen the given number of keys, and then to the end
// of the topic.
func readAll(t *testing.T, address, topic string, keys int) (all []*kgo.Record) {
	t.Helper()
	r := newReader(t, address, topic, kgo.KeepControlRecords())
	seen, next := make(map[string]bool), make(map[int32]int64)
	read := func(more func() bool) {
		for deadline := time.Now().Add(time.Minute); more(); {
			if time.Now().After(deadline) {
				t.Fatalf("%s: timed out after reading %d keys", topic, len(seen))
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			r.client.PollFetches(ctx).EachRecord(func(rec *kgo.Record) {
				next[rec.Partition] = rec.Offset + 1
				if !rec.Attrs.IsControl() {
					seen[string(rec.Key)], all = true, append(all, rec)
				}
			})
			cancel()
		}
	}
	read(func() bool { return len(seen) < keys })
	var ends kadm.ListedOffsets
	await(t, "the end offsets of "+topic, func() bool { // the client does not retry during an election
		var err error
		ends, err = kadm.NewClient(r.client).ListEndOffsets(t.Context(), topic)
		return err == nil && ends.Error() == nil
	})
	read(func() (more bool) {
		ends.Each(func(end kadm.ListedOffset) { more = more || next[end.Partition] < end.Offset })
		return more
	})
	return all
}
