package batchtest

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// The application restores its state between two records that differ only in invalid bytes.
func TestInternalJSONKeepsInvalidUTF8(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs applications against a broker")
	}
	type stream = streams.Stream[string, string]
	text := serde.JSON[string]()
	concat := func(a, b string) string { return a + b }
	valueOf := func(_, v string) string { return v }
	keepLeft := func(v string, _ streams.Opt[string]) string { return v }
	unchanged := []string{"\xfe", "\xff"}
	for name, test := range map[string]struct {
		add  func(*streams.Builder, stream) stream
		want []string
	}{
		"top": {
			add: func(_ *streams.Builder, s stream) stream {
				top := streams.TopN(s.ToTable(), 1, func(_, _ string) (string, int) { return "all", 0 })
				return streams.MapValues(top.ToStream(), func(rows []streams.KeyValue[string, string]) string {
					return rows[0].Value
				})
			},
			want: unchanged,
		},
		"key": {
			add: func(_ *streams.Builder, s stream) stream {
				return streams.GroupBy(s, valueOf).WithKeySerde(text).Reduce(concat).ToStream()
			},
			want: unchanged,
		},
		"value": {
			add: func(_ *streams.Builder, s stream) stream {
				return s.WithValueSerde(text).Repartition().GroupByKey().Reduce(concat).ToStream()
			},
			want: []string{"\xfe", "\xfe\xff"},
		},
		"regroup": {
			add: func(_ *streams.Builder, s stream) stream {
				rows := s.WithValueSerde(text).ToTable()
				grouped := streams.GroupTable(rows, func(k, v string) (string, string) { return k, v })
				return grouped.WithKeySerde(text).WithValueSerde(text).Reduce(concat, strings.TrimPrefix).ToStream()
			},
			want: unchanged,
		},
		"suppress": {
			add: func(_ *streams.Builder, s stream) stream {
				return streams.SelectKey(s, valueOf).Repartition().WithKeySerde(text).ToTable().Suppress(0).ToStream()
			},
			want: unchanged,
		},
		"foreign-key": {
			add: func(b *streams.Builder, s stream) stream {
				left := s.WithValueSerde(text).ToTable()
				right := streams.TableSource(b, "table", text, text)
				foreignKey := func(_, v string) (string, bool) { return v, true }
				return streams.LeftJoinForeignKey(left, right, foreignKey, keepLeft).ToStream()
			},
			want: unchanged,
		},
		"lookup": {
			add: func(b *streams.Builder, s stream) stream {
				s = streams.SelectKey(s, valueOf).WithKeySerde(text)
				table := streams.TableSource(b, "table", text, text, streams.LoadByTime())
				return streams.LeftJoinTable(s, table, keepLeft)
			},
			want: unchanged,
		},
		"global": {
			add: func(b *streams.Builder, s stream) stream {
				return streams.LeftJoinGlobal(s, streams.GlobalTableSource(b, "table", text, text), valueOf, keepLeft)
			},
			want: unchanged,
		},
		"deduplicate": {
			add: func(_ *streams.Builder, s stream) stream {
				return streams.SelectKey(s, valueOf).WithKeySerde(text).DeduplicateByKey(time.Hour, streams.Grace(0))
			},
			want: unchanged,
		},
		"async": {
			add: func(_ *streams.Builder, s stream) stream {
				call := func(_ context.Context, _, v string) (string, error) { return v, nil }
				return streams.AsyncMapValues(s.WithKeySerde(text), 2, call)
			},
			want: unchanged,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := moldautest.Start(t, moldautest.Topics(3, "in", "table", "out"))
			var mu sync.Mutex
			var got []string
			for _, value := range unchanged {
				c.Produce(t, &kgo.Record{Topic: "in", Key: []byte("\xfd"), Value: []byte(value)})
				b := streams.NewBuilder().UseJSON()
				results := test.add(b, streams.Source(b, "in", serde.String, serde.String))
				results.WithValueSerde(text).To("out")
				results.ForEach(func(_, v string) {
					mu.Lock()
					defer mu.Unlock()
					got = append(got, v)
				})
				app, err := streams.New(build(t, b), streams.Config{
					ApplicationID: name,
					Brokers:       c.Addrs(),
					Logger:        slog.New(slog.DiscardHandler),
					OnFailure:     func(streams.Failure) streams.FailureAction { return streams.Continue() },
				})
				if err != nil {
					t.Fatal(err)
				}
				if err := app.RunToEnd(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if !slices.Equal(got, test.want) {
				t.Fatalf("the results are %q, want %q", got, test.want)
			}
			want, _ := text.Append(nil, "\xfe")
			if output := c.Consume(t, "out", 1)[0].Value; string(output) != string(want) {
				t.Errorf("the output is %q, want %q", output, want)
			}
		})
	}
}
