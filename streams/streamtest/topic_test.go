package streamtest_test

import (
	"testing"

	"github.com/moldau/moldau/streams"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/streamtest"
)

func TestLatestIgnoresNullKeys(t *testing.T) {
	t.Parallel()
	b := streams.NewBuilder()
	streams.Source(b, "in", serde.String, serde.String).To("out")
	d := streamtest.New(t, build(t, b))
	in := streamtest.Input(d, "in", serde.String, serde.String)
	in.Send("", "empty key")
	in.SendRecord(streams.Record[string, string]{NullKey: true, Value: "null key"})
	if got := streamtest.Latest(streamtest.Output(d, "out", serde.String, serde.String)); got[""] != "empty key" {
		t.Errorf("got the rows %q", got)
	}
}
