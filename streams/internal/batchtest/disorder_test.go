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
	isCounted := r.instances[0].metricSum("out_of_order_records_total") > 0
	isLogged := strings.Contains(log, "input is not in timestamp order") && strings.Contains(log, remedy)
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
				b, remedy := versionedLookup(waits)
				r.expectDisorder(r.runToEnd(b), remedy)
				if joined := len(r.read("out")); waits && joined != rows {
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
		"is lost at KSTREAM-SINK":  func(sorted, _ textStream) { sorted.Repartition().To("out") },
		"is lost at KSTREAM-MERGE": func(sorted, other textStream) { sorted.Merge(other).ToTable() },
		"is lost at": func(sorted, _ textStream) {
			byValue(sorted.DeduplicateByKey(time.Second)).Count(streams.TimeToLive(time.Hour))
		},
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
