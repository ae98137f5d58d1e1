package streams_test

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

// TestValueSerde checks that the store of a derived table and a downstream sink use the serde, also
// after a restore.
func TestValueSerde(t *testing.T) {
	t.Parallel()
	type table = streams.Table[string, string]
	quoted := serde.JSON[string]()
	opts := []streams.Option{streams.Materialized("result"), streams.ValueSerde(quoted)}
	for name, derive := range map[string]func(left, right table) table{
		"MapTable": func(left, _ table) table {
			return streams.MapTable(left, func(v string) string { return v + "|r" }, opts...)
		},
		"JoinTables": func(left, right table) table { return streams.JoinTables(left, right, joinTexts, opts...) },
		"JoinForeignKey": func(left, right table) table {
			return streams.JoinForeignKey(left, right, func(k, _ string) (string, bool) { return k, true }, joinTexts, opts...)
		},
	} {
		b := streams.NewBuilder()
		derive(textSource(b, "left").ToTable(), textSource(b, "right").ToTable()).ToStream().To("out")
		d := startDriver(t, b)
		textInput(d, "right").Send("k", "r")
		textInput(d, "left").Send("k", "old")
		d.Restart()
		textInput(d, "left").Send("k", "l")
		got := fmt.Sprint(streamtest.Store(d, "result", serde.String, serde.String), streamtest.Latest(streamtest.Output(d, "out", serde.String, serde.String)))
		if want := `map[k:"l|r"] map[k:"l|r"]`; got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
	}
	checkBuildError(t, "the table has values of type string", func(b *streams.Builder) {
		streams.MapTable(textSource(b, "in").ToTable(), func(v string) string { return v }, streams.ValueSerde(serde.Int64))
	})
}
