package batchtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/offsetmeta"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/logtest"
)

// TestRunToEndAfterClocksWereLost erases the metadata of all offsets, as kafka-consumer-groups does, while
// an operator holds a record. No further record arrives.
func TestRunToEndAfterClocksWereLost(t *testing.T) {
	t.Parallel()
	writeCounts := func(counts streams.Table[streams.Windowed[string], int64]) {
		format := func(w streams.Windowed[string], n int64) (string, string) { return w.Key, fmt.Sprint(":", n) }
		streams.Map(counts.ToStream(), format).To("out")
	}
	countOne := func(string, streams.Opt[string]) string { return ":1" }
	for name, hold := range map[string]func(in, other textStream){
		"window":               func(in, _ textStream) { writeFinalCounts(byKey(in)) },
		"repartitioned window": func(in, _ textStream) { writeFinalCounts(byValue(in)) },
		"session": func(in, _ textStream) {
			writeCounts(streams.CountSessions(byKey(in), streams.Session(time.Minute), streams.EmitFinal()))
		},
		"sliding window": func(in, _ textStream) {
			writeCounts(streams.CountWindows(byKey(in), streams.Sliding(time.Minute), streams.EmitFinal()))
		},
		"suppression": func(in, _ textStream) {
			counts := streams.CountWindows(byKey(in), streams.Tumbling(time.Minute))
			writeCounts(streams.SuppressUntilWindowCloses(counts))
		},
		"left join": func(in, other textStream) {
			streams.LeftJoin(in, other, streams.Within(time.Minute), countOne).To("out")
		},
		"join with grace": func(in, other textStream) {
			table := other.ToTable(streams.Versioned(time.Hour))
			streams.LeftJoinTable(in, table, countOne, streams.Grace(time.Minute)).To("out")
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := streams.NewBuilder()
			hold(textSource(b, "in"), textSource(b, "other"))
			var log strings.Builder
			config := textConfig()
			config.Logger = logtest.To(func(msg string, _ error) { fmt.Fprintln(&log, msg) })
			r := newTextRun(t, 1)
			r.start(1, build(t, b).Plan(), config)
			r.put("in", 0, minute(10), "a")
			r.runBounded(true)
			r.expectCounted(0)

			r.cluster.EditOffsets(application, func(o *cluster.Offset) { o.Metadata = offsetmeta.Accept("") })
			r.runBounded(false)
			r.expectCounted(1)
			if !strings.Contains(log.String(), "no committed event time") {
				t.Errorf("the log does not mention the lost time:\n%s", &log)
			}
		})
	}
}
