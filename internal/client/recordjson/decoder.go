package recordjson

import (
	"bytes"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/jsonvalue"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
)

// Decoder decodes the records of one command or request. It is safe for concurrent use, and its zero
// value detects all formats that need no registry.
type Decoder struct {
	Key, Value Format
	// KeySchema and ValueSchema apply to the format Bare. Their default is the latest version of the
	// subject TOPIC-key or TOPIC-value.
	KeySchema, ValueSchema registry.Selector
	Schemas                Schemas // nil if there is no registry
	// FailedLookupsMax limits the failed registry requests in half a minute, because binary data can
	// look as if each record had another schema ID. 0 means no limit.
	FailedLookupsMax int

	lookups  lookups  // remembers the failed ones, so that they are not repeated for each record
	prefixes sync.Map // by lookupKey: the []byte that data of the format Bare lacks
}

// Decode decodes the key and the value of r. Data that does not fit its format is left as Base64,
// with the reason in Field.Err.
func (d *Decoder) Decode(ctx context.Context, r *kgo.Record) Record { return d.Skim(ctx, r).Complete() }

// Skim is like Decode, but leaves JSON without a schema as Text. Filters and expressions give the same
// results as after Decode, and parse only what they need. The JSON form needs [Record.Complete].
func (d *Decoder) Skim(ctx context.Context, r *kgo.Record) Record {
	// Text has no schema unless a header names one. This shortcut halves the cost of a search.
	isDetected := d.Key.isAuto() && d.Value.isAuto() && !strings.HasPrefix(r.Topic, "__")
	if isDetected && !slices.ContainsFunc(r.Headers, namesSchema) {
		out := Record{Source: r, Key: skim(r.Key), Value: skim(r.Value)}
		if out.Key.isText() && out.Value.isText() {
			return out
		}
	}
	headers := serdeHeaders(r)
	// The records of the coordinators' topics have their own decoding, unless the user has chosen a
	// format.
	out, isInternal := decodeInternal(r)
	if !isInternal || !d.Key.isAuto() {
		out.Key = d.decode(ctx, serde.Context{Topic: r.Topic, Key: true, Headers: &headers}, d.Key, r.Key)
	}
	if !isInternal || !d.Value.isAuto() {
		out.Value = d.decode(ctx, serde.Context{Topic: r.Topic, Headers: &headers}, d.Value, r.Value)
	}
	return out
}

func namesSchema(h kgo.RecordHeader) bool { return strings.HasSuffix(h.Key, "_schema_id") }

// isText also holds for null.
func (f *Field) isText() bool { return f.Format == Text || f.Bytes == nil }

func serdeHeaders(r *kgo.Record) serde.Headers {
	headers := make(serde.Headers, len(r.Headers))
	for i, h := range r.Headers {
		headers[i] = moldau.Header{Key: []byte(h.Key), Value: h.Value}
	}
	return headers
}

// Complete finishes the decoding of a skimmed record.
func (r Record) Complete() Record {
	return Record{Source: r.Source, Key: r.Key.complete(), Value: r.Value.complete()}
}

func (f Field) complete() Field {
	if !f.mayBeJSON {
		return f
	}
	if decoded := decodePlain(JSON, f.Bytes); decoded.Err == nil {
		return decoded
	}
	return Field{Bytes: f.Bytes, Format: Text}
}

// RegistryError returns the error of a key or value that could not be decoded because the registry is
// unavailable or denies access, or nil. Whether such a record passes a filter is unknown.
func (r Record) RegistryError() error {
	for _, err := range []error{r.Key.Err, r.Value.Err} {
		if errors.Is(err, serde.ErrTemporary) {
			return err
		}
	}
	return nil
}

// schemaError says why data that has a schema ID is not decoded.
type schemaError struct{ error }

func (e schemaError) Unwrap() error { return e.error }

// DataError is in Field.Err if the schema has been loaded, and the data itself cannot be decoded.
type DataError struct{ error }

func (e DataError) Unwrap() error { return e.error }

// SchemaError returns the error of a key or value that has a schema ID and is not decoded, for whatever
// reason, or nil. A filter cannot see its fields.
func (r Record) SchemaError() error {
	for _, err := range []error{r.Key.Err, r.Value.Err} {
		if cause, ok := errors.AsType[schemaError](err); ok {
			return cause
		}
	}
	return nil
}

func (d *Decoder) decode(ctx context.Context, c serde.Context, format Format, b []byte) Field {
	if b == nil {
		return Field{}
	}
	if layout, inner, ok := format.cutWindow(); ok { // a windowed key of Kafka Streams
		return d.decodeWindowed(ctx, c, layout, inner, b)
	}
	switch {
	case format.isAuto():
		return d.detect(ctx, c, b)
	case format == Bare:
		return d.decodeBare(ctx, c, b)
	case format.HasSchema():
		return d.decodeWithSchema(ctx, c, b, allowance{failuresMax: d.FailedLookupsMax})
	}
	return decodePlain(format, b)
}

// detect decodes b in the format that it most likely has. A binary key may be a windowed key of
// Kafka Streams, which is an inner key followed by the times of its window.
func (d *Decoder) detect(ctx context.Context, c serde.Context, b []byte) Field {
	f := d.detectUnwindowed(ctx, c, b)
	if f.Format != Base64 || !c.Key {
		return f
	}
	if layout, ok := detectWindow(b); ok {
		inner := d.detectUnwindowed(ctx, c, b[:len(b)-layout.suffixBytes()])
		if inner.Format != Base64 {
			return layout.wrap(inner, b)
		}
	}
	return f
}

func (d *Decoder) detectUnwindowed(ctx context.Context, c serde.Context, b []byte) Field {
	if _, ok := registry.SchemaIDOf(c, b); !ok || d.Schemas == nil {
		return skim(b)
	}
	a := allowance{failuresMax: d.FailedLookupsMax}
	// Data of this size may be an integer that only looks like a schema ID, so its failed lookups
	// have a separate limit. Keys and values each have one, so that integer keys cannot use up the
	// lookups for values of eight bytes.
	if len(b) == Int64.fixedBytes() {
		a = integerAllowance(c)
	}
	f := d.decodeWithSchema(ctx, c, b, a)
	if f.Err == nil || errors.Is(f.Err, serde.ErrTemporary) {
		return f
	}
	// An integer also starts with a zero byte.
	if plain := Detect(b); plain.Format != Base64 {
		return plain
	}
	return f
}

// Detect decodes b as JSON, text or an integer if it looks like one.
func Detect(b []byte) Field { return skim(b).complete() }

func skim(b []byte) Field {
	if b == nil {
		return Field{}
	}
	trimmed := bytes.TrimSpace(b)
	isContainer := len(trimmed) > 0 && (trimmed[0] == '{' || trimmed[0] == '[')
	// JSON needs no escape for the control characters from U+007F on.
	if IsText(b) || (isContainer && utf8.Valid(b) && json.Valid(b)) {
		return Field{Bytes: b, Format: Text, mayBeJSON: isContainer}
	}
	// Hashes and floating-point numbers have the sizes of integers, but use their first byte.
	isSmall := b[0] == 0 || b[0] == 0xff
	switch {
	case isSmall && len(b) == 4:
		return decodePlain(Int32, b)
	case isSmall && len(b) == 8:
		return decodePlain(Int64, b)
	}
	return Field{Bytes: b, Format: Base64}
}

func undecoded(b []byte, err error) Field { return Field{Bytes: b, Format: Base64, Err: err} }

// decodeWithSchema decodes b with the schema whose ID it carries. a is the limit against which a
// failed lookup of that schema counts.
func (d *Decoder) decodeWithSchema(ctx context.Context, c serde.Context, b []byte, a allowance) Field {
	id, ok := registry.SchemaIDOf(c, b)
	if !ok {
		return undecoded(b, errors.New("the data has no schema ID; to use the topic's schema, choose the format bare"))
	}
	if d.Schemas == nil {
		return undecoded(b, schemaError{ErrNoRegistry})
	}
	key := lookupKey{topic: c.Topic, isKey: c.Key, id: id}
	if err := d.lookups.earlierFailure(key, a); err != nil {
		return undecoded(b, schemaError{err})
	}
	t, err := d.Schemas.ToJSON(ctx, c, b)
	isSchemaLoaded := t.Type != "" // also if the data does not fit it
	d.lookups.note(key, a, isSchemaLoaded, err)
	if err != nil && isSchemaLoaded {
		err = DataError{err}
	}
	if err != nil {
		return undecoded(b, schemaError{err})
	}
	text, err := compact(t.JSON)
	if err != nil {
		return undecoded(b, schemaError{DataError{fmt.Errorf("read data of schema %s: %w", id, err)}})
	}
	return Field{
		Bytes:       b,
		Format:      formatOfSchema(t.Type),
		JSON:        text,
		Schema:      t.SchemaID,
		Message:     t.Message,
		Fingerprint: t.Fingerprint,
	}
}

// depthMax limits the nesting of decoded JSON. Encoders and parsers fail at some depth, and the record
// around the data adds to it.
const depthMax = 1000

// compact checks text and removes its white space.
func compact(text []byte) ([]byte, error) {
	if !utf8.Valid(text) {
		return nil, jsonvalue.ErrNotUTF8
	}
	out := jsontext.Value(bytes.Clone(text))
	if err := out.Compact(); err != nil {
		return nil, fmt.Errorf("the data is not valid JSON: %w", err)
	}
	if isTooDeep(text) {
		return nil, fmt.Errorf("the data is nested more than %d levels deep", depthMax)
	}
	return out, nil
}

// isTooDeep reports whether valid JSON is nested more than depthMax levels deep.
func isTooDeep(text []byte) bool {
	if len(text) <= depthMax || bytes.Count(text, []byte("{"))+bytes.Count(text, []byte("[")) <= depthMax {
		return false
	}
	depth := 0
	inString := false
	for i := 0; i < len(text) && depth <= depthMax; i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '[' || c == '{':
			depth++
		case c == ']' || c == '}':
			depth--
		}
	}
	return depth > depthMax
}
