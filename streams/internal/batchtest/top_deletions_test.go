package batchtest

import (
	"fmt"
	"log/slog"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// stepCountingEngine counts the steps of all its scans.
type stepCountingEngine struct {
	state.Engine
	steps atomic.Int64
}

func (e *stepCountingEngine) Scan(low, high []byte, backward bool) state.Rows {
	return stepCountingRows{Rows: e.Engine.Scan(low, high, backward), steps: &e.steps}
}

type stepCountingRows struct {
	state.Rows
	steps *atomic.Int64
}

func (r stepCountingRows) Next() bool {
	r.steps.Add(1)
	return r.Rows.Next()
}

// A top must not scan the deleted rows again at each change (RisingWave issue 13797). The highest row
// stays, and the following ones are deleted in their order.
func TestTopPassesDeletedRowsOnce(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs an application twice against a broker")
	}
	const rows = 1000
	b := streams.NewBuilder().UseJSON()
	table := streams.TableSource(b, "in", serde.String, serde.String)
	top := streams.TopN(table, 2, func(_, _ string) (string, int) { return "all", 0 })
	var got string
	top.ToStream().ForEach(func(_ string, list []streams.KeyValue[string, string]) { got = fmt.Sprint(list) })
	topology := build(t, b)
	c := moldautest.Start(t, moldautest.Topics(1, "in"))
	engine := &stepCountingEngine{Engine: state.NewMemory()}
	write := func(first, end int, value []byte) {
		var records []*kgo.Record
		for n := first; n < end; n++ {
			records = append(records, &kgo.Record{Topic: "in", Key: []byte(strconv.Itoa(rows + n)), Value: value})
		}
		c.Produce(t, records...)
		app, err := streams.New(topology, streams.Config{
			ApplicationID:  application,
			Brokers:        c.Addrs(),
			State:          engine,
			CommitInterval: 100 * time.Millisecond,
			Logger:         slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := app.CatchUp(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	write(0, rows, []byte("x"))
	write(1, rows-1, nil /* value */)
	if want := "[{1000 x} {1999 x}]"; got != want {
		t.Errorf("the top is %s, want %s", got, want)
	}
	if steps := engine.steps.Load(); steps > 10*rows {
		t.Errorf("the scans took %d steps for %d rows", steps, rows)
	}
}
