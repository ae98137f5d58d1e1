package registry_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
	"github.com/moldau/moldau/streams/serde/registry/avro"
)

// Two record types of a topic each define the type of their field (Confluent's registry issue 1793).
func TestAvroReferencesRepeatADefinition(t *testing.T) {
	t.Parallel()
	const money = `{"type":"record","name":"Money","fields":[{"name":"n","type":"int"},` +
		`{"name":"unit","type":["null",{"type":"enum","name":"Unit","symbols":["EUR","USD"]}]}]}`
	event := func(name, field string) string {
		return `{"type":"record","name":"acme.` + name + `","fields":[{"name":"sum","type":` + field + `}]}`
	}
	for _, c := range []struct {
		from, to   string // how the second definition differs
		isRejected bool
	}{
		{},
		{from: `"Money"`, to: `"acme.Money","doc":"An amount."`},
		{from: `"int"`, to: `{"type":"int"}`},
		{from: `"int"`, to: `"long"`, isRejected: true},
		{from: `"int"`, to: `{"type":"int","logicalType":"date"}`, isRejected: true},
		{from: `"EUR","USD"`, to: `"USD","EUR"`, isRejected: true},
	} {
		fake, client := start(t)
		top := sr.Schema{Schema: `["acme.Created","acme.Paid"]`}
		for n, text := range []string{
			event("Created", money),
			event("Paid", strings.Replace(money, c.from, c.to, 1)),
			strings.Replace(money, "Money", "acme.Money", 1),
		} {
			name := fmt.Sprint(n)
			fake.SeedSchema(name, 1, n+1, sr.Schema{Schema: text})
			top.References = append(top.References, sr.SchemaReference{Name: name, Subject: name, Version: 1})
		}
		fake.SeedSchema("events-value", 1, 9, top)
		payments := must(avro.Serde[map[string]any](client, event("Paid", money), registry.UseLatest()))
		s := serde.Bind(payments, eventsTopic)
		const data = "\x00\x00\x00\x00\x09\x02\x0a\x02\x02"
		read, err := s.Decode([]byte(data))
		if c.isRejected {
			expectError(t, err, "duplicate named type", false)
			continue
		}
		if err != nil || fmt.Sprint(read) != "map[sum:map[n:5 unit:USD]]" {
			t.Fatalf("with %s: read %v with the error %v", c.to, read, err)
		}
		if got := must(s.Append(nil, read)); string(got) != data {
			t.Errorf("with %s: wrote %x, want %x", c.to, got, data)
		}
	}
}
