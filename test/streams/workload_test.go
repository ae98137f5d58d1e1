package streams

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/test/subject"
)

// topics are those of a counter. Lines have words; each has a mark, with its key and a time of its own. The others are outputs.
type topics struct{ lines, marks, counts, minutes, pairs, lookups, rows string }

func newTopics(t *testing.T, address string) topics {
	create := func() string { return subject.CreateTopic(t, address, partitions) }
	return topics{create(), create(), create(), create(), create(), create(), create()}
}

// topology counts words, and words in each minute, and joins lines with their marks: as two streams, as a stream and a table, and as two tables.
func (ts topics) topology() (*streams.Topology, error) {
	b := streams.NewBuilder()
	lines := streams.Source(b, ts.lines, serde.String, serde.String)
	words := streams.GroupBy(streams.FlatMapValues(lines, strings.FieldsSeq), func(_, w string) string { return w })
	words.Count(streams.Materialized("counts")).ToStream().To(ts.counts)
	streams.CountWindows(words, streams.Tumbling(time.Minute, streams.Grace(lateMax)), streams.Materialized("minutes")).ToStream().To(ts.minutes)
	marks := streams.Source(b, ts.marks, serde.String, serde.String)
	table := lines.ToTable(streams.Materialized("lines")) // before the join, so a pair finds its line whichever topic is read first
	pairs := streams.Join(lines, marks, streams.Within(lateMax), both, streams.Materialized("pairs"))
	pairs.To(ts.pairs)
	streams.JoinTable(pairs, table, both).To(ts.lookups)
	streams.JoinTables(table, marks.ToTable(streams.Materialized("marks")), both).ToStream().To(ts.rows)
	return b.Build()
}

func both(left, right string) string { return left + " & " + right }

// workload writes the input of counters, and computes from all of it at once what they have to make of it.
type workload struct {
	t       *testing.T
	address string
	topics  topics
	rounds  int
	lines   []*kgo.Record
	marked  int // of the lines
}

// write writes the lines of a round. Half of them get their marks in the next one: joins have to remember them over what happens between.
func (b *workload) write(round int) {
	lines := produceLines(b.t, b.address, b.topics.lines, round, b.rounds)
	b.lines = append(b.lines, lines...)
	end := len(b.lines)
	if round < b.rounds-1 {
		end -= len(lines) / 2
	}
	produceMarks(b.t, b.address, b.topics.marks, b.lines[b.marked:end])
	b.marked = end
}

// check waits for the outputs of all rounds, and compares them and the changelogs of the counts. (E1)
func (b *workload) check(id string) {
	counts, minutes := make(map[string]int64), make(map[string]int64)
	for i := range distinctWords {
		counts[word(i)] = perWord
	}
	countWords(minutes, b.lines)
	for topic, want := range map[string]map[string]int64{
		b.topics.counts: counts, id + "-counts-changelog": counts, b.topics.minutes: minutes, id + "-minutes-changelog": withStoreKeys(minutes),
	} {
		r := newReader(b.t, b.address, topic)
		r.readUntilTotal(distinctWords * perWord)
		if !maps.Equal(r.counts, want) {
			b.t.Errorf("%s has %d counts, and some are not what they should be: %v", topic, len(r.counts), r.counts)
		}
	}
	pairs, lookups, rows := b.joined(b.topics.pairs), b.joined(b.topics.lookups), b.joined(b.topics.rows)
	for _, line := range b.lines {
		key, pair := string(line.Key), both(string(line.Value), markOf(line))
		once := func(join string, got []string, want string) {
			if !slices.Equal(got, []string{want}) {
				b.t.Fatalf("the join of %s makes %q of line %s, and not %q", join, got, key, want)
			}
		}
		once("streams", pairs[key], pair)
		once("stream and table", lookups[key], both(pair, string(line.Value)))
		once("tables", slices.Compact(rows[key]), pair) // both sides may send on a row that has changed in one commit
	}
}

// joined are the values that the output of a join has for each line.
func (b *workload) joined(topic string) map[string][]string {
	values := make(map[string][]string)
	for _, r := range readAll(b.t, b.address, topic, len(b.lines)) {
		values[string(r.Key)] = append(values[string(r.Key)], string(r.Value))
	}
	if len(values) != len(b.lines) {
		b.t.Errorf("%s has %d keys for %d lines", topic, len(values), len(b.lines))
	}
	return values
}

// countWords counts those of lines by their minute, with the keys of an output.
func countWords(minutes map[string]int64, lines []*kgo.Record) {
	for _, line := range lines {
		for _, w := range strings.Fields(string(line.Value)) {
			minutes[string(binary.BigEndian.AppendUint64([]byte(w), uint64(line.Timestamp.Truncate(time.Minute).UnixMilli())))]++
		}
	}
}

// withStoreKeys are windows as the changelog has them: with four bytes more behind the key.
func withStoreKeys(windows map[string]int64) map[string]int64 {
	all := make(map[string]int64)
	for key, n := range windows {
		all[key+"\x00\x00\x00\x00"] = n
	}
	return all
}

// readAll reads committed records until so many keys are there, and on to where the topic ends then.
func readAll(t *testing.T, address, topic string, keys int) (all []*kgo.Record) {
	t.Helper()
	r := newReader(t, address, topic, kgo.KeepControlRecords())
	seen, next := make(map[string]bool), make(map[int32]int64)
	read := func(more func() bool) {
		for deadline := time.Now().Add(time.Minute); more(); {
			if time.Now().After(deadline) {
				t.Fatalf("%s: %d keys are there, and nothing more comes", topic, len(seen))
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			r.client.PollFetches(ctx).EachRecord(func(rec *kgo.Record) {
				if next[rec.Partition] = rec.Offset + 1; !rec.Attrs.IsControl() {
					seen[string(rec.Key)], all = true, append(all, rec)
				}
			})
			cancel()
		}
	}
	read(func() bool { return len(seen) < keys })
	ends, err := kadm.NewClient(r.client).ListEndOffsets(t.Context(), topic)
	if err = errors.Join(err, ends.Error()); err != nil {
		t.Fatal(err)
	}
	read(func() (more bool) {
		ends.Each(func(end kadm.ListedOffset) { more = more || next[end.Partition] < end.Offset })
		return more
	})
	return all
}
