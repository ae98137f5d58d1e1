package console

import (
	"bytes"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/admin"
	"github.com/moldau/moldau/internal/kit/fair"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
)

// field is a key or value as text. A null one is a nil *field.
type field struct {
	Format    string `json:"format"` // text, json, hex, avro, protobuf, json-schema or omitted
	Text      string `json:"text"`
	Truncated bool   `json:"truncated,omitempty"`
	Bytes     int    `json:"bytes"` // in the record
	Schema    string `json:"schema,omitempty"`
	Note      string `json:"note,omitempty"` // why data with a schema ID is shown as hex
}

// content is a key or value after decoding. Its field has no Text yet, and a Format only if it has a
// schema.
type content struct {
	field
	data []byte // borrowed from the record, or JSON if there is a schema; nil is null
}

const (
	// schemaFailuresMax limits the failed registry requests of one query. Binary data can look as if
	// each record had another schema ID.
	schemaFailuresMax = 8
	// Decoding with a schema can take hundreds of times the memory of the data. Data over largeBytes is
	// therefore decoded by one goroutine at a time, and data over fullBytes not at all.
	largeBytes = 64 << 10
)

// decoder converts the records of one query. It is safe for concurrent use.
type decoder struct {
	registry     *registry.Transcoder // may be nil
	largeDecodes *fair.Turns
	user         string
	filter       filter
	full         bool // show one record at length instead of a preview

	mu struct {
		sync.Mutex
		failed map[string]error // by schema ID
		fatal  error            // why the registry is not asked any more
		loaded map[string]bool
	}
}

// match converts r, and reports whether it passes the query's filter. The filter sees all of it. A
// record that is too large to read passes any filter, because it may match.
func (d *decoder) match(ctx context.Context, r admin.Record) (record, bool) {
	out := record{Partition: r.Partition, Offset: int64(r.Offset), Timestamp: int64(r.Timestamp), Headers: []header{}}
	if r.TooLarge {
		out.Key = &field{
			Format: "omitted",
			Text:   fmt.Sprintf("The record exceeds %d MiB. Read it with moldau consume.", admin.RecordBytesMax>>20),
		}
		out.Value, out.Truncated = out.Key, true
		return out, true
	}
	headers := serde.Headers(r.Headers)
	key := d.decode(ctx, serde.Context{Key: true, Headers: &headers}, r.Key)
	value := d.decode(ctx, serde.Context{Headers: &headers}, r.Value)
	headerMatches := func(h moldau.Header) bool { return d.filter.matches(h.Key) || d.filter.matches(h.Value) }
	dataMatches := d.filter.matches(key.data) || d.filter.matches(value.data)
	if !dataMatches && !slices.ContainsFunc(r.Headers, headerMatches) {
		return record{}, false
	}
	limit := previewBytes
	headerLimit := previewBytes / 16
	headersMax := previewHeaders
	if d.full {
		limit = fullBytes
		headerLimit = fullBytes
		headersMax = admin.RecordHeadersMax - 1 // one less than is read, so that omitted ones are noticed
	}
	show := func(c content, limit int) *field {
		f := c.toField(limit)
		out.Truncated = out.Truncated || (f != nil && f.Truncated)
		return f
	}
	out.Truncated = len(r.Headers) > headersMax
	out.Key = show(key, limit)
	out.Value = show(value, limit)
	for _, h := range r.Headers[:min(len(r.Headers), headersMax)] {
		out.Headers = append(out.Headers,
			header{show(plainContent(h.Key), headerLimit).Text, show(plainContent(h.Value), headerLimit)})
	}
	return out, true
}

func plainContent(b []byte) content { return content{field{Bytes: len(b)}, b} }

func (d *decoder) decode(ctx context.Context, c serde.Context, b []byte) content {
	out := plainContent(b)
	if d.registry == nil || b == nil {
		return out
	}
	id, ok := registry.SchemaIDOf(c, b)
	if !ok {
		return out
	}
	t, err := d.transcode(ctx, c, id, b)
	if err != nil {
		out.Note = err.Error()
		return out
	}
	var compact bytes.Buffer
	_ = json.Compact(&compact, t.JSON) // it is valid; Protobuf's encoder adds random spaces
	out.Format = map[string]string{"AVRO": "avro", "PROTOBUF": "protobuf", "JSON": "json-schema"}[t.Type]
	out.data, out.Schema = compact.Bytes(), t.SchemaID
	return out
}

func (d *decoder) transcode(
	ctx context.Context, c serde.Context, id string, b []byte,
) (t registry.Transcoded, err error) {
	if len(b) > fullBytes {
		return t, fmt.Errorf("data over %d MiB is not decoded with its schema", fullBytes>>20)
	}
	if len(b) > largeBytes {
		release, err := acquire(ctx, d.largeDecodes, d.user)
		if err != nil {
			return t, err
		}
		defer release()
	}
	if err := d.earlierFailure(id); err != nil {
		return t, err
	}
	t, err = d.registry.ToJSON(ctx, c, b)
	d.noteOutcome(id, t.Type != "", err)
	return t, err
}

// earlierFailure returns the reason not to ask the registry for a schema, or nil.
func (d *decoder) earlierFailure(id string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.mu.failed[id]; err != nil {
		return err
	}
	if d.mu.loaded[id] {
		return nil
	}
	return d.mu.fatal
}

func (d *decoder) noteOutcome(id string, loaded bool, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.failed == nil {
		d.mu.failed = map[string]error{}
		d.mu.loaded = map[string]bool{}
	}
	if loaded {
		d.mu.loaded[id] = true
		return
	}
	d.mu.failed[id] = err
	if errors.Is(err, serde.ErrTemporary) {
		d.mu.fatal = err
	} else if len(d.mu.failed) >= schemaFailuresMax {
		d.mu.fatal = errors.New("the schema was not looked up, because too many other lookups have failed")
	}
}

// toField returns a field with at most limit bytes of text. It does not retain the data.
func (c content) toField(limit int) *field {
	if c.data == nil {
		return nil
	}
	f := c.field
	if f.Format == "" {
		f.Format = detectFormat(c.data)
	}
	if f.Format == "hex" {
		limit /= 2
		f.Text = hex.EncodeToString(c.data[:min(len(c.data), limit)])
	} else {
		f.Text = strings.ToValidUTF8(string(c.data[:min(len(c.data), limit)]), "")
	}
	f.Truncated = len(c.data) > limit
	return &f
}

// detectFormat returns json, text or hex.
func detectFormat(b []byte) string {
	isControl := func(r rune) bool { return unicode.IsControl(r) && !unicode.IsSpace(r) }
	switch trimmed := bytes.TrimSpace(b); {
	case !utf8.Valid(b) || bytes.ContainsFunc(b, isControl):
		return "hex"
	case len(trimmed) > 0 && (trimmed[0] == '{' || trimmed[0] == '[') && json.Valid(b):
		return "json"
	}
	return "text"
}

// filter finds a text in any data, ignoring case. If the text is hexadecimal, it also finds those bytes
// in binary data.
type filter struct{ lower, binary []byte }

func newFilter(text string) filter {
	f := filter{lower: []byte(strings.ToLower(text))}
	if binary, err := hex.DecodeString(strings.ReplaceAll(text, " ", "")); err == nil {
		f.binary = binary
	}
	return f
}

func (f filter) matches(b []byte) bool {
	if len(f.lower) == 0 || bytes.Contains(bytes.ToLower(b), f.lower) {
		return true
	}
	containsBinary := len(f.binary) > 0 && bytes.Contains(b, f.binary)
	return containsBinary && detectFormat(b) == "hex"
}
