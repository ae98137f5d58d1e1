package batchtest

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

// retire stops an application, whose group then has no members.
func (r textRun) retire() {
	for _, i := range r.instances {
		i.kill()
	}
	r.must(r.cluster.Leave(r.t.Context(), r.instances[0].member))
}

// startLogged starts one instance of finalCounts, and returns its log.
func (r textRun) startLogged() *strings.Builder {
	config := textConfig()
	log := captureLog(&config)
	r.start(1, finalCounts(r.t, byKey).Plan(), config)
	return log
}

// captureLog returns the log of the instances that start with config.
func captureLog(config *taskrunner.Config) *strings.Builder {
	var log strings.Builder
	config.Logger = slog.New(slog.NewTextHandler(&log, nil))
	return &log
}

// feed passes a record for each minute from first to last through a writer to the reader r.
func (r textRun) feed(writer textRun, first, last int) {
	for m := first; m <= last; m++ {
		r.put(writer.instances[0].config.Application, 0, minute(m), "a")
		writer.advance(idleTimeout)
		r.advance(idleTimeout)
	}
}

// extractingCounts is like finalCounts, with an extractor that keeps the timestamps.
func extractingCounts(t *testing.T) *taskrunner.Plan {
	b := streams.NewBuilder()
	same := func(r streams.Record[string, string], _ time.Time) time.Time {
		return time.UnixMilli(int64(r.Timestamp))
	}
	writeFinalCounts(byKey(textSource(b, "in").WithRecordTimestampExtractor(same)))
	return build(t, b).Plan()
}

func TestReaderOfOrdinaryProducersIgnoresOtherGroups(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	r.startWriter("behind").settle()
	r.put("behind", 0, minute(0), "a")
	r.start(1, finalCounts(t, byValue).Plan(), textConfig())
	r.putRange("in", 0, 9, "a")
	r.advance(2 * idleTimeout)
	r.expectCounted(9)
	if lists := r.instances[0].groupLists.Load(); lists != 0 {
		t.Errorf("the groups were listed %d times", lists)
	}
}

// The writer has never written, or has been idle. It has unprocessed input.
func TestInactiveWriterHoldsUntilItsGroupIsDeleted(t *testing.T) {
	t.Parallel()
	for _, hasWritten := range []bool{false, true} {
		r := newTextRun(t, 2)
		busy := r.startWriter("busy")
		inactive := r.startWriter("inactive")
		want := 9
		if hasWritten {
			r.put("inactive", 0, minute(0), "a")
			want++
		}
		inactive.advance(idleTimeout)
		log := r.startLogged()
		r.feed(busy, 0, 9)
		r.expectCounted(want)

		r.put("inactive", 0, minute(10), "a")
		r.feed(busy, 10, 19)
		r.expectCounted(want)
		if !strings.Contains(log.String(), "upstream=inactive err=") {
			t.Errorf("the log does not name the writer:\n%s", log)
		}
		inactive.retire()
		r.settle()
		r.expectCounted(want)
		r.cluster.ExpireOffsets("inactive")
		r.settle()
		r.expectCounted(want + 10)
	}
}

// The writer is idle, and gets input during a deployment or between two runs of CatchUp.
func TestIdleWriterThatGetsInputWhileStoppedLosesNothing(t *testing.T) {
	t.Parallel()
	for _, isJob := range []bool{false, true} {
		r := newTextRun(t, 2)
		busy := r.startWriter("busy")
		stopped := r.startWriter("stopped")
		r.putRange("stopped", 0, 0, "a")
		stopped.advance(idleTimeout)
		if isJob {
			stopped.runBounded(true /* keepOpen */)
		}
		r.startLogged()
		r.feed(busy, 0, 9)
		stopped.retire()
		r.putRange("stopped", 10, 14, "b")
		r.feed(busy, 10, 19)
		r.startApplication("stopped", 1, routePlan(t, "stopped")).settle()
		r.expectAll(1 + 20 + 5)
	}
}

// The writer keeps up with its input, which is ten minutes behind that of the other one.
func TestLaggingWriterWithoutOutputHoldsItsReader(t *testing.T) {
	t.Parallel()
	for _, isBounded := range []bool{false, true} {
		r := newTextRun(t, 1)
		busy := r.startWriter("busy")
		lagging := r.startWriter("lagging")
		r.startLogged()
		for m := range 10 {
			r.putRange("lagging", m, m, "dropped")
			lagging.advance(idleTimeout)
			r.putRange("busy", m+10, m+10, "a")
			busy.advance(idleTimeout)
			r.elapsed += idleTimeout / 2
			if isBounded {
				r.runBounded(true /* keepOpen */)
				r.runBounded(true /* keepOpen */)
			}
			r.settle()
		}
		r.put("lagging", 0, minute(10), "a")
		lagging.settle()
		r.expectAll(10 + 1)
	}
}

// The writer has read all its input, and has yet to emit its first window.
func TestWriterWithOnlyOpenWindowsHoldsItsReader(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	busy := r.startWriter("busy")
	b := streams.NewBuilder()
	counts := streams.CountWindows(byKey(textSource(b, "other")), streams.Tumbling(time.Hour), streams.EmitFinal())
	toWord := func(streams.Windowed[string], int64) (key, value string) { return "a", "a" }
	streams.Map(counts.ToStream(), toWord).To("in")
	hourly := r.startApplication("hourly", 1, build(t, b).Plan())
	r.putRange("other", 0, 2, "a")
	hourly.advance(idleTimeout)
	r.startLogged()
	r.feed(busy, 0, 9)
	hourly.runBounded(false /* keepOpen */)
	r.expectAll(10 + 1)
}

// The writer has nothing to do, because the application before it is down.
func TestOutageBeforeAnInactiveWriterHoldsItsReader(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	busy := r.startWriter("busy")
	second := r.startWriter("second")
	first := r.startApplication("first", 1, copyPlan(t, "other", "second"))
	r.put("other", 0, minute(0), "dropped")
	first.advance(idleTimeout)
	second.advance(idleTimeout)
	r.startLogged()
	r.feed(busy, 0, 9)
	r.expectCounted(9)
	r.put("other", 0, minute(10), "a")
	r.feed(busy, 10, 19)
	first.settle()
	second.settle()
	r.expectAll(20 + 1)
}

func TestActiveWriterHoldsWithoutMembers(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	busy := r.startWriter("busy")
	down := r.startWriter("down")
	r.put("down", 0, minute(0), "b")
	down.settle()
	down.retire()
	r.put("down", 0, minute(1), "b")
	log := r.startLogged()
	r.feed(busy, 0, 9)
	r.expectCounted(0)
	if !strings.Contains(log.String(), "upstream=down err=") {
		t.Errorf("the log does not name the writer:\n%s", log)
	}
	r.cluster.ExpireOffsets("down")
	r.feed(busy, 10, 12)
	r.expectCounted(12 + 1)
}

// A job has written to a topic that otherwise has ordinary producers, and later gets input again.
func TestFinishedJobDoesNotHoldItsReader(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	job := r.startWriter("job")
	r.put("job", 0, minute(0), "a")
	job.runBounded(false /* keepOpen */)
	job.retire()
	r.start(1, finalCounts(t, byKey).Plan(), textConfig())
	for m := range 10 {
		if m == 5 {
			r.put("job", 0, minute(m), "a")
		}
		r.put("in", 0, minute(m), "a")
		r.advance(idleTimeout)
	}
	r.expectCounted(1 + 9)
}

// The writer is retired before or after the reader has found it idle, and its input continues.
func TestRetiredWriterDoesNotLimitSharedDeadLetters(t *testing.T) {
	t.Parallel()
	for _, isActive := range []bool{false, true} {
		r := newTextRun(t, 1)
		b := streams.NewBuilder()
		failOnBad(textSource(b, "other"))
		writer := r.startWithDeadLetters("first", 1, b)
		r.start(1, finalCounts(t, byKey).Plan(), textConfig())
		r.putRange("other", 0, 0, "bad")
		writer.settle()
		if !isActive {
			r.advance(idleTimeout)
		}
		writer.retire()
		r.put("other", 0, minute(1), "bad")
		for m := 1; m <= 10; m++ {
			r.put("in", 0, minute(m), "a")
			r.advance(idleTimeout)
		}
		r.expectCounted(1 + 9)
	}
}

// The writer is retired before one of its tasks has committed.
func TestRetiredWriterWithIncompleteOffsetsDoesNotLimitDeadLetters(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	b := streams.NewBuilder()
	failOnBad(textSource(b, "other"))
	writer := r.startWithDeadLetters("first", 2, b)
	r.putRange("other", 0, 9, "bad")
	writer.instances[0].runUntilIdle()
	writer.retire()
	r.start(1, finalCounts(t, byKey).Plan(), textConfig())
	r.advance(idleTimeout)
	r.advance(idleTimeout)
	r.expectCounted(9)
}

// The writer's input is the reader's output or a copy of that, and it has a backlog at each poll.
func TestInactiveWriterInALoopDoesNotStopItsReader(t *testing.T) {
	t.Parallel()
	for _, input := range []string{"other", "copy"} {
		r := newTextRun(t, 1)
		r.createTopic("copy", 1)
		busy := r.startWriter("busy")
		b := streams.NewBuilder()
		in := textSource(b, "in")
		streams.MapValues(in, func(string) string { return "dropped" }).To("other")
		writeFinalCounts(byKey(in))
		r.start(1, build(t, b).Plan(), textConfig())
		copier := r.startApplication("copier", 1, copyPlan(t, "other", "copy"))
		second := r.startApplication("second", 1, routePlan(t, input))
		for m := range 10 {
			copier.settle()
			second.settle()
			r.feed(busy, m, m)
		}
		if closed := len(r.read("out")); closed < 7 {
			t.Errorf("with the input %s, %d windows have closed, want at least 7", input, closed)
		}
	}
}

func TestFailedSearchHoldsForALimitedTime(t *testing.T) {
	t.Parallel()
	for _, recovers := range []bool{false, true} {
		r := newTextRun(t, 1)
		writer := r.startWriter("writer")
		r.putRange("writer", 0, 9, "a")
		writer.advance(idleTimeout)
		log := r.startLogged()
		r.instances[0].listGroupsError = cluster.ErrorFor(errcode.CoordinatorLoadInProgress, "list groups")
		r.advance(time.Second)
		r.expectCounted(0)
		if recovers {
			r.instances[0].listGroupsError = nil
			r.advance(time.Second)
		} else {
			r.advance(10 * time.Second)
		}
		r.expectCounted(9)
		if count := strings.Count(log.String(), "cannot search all groups"); count != 1 {
			t.Errorf("the failure was logged %d times", count)
		}
	}
}

func TestIdleOrDeniedReaderSendsFewRequests(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	writer := r.startWriter("writer")
	r.start(1, finalCounts(t, byKey).Plan(), textConfig())
	reader := r.instances[0]
	reader.otherGroupsError = cluster.ErrorFor(errcode.GroupAuthorizationFailed, "fetch offsets")
	r.feed(writer, 0, 1)
	r.advance(idleTimeout)
	denials := 0
	reader.beforeAllOffsets = func(group string) {
		if group != application {
			denials++
		}
	}
	reader.groupLists.Store(0)
	for range 12 {
		r.advance(5 * time.Second)
	}
	if lists := reader.groupLists.Load(); lists > 1 || denials > 1 {
		t.Errorf("a minute has taken %d lists of the groups and %d denied requests", lists, denials)
	}
}

// The reader has an extractor, and one of its partitions has no record.
func TestUnwrittenPartitionOfAReaderWithFewPermissions(t *testing.T) {
	t.Parallel()
	for name, deny := range map[string]func(*instance){
		"group":  func(i *instance) { i.seesOnlyOwnGroup = true },
		"inputs": func(i *instance) { i.deniedTopic = "writer" },
	} {
		t.Run(name, func(t *testing.T) {
			r := newTextRun(t, 2)
			writer := r.startWriter("writer")
			r.start(1, extractingCounts(t), textConfig())
			deny(r.instances[0])
			r.instances[0].otherGroupsError = context.DeadlineExceeded
			r.feed(writer, 0, 0)
			r.instances[0].otherGroupsError = nil
			r.feed(writer, 1, 9)
			if closed := len(r.read("out")); closed < 7 {
				t.Errorf("%d windows have closed, want at least 7", closed)
			}
			r.expectAll(10)
		})
	}
}

// The copy of partition 1 is behind, on a cluster without the writer's group.
func TestMirroredPartitionsLagIndependently(t *testing.T) {
	t.Parallel()
	origin := newTextRun(t, 2)
	writer := origin.startWriter("writer")
	for m := range 10 {
		origin.put("writer", 0, minute(m), "a")
		origin.put("writer", 0, minute(m), "b")
		writer.settle()
	}
	r := newTextRun(t, 2)
	mirror := func(partition int32, first, end int) {
		records, _, err := origin.cluster.Committed(moldau.TopicPartition{Topic: "in", Partition: partition}, 0)
		r.must(err)
		for _, one := range records[first:end] {
			r.sendTo("in", partition, one)
		}
	}
	r.start(1, finalCounts(t, byKey).Plan(), textConfig())
	mirror(0, 0, 10)
	mirror(1, 0, 2)
	r.settle()
	mirror(1, 2, 10)
	r.settle()
	r.expectAll(20)
}

func TestChainOfCatchUpsWithAnExtractorAndAnEmptyPartition(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	job := r.startWriter("job")
	r.start(1, extractingCounts(t), textConfig())
	for round := range 5 {
		r.putRange("job", 2*round, 2*round+1, "a")
		job.elapsed += idleTimeout
		job.runBounded(true /* keepOpen */)
		r.put("job", 0, minute(2*round+1), "dropped")
		r.elapsed += idleTimeout
		r.runBounded(true /* keepOpen */)
	}
	if closed := len(r.read("out")); closed < 7 {
		t.Errorf("%d windows have closed, want at least 7", closed)
	}
	r.expectAll(10)
}

// The job's empty partition gets an early record, which its next run is going to write.
func TestUnprocessedInputKeepsTheLimitOfRunToEnd(t *testing.T) {
	forEachJob(t, func(t *testing.T, job, reader textRun) {
		job.putRange("other", 0, 9, "a")
		job.runBounded(false /* keepOpen */)
		job.put("other", 1, minute(0), "d")
		reader.advance(2 * idleTimeout)
		reader.expectCounted(0)
		job.runBounded(false /* keepOpen */)
		reader.advance(2 * idleTimeout)
		reader.expectCounted(10)
	})
}

// The job reads an output of the reader, which does not depend on the job's output.
func TestLimitOfRunToEndIsLiftedForAJobDownstreamOfItsReader(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	r.createTopic("origin", 1)
	b := streams.NewBuilder()
	textSource(b, "origin").To("other")
	writeFinalCounts(byValue(textSource(b, "in")))
	r.start(1, build(t, b).Plan(), textConfig())
	job := r.startApplication("job", 1, copyPlan(t, "other", "in"))
	r.putRange("origin", 0, 9, "a")
	r.advance(idleTimeout)
	job.runBounded(false /* keepOpen */)
	r.advance(idleTimeout)
	r.advance(idleTimeout)
	r.expectCounted(9)
}

// The slower of two writers continues after both have paused.
func TestCommonPauseForgetsNoWriter(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	slow := r.startWriter("slow")
	fast := r.startWriter("fast")
	r.put("slow", 0, minute(0), "a")
	r.put("fast", 0, minute(30), "a")
	slow.advance(idleTimeout)
	fast.advance(idleTimeout)
	r.start(1, finalCounts(t, byKey).Plan(), textConfig())
	r.advance(2 * idleTimeout)
	r.advance(2 * idleTimeout)
	r.feed(slow, 1, 1)
	r.expectAll(3)
}

// An application and ordinary producers pause. The application is down when the input continues.
func TestWriterThatStopsDuringACommonPauseHoldsItsReader(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	writer := r.startWriter("writer")
	r.put("writer", 0, minute(0), "a")
	writer.advance(idleTimeout)
	r.putRange("in", 0, 1, "a")
	r.start(1, finalCounts(t, byKey).Plan(), textConfig())
	r.advance(2 * idleTimeout)
	writer.retire()
	r.putRange("writer", 2, 9, "a")
	r.putRange("in", 2, 9, "a")
	r.advance(2 * idleTimeout)
	r.startApplication("writer", 1, routePlan(t, "writer")).settle()
	r.expectAll(19)
}

// The writer is ahead of the ordinary producers when it falls idle, and is retired before they catch up.
func TestIdleWriterThatIsAheadIsForgotten(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	writer := r.startWriter("writer")
	r.put("writer", 0, minute(5), "a")
	writer.advance(idleTimeout)
	r.start(1, finalCounts(t, byKey).Plan(), textConfig())
	for m := range 10 {
		if m == 4 {
			writer.retire()
		}
		r.put("in", 0, minute(m), "a")
		r.advance(idleTimeout)
	}
	r.expectCounted(1 + 9)
}

// The reader moves timestamps ahead. After some runs without input, the writer is down and another input continues.
func TestRepeatedCatchUpKeepsItsOnlyWriter(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 2)
	writer := r.startWriter("writer")
	r.putRange("writer", 0, 1, "a")
	writer.advance(idleTimeout)
	b := streams.NewBuilder()
	later := func(r streams.Record[string, string], _ time.Time) time.Time {
		return time.UnixMilli(int64(r.Timestamp)).Add(10 * time.Minute)
	}
	writeFinalCounts(byKey(textSource(b, "in").WithRecordTimestampExtractor(later)))
	r.start(1, build(t, b).Plan(), textConfig())
	catchUp := func() {
		for range 4 {
			r.elapsed += 2 * idleTimeout
			r.runBounded(true /* keepOpen */)
		}
	}
	catchUp()
	writer.retire()
	r.putRange("writer", 3, 4, "a")
	for m := 3; m < 10; m++ {
		r.put("in", 1, minute(m), "b")
	}
	catchUp()
	r.startApplication("writer", 1, routePlan(t, "writer")).settle()
	r.expectAll(4 + 7)
}
