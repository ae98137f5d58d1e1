package streamtest_test

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

func TestInputFollowsDeclaredPartitioner(t *testing.T) {
	t.Parallel()
	byLastByte := func(key string, n int) int { return int(key[len(key)-1]) % n }
	for _, source := range []func(*streams.Builder) streams.Table[string, string]{
		func(b *streams.Builder) streams.Table[string, string] {
			return streams.TableSource(b, "rows", serde.String, serde.String, streams.HashPartitioner(streams.CRC32))
		},
		func(b *streams.Builder) streams.Table[string, string] {
			return streams.TableSource(b, "rows", serde.String, serde.String).WithPartitioner(byLastByte)
		},
	} {
		b := streams.NewBuilder()
		rows := source(b)
		lookups := streams.Source(b, "lookups", serde.String, serde.String).Repartition()
		streams.JoinTable(lookups, rows, func(l, r string) string { return l + r }).To("out")
		topology, err := b.Build()
		if err != nil {
			t.Fatal(err)
		}
		d := streamtest.New(t, topology, streamtest.Partitions(3))
		for _, topic := range []string{"rows", "lookups"} {
			in := streamtest.Input(d, topic, serde.String, serde.String)
			for n := range 20 {
				in.Send(fmt.Sprint("k", n), "v")
			}
		}
		if got := streamtest.Latest(streamtest.Output(d, "out", serde.String, serde.String)); len(got) != 20 {
			t.Errorf("%d of 20 keys were joined", len(got))
		}
	}
}
