package batchtest

import (
	"testing"
	"time"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

func TestRepartitionKeepsNullKeys(t *testing.T) {
	t.Parallel()
	left := func(v string, _ streams.Opt[string]) string { return v }
	valueOf := func(_, v string) string { return v }
	for name, continueWith := range map[string]func(*streams.Builder, textStream) textStream{
		"sink":    func(_ *streams.Builder, s textStream) textStream { return s },
		"new key": func(_ *streams.Builder, s textStream) textStream { return streams.SelectKey(s, valueOf) },
		"table": func(b *streams.Builder, s textStream) textStream {
			return streams.LeftJoinTable(s, textSource(b, "other").ToTable(), left)
		},
		"stream": func(b *streams.Builder, s textStream) textStream {
			return streams.LeftJoin(s, textSource(b, "other"), streams.Within(time.Minute, streams.Grace(0)), left)
		},
		"global table": func(b *streams.Builder, s textStream) textStream {
			table := streams.GlobalTableSource(b, "other", serde.String, serde.String)
			return streams.LeftJoinGlobal(s, table, valueOf, left)
		},
		"deduplication": func(_ *streams.Builder, s textStream) textStream {
			return s.DeduplicateByKey(time.Hour, streams.Grace(0))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := streams.NewBuilder()
			continueWith(b, textSource(b, "in").Repartition()).To("out")
			d := streamtest.New(t, build(t, b), streamtest.Partitions(3))
			in := streamtest.Input(d, "in", serde.String, serde.String)
			in.SendRecord(streams.Record[string, string]{NullKey: true, Value: "x"})
			d.RunToEnd()
			expect(t, streamtest.Output(d, "out", serde.String, serde.String), "x")
		})
	}
}
