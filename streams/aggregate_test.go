package streams

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau/streams/serde"
)

// TestEmitEach checks that EmitEach emits every update, and that by default only the last update of
// each commit is emitted (ST-15, ST-52).
func TestEmitEach(t *testing.T) {
	t.Parallel()
	for _, each := range []bool{false, true} {
		b := NewBuilder()
		var emit interface {
			AggregateOption
			WindowAggregateOption
		}
		want, windows := "a=xyz@3 b=x@1", 2
		if each {
			emit = EmitEach()
			want = "a=x@1 b=x@1 a=xy@2 a=xyz@3"
			windows = 4
		}
		g := stringSource(b, "in").GroupByKey()
		join := func(a, b string) string { return a + b }
		g.Reduce(join, emit).ToStream().To("out")
		ReduceWindows(g, Tumbling(millis(10), Grace(0)), join, emit).ToStream().To("windows")
		s := newTestApp(t, b, 1, "in", "out", "windows")
		for _, input := range []string{"a=x@1", "b=x@1", "a=y@2", "a=z@3"} {
			s.send("in", 0, parseRecord(input))
		}
		s.processAll()
		if got := s.outputs("out"); got != want {
			t.Errorf("each %t: %s, want %s", each, got, want)
		}
		if n := len(s.read("windows")); n != windows {
			t.Errorf("each %t: %d changes of windows, want %d", each, n, windows)
		}
	}
}

// TestAggregateInPlace checks that old values stay intact when an aggregator modifies its aggregate
// in place (ST-38).
func TestAggregateInPlace(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	words := Aggregate(stringSource(b, "in").GroupByKey(), func() []string { return make([]string, 0, 8) },
		func(_, v string, all []string) []string {
			all = append(all, v)
			slices.Sort(all)
			return all
		}, EmitEach()).WithValueSerde(serde.JSON[[]string]())
	firsts := GroupTable(words, func(_ string, all []string) (string, string) { return all[0], strings.Join(all, "") })
	add := func(sum, v string) string { return sum + "+" + v }
	firsts.Reduce(add, func(sum, v string) string { return strings.Replace(sum, v, "-", 1) },
		EmitEach()).ToStream().To("out")
	s := newTestApp(t, b, 1, "in", "out")
	for _, input := range []string{"k=c@1", "k=b@2", "k=a@3"} {
		s.send("in", 0, parseRecord(input))
		s.processAll()
	}
	got, want := s.outputs("out"), "c=c@1 c=-@2 b=bc@2 b=-@3 a=abc@3"
	if got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// TestAggregateOpt checks that None deletes the row, and that the key's next record starts a new
// aggregate with its own timestamp (ST-11).
func TestAggregateOpt(t *testing.T) {
	t.Parallel()
	start := func() string { return "i" }
	add := func(_, v, sum string) Opt[string] {
		if v == "end" {
			return None[string]()
		}
		return Some(sum + v)
	}
	subtract := func(_, v, sum string) Opt[string] {
		sum = strings.Replace(sum, v, "", 1)
		if sum == "i" {
			return None[string]()
		}
		return Some(sum)
	}
	for name, c := range map[string]struct {
		build   func(Stream[string, string]) Table[string, string]
		in, out string
	}{
		"a stream": {func(s Stream[string, string]) Table[string, string] {
			return AggregateOpt(s.GroupByKey(), start, add, EmitEach())
		}, "a=x@9 a=end@3 a=z@2 b=end@4", "a=ix@9 a=-@9 a=iz@2 b=-@4"},
		"a table": {func(s Stream[string, string]) Table[string, string] {
			byValue := GroupTable(s.ToTable(Materialized("rows"), EmitEach()), func(k, v string) (string, string) {
				return v, k
			})
			return AggregateTableOpt(byValue, start, add, subtract, EmitEach())
		}, "a=x@9 b=x@9 a=y@9 b=-@9 a=y@9 b=x@3", "x=ia@9 x=iab@9 x=ib@9 y=ia@9 x=-@9 y=ia@9 x=ib@3"},
	} {
		b := NewBuilder()
		c.build(stringSource(b, "in")).ToStream().To("out")
		s := newTestApp(t, b, 1, "in", "out")
		for input := range strings.FieldsSeq(c.in) {
			s.send("in", 0, parseRecord(input))
		}
		s.processAll()
		if got := s.outputs("out"); got != c.out {
			t.Errorf("%s: %s, want %s", name, got, c.out)
		}
	}
}

// The keys alone fit in the cache, but not with their aggregates.
func TestNewAggregatesCountTowardsTheCache(t *testing.T) {
	t.Parallel()
	type sketch struct {
		Count     int
		Registers [8 << 10]byte `json:"-"`
	}
	type grouped = GroupedStream[string, string]
	start := func() sketch { return sketch{} }
	add := func(_, _ string, sum sketch) sketch { return sum }
	merge := func(_ string, a, _ sketch) sketch { return a }
	for name, aggregate := range map[string]func(grouped){
		"plain":    func(g grouped) { Aggregate(g, start, add) },
		"tumbling": func(g grouped) { AggregateWindows(g, Tumbling(millis(10), Grace(0)), start, add) },
		"sliding":  func(g grouped) { AggregateWindows(g, Sliding(millis(10), Grace(0)), start, add) },
		"sessions": func(g grouped) { AggregateSessions(g, Session(millis(10), Grace(0)), start, add, merge) },
	} {
		b := NewBuilder().UseJSON()
		aggregate(stringSource(b, "in").GroupByKey())
		s := newTestApp(t, b, 1, "in")
		s.config.CacheBytes = 4 << 20
		s.restart()
		s.send("in", 0, parseRecord("first=x@1"))
		s.processAll()
		before := s.metrics()["commits_total"]
		for i := range 9000 { // more than a task processes in one step
			s.send("in", 0, parseRecord(fmt.Sprintf("%d=x@1", i)))
		}
		s.processAll()
		if commits := s.metrics()["commits_total"] - before; commits < 2 {
			t.Errorf("%s: %v commits, want an early one too", name, commits)
		}
	}
}
