package streams

import (
	"context"
	"fmt"
	"iter"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/serde"
)

// sendAll sends records in the format of parseRecord, separated by spaces, to partition 0.
func (ta *testApp) sendAll(topic, records string) {
	for r := range strings.FieldsSeq(records) {
		ta.send(topic, 0, parseRecord(r))
	}
}

func (ta *testApp) formatted(topic string) string {
	var all []string
	for _, r := range ta.read(topic) {
		all = append(all, formatRecord(r))
	}
	return strings.Join(all, " ")
}

// captureLog restarts the instance and returns its log.
func (ta *testApp) captureLog() *strings.Builder {
	log := new(strings.Builder)
	ta.config.Logger = logtest.To(func(msg string, err error) { fmt.Fprintln(log, msg, err) })
	ta.restart()
	return log
}

// dropped returns the number of records that all operators have dropped for a reason.
func (ta *testApp) dropped(reason string) (n int) {
	for _, m := range ta.app.Metrics() {
		if m.Name == "moldau_streams_dropped_records_total" && m.Labels[1][1] == reason {
			n += int(m.Value)
		}
	}
	return n
}

func TestPredicatesDecideOnTombstones(t *testing.T) {
	t.Parallel()
	type stream = Stream[string, string]
	eu := func(k, _ string) bool { return k == "eu" }
	needsValue := func(k, v string) bool { return k == "eu" && v[0] == 'x' }
	for name, c := range map[string]struct {
		build func(stream) stream
		want  string
	}{
		"by key":      {func(s stream) stream { return s.Filter(eu) }, "eu=x@1 eu=-@3"},
		"needs value": {func(s stream) stream { return s.Filter(needsValue) }, "eu=x@1 eu=-@3"},
		"pass":        {func(s stream) stream { return s.Filter(eu, PassNullValues()) }, "eu=x@1 eu=-@3 us=-@4"},
		"skip":        {func(s stream) stream { return s.Filter(eu, SkipNullValues()) }, "eu=x@1"},
		"branch":      {func(s stream) stream { return s.Split().Branch("", eu) }, "eu=x@1 eu=-@3"},
		"default branch": {func(s stream) stream {
			split := s.Split()
			split.Branch("", needsValue)
			return split.DefaultBranch("")
		}, "us=x@2 eu=-@3 us=-@4"},
	} {
		b := NewBuilder()
		c.build(stringSource(b, "in")).To("out")
		s := newTestApp(t, b, 1, "in", "out")
		s.sendAll("in", "eu=x@1 us=x@2 eu=-@3 us=-@4")
		s.processAll()
		if s.formatted("out") != c.want {
			t.Errorf("%s: got %s, want %s", name, s.formatted("out"), c.want)
		}
	}
}

func TestDroppedTombstonesAreCounted(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	in := stringSource(b, "in")
	Map(in, func(k, v string) (string, string) { return k, v })
	SelectKey(in, func(k, _ string) string { return k })
	FlatMap(in, func(string, string) iter.Seq2[int, int] { return nil })
	FlatMapValues(in, strings.FieldsSeq)
	in.ForEach(func(string, string) {})
	in.TryForEach(func(context.Context, string, string) error { return nil })
	in.Filter(func(string, string) bool { return true }, SkipNullValues())
	in.Split().Branch("", func(string, string) bool { return false })
	s := newTestApp(t, b, 1, "in")
	s.sendAll("in", "k=-@1")
	s.processAll()
	if s.dropped("null_value") != 7 || s.dropped("no_branch") != 1 {
		t.Errorf("%d null values and %d records without a branch", s.dropped("null_value"), s.dropped("no_branch"))
	}
}

// TestTombstoneDoesNotAdvanceTime reads values that hold old timestamps from records with recent ones.
func TestTombstoneDoesNotAdvanceTime(t *testing.T) {
	t.Parallel()
	extract := func(_, v string) time.Time {
		n, _ := strconv.Atoi(v)
		return time.UnixMilli(int64(n))
	}
	keepTombstoneTime := func(r Record[string, string], _ time.Time) time.Time {
		if r.NullValue {
			return r.Time()
		}
		return extract(r.Key, r.Value)
	}
	run := func(input string, extractFromRecord bool) (s *testApp, log string) {
		b := NewBuilder()
		in := Source(b, "in", serde.String, serde.String)
		if extractFromRecord {
			in.WithRecordTimestampExtractor(keepTombstoneTime)
		} else {
			in.WithTimestampExtractor(extract)
		}
		counts := CountWindows(in.GroupByKey(), Tumbling(10*time.Millisecond, Grace(0)), EmitFinal())
		Map(counts.ToStream().Filter(func(k Windowed[string], _ int64) bool { return k.Key == "k" }),
			func(k Windowed[string], _ int64) (string, string) {
				return k.Key, fmt.Sprint(k.Start.UnixMilli())
			}).To("out")
		s = newTestApp(t, b, 1, "in", "out")
		logged := new(strings.Builder)
		for part := range strings.SplitSeq(input, "|") { // a restart must keep the partition time
			logged = s.captureLog()
			s.sendAll("in", part)
			s.processAll()
		}
		return s, logged.String()
	}
	const input = "x=-@9000 k=10@9000 k=20@9000 | x=-@9000 k=30@9000 x=-@9000 k=40@9000 k=50@9000"
	if s, _ := run(input, false); fmt.Sprint(s.values("out"), s.dropped("late")) != "[10 20 30 40] 0" {
		t.Errorf("windows %v with %d late records", s.values("out"), s.dropped("late"))
	}

	_, log := run("k=10@9000 x=-@5000 | k=20@9000", true)
	want := "topic=in partition=0 offset=2 timestamp=1970-01-01T00:00:00.02Z watermark=1970-01-01T00:00:05Z"
	if !strings.Contains(log, want) {
		t.Errorf("the log does not name the record:\n%s", log)
	}
}

func TestTombstoneTimestamps(t *testing.T) {
	t.Parallel()
	seven := func(_, _ string) time.Time { return time.UnixMilli(7) }
	next := func(_ Record[string, string], last time.Time) time.Time { return last.Add(time.Millisecond) }
	for want, setExtractor := range map[string]func(Stream[string, string]){
		"x=-@0 k=v@7 x=-@7": func(s Stream[string, string]) { s.WithTimestampExtractor(seven) },
		"x=-@1 k=v@2 x=-@3": func(s Stream[string, string]) { s.WithRecordTimestampExtractor(next) },
	} {
		b := NewBuilder()
		in := Source(b, "in", serde.String, serde.String)
		setExtractor(in)
		in.To("out")
		s := newTestApp(t, b, 1, "in", "out")
		s.sendAll("in", "x=-@9000 k=v@9000")
		s.processAll()
		s.restart()
		s.sendAll("in", "x=-@9000")
		s.processAll()
		if s.formatted("out") != want {
			t.Errorf("got %s, want %s", s.formatted("out"), want)
		}
	}
}
