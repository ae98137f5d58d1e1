package conformance

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// timedLine is a line with its timestamp.
type timedLine struct {
	at   time.Time
	line string
}

// randomLines returns n lines with repeated words, in arrival order. Timestamps are up to a minute
// out of order.
func randomLines(r *rand.Rand, n int) (all []timedLine) {
	now := time.UnixMilli(0).Add(time.Hour)
	for range n {
		now = now.Add(time.Duration(r.IntN(3000)) * time.Millisecond)
		var words []string
		for range r.IntN(6) {
			words = append(words, fmt.Sprintf("w%d", int(r.ExpFloat64()*5)))
		}
		all = append(all,
			timedLine{now.Add(-time.Duration(r.IntN(60000)) * time.Millisecond), strings.Join(words, " ")})
	}
	return all
}

// TestBatch compares total and per-minute word counts with a batch computation, for random
// partition counts, crashes and restarts. Final results must be emitted once (INV-E1, INV-E2).
func TestBatch(t *testing.T) {
	t.Parallel()
	for seed := range uint64(6) {
		r := rand.New(rand.NewPCG(seed, 1))
		all := randomLines(r, 400)

		counts, minutes := make(map[string]int64), make(map[string]int64)
		for _, s := range all {
			for _, w := range strings.Fields(s.line) {
				counts[w]++
				minutes[fmt.Sprint(w, " ", s.at.Truncate(time.Minute).UnixMilli())]++
			}
		}

		b := streams.NewBuilder()
		source := streams.Source(b, "lines", serde.String, serde.String)
		words := streams.GroupBy(streams.FlatMapValues(source, strings.FieldsSeq), func(_, word string) string {
			return word
		})
		words.Count(streams.Materialized("counts")).ToStream().To("counts")
		minute := streams.Tumbling(time.Minute, streams.Grace(2*time.Minute))
		streams.CountWindows(words, minute, streams.Materialized("minutes")).ToStream().To("minutes")
		streams.CountWindows(words, minute, streams.Materialized("final"), streams.EmitFinal()).ToStream().To("final")
		topology, err := b.Build()
		if err != nil {
			t.Fatal(err)
		}
		d := streamtest.New(t, topology, streamtest.Partitions(1+r.IntN(4)))
		in := streamtest.Input(d, "lines", serde.String, serde.String)
		for i, s := range all {
			in.SendAt(s.at, fmt.Sprint(i), s.line)
			switch r.IntN(40) {
			case 0:
				d.Crash()
			case 1:
				d.Restart()
			case 2:
				d.Advance(time.Second)
			}
		}

		got := streamtest.Latest(streamtest.Output(d, "counts", serde.String, serde.Int64))
		if !maps.Equal(got, counts) {
			t.Errorf("seed %d: counts are %v, want %v", seed, got, counts)
		}
		keys := streams.TimeWindowedSerde(serde.String, streams.Tumbling(time.Minute, streams.Grace(0)))
		if got := windowed(streamtest.Latest(streamtest.Output(d, "minutes", keys,
			serde.Int64))); !maps.Equal(got, minutes) {
			t.Errorf("seed %d: counts of minutes are %v, want %v", seed, got, minutes)
		}
		final := streamtest.Output(d, "final", keys, serde.Int64)
		if got := windowed(streamtest.Latest(final)); len(got) != len(final.All()) ||
			len(got) < len(minutes)/2 || !isSubset(got, minutes) {
			t.Errorf("seed %d: %d final counts of %d rows are %v, want some of %v",
				seed, len(final.All()), len(got), got, minutes)
		}
	}
}

func windowed(rows map[streams.Windowed[string]]int64) map[string]int64 {
	all := make(map[string]int64)
	for w, n := range rows {
		all[fmt.Sprint(w.Key, " ", w.Start.UnixMilli())] = n
	}
	return all
}

func isSubset(some, all map[string]int64) bool {
	for k, n := range some {
		if all[k] != n {
			return false
		}
	}
	return true
}
