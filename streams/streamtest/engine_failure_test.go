package streamtest

import (
	"errors"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/state"
)

// flakyEngine fails one scan after failNextScan is set.
type flakyEngine struct {
	state.Engine
	failNextScan bool
}

func (e *flakyEngine) Scan(low, high []byte, backward bool) state.Rows {
	rows := e.Engine.Scan(low, high, backward)
	if !e.failNextScan {
		return rows
	}
	e.failNextScan = false
	return failedRows{rows}
}

type failedRows struct{ state.Rows }

func (failedRows) Next() bool { return false }
func (failedRows) Err() error { return errors.New("read error") }

// A skipped failure to load the expiry index must not keep the unmatched records from being emitted.
func TestLeftJoinSurvivesFailedScan(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	left := streams.Source(b, "in", serde.String, serde.String)
	right := streams.Source(b, "other", serde.String, serde.String)
	leftValue := func(value string, _ streams.Opt[string]) string { return value }
	streams.LeftJoin(left, right, streams.Within(time.Minute), leftValue).To("out")
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	engine := &flakyEngine{Engine: state.NewMemory()}
	failures := 0
	skip := func(streams.Failure) streams.FailureAction {
		failures++
		return streams.Continue()
	}
	d := New(t, topology, OnFailure(skip), func(d *Driver) { d.config.Engine = engine })
	in := Input(d, "in", serde.String, serde.String)
	in.Send("a", "stored")
	d.Rebalance() // the new task has not loaded the index
	engine.failNextScan = true
	in.SendAt(d.Now().Add(time.Second), "b", "")
	if err := d.Run(); err != nil {
		t.Fatal(err)
	}
	in.SendAt(d.Now().Add(time.Hour), "c", "")
	if got := Latest(Output(d, "out", serde.String, serde.String)); got["a"] != "stored" || failures != 1 {
		t.Errorf("got the rows %q after %d failures", got, failures)
	}
}
