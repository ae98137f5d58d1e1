package streams_test

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// An operator that computes with event time gives the right result for a very large timestamp, and
// fails the record if its arithmetic could overflow.
func TestTimestampsNearTheLimit(t *testing.T) {
	type input = streams.Stream[string, string]
	toOutput := func(counts streams.Table[streams.Windowed[string], int64]) {
		streams.Map(counts.ToStream(), func(w streams.Windowed[string], _ int64) (string, string) {
			if w.End.Before(w.Start) {
				t.Errorf("the window from %d ends at %d", w.Start.UnixMilli(), w.End.UnixMilli())
			}
			return w.Key, ""
		}).To("out")
	}
	count := func(w streams.Windows) func(input) {
		return func(in input) { toOutput(streams.CountWindows(in.GroupByKey(), w)) }
	}
	const forever = time.Duration(math.MaxInt64)
	for name, build := range map[string]func(input){
		"tumbling": count(streams.Tumbling(forever, streams.Grace(forever))),
		"sliding":  count(streams.Sliding(forever, streams.Grace(forever))),
		"session": func(in input) {
			toOutput(streams.CountSessions(in.GroupByKey(), streams.Session(forever, streams.Grace(0))))
		},
		"suppress": func(in input) { in.ToTable().Suppress(0).ToStream().To("out") },
		"join": func(in input) {
			streams.Join(in, in.Filter(func(_, _ string) bool { return true }),
				streams.Within(forever, streams.Grace(0)),
				func(l, _ string) string { return l }).To("out")
		},
	} {
		for _, at := range []moldau.Timestamp{1 << 62, math.MaxInt64 - 1, math.MaxInt64} {
			b := streams.NewBuilder()
			build(streams.Source(b, "in", serde.String, serde.String))
			topology, err := b.Build()
			if err != nil {
				t.Fatal(err)
			}
			d := streamtest.New(t, topology)
			out := streamtest.Output(d, "out", serde.String, serde.String)
			streamtest.Input(d, "in", serde.String, serde.String).SendRecord(streams.Record[string, string]{
				Key:       "k",
				Value:     "v",
				Timestamp: at,
			})
			err = d.Run()
			switch {
			case at > 1<<62:
				if err == nil || !strings.Contains(err.Error(), "out of range for event time") {
					t.Errorf("%s at %d: got error %v, want the timestamp to be rejected", name, at, err)
				}
			case err != nil || len(out.All()) != 1:
				t.Errorf("%s at %d: got error %v, want one result", name, at, err)
			}
		}
	}
}
