package registry_test

import (
	"fmt"
	"testing"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
	"github.com/moldau/moldau/streams/serde/registry/jsonschema"
)

func TestJSONSchema(t *testing.T) {
	t.Parallel()
	type order struct {
		Quantity int `json:"quantity"`
	}
	for _, id := range []string{"", `"$id":"https://example.com/schemas/order.json",`} {
		fake, client := start(t)
		schema := `{` + id +
			`"title":"Order","type":"object","properties":{"quantity":{"$ref":"count.json"},"pair":{"items":[{},{}]}}}`
		opts := []registry.Option{registry.Subjects(registry.RecordName),
			registry.References(registry.Reference{
				Name:   "count.json",
				Schema: registry.Schema{Text: `{"type":"integer","minimum":1}`},
			})}
		s := serde.Bind(must(jsonschema.Serde[order](client, schema, opts...)), usersTopic)
		b := must(s.Append([]byte("x"), order{2}))
		if got := must(s.Decode(b[1:])); string(b) != "x\x00\x00\x00\x00\x02"+`{"quantity":2}` || got.Quantity != 2 {
			t.Errorf("wrote %q and read %v", b, got)
		}
		if got := fmt.Sprint(subjects(fake)); got != "[Order count.json]" {
			t.Errorf("the subjects are %s", got)
		}

		_, err := s.Append(nil, order{0})
		expectError(t, err, "/quantity", false)
		invalid := must(serde.Bind(must(jsonschema.Unvalidated[order](client, schema, opts...)), usersTopic).Append(nil,
			order{0}))
		_, err = s.Decode(invalid)
		expectError(t, err, "minimum", false)
		_, err = jsonschema.Serde[order](client, schema)
		expectError(t, err, "registry.References", false)
	}
}

func TestJSONSchemaWithInvalidUTF8(t *testing.T) {
	t.Parallel()
	_, client := start(t)
	s := must(jsonschema.Serde[string](client, `{"type":"string"}`))
	for _, usage := range []serde.Usage{serde.External, serde.Repartition, serde.Store, serde.Transient} {
		want := "\xff"
		if usage == serde.External {
			want = "\ufffd"
		}
		bound := serde.Bind(s, serde.Context{Topic: "t", Usage: usage})
		if got := must(bound.Decode(must(bound.Append(nil, "\xff")))); got != want {
			t.Errorf("usage %d: decoded %q, want %q", usage, got, want)
		}
	}
}
