package streams

import (
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// TestWindowsMatchKafkaStreams compares windowed and session aggregations with Kafka Streams 4.3.1:
// the output's order, bytes and timestamps, and the changelog. To regenerate the cases from
// testdata/Windows.java, run `go test ./interop/conformance -record` in the test directory (ST-13, ST-40,
// ST-41, ST-42, ST-44, ST-53, ST-90a).
func TestWindowsMatchKafkaStreams(t *testing.T) {
	t.Parallel()
	for i, c := range recordedWindows(t) {
		head, steps, _ := strings.Cut(c, "\n")
		if testing.Short() && i%8 > 3 {
			continue
		}
		t.Run(fmt.Sprintf("%d %s", i, head), func(t *testing.T) {
			t.Parallel()
			kind, a, b, grace, emit := parseWindowCase(t, head)
			var emitOption WindowAggregateOption = EmitEach()
			if emit == "final" {
				emitOption = EmitFinal()
			}
			for _, memory := range []string{"all", "none", "new process"} {
				compareWindows(t, concatTopology(kind, a, b, grace, emitOption),
					strings.Split(steps, "\nin "), memory, kind == "sliding" && emit == "each")
			}
		})
	}
}

func millis(n int) time.Duration { return time.Duration(n) * time.Millisecond }

// concatTopology concatenates the values of each window, as Windows.java does.
func concatTopology(kind string, a, b time.Duration, grace WindowOption, emit WindowAggregateOption) *Builder {
	builder := NewBuilder()
	g := stringSource(builder, "in").GroupByKey()
	empty := func() string { return "" }
	add := func(_, v, sum string) string { return sum + v }
	var t Table[Windowed[string], string]
	switch kind {
	case "hopping":
		t = AggregateWindows(g, Hopping(a, b, grace), empty, add, Materialized("s"), emit)
	case "sliding":
		t = AggregateWindows(g, Sliding(a, grace), empty, add, Materialized("s"), emit)
	case "session":
		merge := func(_, x, y string) string { return "(" + x + "+" + y + ")" }
		t = AggregateSessions(g, Session(a, grace), empty, add, merge, Materialized("s"), emit)
	}
	t.ToStream().To("out")
	return builder
}

// compareWindows sends one record at a time and compares the output and changelog with the
// recording. The result must be the same for each memory mode: everything cached, nothing cached,
// or a new instance per record that restores from the changelog and the committed offsets (ST-5,
// ST-6).
func compareWindows(t *testing.T, b *Builder, steps []string, memory string, unordered bool) {
	s := newTestApp(t, b, 1, "in", "out")
	if memory == "none" {
		s.config.CacheBytes = 1
		s.restart()
	}
	outs, logs := 0, 0
	for _, step := range steps {
		lines := strings.Split(strings.TrimPrefix(strings.TrimSpace(step), "in "), "\n")
		if memory == "new process" {
			s.kill()
			s.config.Engine = state.NewMemory()
			s.restart()
		}
		s.send("in", 0, parseRecordedInput(t, lines[0]))
		s.processAll()
		out, log := s.read("out"), s.read("app-s-changelog")
		have := append(formatLines("out", out[outs:]), formatLines("log", log[logs:])...)
		outs, logs = len(out), len(log)
		want := lines[1:]
		if !slices.Equal(normalizeLines(have, unordered), normalizeLines(want, unordered)) {
			t.Fatalf("after %s (memory: %s):\n%s\nwant\n%s",
				lines[0], memory, strings.Join(have, "\n"), strings.Join(want, "\n"))
		}
	}
}

// TestWindowsEmitOnCommit checks that emitting at commits yields the same table as emitting every
// update, and never retracts a row that was not emitted (ST-14).
func TestWindowsEmitOnCommit(t *testing.T) {
	t.Parallel()
	for i, c := range recordedWindows(t) {
		head, steps, _ := strings.Cut(c, "\n")
		kind, a, b, grace, emit := parseWindowCase(t, head)
		if emit != "each" || (testing.Short() && i%8 > 3) {
			continue
		}
		s := newTestApp(t, concatTopology(kind, a, b, grace, Named("n")), 1, "in", "out")
		want := make(map[string]string)
		for n, step := range strings.Split(steps, "\nin ") {
			lines := strings.Split(strings.TrimPrefix(strings.TrimSpace(step), "in "), "\n")
			s.send("in", 0, parseRecordedInput(t, lines[0]))
			for _, line := range lines[1:] {
				switch f := strings.Fields(line); {
				case f[0] == "out" && f[2] == "-":
					delete(want, f[1])
				case f[0] == "out":
					want[f[1]] = f[2] + f[3]
				}
			}
			if n%4 < 3 {
				continue
			}
			s.processAll()
			have := make(map[string]string)
			for _, line := range formatLines("out", s.read("out")) {
				f := strings.Fields(line)
				if _, ok := have[f[1]]; f[2] == "-" && !ok {
					t.Fatalf("%s: tombstone for %s, which was never emitted", head, f[1])
				}
				have[f[1]] = f[2] + f[3]
				if f[2] == "-" {
					delete(have, f[1])
				}
			}
			if !maps.Equal(have, want) {
				t.Fatalf("%s, after %s: %v, want %v", head, lines[0], have, want)
			}
		}
	}
}

func recordedWindows(t *testing.T) []string {
	recorded, err := os.ReadFile("testdata/windows.txt")
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(string(recorded), "== ")[1:]
}

func parseWindowCase(t *testing.T, head string) (kind string, a, b time.Duration, grace WindowOption, emit string) {
	var first, second, graceMs int
	if _, err := fmt.Sscanf(head, "%s %d %d grace %d %s", &kind, &first, &second, &graceMs, &emit); err != nil {
		t.Fatal(err)
	}
	return kind, millis(first), millis(second), Grace(millis(graceMs)), emit
}

func parseRecordedInput(t *testing.T, line string) record.Record {
	var key, value string
	var at moldau.Timestamp
	if _, err := fmt.Sscan(line, &key, &value, &at); err != nil {
		t.Fatal(err)
	}
	return record.Record{Key: []byte(key), Value: []byte(value), Timestamp: at}
}

// normalizeLines keeps only the last changelog line per key, sorted, because a commit writes each
// entry once. If unordered is set, it also sorts and deduplicates the output: for sliding windows,
// Kafka Streams emits some results twice and the earliest ones in a different order.
func normalizeLines(all []string, unordered bool) (lines []string) {
	log := make(map[string]string)
	for _, line := range all {
		if f := strings.Fields(line); f[0] == "log" {
			log[f[1]] = line
		} else {
			lines = append(lines, line)
		}
	}
	if unordered {
		slices.Sort(lines)
		lines = slices.Compact(lines)
	}
	return append(lines, slices.Sorted(maps.Values(log))...)
}

func formatLines(topic string, records []record.Record) (lines []string) {
	for _, r := range records {
		value := "-"
		if r.Value != nil {
			value = "'" + string(r.Value) + "'"
		}
		key := "-"
		if r.Key != nil {
			key = hex.EncodeToString(r.Key)
		}
		lines = append(lines, fmt.Sprintf("%s %s %s %d", topic, key, value, r.Timestamp))
	}
	return lines
}

func windowCounts(opts ...WindowAggregateOption) *Builder {
	b := NewBuilder()
	g := stringSource(b, "in").GroupByKey()
	CountWindows(g, Tumbling(millis(10), Grace(0)), append(opts, Materialized("s"))...).ToStream().To("out")
	return b
}

// TestCountWindows checks that a window is emitted once per commit, that null values and keys are
// not counted (ST-9, ST-10), that a key's windows go to its partition (ST-90d), and that
// closed windows are deleted from the engine.
func TestCountWindows(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, windowCounts(), 3, "in", "out")
	for p, key := range keysOfPartitions {
		for range 3 {
			s.send("in", int32(p), record.Record{Key: []byte(key), Value: []byte("x"), Timestamp: 7})
		}
		s.send("in", int32(p), record.Record{Key: []byte(key), Timestamp: 8})
		s.send("in", int32(p), record.Record{Value: []byte("x"), Timestamp: 8})
	}
	s.processAll()
	for p, key := range keysOfPartitions {
		want := []string{fmt.Sprintf("out %x0000000000000000 '\x00\x00\x00\x00\x00\x00\x00\x03' 7", key)}
		records, _, err := s.cluster.Committed(moldau.TopicPartition{Topic: "out", Partition: int32(p)}, 0)
		if have := formatLines("out", records); err != nil || !slices.Equal(have, want) {
			t.Errorf("partition %d has %q, %v, want %q", p, have, err, want)
		}
	}
	count := func() (n int) {
		rows := s.config.Engine.Scan([]byte("r"), []byte("s"), false)
		for rows.Next() {
			n++
		}
		return n
	}
	if n := count(); n != 3 {
		t.Errorf("the engine has %d rows, want 3", n)
	}
	for p, key := range keysOfPartitions {
		s.send("in", int32(p), record.Record{Key: []byte(key), Value: []byte("x"), Timestamp: 10})
	}
	s.processAll()
	if n := count(); n != 3 {
		t.Errorf("the engine has %d rows once the first window is closed, want 3", n)
	}
}

// TestGrace checks that a window accepts records until stream time reaches its end plus the grace
// period (ST-46).
func TestGrace(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	g := stringSource(b, "in").GroupByKey()
	add := func(sum, next string) string { return sum + next }
	ReduceWindows(g, Tumbling(millis(10), Grace(0)), add, EmitEach()).ToStream().To("strict")
	ReduceWindows(g, Tumbling(millis(10), Grace(millis(5))), add, EmitEach(), Named("patient")).ToStream().To("patient")
	s := newTestApp(t, b, 1, "in", "strict", "patient")
	for _, input := range []string{"a=x@1", "b=x@14", "a=y@9", "b=x@15", "a=z@9"} {
		s.send("in", 0, parseRecord(input))
		s.processAll()
	}
	for topic, want := range map[string]string{"strict": "x x xx", "patient": "x x xy xx"} {
		var got []string
		for _, r := range s.read(topic) {
			got = append(got, string(r.Value))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %s, want %s", topic, got, want)
		}
	}
}

// TestCountsDropNullValues checks that windows and sessions count no tombstones (ST-J8).
func TestCountsDropNullValues(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	g := stringSource(b, "in").GroupByKey()
	CountWindows(g, Tumbling(millis(10), Grace(0))).ToStream().To("out")
	CountSessions(g, Session(millis(10), Grace(0))).ToStream().To("out")
	s := newTestApp(t, b, 1, "in", "out")
	s.send("in", 0, parseRecord("a=x@1"))
	s.send("in", 0, parseRecord("a=-@2"))
	s.processAll()
	out := s.read("out")
	if len(out) != 2 || out[0].Value[7] != 1 || out[1].Value[7] != 1 {
		t.Errorf("counted %v, want 1 in a window and in a session", out)
	}
}

// keysOfPartitions are keys that Kafka's partitioner puts into partitions 0, 1 and 2 of 3.
var keysOfPartitions = []string{"f", "a", "b"}

func TestWindowBuildErrors(t *testing.T) {
	t.Parallel()
	for want, build := range map[string]func(*Builder, GroupedStream[string, string]){
		"windows of 0s: the size must be at least 1ms": func(_ *Builder, g GroupedStream[string, string]) {
			CountWindows(g, Tumbling(0, Grace(0)))
		},
		"windows of 1s every 2s: the advance must be at least 1ms": func(_ *Builder, g GroupedStream[string, string]) {
			CountWindows(g, Hopping(time.Second, 2*time.Second, Grace(0)))
		},
		"the grace period must not be negative": func(_ *Builder, g GroupedStream[string, string]) {
			CountWindows(g, Tumbling(time.Second, Grace(-time.Second)))
		},
		"sliding windows of 0s: the time difference must be at least 1ms": func(
			_ *Builder, g GroupedStream[string, string],
		) {
			CountWindows(g, Sliding(0, Grace(0)))
		},
		"sessions with a gap of 0s: the gap must be at least 1ms": func(
			_ *Builder, g GroupedStream[string, string],
		) {
			CountSessions(g, Session(0, Grace(0)))
		},
		"cannot regroup a windowed table that is joined with a table derived from it": func(
			_ *Builder, g GroupedStream[string, string],
		) {
			counts := CountWindows(g, Tumbling(time.Minute, Grace(0)))
			sumTable(JoinTables(counts, counts, func(l, r int64) int64 { return l * r }))
		},
		"or joined after EmitFinal": func(_ *Builder, g GroupedStream[string, string]) {
			minute := Tumbling(time.Minute, Grace(0))
			other := CountWindows(g, minute, Named("other"))
			sumTable(JoinTables(CountWindows(g, minute, EmitFinal()), other, func(l, r int64) int64 {
				return l * r
			}))
		},
		"cannot be read by an operator derived from the same table": func(_ *Builder, g GroupedStream[string, string]) {
			counts := CountWindows(g, Tumbling(time.Minute, Grace(0)), Retention(time.Hour))
			JoinTables(counts, SuppressUntilWindowCloses(counts), func(l, r int64) int64 { return l * r })
		},
		"or after a self-join": func(_ *Builder, g GroupedStream[string, string]) {
			counts := CountWindows(g, Tumbling(time.Minute, Grace(0)))
			suppressedTable := JoinTables(counts, counts, func(l, r int64) int64 { return l * r }).Suppress(time.Second)
			other := CountWindows(g, Tumbling(time.Minute, Grace(0)), Named("other"))
			JoinTable(other.ToStream(), suppressedTable, func(l, r int64) int64 {
				return l * r
			})
		},
		"cannot join an EmitFinal table that is filtered": func(_ *Builder, g GroupedStream[string, string]) {
			odd := CountWindows(g, Tumbling(time.Minute, Grace(0)),
				EmitFinal()).Filter(func(_ Windowed[string], n int64) bool {
				return n%2 == 1
			})
			other := CountWindows(g, Tumbling(time.Minute, Grace(0)), Named("other"))
			JoinTables(other, odd, func(l, r int64) int64 { return l * r })
		},
		"or has sessions": func(_ *Builder, g GroupedStream[string, string]) {
			JoinTables(CountSessions(g, Session(time.Minute, Grace(0)), EmitFinal()),
				CountSessions(g, Session(time.Minute, Grace(0)), Named("other")), func(l,
					r int64) int64 {
					return l * r
				})
		},
		"whose windows may have expired by then": func(_ *Builder, g GroupedStream[string, string]) {
			JoinTables(SuppressUntilWindowCloses(CountWindows(g, Tumbling(time.Minute, Grace(0)))),
				CountWindows(g, Tumbling(time.Minute, Grace(0)), Named("other")), func(l,
					r int64) int64 {
					return l * r
				})
		},
		"SuppressUntilWindowCloses requires windows that are": func(_ *Builder, g GroupedStream[string, string]) {
			perMinute := CountWindows(g, Tumbling(time.Minute, Grace(0))).ToStream()
			SuppressUntilWindowCloses(perMinute.Repartition().ToTable())
		},
		"retention of store counts is 1m0s, but must be at least the time that its windows are open, 1m1s": func(
			_ *Builder, g GroupedStream[string, string],
		) {
			CountWindows(g, Tumbling(time.Minute, Grace(time.Second)), Materialized("counts"), Retention(time.Minute))
		},
		"cannot join a time-windowed table with a session table": func(_ *Builder, g GroupedStream[string, string]) {
			LeftJoinTables(CountWindows(g, Tumbling(time.Minute, Grace(0))),
				CountSessions(g, Session(time.Minute, Grace(0))),
				func(l int64, _ Opt[int64]) int64 { return l })
		},
		"cannot materialize a table derived from windowed tables as store negative": func(
			_ *Builder, g GroupedStream[string, string],
		) {
			MapTable(CountWindows(g, Tumbling(time.Minute, Grace(0))), func(n int64) int64 { return -n },
				Materialized("negative"))
		},
	} {
		b := NewBuilder()
		build(b, stringSource(b, "in").GroupByKey())
		if _, err := b.Build(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want %q", err, want)
		}
	}
}

// TestCountSessions checks that merged sessions become one row with the combined aggregate, and
// that null values are dropped (ST-10).
func TestCountSessions(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	g := stringSource(b, "in").GroupByKey()
	CountSessions(g, Session(millis(5), Grace(0))).ToStream().To("counts")
	ReduceSessions(g, Session(millis(5), Grace(0)),
		func(sum, next string) string { return sum + next }).ToStream().To("texts")
	s := newTestApp(t, b, 1, "in", "counts", "texts")
	for _, r := range []record.Record{
		{Value: []byte("a"), Timestamp: 10},
		{Value: []byte("b"), Timestamp: 18},
		{Value: []byte("c"), Timestamp: 14},
		{Timestamp: 19},
	} {
		r.Key = []byte("k")
		s.send("in", 0, r)
	}
	s.processAll()
	have := formatLines("out", s.read("counts"))
	if !slices.Equal(have, []string{"out 6b0000000000000012000000000000000a '\x00\x00\x00\x00\x00\x00\x00\x03' 18"}) {
		t.Errorf("counted %q", have)
	}
	if have := formatLines("out",
		s.read("texts")); !slices.Equal(have, []string{"out 6b0000000000000012000000000000000a 'abc' 18"}) {
		t.Errorf("reduced to %q", have)
	}
}

// TestTimeWindowedSerde checks the encoding of windowed keys (ST-90a, ST-90e).
func TestTimeWindowedSerde(t *testing.T) {
	t.Parallel()
	w := newWindowed("k", 60_000, 120_000)
	s := TimeWindowedSerde(serde.String, Tumbling(time.Minute, Grace(0)))
	b, err := s.Append([]byte("x"), w)
	if err != nil || hex.EncodeToString(b) != "786b000000000000ea60" {
		t.Errorf("written as %x, %v", b, err)
	}
	if have, err := s.Decode(b[1:]); err != nil || have != w {
		t.Errorf("read as %v, %v", have, err)
	}
	if _, err := s.Decode([]byte("short")); err == nil {
		t.Error("decoded a windowed key from only five bytes")
	}
}

// TestCatchUpWithinABatch checks that a task that pauses in the middle of its last batch still
// counts as having input, so that other tasks do not run ahead of it.
func TestCatchUpWithinABatch(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	rekeyed := SelectKey(stringSource(b, "in"), func(string, string) string { return "all" })
	CountWindows(rekeyed.GroupByKey(), Tumbling(10*time.Millisecond, Grace(0)),
		Materialized("windows")).ToStream().To("out")
	s := newTestApp(t, b, 2, "in", "out")
	const records = 10_000 // more than a task processes in one step
	batch := record.NewBuilder(0)
	for range records {
		batch.Add(parseRecord("k=x@1"))
	}
	raw, err := batch.Build(nil)
	if err == nil {
		_, err = s.cluster.Produce(t.Context(), "", []cluster.Batch{
			{TopicPartition: moldau.TopicPartition{Topic: "in", Partition: 1}, Records: raw},
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	s.send("in", 0, parseRecord("k=x@100"))
	s.processAll()
	s.processAll()
	var first int64
	for key, n := range latestValues(s.read("out")) {
		if strings.HasSuffix(key, "\x00") { // the window that starts at 0
			first = int64(binary.BigEndian.Uint64([]byte(n)))
		}
	}
	if first != records {
		t.Errorf("counted %d of %d records", first, records)
	}
}

// TestCatchUp checks that partitions with a backlog advance through event time together, so that no
// record is late downstream of a repartition topic.
func TestCatchUp(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	rekeyed := SelectKey(stringSource(b, "in"), func(string, string) string { return "all" })
	CountWindows(rekeyed.GroupByKey(), Tumbling(10*time.Millisecond, Grace(0)),
		Materialized("windows")).ToStream().To("out")
	s := newTestApp(t, b, 3, "in", "out")
	const perPartition = 500
	for p := range int32(2) { // the third partition stays empty
		for i := range perPartition {
			s.send("in", p, parseRecord(fmt.Sprintf("k=x@%d", 2*i)))
		}
	}
	s.processAll()
	sum := 0
	for _, n := range latestValues(s.read("out")) {
		sum += int(binary.BigEndian.Uint64([]byte(n)))
	}
	if sum != 2*perPartition {
		t.Errorf("counted %d of %d records", sum, 2*perPartition)
	}
}

// TestHistoricalWindows checks that windows with old timestamps stay in the changelog while they
// are open and are removed afterwards, regardless of the wall clock (ST-J10).
func TestHistoricalWindows(t *testing.T) {
	t.Parallel()
	for name, build := range map[string]func(GroupedStream[string, string]) Stream[Windowed[string], int64]{
		"windows": func(g GroupedStream[string, string]) Stream[Windowed[string], int64] {
			return CountWindows(g, Tumbling(time.Hour, Grace(0)), Materialized("s")).ToStream()
		},
		"sessions": func(g GroupedStream[string, string]) Stream[Windowed[string], int64] {
			return CountSessions(g, Session(time.Minute, Grace(0)), Materialized("s")).ToStream()
		},
	} {
		b := NewBuilder()
		build(stringSource(b, "in").GroupByKey()).To("out")
		s := newTestApp(t, b, 1, "in", "out")
		s.now = time.Now()
		at := moldau.Timestamp(0)
		count := func(hours int) int {
			for range hours {
				at += 3_600_000
				s.send("in", 0, record.Record{Key: []byte("k"), Value: []byte("v"), Timestamp: at})
				s.now = s.now.Add(time.Minute)
				s.processAll()
			}
			return len(s.read("app-s-changelog"))
		}
		if n := count(20); n > 4 {
			t.Errorf("%s: the changelog has %d rows, of which one is open", name, n)
		}
		s.kill()
		s.config.Engine = state.NewMemory()
		s.restart()
		s.send("in", 0, record.Record{Key: []byte("k"), Value: []byte("v"), Timestamp: at})
		s.processAll()
		out := s.read("out")
		if got := out[len(out)-1].Value; string(got) != "\x00\x00\x00\x00\x00\x00\x00\x02" {
			t.Errorf("%s: the open window has %q after a restore, want 2", name, got)
		}
		if n := count(20); n > 4 {
			t.Errorf("%s: after a restore the changelog has %d rows", name, n)
		}
	}
}
