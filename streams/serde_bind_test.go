package streams_test

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// text is not a scalar, so that the library also uses its serde to copy it.
type text struct{ Words []string }

func newText(words ...string) text { return text{words} }

func concat(a, b text) text { return text{slices.Concat(a.Words, b.Words)} }

func (t text) String() string { return strings.Join(t.Words, " ") }

// strictValues fails if it is unbound, or if it decodes in another context than it encoded in. Where
// there are headers, the value is in a header.
var strictValues = serde.OfContext(
	func(c serde.Context, dst []byte, v text) ([]byte, error) {
		if c == (serde.Context{}) || c.Key {
			return dst, fmt.Errorf("encode a value in context %+v", c)
		}
		dst = fmt.Appendf(dst, "%s/%d/", c.Topic, c.Usage)
		if c.Headers == nil {
			return append(dst, v.String()...), nil
		}
		c.Headers.Set("text", []byte(v.String()))
		return dst, nil
	},
	func(c serde.Context, b []byte) (text, error) {
		rest, ok := bytes.CutPrefix(b, fmt.Appendf(nil, "%s/%d/", c.Topic, c.Usage))
		if c.Headers != nil && ok {
			rest, ok = c.Headers.Get("text")
		}
		if !ok || c.Key {
			return text{}, fmt.Errorf("decode %q in context %+v", b, c)
		}
		return text{strings.Fields(string(rest))}, nil
	})

// strictKeys fails if it is unbound. Like a schema registry serde, it has a prefix only in topics.
var strictKeys = serde.OfContext(
	func(c serde.Context, dst []byte, key string) ([]byte, error) {
		if !c.Key && c.Usage != serde.Transient {
			return dst, fmt.Errorf("encode a key in context %+v", c)
		}
		return append(append(dst, keyPrefix(c)...), key...), nil
	},
	func(c serde.Context, b []byte) (string, error) {
		key, ok := strings.CutPrefix(string(b), keyPrefix(c))
		if !ok || (!c.Key && c.Usage != serde.Transient) {
			return "", fmt.Errorf("decode key %q in context %+v", b, c)
		}
		return key, nil
	})

func keyPrefix(c serde.Context) string {
	if c.Usage == serde.External || c.Usage == serde.Repartition {
		return "topic:"
	}
	return "store:"
}

type textStream = streams.Stream[string, text]

func unwindow(t streams.Table[streams.Windowed[string], text]) textStream {
	return streams.MapKeys(t.ToStream(), func(w streams.Windowed[string]) string { return w.Key })
}

func concatOpt(a text, b streams.Opt[text]) text {
	other, _ := b.Get()
	return concat(a, other)
}

// TestOperatorsBindSerdes runs each kind of topic and store with serdes that reject a wrong context.
// The topic "right" has k=r, and "left" then gets k=a and k=b, with a restart between all records.
func TestOperatorsBindSerdes(t *testing.T) {
	t.Parallel()
	type builder = *streams.Builder
	right := func(b builder) textStream { return streams.Source(b, "right", strictKeys, strictValues) }
	rightTable := func(b builder) streams.Table[string, text] {
		return streams.TableSource(b, "right", strictKeys, strictValues)
	}
	all := streams.Named("all")
	both := func(b builder, left textStream) streams.GroupedStream[string, text] {
		return left.Merge(right(b)).Repartition(streams.Named("merged")).GroupByKey()
	}
	for name, c := range map[string]struct {
		build func(b builder, left textStream) textStream
		want  string
	}{
		"reduce": {func(b builder, s textStream) textStream {
			return both(b, s).Reduce(concat, all).ToStream()
		}, "r a b"},
		"suppress": {func(b builder, s textStream) textStream {
			return both(b, s).Reduce(concat, all).Suppress(time.Minute).ToStream()
		}, "r a b"},
		"tumbling": {func(b builder, s textStream) textStream {
			return unwindow(streams.SuppressUntilWindowCloses(streams.ReduceWindows(both(b, s),
				streams.Tumbling(time.Minute, streams.Grace(0)), concat, all)))
		}, "r a b"},
		"sliding": {func(b builder, s textStream) textStream {
			return unwindow(streams.ReduceWindows(both(b, s), streams.Sliding(time.Minute, streams.Grace(0)), concat,
				streams.EmitFinal(), all))
		}, "b"},
		"session": {func(b builder, s textStream) textStream {
			return unwindow(streams.ReduceSessions(both(b, s), streams.Session(time.Minute, streams.Grace(0)), concat,
				streams.EmitFinal(), all))
		}, "r a b"},
		"stream join": {func(b builder, s textStream) textStream {
			return streams.LeftJoin(s, right(b), streams.Within(time.Minute, streams.Grace(0)), concatOpt)
		}, "b r"},
		"unmatched": {func(b builder, s textStream) textStream {
			return streams.LeftJoin(s, right(b), streams.Within(time.Millisecond, streams.Grace(0)), concatOpt)
		}, "b"},
		"table join": {func(b builder, s textStream) textStream {
			return streams.JoinTable(s, rightTable(b), concat)
		}, "b r"},
		"global join": {func(b builder, s textStream) textStream {
			rows := streams.GlobalTableSource(b, "right", strictKeys, strictValues)
			return streams.JoinGlobal(s, rows, func(k string, _ text) string { return k }, concat)
		}, "b r"},
		"regroup": {func(b builder, s textStream) textStream {
			rows := streams.GroupTable(streams.JoinTables(s.ToTable(), rightTable(b), concat),
				func(k string, v text) (string, text) { return k, v })
			return rows.WithKeySerde(strictKeys).WithValueSerde(strictValues).Reduce(concat,
				func(text, text) text { return text{} }).ToStream()
		}, "b r"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := streams.NewBuilder()
			c.build(b,
				streams.Source(b, "left", strictKeys,
					strictValues)).WithKeySerde(strictKeys).WithValueSerde(strictValues).To("out")
			d := streamtest.New(t, mustBuild(t, b))
			left := streamtest.Input(d, "left", strictKeys, strictValues)
			right := streamtest.Input(d, "right", strictKeys, strictValues)
			right.Send("k", newText("r"))
			for _, word := range []string{"a", "b"} {
				d.Restart()
				d.Advance(time.Second)
				left.Send("k", newText(word))
			}
			d.Restart()
			d.Advance(time.Hour)
			left.Send("later", newText("x"))
			right.Send("later", newText("x"))
			got := streamtest.Latest(streamtest.Output(d, "out", strictKeys, strictValues))["k"].String()
			if got != c.want {
				t.Errorf("the last result is %q, want %q", got, c.want)
			}
		})
	}
}

// TestSerdeContexts checks the exact contexts, and that the headers that a serde writes to one sink
// do not reach another.
func TestSerdeContexts(t *testing.T) {
	t.Parallel()
	seen := make(map[string]bool)
	note := func(c serde.Context) {
		if c.Usage != serde.Transient {
			seen[fmt.Sprintf("%s key=%t usage=%d headers=%t", c.Topic, c.Key, c.Usage, c.Headers != nil)] = true
		}
	}
	spy := serde.OfContext(func(c serde.Context, dst []byte, v string) ([]byte, error) {
		note(c)
		if c.Headers != nil && !c.Key {
			c.Headers.Set("by", []byte(c.Topic))
		}
		return append(dst, v...), nil
	}, func(c serde.Context, b []byte) (string, error) {
		note(c)
		return string(b), nil
	})
	b := streams.NewBuilder()
	in := streams.SourcePattern(b, "in.*", spy, spy)
	in.ToFunc(func(r streams.Record[string, string]) string { return r.Value })
	in.WithKeySerde(serde.String).WithValueSerde(serde.String).To("plain")
	in.Repartition(streams.Named("r")).ToTable(streams.Materialized("s"))
	d := streamtest.New(t, mustBuild(t, b), streamtest.Topics("in1"))
	streamtest.Input(d, "in1", serde.String, serde.String).SendRecord(streams.Record[string, string]{
		Key:     "k",
		Value:   "out",
		Headers: []streams.Header{{Key: []byte("by"), Value: []byte("producer")}},
	})
	for topic, want := range map[string]string{"out": "[{by out}]", "plain": "[{by producer}]"} {
		got := fmt.Sprintf("%s", streamtest.Output(d, topic, serde.String, serde.String).All()[0].Headers)
		if got != want {
			t.Errorf("the headers in %s are %s, want %s", topic, got, want)
		}
	}
	var want []string
	for _, format := range []string{"in1 key=%t usage=0 headers=true", "out key=%t usage=0 headers=true",
		"streamtest-r-repartition key=%t usage=1 headers=true", "streamtest-s-changelog key=%t usage=2 headers=false"} {
		want = append(want, fmt.Sprintf(format, false), fmt.Sprintf(format, true))
	}
	if got := slices.Sorted(maps.Keys(seen)); !slices.Equal(got, want) {
		t.Errorf("contexts:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// TestGlobalTableKeyErrors checks that a global table reads a record again after a temporary error,
// and can skip a key that cannot be decoded.
func TestGlobalTableKeyErrors(t *testing.T) {
	t.Parallel()
	failures := 2
	keys := serde.OfContext(func(_ serde.Context, dst []byte, k string) ([]byte, error) {
		return append(dst, k...), nil
	},
		func(_ serde.Context, b []byte) (string, error) {
			if string(b) == "bad" {
				return "", errors.New("invalid key")
			}
			failures--
			if failures >= 0 {
				return "", serde.ErrTemporary
			}
			return string(b), nil
		})
	b := streams.NewBuilder()
	rows := streams.GlobalTableSource(b, "rows", keys, serde.String)
	streams.JoinGlobal(streams.Source(b, "in", serde.String, serde.String), rows,
		func(k, _ string) string { return k }, func(_, row string) string { return row }).To("out")
	d := streamtest.New(t, mustBuild(t, b), streamtest.OnFailure(func(streams.Failure) streams.FailureAction {
		return streams.Continue()
	}))
	writer := streamtest.Input(d, "rows", serde.String, serde.String)
	writer.Send("bad", "0")
	writer.Send("k", "1")
	for errors.Is(d.Run(), serde.ErrTemporary) {
	}
	streamtest.Input(d, "in", serde.String, serde.String).Send("k", "")
	if got := streamtest.Latest(streamtest.Output(d, "out", serde.String, serde.String)); got["k"] != "1" {
		t.Errorf("joined %v", got)
	}
}
