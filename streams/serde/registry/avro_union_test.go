package registry_test

import (
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry/avro"
)

// The Go value of the second branch also fits the first (ksqlDB issue 1910 has such a union).
func TestAvroUnionKeepsItsBranch(t *testing.T) {
	t.Parallel()
	const (
		millis = `{"type":"long","logicalType":"timestamp-millis"}`
		date   = `{"type":"int","logicalType":"date"}`
		enum   = `{"type":"enum","name":"E","symbols":["A"]}`
		counts = `{"type":"map","values":"int"}`
	)
	for _, c := range []struct{ first, second, payload string }{
		{first: `"string"`, second: millis, payload: "\x02"},
		{first: date, second: millis, payload: "\x02"},
		{first: `"string"`, second: enum, payload: "\x00"},
		{first: `"bytes"`, second: `{"type":"fixed","name":"F","size":1}`, payload: "x"},
		{first: counts, second: eventSchema("Paid"), payload: "\x02"},
		{first: `"int"`, second: counts, payload: "\x02\x06int\x02\x00"},
	} {
		fake, client := start(t)
		schema := `{"type":"record","name":"R","fields":[{"name":"a","type":[` + c.first + "," + c.second + `]}]}`
		fake.SeedSchema("events-value", 1, 1, sr.Schema{Schema: schema})
		s := serde.Bind(must(avro.Serde[map[string]any](client, schema)), eventsTopic)
		want := "\x00\x00\x00\x00\x01\x02" + c.payload
		read := must(s.Decode([]byte(want)))
		if got := must(s.Append(nil, read)); string(got) != want {
			t.Errorf("[%s,%s]: %x was written again as %x", c.first, c.second, want, got)
		}
	}
}
