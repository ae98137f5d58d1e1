package streams

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/cluster/memory"
	"github.com/moldau/moldau/streams/internal/run"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// TestSourcePattern (S-20): all topics are read that match, but for those that others read and what the topology writes. One that is made later comes to
// the tasks and their stores that are there, unless it has another number of partitions.
func TestSourcePattern(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	orders := SourcePattern(b, "orders-.*", serde.String, serde.String, FromLatest())
	orders.GroupByKey().Count(Materialized("counts")).ToStream().To("orders-counted")
	stringSource(b, "orders-special").To("out")
	s := newTestApp(t, b, 2, "orders-a", "orders-b", "orders-special", "orders-counted", "new-orders-x", "out")
	var logs []string
	s.config.Log = func(msg string, _ error) { logs = append(logs, msg) }
	s.restart()
	createTopic := func(name string, partitions int32) {
		if err := s.cluster.CreateTopics(t.Context(), []cluster.Topic{{Name: name, Partitions: partitions}}); err != nil {
			t.Fatal(err)
		}
	}
	p := run.PartitionOf([]byte("k"), 2)
	send := func(topics ...string) {
		for _, topic := range topics {
			s.send(topic, p, parseRecord("k=x@1"))
		}
	}
	s.processAll()
	send("orders-a", "orders-b", "orders-special", "new-orders-x")
	s.processAll()
	createTopic("orders-c", 2)
	createTopic("orders-wide", 3)
	send("orders-c", "orders-wide")
	s.now = s.now.Add(time.Minute)
	s.processAll()
	send("orders-a")
	s.processAll()
	if got := latestValues(s.read("orders-counted"))["k"]; got != "\x00\x00\x00\x00\x00\x00\x00\x04" {
		t.Errorf("it has counted %x", got)
	}
	s.cluster.DeleteTopic("orders-b")
	s.now = s.now.Add(time.Minute)
	s.processAll()
	if err := s.app.Rebalance(s.now); err != nil { // nobody asks where orders-b begins
		t.Fatal(err)
	}
	send("orders-c")
	s.processAll()
	if got := latestValues(s.read("orders-counted"))["k"]; got != "\x00\x00\x00\x00\x00\x00\x00\x05" {
		t.Errorf("without one of the topics it has counted %x", got)
	}
	logs = slices.DeleteFunc(logs, func(msg string) bool { return !strings.Contains(msg, "orders-wide") })
	if len(logs) != 1 || !strings.Contains(logs[0], "is not read: it has 3 partitions") {
		t.Errorf("told %q", logs)
	}
	if err := run.New(s.cluster, s.plan, s.config).StartManual(t.Context()); err == nil || !strings.Contains(err.Error(), "orders-wide are read by one source, and have 2 and 3 partitions") {
		t.Errorf("started again: %v", err)
	}
}

// TestPatternWithoutTopics: what would never begin is told.
func TestPatternWithoutTopics(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	SourcePattern(b, "a|b", serde.String, serde.String).To("ab")
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	if text := topology.Describe(); !strings.Contains(text, "(topics: a|b)") {
		t.Error(text)
	}
	c := memory.New()
	if err := c.CreateTopics(t.Context(), []cluster.Topic{{Name: "ab", Partitions: 1}}); err != nil {
		t.Fatal(err)
	}
	if err := run.New(c, topology.Plan(), run.Config{Application: application, InstanceID: "p", Engine: state.NewMemory()}).StartManual(t.Context()); err == nil || !strings.Contains(err.Error(), "no topic matches a|b") {
		t.Errorf("started without a topic: %v", err)
	}
}
