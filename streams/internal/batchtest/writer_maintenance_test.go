package batchtest

import (
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/cluster"
	"github.com/moldau/moldau/streams/serde"
)

// startMergingReader starts to count the words of the topics in and other.
func (r textRun) startMergingReader() {
	b := streams.NewBuilder()
	writeFinalCounts(byKey(textSource(b, "in").Merge(textSource(b, "other"))))
	r.start(1, build(r.t, b).Plan(), textConfig())
}

// feedOther writes a record to the topic other for each minute from first to last, and lets the readers run.
func (r textRun) feedOther(first, last int, readers ...textRun) {
	for m := first; m <= last; m++ {
		r.put("other", 0, minute(m), "c")
		for _, reader := range readers {
			reader.advance(idleTimeout / 2)
		}
	}
}

// The new version of the writer has another sink, and takes long to get to its backlog.
func TestDeploymentThatRenamesASinkLosesNothing(t *testing.T) {
	t.Parallel()
	for _, output := range []string{"in", "hop"} {
		t.Run(output, func(t *testing.T) {
			r := newTextRun(t, 1)
			r.createTopic("origin", 1)
			r.createTopic("hop", 1)
			middle := r.startApplication("middle", 1, copyPlan(t, "hop", "in"))
			writer := r.startApplication("writer", 1, copyPlan(t, "origin", output))
			r.putRange("origin", 0, 4, "a")
			writer.advance(idleTimeout)
			r.startMergingReader()
			r.feedOther(0, 4, middle, r)
			writer.retire()
			r.putRange("origin", 5, 19, "a")
			r.feedOther(5, 9, middle, r)

			b := streams.NewBuilder()
			textSource(b, "origin").Repartition().To(output)
			writer = r.startApplication("writer", 1, build(t, b).Plan())
			writer.instances[0].stalledTopic = "origin"
			writer.settle()
			r.feedOther(10, 19, r, middle)
			writer.instances[0].stalledTopic = ""
			writer.advance(idleTimeout)
			r.feedOther(20, 29, middle, r)
			r.expectCounted(20 + 28)
			r.expectAll(20 + 30)
		})
	}
}

// A tool sets the offsets of a stopped writer, as a reset does.
func TestWriterWithoutMetadataHoldsItsReader(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	writer := r.startWriter("writer")
	r.startMergingReader()
	r.feed(writer, 0, 0)
	writer.retire()
	r.cluster.EditOffsets("writer", func(o *cluster.Offset) { o.Metadata = "" })
	r.putRange("writer", 1, 9, "a")
	r.feedOther(0, 9, r)
	r.startApplication("writer", 1, routePlan(t, "writer")).settle()
	r.expectAll(20)
}

func TestRestartedReaderRemembersAnIdleWriterWithoutMetadata(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	busy := r.startWriter("busy")
	idle := r.startWriter("idle")
	r.startLogged()
	r.feed(idle, 0, 0)
	r.feed(busy, 0, 9)
	r.expectCounted(1 + 9)
	idle.retire()
	r.cluster.EditOffsets("idle", func(o *cluster.Offset) { o.Metadata = "" })
	r.expectRestart()
	r.putRange("idle", 10, 14, "a")
	r.feed(busy, 10, 19)
	r.startApplication("idle", 1, routePlan(t, "idle")).settle()
	r.expectAll(1 + 20 + 5)
}

func TestOutageBeforeTheFirstHeaderIsNotIdleTime(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	writer := r.startWriter("writer")
	writer.settle()
	r.startMergingReader()
	r.feedOther(0, 9, r)
	r.expectCounted(8)
	r.putRange("writer", 10, 19, "a")
	r.feedOther(10, 19, r)
	writer.settle()
	r.expectAll(30)
}

// Each run is shorter than the idle timeout, and so is the time between two.
func TestRepeatedCatchUpForgetsAQuietProducer(t *testing.T) {
	t.Parallel()
	for name, writeOnce := range map[string]func(r textRun){
		"by hand": func(r textRun) { r.put("in", 0, minute(0), "a") },
		"retired": func(r textRun) {
			retired := r.startWriter("retired")
			r.put("retired", 0, minute(0), "a")
			retired.settle()
			retired.retire()
			r.cluster.ExpireOffsets("retired")
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newTextRun(t, 1)
			writer := r.startWriter("writer")
			writeOnce(r)
			r.startLogged()
			for m := range 10 {
				r.put("writer", 0, minute(m), "a")
				writer.advance(idleTimeout)
				r.elapsed += idleTimeout / 3
				r.runBounded(true /* keepOpen */)
			}
			r.expectCounted(1 + 9)
		})
	}
}

func TestReplacedSinkStillWritesAnotherTopic(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	r.createTopic("audit", 1)
	deploy := func(sorts bool) textRun {
		b := streams.NewBuilder()
		words := textSource(b, "other")
		words.To("audit")
		if sorts {
			words = words.SortByTime(streams.Grace(10 * time.Minute))
		}
		words.To("in")
		return r.startApplication("writer", 1, build(t, b).Plan())
	}
	writer := deploy(false /* sorts */)
	r.putRange("other", 0, 4, "a")
	writer.advance(idleTimeout)
	r.startLogged()
	r.advance(idleTimeout)
	writer.retire()
	r.putRange("other", 5, 12, "a")
	writer = deploy(true /* sorts */)
	writer.settle()
	r.advance(time.Second)
	writer.runBounded(false /* keepOpen */)
	r.expectAll(13)
}

func TestIdleWriterIsNotReported(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	busy := r.startWriter("busy")
	r.startWriter("idle").settle()
	log := r.startLogged()
	for m := range 60 {
		r.put("busy", 0, minute(m), "a")
		busy.settle()
		r.advance(idleTimeout / 5)
		if m == 6 { // it has been awaited for the idle timeout
			log.Reset()
		}
	}
	if strings.Contains(log.String(), "upstream=idle") {
		t.Errorf("the log names the idle writer:\n%s", log)
	}
}

// The writer's watermark waits for the reader's output, although it only looks that up.
func TestWriterThatLooksUpItsReaderDoesNotStopIt(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	busy := r.startWriter("busy")
	r.startLogged()
	r.feed(busy, 0, 3)
	r.createTopic("queries", r.partitionsOf("out"))
	b := streams.NewBuilder()
	unchecked := streams.SkipKeyCheck()
	table := streams.TableSource(b, "out", serde.String, serde.String, streams.Versioned(time.Hour), unchecked)
	queries := streams.Source(b, "queries", serde.String, serde.String, unchecked)
	rows := streams.JoinTable(queries, table, keepRow, streams.Grace(time.Second))
	rows.Filter(func(_, _ string) bool { return false }).To("in")
	writer := r.startApplication("writer", 1, build(t, b).Plan())
	for m := 4; m < 30; m++ {
		r.put("queries", 0, minute(m), "a")
		writer.advance(idleTimeout)
		r.feed(busy, m, m)
	}
	r.expectCounted(29)
}

// The replacement starts between two searches, and stops before it has written anything.
func TestReplacementOfARetiredWriterIsFoundAtOnce(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	blue := r.startWriter("blue")
	r.startMergingReader()
	r.feed(blue, 0, 0)
	r.advance(idleTimeout)
	green := r.startWriter("green")
	green.settle()
	blue.retire()
	r.cluster.ExpireOffsets("blue")
	r.putRange("green", 1, 9, "a")
	r.putRange("other", 0, 9, "c")
	r.settle()
	green.settle()
	r.expectAll(20)
}

func TestIdleReaderSearchesBeforeItsWatermarkAdvances(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	first := r.startWriter("first")
	r.startLogged()
	r.feed(first, 0, 1)
	r.advance(idleTimeout)
	r.advance(idleTimeout)
	second := r.startWriter("second")
	second.settle()
	r.putRange("second", 2, 4, "a")
	r.advance(20 * time.Second)
	r.putRange("first", 2, 9, "a")
	first.settle()
	r.putRange("first", 10, 10, "a") // its header has the new watermark
	first.settle()
	r.settle()
	second.settle()
	r.expectAll(14)
}
