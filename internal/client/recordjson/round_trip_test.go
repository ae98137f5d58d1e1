package recordjson

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/moldau/moldau/streams/serde/registry"
)

// registryWith returns a registry in which the schemas have the IDs from 1 on.
func registryWith(t *testing.T, schemas ...sr.Schema) Schemas {
	server := srfake.New()
	t.Cleanup(server.Close)
	for i, s := range schemas {
		server.SeedSchema(fmt.Sprint("s", i), 1, i+1, s)
	}
	return must(NewSchemas(registry.Config{URLs: []string{server.URL()}}))
}

func withID(id byte, payload []byte) []byte { return append([]byte{0, 0, 0, 0, id}, payload...) }

func randomBytes(rng *rand.Rand, size int) []byte {
	b := make([]byte, size)
	for i := range b {
		b[i] = byte(rng.Uint32())
	}
	return b
}

func randomText(rng *rand.Rand) []byte {
	words := []string{"", "test", "/wAB", "注文", "\x00", `"\`, "9.5", "NaN", "\U0001F600"}
	return []byte(words[rng.IntN(len(words))] + words[rng.IntN(len(words))])
}

func avroBytes(b []byte) []byte { return append(binary.AppendVarint(nil, int64(len(b))), b...) }

// randomAvro returns a type and a value of it. The value is in the shortest encoding.
func randomAvro(rng *rand.Rand, depth int) (schema string, value []byte) {
	name := fmt.Sprint("n", rng.Uint64())
	long := binary.AppendVarint(nil, int64(rng.Uint64())>>rng.IntN(64))
	switch kind := rng.IntN(12 - 2*depth); kind {
	case 0:
		return `"bytes"`, avroBytes(randomBytes(rng, rng.IntN(8)))
	case 1:
		return `"string"`, avroBytes(randomText(rng))
	case 2:
		return `{"type":"fixed","size":3,"name":"` + name + `"}`, randomBytes(rng, 3)
	case 3:
		unit := []string{"millis", "micros", "nanos"}[rng.IntN(3)]
		return `{"type":"long","logicalType":"timestamp-` + unit + `"}`, long
	case 4:
		return `{"type":"fixed","size":4,"name":"` + name + `","logicalType":"decimal","precision":9,"scale":3}`,
			binary.BigEndian.AppendUint32(nil, uint32(rng.Int32N(2e9-1)-1e9+1))
	case 5:
		return `"double"`, binary.LittleEndian.AppendUint64(nil, rng.Uint64()&^(1<<52)) // never NaN
	case 6, 7:
		items, item := randomAvro(rng, depth+1)
		if kind == 6 {
			return `{"type":"array","items":` + items + `}`, slices.Concat([]byte{4}, item, item, []byte{0})
		}
		return `{"type":"map","values":` + items + `}`,
			slices.Concat([]byte{2}, avroBytes(randomText(rng)), item, []byte{0})
	}
	inner, innerValue := randomAvro(rng, depth+1)
	record := `{"type":"record","name":"` + name + `","fields":[{"name":"bytes","type":` + inner + `}]}`
	branch := rng.IntN(5)
	values := [][]byte{nil, avroBytes(randomText(rng)), avroBytes(randomText(rng)), long, innerValue}
	return `["null","string","bytes","long",` + record + `]`, append([]byte{byte(2 * branch)}, values[branch]...)
}

func TestRandomAvroIsEncodedAgainUnchanged(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 125))
	var all []sr.Schema
	var values [][]byte
	for id := byte(1); id <= 200; id++ {
		schema, value := randomAvro(rng, 0)
		all = append(all, sr.Schema{Schema: `{"type":"record","name":"R","fields":[{"name":"f","type":` + schema + `}]}`})
		values = append(values, withID(id, value))
	}
	schemas := registryWith(t, all...)
	for _, value := range values {
		decoded := checkRoundTrip(t, schemas, value)
		// The default of produce over HTTP may refuse what was read, but must not change it.
		w := must(schemas.Writer(t.Context(), registry.Selector{ID: decoded.Schema, AvroJSON: true, RejectBase64: true}))
		got, err := w.FromJSON(decoded.JSON)
		if !bytes.Equal(got, value) && !strings.Contains(fmt.Sprint(err), "stands for bytes") {
			t.Errorf("%s is encoded as %q, %v, want %q", decoded.JSON, got, err, value)
		}
	}
}

func checkRoundTrip(t *testing.T, schemas Schemas, value []byte) Field {
	t.Helper()
	record := &kgo.Record{Topic: "t", Value: value, Timestamp: time.UnixMilli(1)}
	decoded := (&Decoder{Value: Registry, Schemas: schemas}).Decode(t.Context(), record)
	if decoded.Value.Err != nil {
		t.Fatalf("%.200q is not decoded: %v", value, decoded.Value.Err)
	}
	line := decoded.AppendLine(nil)
	r, err := (&Encoder{Topic: "t", Schemas: schemas}).Encode(t.Context(), must(ParseObject(line)))
	if err != nil {
		t.Fatalf("%.500s is not encoded: %v", line, err)
	}
	if !bytes.Equal(r.Value, value) {
		t.Fatalf("%.500s is encoded as %.200q, want %.200q", line, r.Value, value)
	}
	return decoded.Value
}

func envelopeSchema() sr.Schema {
	text := `syntax = "proto3"; import "google/protobuf/any.proto";
		message Envelope { repeated google.protobuf.Any items = 1; }
		message Note { string text = 1; }
		message Wide { repeated Wide all = 1;`
	for i := range 200 {
		text += fmt.Sprintf(" int32 %s%d = %d;", strings.Repeat("f", 100), i, i+2)
	}
	return sr.Schema{Type: sr.TypeProtobuf, Schema: text + "}"}
}

func protoField(number protowire.Number, b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), b)
}

// envelopeOf returns an Envelope with one item. The concatenation of envelopes has all their items.
func envelopeOf(typeName string, content []byte) []byte {
	return protoField(1, append(protoField(1, []byte("type.googleapis.com/"+typeName)), protoField(2, content)...))
}

func framedEnvelope(envelope []byte) []byte { return withID(1, append([]byte{0}, envelope...)) }

func randomEnvelope(rng *rand.Rand, depth int) (b []byte) {
	for range rng.IntN(5 - depth) {
		switch rng.IntN(4) {
		case 0:
			b = append(b, envelopeOf("Note", protoField(1, randomText(rng)))...)
		case 1:
			b = append(b, envelopeOf("google.protobuf.StringValue", protoField(1, randomText(rng)))...)
		case 2:
			b = append(b, envelopeOf("not.Imported", randomBytes(rng, rng.IntN(9)))...)
		default:
			b = append(b, envelopeOf("Envelope", randomEnvelope(rng, depth+1))...)
		}
	}
	return b
}

func TestAnyIsEncodedAgainUnchanged(t *testing.T) {
	schemas := registryWith(t, envelopeSchema())
	rng := rand.New(rand.NewPCG(2, 125))
	for range 200 {
		checkRoundTrip(t, schemas, framedEnvelope(randomEnvelope(rng, 0)))
	}
	note := func(size int) []byte { return envelopeOf("Note", protoField(1, bytes.Repeat([]byte("x"), size))) }
	checkRoundTrip(t, schemas, framedEnvelope(note(400_000)))
	checkRoundTrip(t, schemas, framedEnvelope(bytes.Repeat(note(100), 2000)))
	mixed := append(envelopeOf("a.B", []byte{0xff}), envelopeOf("google.protobuf.Duration", []byte{8, 3})...)
	const want = `{"items":[{"@type":"type.googleapis.com/a.B","value":"/w=="},` +
		`{"@type":"type.googleapis.com/google.protobuf.Duration","value":"3s"}]}`
	if got := checkRoundTrip(t, schemas, framedEnvelope(mixed)).JSON; string(got) != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestAnyIsBounded(t *testing.T) {
	decoder := Decoder{Schemas: registryWith(t, envelopeSchema())}
	nest := func(b []byte, levels int) []byte {
		for range levels {
			b = envelopeOf("Envelope", b)
		}
		return b
	}
	for _, c := range []struct {
		envelope []byte
		want     string
	}{
		{envelopeOf("Wide", bytes.Repeat([]byte{0x0a, 0}, 2000)), "bytes as JSON"},
		{nest(nil, 1000), "nested too deeply"},
		{nest(envelopeOf("a.B", make([]byte, 2<<20)), 40), "nested too deeply"},
	} {
		r := decoder.Decode(t.Context(), &kgo.Record{Value: framedEnvelope(c.envelope)})
		if !strings.Contains(fmt.Sprint(r.Value.Err), c.want) {
			t.Errorf("%d bytes: error %v, want %q", len(c.envelope), r.Value.Err, c.want)
		}
	}
}

func TestCopyKeepsTheMeaningOfSchemaIDs(t *testing.T) {
	amount := func(field string) sr.Schema {
		return sr.Schema{Schema: `{"type":"record","name":"R","fields":[{"name":"` + field + `","type":"long"}]}`}
	}
	source := registryWith(t, amount("cents"))
	other := registryWith(t, amount("celsius"), amount("cents"))
	unavailable := must(NewSchemas(registry.Config{URLs: []string{unavailableRegistry(t)}}))
	record := &kgo.Record{Topic: "t", Key: []byte(int64Bytes(1 << 24)), Value: withID(1, []byte{84}), Timestamp: time.UnixMilli(1)}
	exact := func(schemas Schemas) string {
		r := Exact(record)
		NewIdentifier(schemas).Identify(t.Context(), &r)
		return string(r.AppendLine(nil))
	}
	decoded := string((&Decoder{Schemas: source}).Decode(t.Context(), record).AppendLine(nil))
	const kept = `"\x00\x00\x00\x00\x01T"`
	for _, c := range []struct {
		line   string
		target Schemas
		chosen Encoding
		want   string
	}{
		{exact(source), registryWith(t, amount("cents")), Encoding{}, kept},
		{exact(source), other, Encoding{}, "means another schema"},
		{exact(source), registryWith(t), Encoding{}, "cannot check the schema ID 1 of the value"},
		{exact(source), nil, Encoding{}, kept},
		{exact(source), other, Encoding{Format: Raw}, kept},
		{exact(unavailable), other, Encoding{}, "read without its schema"},
		{exact(unavailable), unavailable, Encoding{}, kept},
		{decoded, source, Encoding{}, kept},
		{strings.Replace(decoded, "cents", "celsius", 1), other, Encoding{}, "name the right one with --value-schema"},
		{decoded, other, Encoding{Format: Registry, Schema: registry.Selector{ID: "2"}}, `\x02T"`},
	} {
		encoder := Encoder{Topic: "t", Value: c.chosen, Schemas: c.target}
		r, err := encoder.Encode(t.Context(), must(ParseObject([]byte(c.line))))
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprintf("%q", r.Value)
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", c.line, got, c.want)
		}
	}
	// Exported files hold the fingerprint.
	if want := `"valueFingerprint":"46c8a17a0bac5304"`; !strings.Contains(exact(source), want) {
		t.Errorf("got %s, want %s", exact(source), want)
	}
}

func unavailableRegistry(t *testing.T) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	t.Cleanup(server.Close)
	return server.URL
}
