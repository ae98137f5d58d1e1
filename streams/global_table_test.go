package streams

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// shopTopology joins each order, whose value is a shop, with the shop's country.
func shopTopology() *Builder {
	b := NewBuilder()
	countries := GlobalTableSource(b, "shops", serde.String, serde.String)
	orders := stringSource(b, "orders")
	country := func(_ string, c Opt[string]) string { return c.String() }
	LeftJoinGlobal(orders, countries, valueAsKey, country).To("countries")
	JoinGlobal(orders, countries, valueAsKey, func(_, c string) string { return c }).To("known")
	return b
}

// joinOrder sends an order for shop and returns the result of the left join.
func (ta *testApp) joinOrder(shop string) string {
	ta.t.Helper()
	before := len(ta.read("known"))
	ta.send("orders", 0, record.Record{Key: []byte("k"), Value: []byte(shop)})
	ta.processAll()
	all := ta.read("countries")
	got := string(all[len(all)-1].Value)
	if inner := len(ta.read("known")) > before; inner != (got != "~") {
		ta.t.Errorf("%s: left join returned %s, but inner join matched: %v", shop, got, inner)
	}
	return got
}

func (ta *testApp) sendShop(partition int32, shop, country string) {
	ta.t.Helper()
	r := record.Record{Key: []byte(shop)}
	if country != "" {
		r.Value = []byte(country)
	}
	ta.send("shops", partition, r)
}

// TestGlobalTable checks that every task sees the whole table, that the table follows its topic,
// and that it survives a restart without being reread (ST-66, ST-76).
func TestGlobalTable(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, shopTopology(), 3, "shops", "orders", "countries", "known")
	s.sendShop(0, "north", "NO")
	s.sendShop(2, "south", "IT")
	for _, step := range []struct {
		do         func()
		shop, want string
	}{
		{nil, "north", "NO"},
		{nil, "south", "IT"},
		{nil, "west", "~"},
		{func() { s.sendShop(1, "west", "PT") }, "west", "PT"},
		{func() { s.sendShop(0, "north", "SE") }, "north", "SE"},
		{func() { s.sendShop(2, "south", "") }, "south", "~"},
		{func() { // local rows survive the deletion
			err := s.cluster.DeleteRecords(t.Context(), []cluster.Position{
				{TopicPartition: moldau.TopicPartition{Topic: "shops"}, Offset: 2},
			})
			if err != nil {
				t.Fatal(err)
			}
			s.restart()
		}, "north", "SE"},
		// a new instance reads only the remaining records
		{func() { s.config.Engine = state.NewMemory(); s.restart() }, "west", "PT"},
		{nil, "north", "~"},
		{func() { // recreate the topic, empty
			s.cluster.DeleteTopic("shops")
			if err := s.cluster.CreateTopics(t.Context(), []cluster.Topic{{Name: "shops", Partitions: 3}}); err != nil {
				t.Fatal(err)
			}
			s.accept()
			s.restart()
		}, "west", "~"},
	} {
		if step.do != nil {
			step.do()
		}
		if got := s.joinOrder(step.shop); got != step.want {
			t.Errorf("%s is in %s, want %s", step.shop, got, step.want)
		}
	}
}

// TestGlobalTableConcurrentUpdates checks that running tasks see updates to the table.
func TestGlobalTableConcurrentUpdates(t *testing.T) {
	t.Parallel()
	s := newTestApp(t, shopTopology(), 2, "shops", "orders", "countries", "known")
	s.kill()
	s.sendShop(1, "north", "0")
	config := s.config
	config.Workers = 2
	config.CommitInterval = time.Millisecond
	config.SessionTimeout = time.Hour
	config.RebalanceTimeout = time.Second
	config.InstanceID = "running"
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- taskrunner.New(s.cluster, s.plan, config).Run(ctx) }() // ends with ctx
	seen := 0
	for n := 0; n < 20; {
		s.send("orders", int32(n%2), record.Record{Key: []byte("k"), Value: []byte("north")})
		all := s.read("countries")
		if len(all) == seen {
			runtime.Gosched() // the in-memory cluster never blocks, so this loop makes progress
			continue
		}
		seen = len(all)
		if slices.ContainsFunc(all, func(r record.Record) bool { return string(r.Value) == fmt.Sprint(n) }) {
			n++
			s.sendShop(1, "north", fmt.Sprint(n))
		}
	}
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
	for _, r := range s.read("countries") {
		if string(r.Value) == "~" {
			t.Fatal("a record was joined before the table was read")
		}
	}
}

func TestGlobalTableBuildErrors(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	GlobalTableSource(b, "shops", serde.String, serde.String)
	if _, err := b.Build(); err == nil || !strings.Contains(err.Error(), "topology has no source") {
		t.Errorf("a global table alone: %v", err)
	}
	stringSource(b, "shops")
	if _, err := b.Build(); err == nil || !strings.Contains(err.Error(), "topic shops already has a source") {
		t.Errorf("a topic as a stream and as a global table: %v", err)
	}
}
