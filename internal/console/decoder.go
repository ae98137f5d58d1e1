package console

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
)

// field is a key or value as text. A null one is a nil *field.
type field struct {
	Format string `json:"format"` // text, json, hex, avro, protobuf or json-schema
	Text   string `json:"text"`
	Bytes  int    `json:"bytes"` // in the record
	Schema string `json:"schema,omitempty"`
	Note   string `json:"note,omitempty"` // why data with a schema ID is shown as hex
}

// schemaFailuresMax limits the failed registry requests of one query. Binary data can look as if each
// record had another schema ID.
const schemaFailuresMax = 8

// decoder converts the records of one query. It is safe for concurrent use.
type decoder struct {
	registry *registry.Transcoder // may be nil
	mu       struct {
		sync.Mutex
		failed map[string]error // by schema ID
		fatal  error            // why the registry is not asked any more
		loaded map[string]bool
	}
}

// match converts r, and reports whether it passes the query's filter. The filter sees all of it.
func (d *decoder) match(ctx context.Context, r *kgo.Record, q recordQuery) (record, bool) {
	var headers serde.Headers
	out := record{Partition: r.Partition, Offset: r.Offset, Timestamp: r.Timestamp.UnixMilli(), Headers: []header{}}
	for _, h := range r.Headers {
		headers = append(headers, moldau.Header{Key: []byte(h.Key), Value: h.Value})
		out.Headers = append(out.Headers, header{h.Key, plainField(h.Value)})
	}
	out.Key = d.decode(ctx, serde.Context{Key: true, Headers: &headers}, r.Key)
	out.Value = d.decode(ctx, serde.Context{Headers: &headers}, r.Value)
	texts := []*string{}
	add := func(f *field) {
		if f != nil {
			texts = append(texts, &f.Text)
		}
	}
	add(out.Key)
	add(out.Value)
	own := len(texts)
	for i := range out.Headers {
		texts = append(texts, &out.Headers[i].Key)
		add(out.Headers[i].Value)
	}
	filter := strings.ToLower(q.Filter)
	if filter != "" && !slices.ContainsFunc(texts, func(text *string) bool { return strings.Contains(strings.ToLower(*text), filter) }) {
		return record{}, false
	}
	for i, text := range texts {
		limit := previewBytes
		if q.Full {
			limit = fullBytes
		} else if i >= own {
			limit /= 16
		}
		out.Truncated = out.Truncated || len(*text) > limit
		*text = strings.Clone(strings.ToValidUTF8((*text)[:min(len(*text), limit)], "")) // do not retain the batch
	}
	if !q.Full && len(out.Headers) > previewHeaders {
		out.Headers, out.Truncated = slices.Clone(out.Headers[:previewHeaders]), true
	}
	return out, true
}

func (d *decoder) decode(ctx context.Context, c serde.Context, b []byte) *field {
	id, ok := registry.SchemaIDOf(c, b)
	if !ok || b == nil || d.registry == nil {
		return plainField(b)
	}
	err := d.earlierFailure(id)
	if err == nil {
		var t registry.Transcoded
		t, err = d.registry.ToJSON(ctx, c, b)
		d.noteOutcome(id, t.Type != "", err)
		if err == nil {
			var compact bytes.Buffer
			_ = json.Compact(&compact, t.JSON) // it is valid; Protobuf's encoder adds random spaces
			format := map[string]string{"AVRO": "avro", "PROTOBUF": "protobuf", "JSON": "json-schema"}[t.Type]
			return &field{Format: format, Text: compact.String(), Bytes: len(b), Schema: t.SchemaID}
		}
	}
	f := plainField(b)
	f.Note = err.Error()
	return f
}

// earlierFailure returns the reason not to ask the registry for a schema, or nil.
func (d *decoder) earlierFailure(id string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.mu.failed[id]; err != nil || d.mu.loaded[id] {
		return err
	}
	return d.mu.fatal
}

func (d *decoder) noteOutcome(id string, loaded bool, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.failed == nil {
		d.mu.failed, d.mu.loaded = map[string]error{}, map[string]bool{}
	}
	if loaded {
		d.mu.loaded[id] = true
		return
	}
	if d.mu.failed[id] = err; errors.Is(err, serde.ErrTemporary) {
		d.mu.fatal = err
	} else if len(d.mu.failed) >= schemaFailuresMax {
		d.mu.fatal = errors.New("the schema was not looked up, because too many other lookups have failed")
	}
}

// plainField shows b as JSON, as text, or else in hexadecimal.
func plainField(b []byte) *field {
	isControl := func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }
	switch trimmed := bytes.TrimSpace(b); {
	case b == nil:
		return nil
	case !utf8.Valid(b) || bytes.ContainsFunc(b, isControl):
		return &field{Format: "hex", Text: hex.EncodeToString(b), Bytes: len(b)}
	case len(trimmed) > 0 && (trimmed[0] == '{' || trimmed[0] == '[') && json.Valid(b):
		return &field{Format: "json", Text: string(b), Bytes: len(b)}
	}
	return &field{Format: "text", Text: string(b), Bytes: len(b)}
}
