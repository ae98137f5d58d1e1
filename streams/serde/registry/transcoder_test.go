package registry_test

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"
	"google.golang.org/protobuf/types/known/apipb"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
	"github.com/moldau/moldau/streams/serde/registry/avro"
	"github.com/moldau/moldau/streams/serde/registry/protobuf"
)

func TestTranscoder(t *testing.T) {
	server := srfake.New()
	defer server.Close()
	client, err := registry.NewClient(registry.Config{URLs: []string{server.URL()}})
	if err != nil {
		t.Fatal(err)
	}
	transcoder := &registry.Transcoder{Client: client, Avro: avro.NewJSONCodec, Protobuf: protobuf.NewJSONCodec}
	toJSON := func(b []byte) string {
		t.Helper()
		decoded, err := transcoder.ToJSON(t.Context(), serde.Context{}, b)
		if err != nil {
			t.Error(err)
		}
		return strings.ReplaceAll(string(decoded.JSON), " ", "")
	}
	fromJSON := func(s registry.Selector, text string) ([]byte, error) {
		w, err := transcoder.Writer(t.Context(), s)
		if err != nil {
			return nil, err
		}
		return w.FromJSON([]byte(text))
	}
	server.SeedSchema("money", 1, 100, sr.Schema{
		Type:   sr.TypeProtobuf,
		Schema: `syntax = "proto3"; message Money { int32 cents = 1; }`,
	})
	for i, c := range []struct {
		schema        sr.Schema
		text, invalid string
	}{
		{sr.Schema{Schema: `{"type":"record","name":"R","fields":[{"name":"a","type":["null","long"]},
			{"name":"at","type":{"type":"long","logicalType":"timestamp-millis"}}]}`}, `{"a":9007199254740993,"at":"2023-11-14T22:13:20.000Z"}`, `{"a":1,"at":1,"typo":1}`},
		{sr.Schema{Schema: `"bytes"`}, `"YWJj"`, `1`},
		{sr.Schema{Type: sr.TypeJSON, Schema: `{}`}, `{"a":1}`, `{`},
		{sr.Schema{
			Type:       sr.TypeProtobuf,
			References: []sr.SchemaReference{{Name: "money.proto", Subject: "money", Version: 1}},
			Schema: `syntax = "proto3"; import "money.proto"; import "google/protobuf/timestamp.proto";
			message Order { Money total = 1; google.protobuf.Timestamp placed_at = 2; }`,
		},
			`{"total":{"cents":5},"placed_at":"2026-01-01T00:00:00Z"}`, `{"typo":1}`},
	} {
		server.SeedSchema("subject", 1+i, 101+i, c.schema)
		b, err := fromJSON(registry.Selector{Subject: "subject"}, c.text)
		if got := toJSON(b); err != nil || got != c.text {
			t.Errorf("%s came back as %s, %v", c.text, got, err)
		}
		if _, err := fromJSON(registry.Selector{Subject: "subject"}, c.invalid); err == nil {
			t.Errorf("%s was accepted", c.invalid)
		}
	}

	// The serde registers a descriptor instead of a text, and Mixin is not the file's first message.
	mixins, err := protobuf.Serde[*apipb.Mixin](client)
	if err != nil {
		t.Fatal(err)
	}
	b, err := serde.Bind(mixins, serde.Context{Topic: "t"}).Append(nil, &apipb.Mixin{Name: "n", Root: "r"})
	if got := toJSON(b); err != nil || got != `{"name":"n","root":"r"}` {
		t.Errorf("got %s, %v", got, err)
	}
	id, _ := registry.SchemaIDOf(serde.Context{}, b)
	for _, name := range []string{"Mixin", "google.protobuf.Mixin"} {
		again, err := fromJSON(registry.Selector{ID: id, Message: name}, toJSON(b))
		if err != nil || string(again) != string(b) {
			t.Errorf("message %s: wrote %q, %v, want %q", name, again, err, b)
		}
	}
}
