package batchtest

import (
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// Each operator passes on the counts unchanged. The input is a backlog, so a cache anywhere before
// the suppression would leave only the final count.
func TestEarlyResultsOfBacklog(t *testing.T) {
	t.Parallel()
	type windowKey = streams.Windowed[string]
	windows := streams.Tumbling(millis(60))
	for name, operator := range map[string]func(counts, same windowedTable) windowedTable{
		"direct": func(counts, _ windowedTable) windowedTable { return counts },
		"top": func(counts, _ windowedTable) windowedTable {
			top := streams.TopNWindows(counts, 1, sameRow)
			return streams.MapTable(top, func(rows []streams.KeyValue[string, int64]) int64 { return rows[0].Value })
		},
		"suppression": func(counts, _ windowedTable) windowedTable { return counts.Suppress(0) },
		"join with groups": func(counts, same windowedTable) windowedTable {
			grouped := streams.GroupTable(counts, func(w windowKey, n int64) (windowKey, int64) { return w, n })
			grouped = grouped.WithKeySerde(streams.TimeWindowedSerde(serde.String, windows))
			sums := grouped.Reduce(plusValue, minusValue)
			return streams.JoinTables(same, sums, func(_, sum int64) int64 { return sum })
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := streams.NewBuilder().UseJSON()
			grouped := streams.Source(b, "in", serde.String, serde.Int64).GroupByKey()
			counts := operator(streams.CountWindows(grouped, windows), streams.CountWindows(grouped, windows))
			streams.SuppressUntilWindowCloses(counts, streams.EmitEarly(millis(10))).ToStream().To("out")
			d := streamtest.New(t, build(t, b))
			input := streamtest.Input(d, "in", serde.String, serde.Int64)
			for at := range int64(60) {
				input.SendAt(time.UnixMilli(at), "a", 1)
			}
			d.RunToEnd()
			var got []int64
			for _, r := range streamtest.Output(d, "out", serde.Bytes, serde.Int64).All() {
				got = append(got, r.Value)
			}
			if want := []int64{10, 20, 30, 40, 50, 60}; !slices.Equal(got, want) {
				t.Errorf("the results are %v, want %v", got, want)
			}
		})
	}
}
