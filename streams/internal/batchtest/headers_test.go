package batchtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// putTraced writes a record to the topic in. It has the header "trace" unless trace is empty.
func (r textRun) putTraced(at time.Time, key, trace string) {
	one := record.Record{Key: []byte(key), Value: []byte(key), Timestamp: moldau.Timestamp(at.UnixMilli())}
	if trace != "" {
		one.Headers = []moldau.Header{{Key: []byte("trace"), Value: []byte(trace)}}
	}
	r.sendTo("in", 0, one)
}

// expectHeaders checks the distinct keys and headers of the output.
func (r textRun) expectHeaders(want string) {
	r.t.Helper()
	var got []string
	for _, one := range r.read("out") {
		text := string(one.Key)
		for _, h := range one.Headers {
			if string(h.Key) != "moldau.watermark" {
				text += fmt.Sprintf(":%s=%s", h.Key, h.Value)
			}
		}
		got = append(got, text)
	}
	slices.Sort(got)
	if text := strings.Join(slices.Compact(got), " "); text != want {
		r.t.Errorf("got %q, want %q", text, want)
	}
}

func writeKeys[V any](t streams.Table[string, V]) {
	streams.MapTable(t, func(V) string { return "" }).ToStream().WithValueSerde(serde.String).To("out")
}

func writeWindowKeys(t streams.Table[streams.Windowed[string], int64]) {
	keys := streams.SelectKey(t.ToStream(), func(w streams.Windowed[string], _ int64) string { return w.Key })
	keys.WithKeySerde(serde.String).To("out")
}

func TestUpdatesHaveTheHeadersOfTheLastRecord(t *testing.T) {
	t.Parallel()
	const merged, each = "a:trace=2 b c:trace=4", "a:trace=1 a:trace=2 b b:trace=3 c:trace=4"
	hours := streams.Tumbling(time.Hour, streams.Grace(0))
	stored := func(in textStream) streams.Table[string, string] { return in.ToTable(streams.Materialized("rows")) }
	sameKey := func(key, value string) (string, string) { return key, value }
	for name, c := range map[string]struct {
		add  func(in textStream)
		want string
	}{
		"table": {want: merged, add: func(in textStream) { writeKeys(stored(in)) }},
		"versioned": {want: each, add: func(in textStream) {
			writeKeys(in.ToTable(streams.Versioned(time.Hour)))
		}},
		"count":      {want: merged, add: func(in textStream) { writeKeys(byKey(in).Count()) }},
		"each count": {want: each, add: func(in textStream) { writeKeys(byKey(in).Count(streams.EmitEach())) }},
		"groups": {want: merged, add: func(in textStream) {
			writeKeys(streams.GroupTable(stored(in), sameKey).WithKeySerde(serde.String).Count())
		}},
		"foreign key": {want: merged, add: func(in textStream) {
			rows := stored(in)
			noKey := func(_, _ string) (string, bool) { return "none", true }
			left := func(v string, _ streams.Opt[string]) string { return v }
			others := in.Filter(func(_, _ string) bool { return false }).ToTable()
			writeKeys(streams.LeftJoinForeignKey(rows, others, noKey, left, streams.Materialized("joined")))
		}},
		"windows": {want: merged, add: func(in textStream) { writeWindowKeys(streams.CountWindows(byKey(in), hours)) }},
		"each window": {want: each, add: func(in textStream) {
			writeWindowKeys(streams.CountWindows(byKey(in), hours, streams.EmitEach()))
		}},
		"final windows": {want: "a b c", add: func(in textStream) {
			writeWindowKeys(streams.CountWindows(byKey(in), hours, streams.EmitFinal()))
		}},
		"suppressed windows": {want: merged, add: func(in textStream) {
			writeWindowKeys(streams.SuppressUntilWindowCloses(streams.CountWindows(byKey(in), hours)))
		}},
		"sliding windows": {want: merged, add: func(in textStream) {
			writeWindowKeys(streams.CountWindows(byKey(in), streams.Sliding(time.Hour, streams.Grace(0))))
		}},
		"sessions": {want: merged, add: func(in textStream) {
			writeWindowKeys(streams.CountSessions(byKey(in), streams.Session(time.Hour, streams.Grace(0))))
		}},
		"each session": {want: each, add: func(in textStream) {
			writeWindowKeys(streams.CountSessions(byKey(in), streams.Session(time.Hour, streams.Grace(0)),
				streams.EmitEach()))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := streams.NewBuilder()
			c.add(textSource(b, "in"))
			r := newTextRun(t, 1)
			r.start(1, buildPlan(t, b), textConfig())
			r.putTraced(minute(0), "a", "1")
			r.putTraced(minute(0), "a", "2")
			r.putTraced(minute(0), "b", "3")
			r.putTraced(minute(0), "b", "")
			r.putTraced(minute(0), "c", "4")
			r.settle()
			r.runBounded(false) // after a restart
			r.expectHeaders(c.want)
		})
	}
}

// Headers that exceed the cache cause early commits, each of which emits the row of "a" again.
func TestHeadersCountTowardsTheCache(t *testing.T) {
	t.Parallel()
	for traceBytes, commitsEarly := range map[int]bool{1: false, 20_000: true} {
		b := streams.NewBuilder()
		writeKeys(byKey(textSource(b, "in")).Count())
		config := textConfig()
		config.CacheBytes = 100_000
		r := newTextRun(t, 1)
		r.start(1, buildPlan(t, b), config)
		const keys = 30
		for n := range keys {
			r.putTraced(minute(0), fmt.Sprint(n), strings.Repeat("x", traceBytes))
		}
		// A task commits only after a round of a few thousand records.
		r.sendTo("in", 0, slices.Repeat([]record.Record{{Key: []byte("a"), Value: []byte("a")}}, 5000)...)
		r.settle()
		if updates := len(r.read("out")); (updates > keys+1) != commitsEarly {
			t.Errorf("%d rows with headers of %d bytes have %d updates", keys+1, traceBytes, updates)
		}
	}
}
