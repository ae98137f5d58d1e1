package streams

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/record"
)

func groupedAsOne(b *Builder) GroupedStream[string, string] {
	return GroupBy(stringSource(b, "in"), func(_, _ string) string { return "all" }, Named("all"))
}

func TestCountsOmitValues(t *testing.T) {
	b := NewBuilder()
	g := groupedAsOne(b)
	g.Count()
	CountWindows(g, Tumbling(time.Hour, Grace(0)))
	CountSessions(g, Session(time.Hour, Grace(0)))
	rows := stringSource(b, "rows").ToTable()
	GroupTable(rows, func(_, v string) (string, string) { return "all", v }).Count(Named("rows"))
	s := newTestApp(t, b, 1, "in", "rows")
	for _, topic := range []string{"in", "rows"} {
		s.send(topic, 0 /* partition */, record.Record{Key: []byte("k"), Value: make([]byte, 100)})
	}
	s.processAll()
	for _, topic := range []string{"app-all-repartition", "app-rows-repartition"} {
		if got := s.read(topic); len(got) != 1 || len(got[0].Value) > 3 {
			t.Errorf("%s has %v", topic, got)
		}
	}
}

// The previous version had only the count, and has left a record without its value in the topic.
func TestNewOperatorsSkipOmittedValues(t *testing.T) {
	const omitted = "\xdf\xdf"
	b := NewBuilder()
	g := groupedAsOne(b)
	MapValues(g.Count().ToStream(), func(n int64) string { return fmt.Sprint(n) }).To("count")
	g.Late(CountWindows(g, Tumbling(time.Second, Grace(0)))).To("late")
	g.Reduce(func(a, b string) string { return a + "," + b }).ToStream().To("values")
	s := newTestApp(t, b, 1, "in", "count", "late", "values")
	for _, value := range []string{"a", "", omitted} {
		s.send("in", 0 /* partition */, record.Record{Value: []byte(value), Timestamp: 500_000})
	}
	s.processAll()
	s.send("app-all-repartition", 0 /* partition */, record.Record{Key: []byte("all"), Value: []byte(omitted)})
	s.sendWords("b")
	s.processAll()
	for topic, want := range map[string]string{"count": "5", "late": "b", "values": "a,," + omitted + ",b"} {
		if got := latestValues(s.read(topic))["all"]; got != want {
			t.Errorf("%s: got %q, want %q", topic, got, want)
		}
	}
	if late := s.read("late"); len(late) != 1 {
		t.Errorf("the late records are %v", late)
	}
}

func TestJoinResultIsNotRepartitioned(t *testing.T) {
	b := NewBuilder()
	rekeyed := SelectKey(stringSource(b, "left"), func(_, v string) string { return v })
	joined := Join(rekeyed, stringSource(b, "right"), Within(time.Hour, Grace(0)),
		func(l, r string) string { return l + r })
	joined.GroupByKey().Count(Named("pairs"))
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	if text := topology.Describe(); strings.Contains(text, "pairs-repartition") {
		t.Error(text)
	}
}
