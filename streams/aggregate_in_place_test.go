package streams

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/logtest"
	"github.com/moldau/moldau/streams/internal/taskrunner"
)

type tally = map[string]int

func newTally() tally { return tally{} }

func addOrPanic(_, word string, sum tally) tally {
	sum[word]++
	if word == "bad" {
		panic("after the modification")
	}
	return sum
}

func (ta *testApp) sendWords(words string) {
	for word := range strings.FieldsSeq(words) {
		ta.send("in", 0 /* partition */, record.Record{Key: []byte("k"), Value: []byte(word), Timestamp: 1})
	}
}

func TestHalfAppliedUpdateIsNotCommitted(t *testing.T) {
	t.Parallel()
	moveTally := func(_ string, to, from tally) tally {
		maps.Copy(to, from)
		clear(from)
		return to
	}
	byKey := func(windows Table[Windowed[string], tally]) Stream[string, tally] {
		return MapKeys(windows.ToStream(), func(w Windowed[string]) string { return w.Key })
	}
	for name, build := range map[string]func(GroupedStream[string, string]) Stream[string, tally]{
		"table": func(g GroupedStream[string, string]) Stream[string, tally] {
			return Aggregate(g, newTally, addOrPanic).ToStream()
		},
		"tumbling": func(g GroupedStream[string, string]) Stream[string, tally] {
			return byKey(AggregateWindows(g, Tumbling(time.Hour, Grace(0)), newTally, addOrPanic))
		},
		"sliding": func(g GroupedStream[string, string]) Stream[string, tally] {
			return byKey(AggregateWindows(g, Sliding(time.Hour, Grace(0)), newTally, addOrPanic))
		},
		"sessions": func(g GroupedStream[string, string]) Stream[string, tally] {
			return byKey(AggregateSessions(g, Session(time.Hour, Grace(0)), newTally, addOrPanic, moveTally))
		},
	} {
		b := NewBuilder().UseJSON()
		in := stringSource(b, "in")
		in.To("copy")
		build(in.GroupByKey()).To("out")
		s := newTestApp(t, b, 1, "in", "copy", "out")
		s.sendWords("a a bad a bad b")
		if err := s.app.RunUntilIdle(s.now); !strings.Contains(fmt.Sprint(err), "after the modification") {
			t.Fatalf("%s without OnFailure: %v", name, err)
		}

		failures := 0
		s.config.OnFailure = adaptFailureHandler(func(Failure) FailureAction { failures++; return Continue() })
		s.restart()
		s.processAll()
		s.now = s.now.Add(2 * s.config.CommitInterval) // aggregators update in place again
		s.sendWords("b bad")
		s.processAll()
		got := fmt.Sprint(latestValues(s.read("out"))["k"], " ", failures, len(s.read("copy")))
		if want := `{"a":3,"b":2} 3 8`; got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
}

func TestFailureHandlerDoesNotMakeAggregatorsCopy(t *testing.T) {
	b := NewBuilder().UseJSON()
	seen := make(map[string]tally) // by address
	Aggregate(stringSource(b, "in").GroupByKey(), newTally, func(_, _ string, sum tally) tally {
		seen[fmt.Sprintf("%p", sum)] = sum
		return sum
	})
	s := newTestApp(t, b, 1, "in")
	s.config.OnFailure = adaptFailureHandler(func(Failure) FailureAction { return Continue() })
	s.restart()
	s.sendWords("a b c")
	s.processAll()
	if len(seen) != 1 {
		t.Errorf("the aggregator got %d maps", len(seen))
	}
}

func TestLargeRowIsReportedOnce(t *testing.T) {
	b := NewBuilder()
	stringSource(b, "in").GroupByKey().Reduce(func(all, v string) string { return all + v })
	s := newTestApp(t, b, 1, "in")
	warnings := 0
	s.config.TopicConfigs = taskrunner.TopicConfigs{"*": {"max.message.bytes": "10000"}}
	s.config.Logger = logtest.To(func(msg string, err error) {
		if strings.Contains(msg, "reached half") && strings.Contains(err.Error(), "CountDistinct") {
			warnings++
		}
	})
	s.restart()
	for i, want := range []int{0, 0, 1, 1} {
		s.sendWords(strings.Repeat("x", 2000))
		s.processAll()
		if warnings != want {
			t.Fatalf("%d warnings after %d records, want %d", warnings, i+1, want)
		}
	}
}
