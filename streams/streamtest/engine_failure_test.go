package streamtest

import (
	"bytes"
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

// newSkippingLeftJoin runs a left join from "in" to "out" that skips its failures and counts them.
func newSkippingLeftJoin(t *testing.T, engine state.Engine) (d *Driver, failures *int) {
	t.Helper()
	b := streams.NewBuilder()
	left := streams.Source(b, "in", serde.String, serde.String)
	right := streams.Source(b, "other", serde.String, serde.String)
	leftValue := func(value string, _ streams.Opt[string]) string { return value }
	streams.LeftJoin(left, right, streams.Within(time.Minute, streams.Grace(0)), leftValue).To("out")
	topology, err := b.Build()
	if err != nil {
		t.Fatal(err)
	}
	failures = new(int)
	skip := func(streams.Failure) streams.FailureAction {
		*failures++
		return streams.Continue()
	}
	return New(t, topology, Partitions(1), OnFailure(skip), func(d *Driver) { d.config.Engine = engine }), failures
}

// A skipped failure to load the expiry index must not keep the unmatched records from being emitted.
func TestLeftJoinSurvivesFailedScan(t *testing.T) {
	t.Parallel()
	engine := &flakyEngine{Engine: state.NewMemory()}
	d, failures := newSkippingLeftJoin(t, engine)
	in := Input(d, "in", serde.String, serde.String)
	in.Send("a", "stored")
	d.Rebalance() // the new task has not loaded the index
	engine.failNextScan = true
	in.SendAt(d.Now().Add(time.Second), "b", "")
	if err := d.Run(); err != nil {
		t.Fatal(err)
	}
	in.SendAt(d.Now().Add(time.Hour), "c", "")
	if got := Latest(Output(d, "out", serde.String, serde.String)); got["a"] != "stored" || *failures != 1 {
		t.Errorf("got the rows %q after %d failures", got, *failures)
	}
}

// shortScanEngine fails scans after their first row, once isFailing is set. It affects the range that
// is scanned first from then on, and identifies that range by its upper bound.
type shortScanEngine struct {
	state.Engine
	isFailing bool
	high      []byte
}

func (e *shortScanEngine) Scan(low, high []byte, backward bool) state.Rows {
	rows := e.Engine.Scan(low, high, backward)
	if e.isFailing && e.high == nil {
		e.high = bytes.Clone(high)
	}
	if !e.isFailing || !bytes.Equal(high, e.high) {
		return rows
	}
	return &shortRows{Rows: rows}
}

// shortRows fails instead of returning a second row.
type shortRows struct {
	state.Rows
	found int
}

func (r *shortRows) Next() bool {
	if !r.Rows.Next() {
		return false
	}
	r.found++
	return r.found == 1
}

func (r *shortRows) Err() error {
	if r.found > 1 {
		return errors.New("read error")
	}
	return r.Rows.Err()
}

// A scan of the expiry index that fails halfway continues after the last key that it has read. If it
// started over, it would add the same keys again and might never reach the later ones.
func TestFailedScanOfTheExpiryIndexResumes(t *testing.T) {
	t.Parallel()
	engine := &shortScanEngine{Engine: state.NewMemory()}
	d, failures := newSkippingLeftJoin(t, engine)
	in := Input(d, "in", serde.String, serde.String)
	stored := []string{"a", "b", "c"}
	for _, key := range stored {
		in.Send(key, "stored")
	}
	d.Rebalance() // the new task has not loaded the index
	engine.isFailing = true
	for i := range 2 * len(stored) { // each record makes the join look for expired ones
		in.SendAt(d.Now().Add(time.Duration(i+1)*time.Hour), "later", "")
		if err := d.Run(); err != nil {
			t.Fatal(err)
		}
	}
	got := Latest(Output(d, "out", serde.String, serde.String))
	for _, key := range stored {
		if got[key] != "stored" {
			t.Errorf("the unmatched record %q was not emitted: %q", key, got)
		}
	}
	if want := len(stored) - 1; *failures != want {
		t.Errorf("%d scans have failed, want %d", *failures, want)
	}
}
