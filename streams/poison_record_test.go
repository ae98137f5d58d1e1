package streams

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/serde"
)

// failingSerde is a string serde that panics on values containing "panic" and fails on values
// containing "bad".
var failingSerde = serde.Of(func(dst []byte, v string) ([]byte, error) {
	if strings.Contains(v, "panic") {
		panic("unlucky")
	} else if strings.Contains(v, "bad") {
		return nil, errors.New("it is bad")
	}
	return append(dst, v...), nil
}, func(b []byte) (string, error) { return string(b), nil })

// TestPoisonRecordAtCommit checks that when a commit cannot write a store, the responsible record
// is passed to OnFailure and has no effects. All other records count once (ST-16, ST-104).
func TestPoisonRecordAtCommit(t *testing.T) {
	t.Parallel()
	empty := func() string { return "" }
	add := func(_, v, all string) string { return all + v }
	join := func(_, a, b string) string { return a + b }
	for name, build := range map[string]func(GroupedStream[string, string]) Stream[string, string]{
		"a table": func(g GroupedStream[string, string]) Stream[string, string] {
			return Aggregate(g, empty, add, Materialized("all")).WithValueSerde(failingSerde).ToStream()
		},
		"windows": func(g GroupedStream[string, string]) Stream[string, string] {
			return unwindow(AggregateWindows(g, Tumbling(time.Hour, Grace(0)), empty, add,
				Materialized("all")).WithValueSerde(failingSerde).ToStream())
		},
		"sessions": func(g GroupedStream[string, string]) Stream[string, string] {
			return unwindow(AggregateSessions(g, Session(time.Hour, Grace(0)), empty, add, join,
				Materialized("all")).WithValueSerde(failingSerde).ToStream())
		},
	} {
		b := NewBuilder()
		in := stringSource(b, "in")
		in.GroupByKey().Count(Materialized("counts")).ToStream().To("counts")
		MapValues(build(in.GroupByKey()), func(all string) string { return all }).To("out")
		s := newTestApp(t, b, 2, "in", "out", "counts", "dead")
		s.config.OnFailure = adaptFailureHandler(func(f Failure) FailureAction {
			if f.Operator != "store all" || f.Topic != "in" {
				t.Errorf("%s: unexpected failure of %s at %s-%d", name, f.Operator, f.Topic, f.Partition)
			}
			return DeadLetter("dead")
		})
		s.restartWith(rejectingCluster{s.cluster})
		var want []string
		for i := range 200 {
			v := fmt.Sprint(i % 10)
			switch i {
			case 20, 21, 130:
				v = "bad"
			case 70:
				v = "panic"
			case 199:
				v = strings.Repeat("x", 12<<10) // exceeds the changelog's batch size limit
			}
			if len(v) > 1 {
				want = append(want, fmt.Sprintf("in-%d at %d", i%2, i/2))
			}
			s.send("in", int32(i%2), record.Record{
				Key:       []byte([]string{"a", "k0"}[i%2]),
				Value:     []byte(v),
				Timestamp: 1,
			})
		}
		s.processAll()
		var dead []string
		for _, r := range s.read("dead") {
			headers := make(map[string]string)
			for _, h := range r.Headers {
				headers[strings.TrimPrefix(string(h.Key), "__streams.errors.")] = string(h.Value)
			}
			dead = append(dead, fmt.Sprintf("%s-%s at %s", headers["topic"], headers["partition"], headers["offset"]))
		}
		slices.Sort(dead)
		slices.Sort(want)
		if !slices.Equal(dead, want) {
			t.Errorf("%s: the dead letters are %q, want %q", name, dead, want)
		}
		counts, out := latestValues(s.read("counts")), latestValues(s.read("out"))
		if counts["a"] != string(encodeInt64(100-3)) || counts["k0"] != string(encodeInt64(100-2)) ||
			len(out["a"]) != 97 || len(out["k0"]) != 98 {
			t.Errorf("%s: got counts %q and aggregates of length %d and %d",
				name, counts, len(out["a"]), len(out["k0"]))
		}
	}
}

// TestPoisonRecordStopsByDefault checks that without OnFailure the application stops with an error
// that identifies the record.
func TestPoisonRecordStopsByDefault(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	Aggregate(Source(b, "in", serde.String, serde.Float64).GroupByKey(), func() float64 { return 0 },
		func(_ string, v, sum float64) float64 { return sum + v },
		Materialized("sums")).WithValueSerde(serde.JSON[float64]())
	s := newTestApp(t, b, 1, "in")
	for _, v := range []float64{1, 2, math.NaN(), 4} {
		value, err := serde.Float64.Append(nil, v)
		if err != nil {
			t.Fatal(err)
		}
		s.send("in", 0, record.Record{Key: []byte("k"), Value: value})
	}
	err := s.app.RunUntilIdle(s.now)
	if err == nil ||
		!strings.Contains(err.Error(),
			`task 0_0, store sums at offset 2 of in-0: serialize value of key "k": json: unsupported value: NaN (`) {
		t.Errorf("unexpected result: %v", err)
	}
}

// TestUnwritableValueFromTimer checks that an unwritable value from a wall-clock timer stops the
// application and is not blamed on a record.
func TestUnwritableValueFromTimer(t *testing.T) {
	t.Parallel()
	b := NewBuilder()
	store := NewKeyValueStore("kept", serde.String, failingSerde)
	Process(stringSource(b, "in"),
		func() Processor[string, string, string, string] { return &badTimerProcessor{store: store} }, WithStores(store))
	s := newTestApp(t, b, 1, "in")
	s.config.OnFailure = adaptFailureHandler(func(f Failure) FailureAction {
		t.Errorf("unexpected failure of %s at offset %d", f.Operator, f.Offset)
		return Continue()
	})
	s.restart()
	var err error
	for range 5 {
		s.send("in", 0, parseRecord("a=x@1"))
		if err = s.app.RunUntilIdle(s.now); err != nil {
			break
		}
		s.now = s.now.Add(time.Minute)
	}
	if err == nil ||
		!strings.Contains(err.Error(),
			`store kept: serialize value of key "k": it is bad (caused by a wall-clock timer`) {
		t.Errorf("unexpected result: %v", err)
	}
}

// badTimerProcessor stores an unwritable value from a wall-clock timer.
type badTimerProcessor struct{ store KeyValueStore[string, string] }

func (p *badTimerProcessor) Init(c *ProcessorContext[string, string]) error {
	values := p.store.Open(c)
	c.ScheduleWallClock(time.Minute, func(time.Time) error { return values.Put("k", "bad") })
	return nil
}

func (*badTimerProcessor) Process(*ProcessorContext[string, string], Record[string, string]) error {
	return nil
}
