package streams_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

func mustBuild(t testing.TB, b *streams.Builder) *streams.Topology {
	t.Helper()
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	return topology
}

// activityCogroup cogroups three streams with different value types. Two of them are rekeyed.
func activityCogroup(b *streams.Builder) streams.CogroupedStream[string, string] {
	clicks := streams.Source(b, "clicks", serde.String, serde.String).GroupByKey()
	orders := streams.Source(b, "orders", serde.Int64, serde.Int64)
	returns := streams.Source(b, "returns", serde.Int64, serde.String)
	click := func(_, page, all string) string { return all + " " + page }
	order := func(_ string, n int64, all string) string { return fmt.Sprint(all, " +", n) }
	return streams.Cogroup(clicks, click).And(
		streams.Cogroup(streams.GroupBy(orders, func(user, _ int64) string { return fmt.Sprint("user", user) }), order),
		streams.Cogroup(streams.GroupBy(returns, func(_ int64, user string) string { return user }),
			func(_, _ string, all string) string { return all + " back" }))
}

func emptyString() string { return "" }

// TestCogroup checks that streams of different types update one aggregate per key, across
// partitions, crashes and restarts (ST-34).
func TestCogroup(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	activityCogroup(b).Aggregate(emptyString, streams.Materialized("users")).ToStream().To("users")
	d := streamtest.New(t, mustBuild(t, b), streamtest.Partitions(3))
	clicks := streamtest.Input(d, "clicks", serde.String, serde.String)
	orders := streamtest.Input(d, "orders", serde.Int64, serde.Int64)
	returns := streamtest.Input(d, "returns", serde.Int64, serde.String)
	users := streamtest.Output(d, "users", serde.String, serde.String)
	for n, step := range []func(){
		func() { clicks.Send("user1", "home"); clicks.Send("user2", "help") },
		func() { orders.Send(1, 10) },
		func() { returns.Send(5, "user1") },
		func() { clicks.Send("user1", "end") },
		func() { clicks.SendRecord(streams.Record[string, string]{Key: "user1", NullValue: true}) },
	} {
		d.Advance(0) // reprocess whatever a crash left uncommitted
		step()
		if n%2 == 0 {
			d.Crash()
		} else {
			d.Restart()
		}
	}
	want := map[string]string{"user1": " home +10 back end", "user2": " help"}
	if got := streamtest.Latest(users); !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	if got := streamtest.Store(d, "users", serde.String, serde.String); !maps.Equal(got, want) {
		t.Errorf("the store has %v, want %v", got, want)
	}
}

// TestCogroupInWindows checks that the inputs share one stream time, so that a final window is not
// emitted again (ST-34, ST-J9).
func TestCogroupInWindows(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	all := activityCogroup(b)
	all.AggregateWindows(streams.Tumbling(10*time.Millisecond, streams.Grace(0)), emptyString,
		streams.EmitFinal(), streams.Named("windows")).ToStream().To("windows")
	merge := func(_, a, b string) string { return a + b }
	all.AggregateSessions(streams.Session(5*time.Millisecond, streams.Grace(0)), emptyString, merge,
		streams.EmitFinal(), streams.Named("sessions")).ToStream().To("sessions")
	d := streamtest.New(t, mustBuild(t, b))
	clicks := streamtest.Input(d, "clicks", serde.String, serde.String)
	orders := streamtest.Input(d, "orders", serde.Int64, serde.Int64)
	at := func(ms int64) time.Time { return time.UnixMilli(ms) }
	clicks.SendAt(at(1), "user1", "home")
	d.Advance(0)
	orders.SendAt(at(5), 1, 3)
	d.Advance(0)
	clicks.SendAt(at(30), "user1", "later")
	d.Advance(0)
	orders.SendAt(at(6), 1, 4) // late for the cogroup, but not within orders
	d.Advance(0)
	clicks.SendAt(at(60), "user1", "end")
	windows := streamtest.Output(d, "windows",
		streams.TimeWindowedSerde(serde.String, streams.Tumbling(10*time.Millisecond, streams.Grace(0))), serde.String)
	sessions := streamtest.Output(d, "sessions", streams.SessionWindowedSerde(serde.String), serde.String)
	for _, c := range []struct {
		out  *streamtest.OutputTopic[streams.Windowed[string], string]
		want string
	}{{windows, "0-10 home +3, 30-40 later"}, {sessions, "1-5 home +3, 30-30 later"}} {
		var got []string
		for _, r := range c.out.All() {
			got = append(got, fmt.Sprintf("%d-%d%s", r.Key.Start.UnixMilli(), r.Key.End.UnixMilli(), r.Value))
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s, want %s", strings.Join(got, ", "), c.want)
		}
	}
}
