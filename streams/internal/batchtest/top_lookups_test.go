package batchtest

import (
	"cmp"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
	"github.com/moldau/moldau/streams/streamtest"
)

// expiringTopLookups looks up the two rows with the longest values. Expired rows stay for an hour.
func expiringTopLookups(t *testing.T, lifetime time.Duration, found func(lookup, top string)) *streams.Topology {
	b := streams.NewBuilder().UseJSON()
	ttl := streams.TimeToLive(lifetime, streams.Grace(time.Hour))
	table := streams.TableSource(b, "in", serde.String, serde.String, ttl)
	top := streams.TopN(table, 2, func(_, value string) (string, int) { return "all", len(value) })
	lookups := streams.Source(b, "lookups", serde.String, serde.String)
	streams.JoinTable(lookups, top, func(lookup string, list []streams.KeyValue[string, string]) string {
		found(lookup, fmt.Sprint(list))
		return ""
	})
	return build(t, b)
}

// The rows expire in the order of their ranks, one for each lookup.
func TestTopLookupsPassExpiredRowsOnce(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs applications against a broker")
	}
	for _, disorder := range []int{1, 100} {
		checkStepsOfTopLookups(t, 1000 /* rows */, disorder)
	}
}

func checkStepsOfTopLookups(t *testing.T, rows, disorder int) {
	correct := 0
	topology := expiringTopLookups(t, time.Minute, func(want, got string) {
		if got == want {
			correct++
		}
	})
	start := time.Now().Add(-10 * time.Minute)
	at := func(n int) time.Time { return start.Add(time.Duration(n) * time.Millisecond) }
	var updates, lookups []*kgo.Record
	r := rand.New(rand.NewPCG(1, 2))
	for n := range rows {
		updates = append(updates, &kgo.Record{
			Topic:     "in",
			Key:       fmt.Appendf(nil, "%06d", n),
			Value:     []byte("x"),
			Timestamp: at(n),
		})
		first := max(0, n-1-r.IntN(disorder))
		lookups = append(lookups, &kgo.Record{
			Topic:     "lookups",
			Key:       []byte("all"),
			Value:     fmt.Appendf(nil, "[{%06d x} {%06d x}]", first, first+1),
			Timestamp: at(first - 1).Add(time.Minute),
		})
	}
	c := moldautest.Start(t, moldautest.Topics(1, "in", "lookups"))
	engine := &stepCountingEngine{Engine: state.NewMemory()}
	for _, records := range [][]*kgo.Record{updates, lookups} {
		c.Produce(t, records...)
		app, err := streams.New(topology, streams.Config{
			ApplicationID: application,
			Brokers:       c.Addrs(),
			State:         engine,
			Logger:        slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := app.CatchUp(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if correct != rows {
		t.Errorf("disorder %d: %d of %d lookups are correct", disorder, correct, rows)
	}
	if steps := int(engine.steps.Load()); steps > 20*rows {
		t.Errorf("disorder %d: the scans took %d steps for %d rows", disorder, steps, rows)
	}
}

// The rows are renewed, moved and deleted between lookups whose disorder grows.
func TestTopLookupsFollowUpdates(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs many random cases")
	}
	const lifetime = 150
	type row = streams.KeyValue[string, string]
	var got string
	d := streamtest.New(t, expiringTopLookups(t, lifetime*time.Millisecond, func(_, top string) { got = top }))
	in := streamtest.Input(d, "in", serde.String, serde.String)
	lookups := streamtest.Input(d, "lookups", serde.String, serde.String)
	rows := make(map[string]streams.Record[string, string])
	r := rand.New(rand.NewPCG(1, 2))
	for now := range moldau.Timestamp(1000) {
		update := streams.Record[string, string]{
			Key:       strconv.Itoa(r.IntN(300)),
			Value:     "xxx"[r.IntN(3):],
			NullValue: r.IntN(5) == 0,
			Timestamp: now,
		}
		rows[update.Key] = update
		in.SendRecord(update)
		d.Advance(time.Second)
		if now%500 == 0 {
			d.Restart()
		}
		at := now + moldau.Timestamp(r.IntN(1+int(now)%500/3))
		var alive []row
		for key, u := range rows {
			if !u.NullValue && u.Timestamp+lifetime > at {
				alive = append(alive, row{Key: key, Value: u.Value})
			}
		}
		slices.SortFunc(alive, func(a, b row) int {
			return cmp.Or(len(b.Value)-len(a.Value), cmp.Compare(a.Key, b.Key))
		})
		got = "[]"
		lookups.SendAt(time.UnixMilli(int64(at)), "all", "")
		d.Advance(time.Second)
		if want := fmt.Sprint(alive[:min(2, len(alive))]); got != want {
			t.Fatalf("after the update at %d, the top at %d is %s, want %s", now, at, got, want)
		}
	}
}
