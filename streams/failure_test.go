package streams

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/serde"
)

// addFailingOperators builds a topology that panics for the value 13 and returns an error for 14.
func addFailingOperators(b *Builder) {
	numbers := Source(b, "in", serde.String, serde.Int64)
	good := MapValues(numbers, func(n int64) int64 {
		if n == 13 {
			panic("unlucky")
		}
		return n
	})
	Process(good, func() Processor[string, int64, string, int64] { return rejectingProcessor{} }).To("out")
}

type rejectingProcessor struct{}

func (rejectingProcessor) Process(c *ProcessorContext[string, int64], r Record[string, int64]) error {
	if r.Value == 14 {
		return errors.New("too much")
	}
	c.Forward(r)
	return nil
}

func encodeInt64(n int64) []byte {
	b, _ := serde.Int64.Append(nil, n) // never fails
	return b
}

// TestDeadLetters checks that records that fail to deserialize, panic or cause an error go to the
// dead letter topic with the cause, while processing continues. Each is committed exactly once,
// even if there is no other output (ST-16, ST-104, ST-105).
func TestDeadLetters(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	addFailingOperators(b)
	s := newTestApp(t, b, 1, "in", "out", "dead")
	s.config.OnFailure = adaptFailureHandler(func(f Failure) FailureAction {
		if f.Offset == 4 {
			return Continue()
		}
		return DeadLetter("dead")
	})
	s.restart()
	for _, v := range [][]byte{
		encodeInt64(1), []byte("short"), encodeInt64(13), encodeInt64(14), []byte("skipped"),
		encodeInt64(2), []byte("short again"),
	} {
		s.send("in", 0, record.Record{Key: []byte("k"), Value: v})
		s.processAll()
	}
	s.restart()
	s.processAll()
	if out := s.read("out"); len(out) != 2 {
		t.Errorf("got %d output records, want 2", len(out))
	}
	var deadLetters []string
	for _, r := range s.read("dead") {
		headers := make(map[string]string)
		for _, h := range r.Headers {
			headers[strings.TrimPrefix(string(h.Key), "__streams.errors.")] = string(h.Value)
		}
		message, _, _ := strings.Cut(headers["message"], "\n")
		deadLetters = append(deadLetters, fmt.Sprintf("%s/%s/%s %s: %s",
			headers["topic"], headers["partition"], headers["offset"], headers["exception"], message))
		if strings.Contains(message, "panic") != strings.Contains(headers["stacktrace"], "addFailingOperators") {
			t.Errorf("%s has the stack %q", message, headers["stacktrace"])
		}
	}
	want := `in/0/1 *errors.errorString: deserialize value: int64 of 5 bytes, want 8
in/0/2 *taskrunner.panicError: panic: unlucky
in/0/3 *errors.errorString: too much
in/0/6 *errors.errorString: deserialize value: int64 of 11 bytes, want 8`
	if got := strings.Join(deadLetters, "\n"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

// TestFailureIncludesRecord checks that OnFailure receives the whole record, both for a processing
// failure and for a rejected write (ST-104).
func TestFailureIncludesRecord(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	stringSource(b, "in").Peek(func(_, v string) {
		if v == "worse" {
			panic("unlucky")
		}
	}).To("out")
	s := newTestApp(t, b, 1, "in", "out")
	var failures, descriptions []string
	s.config.OnFailure = adaptFailureHandler(func(f Failure) FailureAction {
		failures = append(failures,
			fmt.Sprintf("%s %d %s=%s@%d %s", f.Topic, f.Offset, f.Key, f.Value, f.Timestamp, f.Headers))
		descriptions = append(descriptions, f.String())
		return Continue()
	})
	s.restartWith(rejectingCluster{s.cluster})
	for _, input := range []string{"a=worse@5", "b=bad@7"} {
		r := parseRecord(input)
		r.Headers = []Header{{Key: []byte("from"), Value: r.Key}}
		s.send("in", 0, r)
	}
	s.processAll()
	got := strings.Join(failures, ", ")
	want := "in 0 a=worse@5 [{from a}], out -1 b=bad@7 [{from b}]"
	if got != want {
		t.Errorf("got failures %s, want %s", got, want)
	}
	if !strings.Contains(descriptions[0], " at offset 0 of in-0: ") ||
		!strings.Contains(descriptions[1], "a record for out-0: ") {
		t.Errorf("Failure.String returned %q", descriptions)
	}
}

// TestFailureStopsByDefault checks that without OnFailure a failure stops the application with an
// error that gives the record's position.
func TestFailureStopsByDefault(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	addFailingOperators(b)
	s := newTestApp(t, b, 1, "in", "out")
	s.send("in", 0, record.Record{Key: []byte("k"), Value: encodeInt64(14)})
	err := s.app.RunUntilIdle(s.now)
	if err == nil ||
		!strings.Contains(err.Error(),
			"task 0_0, KSTREAM-PROCESSOR-0000000002 at offset 0 of in-0: too much (inspect the record "+
				"with `moldau consume in --partition 0 --from 0 --max 1`") {
		t.Errorf("unexpected result: %v", err)
	}
}

// TestFailureDownstreamOfTable checks that failures in the changes that a commit emits are handled
// one change at a time.
func TestFailureDownstreamOfTable(t *testing.T) {
	t.Parallel()
	for name, build := range map[string]func(Stream[string, string]) Stream[string, string]{
		"a table": func(in Stream[string, string]) Stream[string, string] {
			return in.GroupByKey().Reduce(keepLatest).ToStream()
		},
		"windows": func(in Stream[string, string]) Stream[string, string] {
			return unwindow(ReduceWindows(in.GroupByKey(), Tumbling(time.Minute, Grace(0)), keepLatest).ToStream())
		},
		"sessions": func(in Stream[string, string]) Stream[string, string] {
			return unwindow(ReduceSessions(in.GroupByKey(), Session(time.Minute, Grace(0)), keepLatest).ToStream())
		},
	} {
		b := NewBuilder()
		build(stringSource(b, "in")).Peek(func(_, v string) {
			if v == "bad" {
				panic("unlucky")
			}
		}).To("out")
		s := newTestApp(t, b, 1, "in", "out")
		for _, input := range []string{"a=x@1", "b=bad@1", "c=x@1"} {
			s.send("in", 0, parseRecord(input))
		}
		if err := s.app.RunUntilIdle(s.now); err == nil || !strings.Contains(err.Error(), "panic: unlucky") {
			t.Errorf("panic downstream of %s: got error %v", name, err)
		}
		s.config.OnFailure = adaptFailureHandler(func(Failure) FailureAction { return Continue() })
		s.restart()
		s.processAll()
		if out := s.read("out"); len(out) != 2 {
			t.Errorf("downstream of %s: got %d changes, want the 2 valid ones", name, len(out))
		}
	}
}

// unwindow replaces each windowed key with its inner key.
func unwindow(s Stream[Windowed[string], string]) Stream[string, string] {
	return Map(s, func(k Windowed[string], v string) (string, string) { return k.Key, v })
}

// concat concatenates values and panics for "bad".
func concat(sum, next string) string {
	if next == "bad" {
		panic("unlucky")
	}
	return sum + next
}

// TestFailureIsIsolated checks that skipping a failed record loses nothing else. A deferred change
// that fails when it is emitted affects neither the record that triggered it nor later changes
// (ST-16, ST-53, ST-70).
func TestFailureIsIsolated(t *testing.T) {
	t.Parallel()
	empty := func() string { return "" }
	add := func(_, v, sum string) string { return concat(sum, v) }
	merge := func(_, a, b string) string { return a + b }
	panicOnBad := func(s Stream[string, string]) Stream[string, string] {
		return MapValues(s, func(v string) string { return concat("", v) })
	}
	tens := Tumbling(10*time.Millisecond, Grace(0))
	gap := Session(10*time.Millisecond, Grace(time.Hour))
	for name, c := range map[string]struct {
		build     func(left, right Stream[string, string]) Stream[string, string]
		in        string // a ">" prefix sends the record to the topic right
		out, dead string
	}{
		"the record that closes windows": {func(in, _ Stream[string, string]) Stream[string, string] {
			return unwindow(AggregateWindows(in.GroupByKey(), tens, empty, add, EmitFinal()).ToStream())
		}, "a=1@1 b=2@1 c=3@1 x=bad@15 x=good@16 x=end@50", "a=1 b=2 c=3 x=good", "x=bad"},
		"the record that closes sliding windows": {func(in, _ Stream[string, string]) Stream[string, string] {
			return unwindow(AggregateWindows(in.GroupByKey(), Sliding(10*time.Millisecond, Grace(0)), empty, add,
				EmitFinal()).ToStream())
		}, "a=1@10 b=2@10 x=bad@30 x=good@31 x=end@50", "a=1 b=2 x=good", "x=bad"},
		"downstream of windows": {func(in, _ Stream[string, string]) Stream[string, string] {
			return panicOnBad(unwindow(ReduceWindows(in.GroupByKey(), tens, keepLatest, EmitFinal()).ToStream()))
		}, "a=bad@1 b=2@1 c=3@1 x=good@15 x=end@50", "b=2 c=3 x=good", ""},
		"downstream of sessions": {func(in, _ Stream[string, string]) Stream[string, string] {
			return panicOnBad(unwindow(ReduceSessions(in.GroupByKey(), Session(10*time.Millisecond, Grace(0)),
				keepLatest, EmitFinal()).ToStream()))
		}, "a=bad@1 b=2@1 c=3@1 x=good@25 x=end@50", "b=2 c=3 x=good", ""},
		"downstream of Suppress": {func(in, _ Stream[string, string]) Stream[string, string] {
			return panicOnBad(in.GroupByKey().Reduce(keepLatest, EmitEach()).Suppress(10 * time.Millisecond).ToStream())
		}, "a=bad@1 b=2@2 x=good@15 y=end@50", "b=2 x=good", ""},
		"between sessions": {func(in, _ Stream[string, string]) Stream[string, string] {
			return unwindow(AggregateSessions(in.GroupByKey(), gap, empty, add, merge).ToStream())
		}, "k=A@100 k=B@116 k=bad@108", "k=A k=B", "k=bad"},
		"between sessions, each change": {func(in, _ Stream[string, string]) Stream[string, string] {
			return unwindow(AggregateSessions(in.GroupByKey(), gap, empty, add, merge, EmitEach()).ToStream())
		}, "k=A@100 k=B@116 k=bad@108", "k=A k=B", "k=bad"},
		"first of a sliding window": {func(in, _ Stream[string, string]) Stream[string, string] {
			return unwindow(AggregateWindows(in.GroupByKey(), Sliding(10*time.Millisecond, Grace(0)), empty,
				add).ToStream())
		}, "k=bad@100", "", "k=bad"},
		"first of a key": {func(in, _ Stream[string, string]) Stream[string, string] {
			return Aggregate(in.GroupByKey(), empty, add).ToStream()
		}, "k=bad@1 j=1@1", "j=1", "k=bad"},
		"first of a key in a window": {func(in, _ Stream[string, string]) Stream[string, string] {
			return unwindow(AggregateWindows(in.GroupByKey(), tens, empty, add).ToStream())
		}, "k=bad@1 j=1@1", "j=1", "k=bad"},
		"a pair": {func(left, right Stream[string, string]) Stream[string, string] {
			return LeftJoin(left, right, Within(10*time.Millisecond, Grace(0)), func(l string, r Opt[string]) string {
				return concat(l, r.value)
			})
		}, "k=L@100 >k=bad@101 x=end@1000", "k=L", "k=bad"},
		"an unmatched record": {func(left, right Stream[string, string]) Stream[string, string] {
			return LeftJoin(left, right, Within(10*time.Millisecond, Grace(0)), func(l string, _ Opt[string]) string {
				return concat("", l)
			})
		}, "k=bad@100 j=1@100 g=good@200 x=end@300", "j=1 g=good", ""},
	} {
		b := NewBuilder()
		c.build(stringSource(b, "in"), stringSource(b, "right")).To("out")
		s := newTestApp(t, b, 1, "in", "right", "out", "dead")
		s.config.OnFailure = adaptFailureHandler(func(Failure) FailureAction { return DeadLetter("dead") })
		s.restart()
		for input := range strings.FieldsSeq(c.in) {
			topic := "in"
			if input[0] == '>' {
				topic, input = "right", input[1:]
			}
			s.send(topic, 0, parseRecord(input))
			s.processAll()
		}
		for topic, want := range map[string]string{"out": c.out, "dead": c.dead} {
			var got []string
			for _, r := range s.read(topic) {
				got = append(got, string(r.Key)+"="+string(r.Value))
			}
			if got := strings.Join(got, " "); got != want {
				t.Errorf("%s: topic %q has %q, want %q", name, topic, got, want)
			}
		}
	}
}

// TestDeferredFailureStopsBeforeNextRecord checks that a failure in a deferred change stops the
// application before the next record, not at the next commit.
func TestDeferredFailureStopsBeforeNextRecord(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	seen := 0
	in := stringSource(b, "in").Peek(func(_, _ string) { seen++ })
	ReduceWindows(in.GroupByKey(), Tumbling(10*time.Millisecond, Grace(0)), keepLatest,
		EmitFinal()).ToStream().Peek(func(Windowed[string], string) { panic("unlucky") })
	s := newTestApp(t, b, 1, "in")
	for _, input := range []string{"a=1@1", "a=2@15", "a=3@16"} {
		s.send("in", 0, parseRecord(input))
	}
	err := s.app.RunUntilIdle(s.now)
	if err == nil || !strings.Contains(err.Error(), "panic: unlucky") ||
		!strings.Contains(err.Error(), "to continue after such a failure") || seen != 2 {
		t.Errorf("after %d records: got error %v", seen, err)
	}
}
