package batchtest

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// startWithDeadLetters starts an application that writes its dead letters to the topic in.
func (r textRun) startWithDeadLetters(name string, instances int, b *streams.Builder) textRun {
	config := textConfig()
	config.Application = name
	config.OnFailure = func(taskrunner.Failure) taskrunner.FailureAction {
		return taskrunner.FailureAction{Skip: true, DeadLetter: "in"}
	}
	started := r.another()
	started.start(instances, build(r.t, b).Plan(), config)
	return started
}

// failOnBad makes each record with the value "bad" fail.
func failOnBad(s textStream) {
	s.TryForEach(func(_ context.Context, _, v string) error {
		if v == "bad" {
			return errors.New("the value is bad")
		}
		return nil
	})
}

// One instance of the writer runs ahead of the other.
func TestReaderOfDeadLettersLosesNothing(t *testing.T) {
	t.Parallel()
	for name, describe := range map[string]func(*streams.Builder){
		"undecodable":   func(b *streams.Builder) { streams.Source(b, "other", serde.String, serde.Int64).To("copy") },
		"failed":        func(b *streams.Builder) { failOnBad(textSource(b, "other")) },
		"repartitioned": func(b *streams.Builder) { failOnBad(textSource(b, "other").Repartition()) },
		"rejected":      func(b *streams.Builder) { textSource(b, "other").To("copy") },
	} {
		t.Run(name, func(t *testing.T) {
			r := newTextRun(t, 2)
			r.createTopic("copy", 1)
			b := streams.NewBuilder()
			describe(b)
			first := r.startWithDeadLetters("first", 2, b)
			second := r.startApplication(application, 1, finalCounts(t, byKey).Plan())
			for m := range 20 {
				r.put("other", m%2, minute(m), "bad")
			}
			for _, i := range first.instances {
				i.rejects = func(topic string) bool { return topic == "copy" }
				i.runUntilIdle()
				second.advance(2 * idleTimeout)
			}
			first.settle()
			second.expectAll(20)
		})
	}
}

// The writer has further inputs, which are unrelated to the one that fails, and have no new records.
func TestIdleInputDoesNotHoldTheWatermarkOfDeadLetters(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	r.createTopic("quiet", 1)
	r.createTopic("empty", 1)
	r.createTopic("copy", 1)
	b := streams.NewBuilder()
	failOnBad(textSource(b, "other"))
	textSource(b, "quiet").Repartition().To("copy")
	failOnBad(textSource(b, "empty"))
	first := r.startWithDeadLetters("first", 1, b)
	second := r.startApplication(application, 1, finalCounts(t, byKey).Plan())
	r.put("quiet", 0, minute(0), "good")
	for m := range 10 {
		r.put("other", 0, minute(m), "bad")
		first.advance(idleTimeout / 2)
		second.settle()
	}
	second.expectCounted(8)
}

// The reader repairs the dead letters and returns them to the input of their writer.
func TestRetriedDeadLettersDoNotHoldTheWatermark(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	b := streams.NewBuilder()
	input := textSource(b, "other")
	failOnBad(input)
	writeFinalCounts(byKey(input.Filter(func(_, v string) bool { return v != "bad" })))
	first := r.startWithDeadLetters("first", 1, b)
	b = streams.NewBuilder()
	streams.MapValues(textSource(b, "in"), func(string) string { return "repaired" }).To("other")
	second := r.startApplication("second", 1, build(t, b).Plan())
	for m := range 10 {
		r.put("other", 0, minute(m), "bad")
		r.put("other", 0, minute(m), "bad")
		for range 2 {
			first.settle()
			second.settle()
		}
	}
	first.expectCounted(2 * 9)
}

func TestApplicationReadsItsOwnDeadLetters(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	b := streams.NewBuilder()
	failOnBad(textSource(b, "other"))
	writeFinalCounts(byKey(textSource(b, "in")))
	first := r.startWithDeadLetters(application, 1, b)
	for m := range 10 {
		r.put("other", 0, minute(m), "bad")
		first.settle()
	}
	first.expectCounted(8)
}

// The dead letters of a global table come first, and are newer than those of the backlog of a stream.
func TestDeadLettersOfAGlobalTableNameTheirWriter(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	r.createTopic("global", 1)
	r.put("global", 0, minute(30), "bad")
	r.put("global", 0, minute(31), "bad")
	r.put("other", 0, minute(0), "bad")
	b := streams.NewBuilder()
	streams.GlobalTableSource(b, "global", serde.String, serde.Int64)
	failOnBad(textSource(b, "other"))
	r.startWithDeadLetters("first", 1, b).settle()
	r.startApplication(application, 1, finalCounts(t, byKey).Plan()).expectAll(3)
}

// Late records are behind the watermark of the application that writes them.
func TestReaderOfLateRecordsLosesNothing(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	b := streams.NewBuilder()
	grouped := textSource(b, "other").GroupByKey()
	grouped.Late(streams.CountWindows(grouped, streams.Tumbling(time.Minute))).To("in")
	first := r.startApplication("first", 1, build(t, b).Plan())
	second := r.startApplication(application, 1, finalCounts(t, byKey).Plan())
	for _, m := range []int{30, 30, 1, 2, 3, 4} {
		r.put("other", 0, minute(m), "a")
		first.settle()
		second.settle()
	}
	second.expectAll(4)
}

func TestDeadLetterAmongOutputDoesNotHoldTheWatermark(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	b := streams.NewBuilder()
	input := textSource(b, "other")
	failOnBad(input)
	input.To("in")
	first := r.startWithDeadLetters("first", 1, b)
	second := r.startApplication(application, 1, finalCounts(t, byKey).Plan())
	r.put("other", 0, minute(0), "bad")
	for m := 1; m <= 10; m++ {
		r.put("other", 0, minute(m), "good")
		first.settle()
		second.advance(idleTimeout / 2)
	}
	second.expectCounted(2 + 8)
}
