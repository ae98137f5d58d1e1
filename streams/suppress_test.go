package streams

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/state"
)

// TestSuppress checks that a change is emitted when its wait ends or the buffer is full, that the
// changelog has the format of Kafka Streams 4.3.1, and that a new instance restores the buffer
// (ST-56, ST-57).
func TestSuppress(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	sums := stringSource(b, "in").GroupByKey().Reduce(func(sum, next string) string { return sum + next },
		Materialized("r"), EmitEach())
	sums.Suppress(10*time.Millisecond, MaxRecords(2)).ToStream().To("out")
	s := newTestApp(t, b, 1, "in", "out")
	logs, outs := 0, 0
	for _, step := range []struct {
		key, value string
		at         moldau.Timestamp
		log        []string
		out        string
	}{
		{"a", "x", 1,
			[]string{"a 0000000000000001000000000000000000000002696e0000000000000000ffffffffffffffff00000001780000000000000001"}, ""},
		{"a", "y", 3,
			[]string{"a 0000000000000003000000000000000100000002696e0000000000000000ffffffff00000001780000000278790000000000000001"}, ""},
		{"b", "z", 4,
			[]string{"b 0000000000000004000000000000000200000002696e0000000000000000ffffffffffffffff000000017a0000000000000004"}, ""},
		{"c", "z", 5, []string{
			"a ",
			"c 0000000000000005000000000000000300000002696e0000000000000000ffffffffffffffff000000017a0000000000000005",
		}, "a=xy@3"},
		{"a", "t", 30, []string{
			"a 000000000000001e000000000000000400000002696e0000000000000000000000027879fffffffe00000003787974000000000000001e", "b ", "c ",
		}, "b=z@4 c=z@5"},
	} {
		s.kill()
		s.config.Engine = state.NewMemory()
		s.restart()
		s.send("in", 0, record.Record{Key: []byte(step.key), Value: []byte(step.value), Timestamp: step.at})
		s.processAll()
		log, out := s.read("app-r-suppress-store-changelog"), s.read("out")
		var have, sent []string
		for _, r := range log[logs:] {
			have = append(have, fmt.Sprintf("%s %x", r.Key, r.Value))
			if r.Value != nil &&
				(len(r.Headers) != 1 || string(r.Headers[0].Key) != "v" || r.Headers[0].Value[0] != 3) {
				t.Errorf("the changelog has the headers %v", r.Headers)
			}
		}
		for _, r := range out[outs:] {
			sent = append(sent, fmt.Sprintf("%s=%s@%d", r.Key, r.Value, r.Timestamp))
		}
		logs, outs = len(log), len(out)
		slices.Sort(have)
		if !slices.Equal(have, step.log) || strings.Join(sent, " ") != step.out {
			t.Errorf("after %s %s: changelog has %q and output has %q, want %q and %q",
				step.key, step.value, have, sent, step.log, step.out)
		}
	}
}

// TestSuppressUntilWindowCloses checks that a window is emitted once, when it closes (ST-55).
func TestSuppressUntilWindowCloses(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	counts := CountWindows(stringSource(b, "in").GroupByKey(), Tumbling(millis(10), Grace(millis(5))), EmitEach())
	SuppressUntilWindowCloses(counts).ToStream().To("out")
	s := newTestApp(t, b, 1, "in", "out")
	for _, step := range []struct {
		at  moldau.Timestamp
		out int
	}{{1, 0}, {9, 0}, {14, 0}, {2, 0}, {15, 1}, {24, 1}} {
		s.send("in", 0, record.Record{Key: []byte("k"), Value: []byte("v"), Timestamp: step.at})
		s.processAll()
		if len(s.read("out")) != step.out {
			t.Fatalf("at %d: %d windows emitted, want %d", step.at, len(s.read("out")), step.out)
		}
	}
	have := formatLines("out", s.read("out"))
	if have[0] != "out 6b0000000000000000 '\x00\x00\x00\x00\x00\x00\x00\x03' 9" {
		t.Errorf("unexpected output %q", have)
	}
}

// TestSuppressedValueIsNotVisibleEarly checks that a suppressed value is hidden even from readers
// that receive the update before the suppress operator does (ST-57).
func TestSuppressedValueIsNotVisibleEarly(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	rows := stringSource(b, "in").ToTable()
	same, changes := MapTable(rows, func(v string) string { return v }), rows.ToStream()
	both := func(l, r string) string { return l + r }
	JoinTables(same, rows.Suppress(time.Second), both).ToStream().To("out")
	JoinTable(changes, rows.Suppress(time.Second, Named("looked-up")), both).To("out")
	s := newTestApp(t, b, 1, "in", "out")
	s.send("in", 0, parseRecord("a=x@1"))
	s.processAll()
	if got := s.outputs("out"); got != "" {
		t.Errorf("got %s, want nothing yet", got)
	}
}

// TestDeletionAfterWindowCloses checks that a row emitted as final is still deleted when a lagging
// side of an upstream join removes it (ST-55).
func TestDeletionAfterWindowCloses(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	count := func(topic string) Table[Windowed[string], int64] {
		return CountWindows(stringSource(b, topic).GroupByKey(), Tumbling(millis(10), Grace(0)), Retention(time.Hour))
	}
	rights := LeftJoinTables(count("left"), SuppressUntilWindowCloses(count("right")),
		func(_ int64, r Opt[int64]) int64 { return r.value })
	SuppressUntilWindowCloses(rights.Filter(func(_ Windowed[string], n int64) bool { return n == 0 })).ToStream().To(
		"out")
	s := newTestApp(t, b, 1, "left", "right", "out")
	for _, r := range []string{"a=x@1", "b=x@20"} {
		for _, topic := range []string{"left", "right"} {
			s.send(topic, 0, parseRecord(r))
			s.processAll()
		}
	}
	if got := latestValues(s.read("out")); len(got) != 0 {
		t.Errorf("the rows are %q, want none", got)
	}
}
