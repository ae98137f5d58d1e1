package streamtest_test

import (
	"errors"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

type session = streams.Windowed[string]

type tombstoneRejecter struct{}

func (tombstoneRejecter) Process(_ *streams.ProcessorContext[string, string], r streams.Record[session, int64]) error {
	if r.NullValue {
		return errors.New("tombstone")
	}
	return nil
}

// A commit retracts a session that has grown. A failure for that tombstone must name its key.
func TestFailedSessionTombstoneHasKey(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	byKey := streams.Source(b, "in", serde.String, serde.String).GroupByKey()
	counts := streams.CountSessions(byKey, streams.Session(time.Minute, streams.Grace(0))).ToStream()
	streams.Process(counts, func() streams.Processor[session, int64, string, string] { return tombstoneRejecter{} })
	var keys []string
	d := streamtest.New(t, build(t, b), streamtest.OnFailure(func(f streams.Failure) streams.FailureAction {
		keys = append(keys, string(f.Key))
		return streams.Continue()
	}))
	in := streamtest.Input(d, "in", serde.String, serde.String)
	for range 2 {
		in.Send("a", "")
		d.Advance(time.Second)
	}
	if len(keys) != 1 || keys[0] != "a" {
		t.Errorf("the failures have the keys %q", keys)
	}
}
