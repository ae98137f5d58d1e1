package streams

import (
	"context"
	"strings"
	"testing"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// TestCommonErrorsSuggestRemedy: what goes wrong for those who begin says what to do.
func TestCommonErrorsSuggestRemedy(t *testing.T) {
	t.Parallel()
	expectError := func(err error, wants ...string) {
		t.Helper()
		for _, want := range wants {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("told %v, want %q", err, want)
			}
		}
	}
	count := func() *Builder {
		b := NewBuilder()
		stringSource(b, "in").GroupByKey().Count(Materialized("counts")).ToStream().To("out")
		return b
	}
	_, err := New(nil, Config{ApplicationID: "a", Brokers: []string{"b"}})
	expectError(err, "its error says why")

	topology, err := count().Build()
	if err != nil {
		t.Fatal(err)
	}
	_, err = New(topology, Config{ApplicationID: "a", Brokers: []string{"b"}, Compression: "zip"})
	expectError(err, "zip", "choose none, gzip")
	c := memory.New()
	config := run.Config{Application: application, InstanceID: "p", Engine: state.NewMemory(), ExactlyOnce: true}
	begin := func() error { return run.New(c, topology.Plan(), config).StartManual(t.Context()) }
	expectError(begin(), "moldau topic create in out -p 4`")
	for _, topic := range []cluster.Topic{{Name: "in", Partitions: 2}, {Name: "out", Partitions: 2}, {Name: "app-counts-changelog", Partitions: 1}} {
		if err := c.CreateTopics(context.Background(), []cluster.Topic{topic}); err != nil {
			t.Fatal(err)
		}
	}
	expectError(begin(), "app-counts-changelog has the wrong number of partitions, 1 instead of 2", "moldau streams reset app")

	s := newTestApp(t, count(), 1, "in", "out")
	s.send("in", 0, record.Record{Key: []byte("a"), Value: []byte("x")})
	s.processAll()
	b := NewBuilder() // whose counts are of another type
	Aggregate(stringSource(b, "in").GroupByKey(), serde.Bool, func() bool { return false }, func(_, _ string, seen bool) bool { return true }, Materialized("counts"))
	if topology, err = b.Build(); err != nil {
		t.Fatal(err)
	}
	s.plan = topology.Plan()
	s.restart()
	s.send("in", 0, record.Record{Key: []byte("a"), Value: []byte("x")})
	err = s.app.RunUntilIdle(s.now)
	expectError(err, "store counts has a value that is not what its serde reads: bool of 8 bytes", "give it another name")
	if strings.Contains(err.Error(), "OnFailure") {
		t.Errorf("told to leave out records that are good: %v", err)
	}

	b = NewBuilder()
	Source(b, "in", serde.String, serde.Int64).To("out")
	s = newTestApp(t, b, 1, "in", "out")
	s.send("in", 0, record.Record{Key: []byte("a"), Value: []byte("x")})
	expectError(s.app.RunUntilIdle(s.now), "offset 0 of in-0", "the value is not what its serde reads: int64 of 1 bytes",
		"`moldau consume in --partition 0 --from 0 --max 1` shows it", "Config.OnFailure can skip such a record")
}
