package batchtest

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// Instances crash and move their tasks. Some records have no key or no value.
func TestSortByTimeUnderFailures(t *testing.T) {
	t.Parallel()
	const grace = 20
	describe := func(r record.Record) string {
		return fmt.Sprintf("%06d %#v %#v %s", int64(r.Timestamp), r.Key, r.Value, r.Headers[0].Value)
	}
	b := streams.NewBuilder()
	merged := textSource(b, "in").Merge(textSource(b, "other"))
	merged.SortByTime(streams.Grace(grace * time.Millisecond)).To("out").
		WithPartitioner(func(string, int) int { return 0 })
	plan := build(t, b).Plan()
	for seed := range 5 * *scenarioSeeds {
		r := newTextRun(t, 1)
		r.Rand = rand.New(rand.NewPCG(seed, 0))
		r.start(2, plan, textConfig())
		choices := [][]byte{nil, {}, []byte("a"), []byte("b")}
		var want []string
		for n := range 100 {
			lag := n % 2 * 50
			one := record.Record{
				Key:       choices[r.IntN(len(choices))],
				Value:     choices[r.IntN(len(choices))],
				Timestamp: moldau.Timestamp(1000 + n - lag - r.IntN(grace)),
				Headers:   []moldau.Header{{Key: []byte("n"), Value: fmt.Append(nil, n)}},
			}
			r.sendTo([]string{"in", "other"}[n%2], 0, one)
			want = append(want, describe(one))
			if r.IntN(5) == 0 {
				r.takeRandomStep()
			}
		}
		r.settle() // otherwise an instance without tasks may miss the run, behind a crashed transaction
		r.runBounded(false /* keepOpen */)
		var got []string
		var times []moldau.Timestamp
		for _, one := range r.read("out") {
			got = append(got, describe(one))
			times = append(times, one.Timestamp)
		}
		slices.Sort(got)
		slices.Sort(want)
		if !slices.IsSorted(times) || !slices.Equal(got, want) {
			t.Fatalf("seed %d: got the times %d and the records\n%q, want\n%q", seed, times, got, want)
		}
	}
}

func TestSortByTimeCountsAStraggler(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	r.putBacklog(5, 6, 7, 1, 8)
	b := streams.NewBuilder()
	textSource(b, "in").SortByTime().To("out")
	r.runToEnd(b)
	late := r.instances[0].metricSum("late_records_total")
	forwarded := len(r.read("out"))
	if late != 1 || forwarded != 5 {
		t.Errorf("%v of %d records are late, want 1 of 5", late, forwarded)
	}
}

func TestJoinWithGraceWaitsForASortedTable(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	b := streams.NewBuilder()
	table := textSource(b, "in").SortByTime(streams.Grace(2 * time.Minute)).ToTable(streams.Versioned(time.Hour))
	streams.JoinTable(textSource(b, "other"), table, keepRow, streams.Grace(0)).To("out")
	r.start(1, build(t, b).Plan(), textConfig())
	for m := range 20 {
		r.put("in", 0, minute(m), fmt.Sprint(m))
		r.put("other", 0, minute(m).Add(time.Second), fmt.Sprint(m))
		r.settle()
	}
	r.runBounded(false /* keepOpen */)
	if joined := len(r.read("out")); joined != 20 {
		t.Errorf("joined %d of 20 records", joined)
	}
}

func TestBuildRejectsASortWhoseOrderIsLost(t *testing.T) {
	t.Parallel()
	for want, use := range map[string]func(sorted, other textStream){
		"is lost at KSTREAM-SINK":  func(sorted, _ textStream) { sorted.Repartition().ToTable() },
		"is lost at KSTREAM-MERGE": func(sorted, other textStream) { sorted.Merge(other).ToTable() },
		"is lost at": func(sorted, _ textStream) {
			byValue(sorted.DeduplicateByKey(time.Second)).Count(streams.TimeToLive(time.Hour))
		},
		"find wrong rows": func(sorted, _ textStream) {
			counts := byValue(sorted).Count()
			streams.JoinTable(sorted, counts, func(value string, _ int64) string { return value })
		},
		"use Builder.SortInputs": func(sorted, _ textStream) {
			table := sorted.ToTable()
			joined := streams.JoinTable(sorted, table, keepRow)
			streams.JoinTable(joined.Repartition(), table, keepRow)
		},
		"find later rows":     func(sorted, other textStream) { streams.JoinTable(sorted, other.ToTable(), keepRow) },
		"would miss the rows": func(sorted, other textStream) { streams.JoinTable(other, sorted.ToTable(), keepRow) },
	} {
		b := streams.NewBuilder()
		use(textSource(b, "in").SortByTime(), textSource(b, "other"))
		if _, err := b.Build(); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got the error %v, want one with %q", err, want)
		}
	}
}

func TestSortByTimeIgnoresThePartitionsOfKeys(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 4)
	for m := range 40 {
		r.put("in", m%4, minute(m), "a")
	}
	b := streams.NewBuilder()
	textSource(b, "in").Merge(textSource(b, "other")).SortByTime().To("out")
	log := r.runToEnd(b)
	if strings.Contains(log, "partitioner") || len(r.read("out")) != 40 {
		t.Errorf("got %d of 40 records, and the log\n%s", len(r.read("out")), log)
	}
}

func TestSortByTimeKeepsTheOrderOfTies(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	b := streams.NewBuilder()
	sorted := textSource(b, "in").SortByTime(streams.Grace(time.Minute))
	sorted.To("out").WithPartitioner(func(string, int) int { return 0 })
	r.start(1, build(t, b).Plan(), textConfig())
	const want = "cabca"
	for _, letter := range want {
		r.put("in", 0, minute(5), string(letter))
		r.expectRestart()
	}
	r.runBounded(false /* keepOpen */)
	var got []byte
	for _, one := range r.read("out") {
		got = append(got, one.Key...)
	}
	if string(got) != want {
		t.Errorf("got the order %s, want %s", got, want)
	}
}

func TestBufferedRecordBecomesADeadLetter(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	b := streams.NewBuilder()
	failOnBad(textSource(b, "other").SortByTime(streams.Grace(time.Minute)))
	writer := r.startWithDeadLetters("first", 1, b)
	r.put("other", 0, minute(0), "bad")
	r.putRange("other", 1, 5, "good")
	writer.settle()
	letters, _, err := r.cluster.Committed(moldau.TopicPartition{Topic: "in"}, 0)
	r.must(err)
	if len(letters) != 1 || string(letters[0].Value) != "bad" {
		t.Errorf("got the dead letters %v", letters)
	}
}

func TestBuildAcceptsASortWhoseOrderIsKeptOrNotNeeded(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	sorted := textSource(b, "in").SortByTime()
	sorted.Filter(func(_, word string) bool { return word == "a" }).Merge(sorted).ToTable()
	byValue(sorted).Count()
	sortedAgain := sorted.Repartition().SortByTime()
	streams.JoinTable(sortedAgain, sortedAgain.ToTable(), keepRow)
	build(t, b)
}

// The table's newest update is far ahead of the stream, or far behind it.
func TestPausedStreamDoesNotFollowTheTableOfAJoinWithGrace(t *testing.T) {
	t.Parallel()
	for _, lastUpdate := range []int{0, 50} {
		r := newTextRun(t, 1)
		b := streams.NewBuilder()
		table := textSource(b, "other").Repartition().ToTable(streams.Versioned(time.Hour))
		writeFinalCounts(byKey(streams.JoinTable(textSource(b, "in"), table, keepRow, streams.Grace(0))))
		r.putRange("other", 0, lastUpdate, "a")
		r.start(1, build(t, b).Plan(), textConfig())
		for m := 1; m <= 10; m++ {
			r.putBacklog(m)
			r.advance(2 * idleTimeout)
		}
		r.expectCounted(9)
		r.expectAll(10)
	}
}

// The expiry waits for the lookups, which therefore must not wait for the left join behind it.
func TestJoinWithGraceDoesNotWaitForItself(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	b := streams.NewBuilder()
	queries := textSource(b, "other")
	keepLeft := func(word string, _ streams.Opt[string]) string { return word }
	updates := textSource(b, "in").ToTable(streams.TimeToLive(time.Hour)).ToStream()
	rows := streams.LeftJoin(updates, queries, streams.Within(time.Second), keepLeft)
	streams.LeftJoinTable(queries, rows.ToTable(streams.Versioned(time.Hour)), keepLeft, streams.Grace(0)).To("out")
	r.start(1, build(t, b).Plan(), textConfig())
	r.putRange("in", 0, 9, "a")
	r.putRange("other", 0, 9, "a")
	r.advance(idleTimeout)
	if joined := len(r.read("out")); joined != 10 {
		t.Errorf("joined %d of 10 records", joined)
	}
}

func TestDeadLettersOfASortWithoutASinkAreNotLate(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	b := streams.NewBuilder()
	failOnBad(textSource(b, "other").SortByTime(streams.Grace(10 * time.Minute)))
	writer := r.startWithDeadLetters("first", 2, b)
	r.startLogged()
	for m := range 84 {
		word := "bad"
		if m >= 60 {
			word = "good"
		}
		r.put("other", m%2, minute(m), word)
		if m%6 < 5 {
			continue
		}
		for _, i := range writer.instances {
			i.runUntilIdle()
			r.advance(idleTimeout / 16)
		}
		writer.settle()
		r.settle()
	}
	r.expectAll(60)
}

// The rollback for one record undoes the skip of the one before it.
func TestAdjacentBadRecordsKeepTheirAttempts(t *testing.T) {
	t.Parallel()
	for _, sorts := range []bool{false, true} {
		r := newTextRun(t, 1)
		b := streams.NewBuilder()
		in := textSource(b, "in")
		if sorts {
			in = in.SortByTime(streams.Grace(time.Minute))
		}
		in.Filter(func(_, word string) bool { return word != "a" }).Peek(func(_, word string) { panic(word) })
		var retries []string
		config := textConfig()
		config.OnFailure = func(f taskrunner.Failure) taskrunner.FailureAction {
			if f.Attempt >= 3 || len(retries) > 20 {
				return taskrunner.FailureAction{Skip: true}
			}
			retries = append(retries, fmt.Sprint(string(f.Raw.Value), f.Attempt))
			return taskrunner.FailureAction{Retry: true}
		}
		r.start(1, build(t, b).Plan(), config)
		for _, word := range []string{"x", "y", "z"} {
			r.put("in", 0, minute(0), word)
		}
		r.putRange("in", 10, 13, "a")
		r.advance(idleTimeout)
		if got := strings.Join(retries, " "); got != "x1 x2 y1 y2 z1 z2" {
			t.Errorf("sorts %t: the retries are %s", sorts, got)
		}
	}
}
