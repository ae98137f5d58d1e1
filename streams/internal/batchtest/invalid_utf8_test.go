package batchtest

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/moldautest"
	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
)

// The test driver is stricter than an application, so this test needs a broker.
func TestInternalJSONRejectsInvalidUTF8(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("runs applications against a broker")
	}
	type stream = streams.Stream[string, string]
	text := serde.JSON[string]()
	c := moldautest.Start(t, moldautest.Topics(1, "in", "out"))
	c.Produce(t, &kgo.Record{Topic: "in", Key: []byte("\xff"), Value: []byte("\xfe")})
	for name, add := range map[string]func(stream){
		"top": func(s stream) {
			streams.TopN(s.ToTable(), 1, func(_, _ string) (string, int) { return "all", 0 })
		},
		"store-key":   func(s stream) { s.WithKeySerde(text).GroupByKey().Count() },
		"store-value": func(s stream) { s.WithValueSerde(text).ToTable(streams.Materialized("rows")) },
		"repartition": func(s stream) { s.WithValueSerde(text).Repartition().To("out") },
		"output":      func(s stream) { s.WithValueSerde(text).To("out") },
	} {
		b := streams.NewBuilder().UseJSON()
		add(streams.Source(b, "in", serde.String, serde.String))
		app, err := streams.New(build(t, b), streams.Config{
			ApplicationID: name,
			Brokers:       c.Addrs(),
			Logger:        slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		want := "not valid UTF-8"
		if name == "output" {
			want = "<nil>"
		}
		if err := app.CatchUp(t.Context()); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: CatchUp returned %v, want %s", name, err, want)
		}
	}
}
