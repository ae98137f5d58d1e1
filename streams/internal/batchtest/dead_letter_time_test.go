package batchtest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/moldau/moldau"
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
				second.advance(idleTimeout / 3)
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
	second.expectCounted(7) // the header of a dead letter has the watermark from before it
}

// Each instance of the writer is far ahead of the next. The live input lasts longer than the idle timeout.
func TestManyDeadLettersAreAllCounted(t *testing.T) {
	t.Parallel()
	for _, isLive := range []bool{false, true} {
		r := newTextRun(t, 4)
		b := streams.NewBuilder()
		failOnBad(textSource(b, "other"))
		first := r.startWithDeadLetters("first", 4, b)
		second := r.startApplication(application, 1, finalCounts(t, byKey).Plan())
		for round := range 10 {
			for n := round * 400; n < (round+1)*400; n++ {
				r.put("other", n%4, minute(0).Add(time.Duration(n)*time.Second), "bad")
			}
			if isLive || round == 9 {
				for _, i := range first.instances {
					i.runUntilIdle()
					second.advance(idleTimeout / 16)
					second.instances[0].restart()
				}
			}
		}
		first.settle()
		second.advance(idleTimeout)
		second.advance(idleTimeout)
		second.expectCounted(4000 - 4000%60)
		second.expectAll(4000)
	}
}

// startRetryLoop starts an application that counts the good records of the topic other, and one that
// repairs its dead letters and returns them to that topic. The second also copies them to the topic repaired.
func (r textRun) startRetryLoop() (first, retry textRun) {
	r.createTopic("repaired", 1)
	b := streams.NewBuilder()
	input := textSource(b, "other")
	failOnBad(input)
	writeFinalCounts(byKey(input.Filter(func(_, v string) bool { return v == "counted" })))
	first = r.startWithDeadLetters("first", 1, b)
	b = streams.NewBuilder()
	repaired := streams.MapValues(textSource(b, "in"), func(string) string { return "repaired" })
	repaired.To("other")
	repaired.To("repaired")
	return first, r.startApplication("retry", 1, build(r.t, b).Plan())
}

// The dead letters keep arriving, with a watermark that waits for their reader.
func TestRetriedDeadLettersDoNotHoldTheWatermark(t *testing.T) {
	t.Parallel()
	for _, isBounded := range []bool{false, true} {
		r := newTextRun(t, 1)
		first, retry := r.startRetryLoop()
		for m := range 10 {
			r.put("other", 0, minute(m), "bad")
			r.put("other", 0, minute(m), "bad")
			r.put("other", 0, minute(m), "counted")
			first.settle()
			if isBounded {
				retry.runBounded(true /* keepOpen */)
			} else {
				retry.advance(idleTimeout / 2)
			}
		}
		first.settle()
		if !isBounded { // the reader advances in steps of the idle timeout
			if closed := len(first.read("out")); closed < 8 {
				t.Errorf("%d windows have closed, want at least 8", closed)
			}
			retry.advance(idleTimeout / 2)
			first.settle()
		}
		first.expectCounted(9)
	}
}

// The writer of the dead letters has a backlog, which must not hold the readers of the repaired records.
func TestBusyWriterOfDeadLettersHoldsNoReader(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	first, retry := r.startRetryLoop()
	r.createTopic("direct", 1)
	b := streams.NewBuilder()
	writeFinalCounts(byKey(textSource(b, "repaired").Merge(textSource(b, "direct"))))
	third := r.startApplication("third", 1, build(t, b).Plan())
	r.put("other", 0, minute(0), "bad")
	r.put("other", 0, minute(0), "bad")
	first.settle()
	retry.settle()
	r.put("other", 0, minute(1), "good")
	r.put("direct", 0, minute(5), "a")
	r.put("direct", 0, minute(5), "a")
	retry.advance(idleTimeout)
	third.advance(idleTimeout)
	third.expectCounted(2)
}

// A task without a sink or a clock has no other reason to commit.
func TestIdleTaskDoesNotCommitForDeadLetters(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	r.createTopic("quiet", 1)
	b := streams.NewBuilder()
	failOnBad(textSource(b, "other"))
	failOnBad(textSource(b, "quiet"))
	first := r.startWithDeadLetters("first", 1, b)
	first.advance(idleTimeout)
	committed := func() string {
		offsets, err := r.cluster.Offsets(t.Context(), "first", []moldau.TopicPartition{{Topic: "quiet"}})
		r.must(err)
		return fmt.Sprint(offsets[0].Metadata)
	}
	before := committed()
	for m := range 3 {
		r.put("other", 0, minute(m), "good")
		first.advance(idleTimeout / 2)
	}
	if committed() != before {
		t.Error("the idle task has committed")
	}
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

// One instance of the writer is down for longer than the idle timeout, while the other writes dead letters.
func TestOutageOfADeadLetterWriterIsNotIdleTime(t *testing.T) {
	t.Parallel()
	for name, describe := range map[string]func(*streams.Builder){
		"undecodable":   func(b *streams.Builder) { streams.Source(b, "other", serde.String, serde.Int64).To("copy") },
		"failed":        func(b *streams.Builder) { failOnBad(textSource(b, "other")) },
		"repartitioned": func(b *streams.Builder) { failOnBad(textSource(b, "other").Repartition()) },
	} {
		for _, mode := range []string{"Run", "restarts", "CatchUp", "never started"} {
			t.Run(name+"/"+mode, func(t *testing.T) {
				r := newTextRun(t, 2)
				r.createTopic("copy", 1)
				b := streams.NewBuilder()
				describe(b)
				writer := r.startWithDeadLetters("first", 2, b)
				if mode != "never started" {
					writer.settle()
				}
				r.start(1, finalCounts(t, byKey).Plan(), textConfig())
				wait := func() {
					if mode == "CatchUp" {
						r.elapsed += idleTimeout
						r.runBounded(true /* keepOpen */)
						return
					}
					if mode == "restarts" {
						r.restartAll()
					}
					r.advance(2 * idleTimeout)
				}
				for m := range 20 {
					r.put("other", m%2, minute(m), "bad")
					writer.instances[0].runUntilIdle()
					wait()
				}
				writer.settle()
				for range 3 {
					wait()
				}
				r.expectCounted(19)
				r.expectAll(20)
			})
		}
	}
}

// The reader has found the writer idle before its outage, and has another input.
func TestOutageOfAnIdleDeadLetterWriterHoldsOtherInputs(t *testing.T) {
	t.Parallel()
	for _, liveTopic := range []string{"live", "in"} {
		r := newTextRun(t, 1)
		r.createTopic("live", 1)
		b := streams.NewBuilder()
		failOnBad(textSource(b, "other"))
		writer := r.startWithDeadLetters("first", 1, b)
		b = streams.NewBuilder()
		writeFinalCounts(byValue(textSource(b, "in").Merge(textSource(b, "live"))))
		r.start(1, build(t, b).Plan(), textConfig())
		r.put("other", 0, minute(0), "bad")
		writer.settle()
		r.advance(idleTimeout)
		r.restartAll()
		for m := 1; m <= 10; m++ {
			r.put("other", 0, minute(m), "bad")
			r.put(liveTopic, 0, minute(m), "a")
			r.advance(idleTimeout)
		}
		writer.settle()
		r.expectAll(21)
	}
}

// The writer has a backlog at each poll, and its watermark waits for the application that retries.
func TestRetriedDeadLettersOfABusyWriterDoNotHoldTheWatermark(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	first, retry := r.startRetryLoop()
	for m := range 20 {
		r.put("other", 0, minute(m), "bad")
		r.put("other", 0, minute(m), "bad")
		first.advance(idleTimeout / 2)
		r.put("other", 0, minute(m), "counted")
		retry.elapsed += idleTimeout / 2
		retry.settle()
	}
	if closed := len(first.read("out")); closed < 14 {
		t.Errorf("%d windows have closed, want at least 14", closed)
	}
}

func TestRetiredDeadLetterWriterReleasesItsReader(t *testing.T) {
	t.Parallel()
	for _, isDenied := range []bool{false, true} {
		r := newTextRun(t, 1)
		b := streams.NewBuilder()
		failOnBad(textSource(b, "other"))
		writer := r.startWithDeadLetters("first", 1, b)
		r.putRange("other", 0, 9, "bad")
		writer.settle()
		r.put("other", 0, minute(10), "bad")
		r.start(1, finalCounts(t, byKey).Plan(), textConfig())
		if isDenied {
			r.denyOtherGroups()
		} else {
			r.advance(idleTimeout)
			r.cluster.ExpireOffsets("first")
		}
		r.advance(idleTimeout)
		r.advance(idleTimeout)
		r.expectCounted(9)
	}
}

// A producer has an open transaction during each run.
func TestCatchUpReleasesADeadLetterWriterBeforeTheHighWatermark(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	b := streams.NewBuilder()
	failOnBad(textSource(b, "other"))
	writer := r.startWithDeadLetters("first", 1, b)
	r.put("other", 0, minute(0), "bad")
	writer.settle()
	r.start(1, finalCounts(t, byKey).Plan(), textConfig())
	for m := range 10 {
		r.put("in", 0, minute(m), "a")
		r.elapsed += idleTimeout
		abort := r.putUncommitted("in", 0, minute(m))
		r.runBounded(true /* keepOpen */)
		abort()
	}
	r.expectCounted(1 + 9)
}
