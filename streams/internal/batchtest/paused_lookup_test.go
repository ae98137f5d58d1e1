package batchtest

import (
	"slices"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

func keepWord[Row any](word string, _ streams.Opt[Row]) string { return word }

// textLookup looks up a stream in a table that it builds from rows. It also returns the keys that
// the table emits as time passes: those of its expired rows or closed windows.
type textLookup func(stream, rows textStream) (joined, ended textStream)

func expiringRows(rows textStream) (table streams.Table[string, string], expired textStream) {
	table = rows.ToTable(streams.TimeToLive(30*time.Minute), streams.Named("expiring"), streams.LoadByTime())
	return table, table.ToStream().Filter(func(_, row string) bool { return row == "" })
}

func lookUpExpiringRows(stream, rows textStream) (joined, ended textStream) {
	table, expired := expiringRows(rows)
	return streams.LeftJoinTable(stream, table, keepWord), expired
}

func lookUpAfterTwoTopics(stream, rows textStream) (joined, ended textStream) {
	return lookUpExpiringRows(stream.Repartition().Repartition(streams.Named("again")), rows)
}

func lookUpWindows(stream, rows textStream) (joined, ended textStream) {
	type window = streams.Windowed[string]
	windows := streams.Tumbling(30*time.Minute, streams.Grace(0))
	counts := streams.CountWindows(byKey(rows), windows, streams.EmitFinal())
	inFirstWindow := func(key, _ string) window { return window{Key: key, Start: minute(0), End: minute(30)} }
	keyed := streams.SelectKey(stream, inFirstWindow).WithKeySerde(streams.TimeWindowedSerde(serde.String, windows))
	found := streams.LeftJoinTable(keyed, counts, keepWord)
	joined = streams.SelectKey(found, func(w window, _ string) string { return w.Key })
	ended = streams.Map(counts.ToStream(), func(w window, _ int64) (string, string) { return w.Key, w.Key })
	return joined, ended
}

func forEachLookup(t *testing.T, test func(*testing.T, textLookup)) {
	t.Parallel()
	for name, lookUp := range map[string]textLookup{
		"expiring":      lookUpExpiringRows,
		"repartitioned": lookUpAfterTwoTopics,
		"windowed":      lookUpWindows,
	} {
		t.Run(name, func(t *testing.T) { test(t, lookUp) })
	}
}

func (r textRun) expectKeys(want ...string) {
	r.t.Helper()
	var got []string
	for _, one := range r.read("out") {
		got = append(got, string(one.Key))
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		r.t.Errorf("got the keys %q, want %q", got, want)
	}
}

func TestPausedStreamDoesNotFollowATableThatItLooksUp(t *testing.T) {
	forEachLookup(t, func(t *testing.T, lookUp textLookup) {
		r := newTextRun(t, 1)
		b := streams.NewBuilder()
		joined, _ := lookUp(textSource(b, "in"), textSource(b, "other"))
		writeFinalCounts(byKey(joined))
		r.putRange("other", 0, 20, "a")
		r.start(1, buildPlan(t, b), textConfig())
		for m := 1; m <= 10; m++ {
			r.putBacklog(m)
			r.advance(2 * idleTimeout)
		}
		r.expectCounted(9)
		r.expectAll(10)
	})
}

// startEndedRows writes a row at minute 0, and starts an application that emits its key at its end.
func (r textRun) startEndedRows(lookUp textLookup) {
	b := streams.NewBuilder()
	_, ended := lookUp(textSource(b, "in"), textSource(b, "other"))
	ended.To("out")
	r.put("other", 0, minute(0), "old")
	r.start(1, buildPlan(r.t, b), textConfig())
}

func TestTableWaitsForALookupUntilItIsIdle(t *testing.T) {
	forEachLookup(t, func(t *testing.T, lookUp textLookup) {
		for _, ahead := range []string{"in", "other"} {
			r := newTextRun(t, 1)
			r.startEndedRows(lookUp)
			r.putBacklog(1)
			r.putRange(ahead, 40, 42, "a")
			r.advance(idleTimeout / 2)
			r.expectKeys()
			r.putRange(ahead, 43, 44, "a")
			r.advance(idleTimeout / 2)
			r.expectKeys("old")
		}
	})
}

func TestTableWaitsForTheRepartitionedRecordsOfAnIdleLookup(t *testing.T) {
	t.Parallel()
	for _, stalled := range []string{"first", "second"} {
		r := newTextRun(t, 1)
		r.startEndedRows(func(stream, rows textStream) (joined, ended textStream) {
			stream = stream.Repartition(streams.Named("first")).Repartition(streams.Named("second"))
			return lookUpExpiringRows(stream, rows)
		})
		r.putRange("other", 40, 42, "a")
		r.settle()
		r.instances[0].stalledTopic = application + "-" + stalled + "-repartition"
		r.putBacklog(1)
		r.advance(2 * idleTimeout)
		r.expectKeys()
		r.instances[0].stalledTopic = ""
		r.settle()
		r.expectKeys("old")
	}
}

func TestTableWaitsForTheStoppedWriterOfALookup(t *testing.T) {
	forEachLookup(t, func(t *testing.T, lookUp textLookup) {
		r := newTextRun(t, 1)
		writer := r.startWriter("writer")
		r.put("writer", 0, minute(0), "a")
		writer.settle()
		r.putRange("writer", 1, 2, "a")
		r.startEndedRows(lookUp)
		r.putRange("other", 40, 42, "a")
		r.advance(2 * idleTimeout)
		r.expectKeys()
	})
}

// A delayed stream follows the table while it is idle. That releases its records before their rows
// expire, but makes its next record late. See docs/internals/tables.md.
func TestPausedDelayedStreamFollowsAnExpiringTable(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	b := streams.NewBuilder()
	counts := streams.CountWindows(byKey(textSource(b, "in")), streams.Tumbling(time.Minute, streams.Grace(0)),
		streams.EmitFinal())
	toWord := func(w streams.Windowed[string], _ int64) (string, string) { return w.Key, w.Key }
	table, _ := expiringRows(textSource(b, "other"))
	streams.JoinTable(streams.Map(counts.ToStream(), toWord), table, keepRow).To("out")
	r.put("other", 0, minute(0), "a")
	r.start(1, buildPlan(t, b), textConfig())
	r.putBacklog(1)
	r.putRange("other", 40, 42, "b")
	r.advance(2 * idleTimeout)
	r.expectLate(0)
	r.putBacklog(2)
	r.runBounded(false /* keepOpen */)
	r.expectKeys("a")
	r.expectLate(1)
}

// The table is ahead by more than its time to live, but no partition is ever idle.
func TestActiveDelayedStreamDoesNotFollowAnExpiringTable(t *testing.T) {
	t.Parallel()
	grace := streams.Grace(2 * time.Minute)
	nothing := func(s textStream) textStream { return s.Filter(func(_, _ string) bool { return false }) }
	for name, delay := range map[string]func(in, other textStream) textStream{
		"left join": func(in, _ textStream) textStream {
			return streams.LeftJoin(in, nothing(in), streams.Within(2*time.Minute, streams.Grace(0)), keepWord)
		},
		"grace": func(in, other textStream) textStream {
			return streams.LeftJoinTable(in, other.ToTable(streams.Versioned(time.Hour)), keepWord, grace)
		},
		"final": func(in, _ textStream) textStream {
			counts := streams.CountWindows(byKey(in), streams.Tumbling(time.Minute, streams.Grace(0)),
				streams.EmitFinal())
			toWord := func(w streams.Windowed[string], _ int64) (string, string) { return w.Key, w.Key }
			return streams.Map(counts.ToStream(), toWord)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newTextRun(t, 1)
			b := streams.NewBuilder()
			other := textSource(b, "other")
			table, _ := expiringRows(other)
			writeFinalCounts(byKey(streams.JoinTable(delay(textSource(b, "in"), other), table, keepRow)))
			r.put("other", 0, minute(0), "a")
			r.start(1, buildPlan(t, b), textConfig())
			for m := 1; m <= 40; m++ {
				r.put("other", 0, minute(100+m), "b")
				r.putBacklog(m)
				r.advance(idleTimeout / 2)
			}
			r.expectAll(29)
			r.expectLate(0)
		})
	}
}
