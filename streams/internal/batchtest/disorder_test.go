package batchtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/internal/partitioning"
	"github.com/moldau/moldau/streams/serde"
)

// runToEnd runs a new application on the existing input, and returns its log.
func (r textRun) runToEnd(b *streams.Builder) string {
	config := textConfig()
	log := captureLog(&config)
	r.start(1, build(r.t, b).Plan(), config)
	r.runBounded(false /* keepOpen */)
	return log.String()
}

// expectDisorder checks that disorder was reported with the given remedy, or not at all if that is empty.
func (r textRun) expectDisorder(log, remedy string) {
	r.t.Helper()
	isCounted := r.countOutOfOrder() > 0
	isLogged := strings.Contains(log, "records are out of order") && strings.Contains(log, remedy)
	want := remedy != ""
	if isCounted != want || isLogged != want {
		r.t.Errorf("the disorder is counted: %t, and logged: %t, want %t:\n%s", isCounted, isLogged, want, log)
	}
}

func (r textRun) putBacklog(minutes ...int) {
	for _, m := range minutes {
		r.put("in", 0, minute(m), "a")
	}
}

// writeRekeyed lets another application write a record for each minute to the topic in, in no common order.
func (r textRun) writeRekeyed(minutes int, wordAt func(m int) string) {
	r.createTopic("origin", 4)
	for m := range minutes {
		r.put("origin", m%4, minute(m), wordAt(m))
	}
	r.startApplication("writer", 1, copyPlan(r.t, "origin", "in")).runBounded(false /* keepOpen */)
}

func TestExpiringCountOfDisorderedInput(t *testing.T) {
	t.Parallel()
	for name, input := range map[string]struct {
		write func(r textRun)
		grace time.Duration
		want  string
	}{
		"producer": {
			write: func(r textRun) { r.putBacklog(0, 1, 2, 6, 4, 7) },
			grace: 2 * time.Minute,
			want:  "a=6",
		},
		"application": {
			write: func(r textRun) { r.writeRekeyed(100, func(int) string { return "a" }) },
			want:  "a=100",
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, sorts := range []bool{false, true} {
				r := newTextRun(t, 1)
				input.write(r)
				b := streams.NewBuilder()
				in := textSource(b, "in")
				if sorts {
					in = in.SortByTime(streams.Grace(input.grace))
				}
				counts := in.GroupByKey().Count(streams.TimeToLive(3 * time.Minute))
				streams.MapValues(counts.ToStream(), func(n int64) string { return fmt.Sprint(n) }).To("out")
				log := r.runToEnd(b)
				if sorts {
					r.expectLatest("with SortByTime", input.want)
					r.expectDisorder(log, "")
				} else {
					r.expectDisorder(log, "SortByTime")
				}
			}
		})
	}
}

func keepRow(_, row string) string { return row }

// versionedLookup looks up the topic other in the topic in. Unless the join waits for the watermark, it also
// returns the remedy for disorder.
func versionedLookup(waits bool) (b *streams.Builder, remedy string) {
	b = streams.NewBuilder()
	table := streams.TableSource(b, "in", serde.String, serde.String, streams.Versioned(time.Minute))
	if waits {
		streams.JoinTable(textSource(b, "other"), table, keepRow, streams.Grace(0)).To("out")
		return b, ""
	}
	streams.JoinTable(textSource(b, "other"), table, keepRow).To("out")
	return b, "Grace"
}

func TestLookupInADisorderedTable(t *testing.T) {
	t.Parallel()
	const rows = 40
	wordAt := func(m int) string { return fmt.Sprint("word", m) }
	for name, writeTable := range map[string]func(r textRun){
		"application": func(r textRun) { r.writeRekeyed(rows, wordAt) },
		"outlier": func(r textRun) {
			for m := range rows {
				r.put("in", 0, minute(m), wordAt(m))
				if m == 3 {
					r.put("in", 0, minute(50), "fast")
				}
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			for _, waits := range []bool{false, true} {
				r := newTextRun(t, 1)
				writeTable(r)
				for m := range rows {
					r.put("other", 0, minute(m).Add(time.Second), wordAt(m))
				}
				b, _ := versionedLookup(waits)
				r.expectDisorder(r.runToEnd(b), "")
				if joined := len(r.read("out")); joined != rows {
					t.Errorf("joined %d of %d records", joined, rows)
				}
			}
		})
	}
}

// The application that writes the table is down while the stream continues.
func TestLookupInALaggingTable(t *testing.T) {
	t.Parallel()
	for _, waits := range []bool{false, true} {
		r := newTextRun(t, 1)
		writer := r.startWriter("writer")
		writer.settle()
		b, remedy := versionedLookup(waits)
		config := textConfig()
		log := captureLog(&config)
		r.start(1, build(t, b).Plan(), config)
		r.put("writer", 0, minute(0), "a")
		r.putRange("other", 1, 10, "a")
		r.advance(2 * idleTimeout)
		writer.settle()
		r.runBounded(false /* keepOpen */)
		r.expectDisorder(log.String(), remedy)
		if joined := len(r.read("out")); waits && joined != 10 {
			t.Errorf("joined %d of 10 records", joined)
		}
	}
}

func TestAggregationReportsKeysOfSeveralPartitioners(t *testing.T) {
	t.Parallel()
	for name, second := range map[string]struct {
		hash       partitioning.Hash
		partitions int32
		warnings   int
	}{
		"the same":         {hash: partitioning.CRC32, partitions: 4},
		"another hash":     {hash: partitioning.Murmur2, partitions: 4, warnings: 1},
		"fewer partitions": {hash: partitioning.CRC32, partitions: 2, warnings: 1},
	} {
		r := newTextRun(t, 4)
		for n := range 40 {
			word := fmt.Sprint("word", n)
			r.put("in", int(partitioning.CRC32.Partition([]byte(word), 4)), minute(0), word)
			r.put("in", int(second.hash.Partition([]byte(word), second.partitions)), minute(0), word)
		}
		b := streams.NewBuilder()
		textSource(b, "in").GroupByKey().Count()
		log := r.runToEnd(b)
		if n := strings.Count(log, "keys fit no single partitioner"); n != second.warnings {
			t.Errorf("%s: got %d warnings, want %d", name, n, second.warnings)
		}
	}
}

func TestOrderOfTwoStreamsThatLookUpOneTableDoesNotMatter(t *testing.T) {
	t.Parallel()
	r := newTextRun(t, 1)
	r.createTopic("rows", 1)
	b := streams.NewBuilder()
	table := streams.TableSource(b, "rows", serde.String, serde.String)
	streams.JoinTable(textSource(b, "in"), table, keepRow).To("out")
	streams.JoinTable(textSource(b, "other"), table, keepRow).To("out")
	config := textConfig()
	log := captureLog(&config)
	r.start(1, build(t, b).Plan(), config)
	r.put("rows", 0, minute(0), "a")
	for _, topic := range []string{"in", "other"} {
		r.putRange(topic, 1, 5, "a")
		r.settle()
	}
	r.expectDisorder(log.String(), "")
}

// Both inputs are out of order, which matters only if the table changes in the time of the stream.
func TestDisorderIsReportedOnlyIfALookupCanNoticeIt(t *testing.T) {
	t.Parallel()
	for _, repartitions := range []bool{false, true} {
		for lastUpdate, remedy := range map[int]string{3: "", 12: "Grace"} {
			r := newTextRun(t, 1)
			for _, m := range []int{2, 1, lastUpdate} {
				r.put("other", 0, minute(m), "a")
			}
			r.putBacklog(10, 14, 11)
			b := streams.NewBuilder()
			in := textSource(b, "in")
			if repartitions {
				in = in.Repartition()
			}
			streams.JoinTable(in, textSource(b, "other").ToTable(), keepRow).To("out")
			r.expectDisorder(r.runToEnd(b), remedy)
		}
	}
}

func TestDisorderBeforeAnExpiringCount(t *testing.T) {
	t.Parallel()
	for remedy, group := range map[string]func(in, other textStream) streams.GroupedStream[string, string]{
		"SortByTime": func(in, _ textStream) streams.GroupedStream[string, string] {
			return byValue(in.ToTable().ToStream())
		},
		"": func(in, other textStream) streams.GroupedStream[string, string] {
			table := other.ToTable(streams.Versioned(time.Hour))
			return streams.JoinTable(in, table, keepRow, streams.Grace(5*time.Minute)).GroupByKey()
		},
	} {
		r := newTextRun(t, 1)
		r.putBacklog(0, 1, 2, 6, 4, 7)
		b := streams.NewBuilder()
		group(textSource(b, "in"), textSource(b, "other")).Count(streams.TimeToLive(3 * time.Minute))
		r.expectDisorder(r.runToEnd(b), remedy)
	}
}
