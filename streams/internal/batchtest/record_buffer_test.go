package batchtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

func TestBufferedRecordBecomesADeadLetter(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	b := streams.NewBuilder()
	failOnBad(holdFor(textSource(b, "other"), time.Minute))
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

// The table's newest update is far ahead of the stream, or far behind it.
func TestPausedStreamDoesNotFollowTheTableOfAJoinWithGrace(t *testing.T) {
	t.Parallel()
	for _, lastUpdate := range []int{0, 50} {
		r := newTextRun(t, 1)
		b := streams.NewBuilder()
		table := textSource(b, "other").Repartition().ToTable(streams.Versioned(time.Hour))
		writeFinalCounts(byKey(streams.JoinTable(textSource(b, "in"), table, keepRow, streams.Grace(0))))
		r.putRange("other", 0, lastUpdate, "a")
		r.start(1, buildPlan(t, b), textConfig())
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
	rows := streams.LeftJoin(updates, queries, streams.Within(time.Second, streams.Grace(0)), keepLeft)
	streams.LeftJoinTable(queries, rows.ToTable(streams.Versioned(time.Hour)), keepLeft, streams.Grace(0)).To("out")
	r.start(1, buildPlan(t, b), textConfig())
	r.putRange("in", 0, 9, "a")
	r.putRange("other", 0, 9, "a")
	r.advance(idleTimeout)
	if joined := len(r.read("out")); joined != 10 {
		t.Errorf("joined %d of 10 records", joined)
	}
}

// The rollback for one record undoes the skip of the one before it.
func TestAdjacentBadRecordsKeepTheirAttempts(t *testing.T) {
	t.Parallel()
	for _, holds := range []bool{false, true} {
		r := newTextRun(t, 1)
		b := streams.NewBuilder()
		in := textSource(b, "in")
		if holds {
			in = holdFor(in, time.Minute)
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
		r.start(1, buildPlan(t, b), config)
		for _, word := range []string{"x", "y", "z"} {
			r.put("in", 0, minute(0), word)
		}
		r.putRange("in", 10, 13, "a")
		r.advance(idleTimeout)
		if got := strings.Join(retries, " "); got != "x1 x2 y1 y2 z1 z2" {
			t.Errorf("holds %t: the retries are %s", holds, got)
		}
	}
}

// holdFor holds each record of s until the watermark has passed it by grace. The table of its join stays empty.
func holdFor(s textStream, grace time.Duration) textStream {
	table := s.Filter(func(_, _ string) bool { return false }).ToTable(streams.Versioned(24 * time.Hour))
	keep := func(word string, _ streams.Opt[string]) string { return word }
	return streams.LeftJoinTable(s, table, keep, streams.Grace(grace))
}
