package recordjson

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/jsonvalue"
	"github.com/moldau/moldau/internal/kit/timetext"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
)

// AnyPartition is the partition of a record that names none.
const AnyPartition = -1

// Encoding says how to turn text into a key or value.
type Encoding struct {
	Format Format // without one, text is taken as it is
	// Schema applies if the format has one. Its default subject is TOPIC-key or TOPIC-value.
	Schema registry.Selector

	fingerprint string // that the schema must have, if it is not empty
}

// Encoder encodes the records of one command or request. It looks up each schema once. It is not safe
// for concurrent use.
type Encoder struct {
	Topic string
	// Key and Value take precedence over the formats that an Object names.
	Key, Value Encoding
	Schemas    Schemas // nil if there is no registry
	// Times reads the timestamps that are strings.
	Times timetext.Parser

	writers map[registry.Selector]*registry.JSONWriter
	checked map[identifiedSchema]bool // the IDs in exact bytes that have passed checkExact
}

// writersMax limits the schemas that an Encoder remembers.
const writersMax = 100

// ParseObject parses the JSON form of a record, and rejects unknown members.
func ParseObject(text []byte) (Object, error) {
	var o Object
	err := unmarshalStrictly(text, &o)
	return o, err
}

func unmarshalStrictly(text []byte, v any) error {
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(v); err != nil {
		return err
	}
	if _, err := decoder.Token(); !errors.Is(err, io.EOF) {
		return errors.New("unexpected data after the object")
	}
	return nil
}

// member is the key or the value of an Object.
type member struct {
	name     string // "key" or "value"
	json     json.RawMessage
	binary   *[]byte
	encoding Encoding
}

// Encode returns the record that o describes. Without a format, a string yields its bytes, null yields
// nil, and any other JSON value yields its text. The topic and the offset are ignored, so that consumed
// records can be produced again. A missing timestamp yields the zero time.
func (e *Encoder) Encode(ctx context.Context, o Object) (*kgo.Record, error) {
	r := &kgo.Record{Partition: AnyPartition, Headers: o.Headers}
	if o.Partition != nil {
		if *o.Partition < 0 {
			return nil, fmt.Errorf("partition %d is negative", *o.Partition)
		}
		r.Partition = *o.Partition
	}
	var err error
	if r.Timestamp, err = e.parseTimestamp(o.Timestamp); err != nil {
		return nil, err
	}
	key := member{
		name:   "key",
		json:   o.Key,
		binary: o.KeyBase64,
		encoding: Encoding{
			Format:      o.KeyFormat,
			Schema:      registry.Selector{ID: o.KeySchema, Message: o.KeyMessage},
			fingerprint: o.KeyFingerprint,
		},
	}
	if r.Key, err = e.encodeMember(ctx, r, key, e.Key); err != nil {
		return nil, err
	}
	value := member{
		name:   "value",
		json:   o.Value,
		binary: o.ValueBase64,
		encoding: Encoding{
			Format:      o.ValueFormat,
			Schema:      registry.Selector{ID: o.ValueSchema, Message: o.ValueMessage},
			fingerprint: o.ValueFingerprint,
		},
	}
	if r.Value, err = e.encodeMember(ctx, r, value, e.Value); err != nil {
		return nil, err
	}
	return r, nil
}

// EncodeText replaces the key and the value of r, which are text as a user types it, with their
// encodings. Null stays null.
func (e *Encoder) EncodeText(ctx context.Context, r *kgo.Record) (err error) {
	if r.Key != nil && !e.Key.Format.isAuto() {
		if r.Key, err = e.encodeText(ctx, r, "key", e.Key, r.Key); err != nil {
			return fmt.Errorf("invalid key: %w", err)
		}
	}
	if r.Value != nil && !e.Value.Format.isAuto() {
		if r.Value, err = e.encodeText(ctx, r, "value", e.Value, r.Value); err != nil {
			return fmt.Errorf("invalid value: %w", err)
		}
	}
	return nil
}

// encodeMember returns the bytes of a key or value. chosen is the user's choice for all records,
// which overrides the member's own encoding.
func (e *Encoder) encodeMember(ctx context.Context, r *kgo.Record, m member, chosen Encoding) ([]byte, error) {
	encoding := m.encoding
	if encoding.Format.isAuto() && encoding.Schema != (registry.Selector{}) {
		encoding.Format = Registry
	}
	// A null with a format of its own is data, such as a branch of an Avro union.
	isTombstone := m.json == nil || (isNull(m.json) && encoding.Format.isAuto())
	if !chosen.Format.isAuto() {
		chosen.Schema.Message = cmp.Or(chosen.Schema.Message, encoding.Schema.Message)
		encoding = chosen
	}
	if isTombstone || m.binary != nil || encoding.Format.isAuto() {
		b, err := exactBytes(m.name, m.json, m.binary)
		if err == nil && m.encoding.fingerprint != "" && chosen.Format != Raw {
			err = e.checkExact(ctx, r, m, b, alternativeOfProduce)
		}
		return b, err
	}
	b, err := e.encodeJSON(ctx, r, m.name, encoding, m.json)
	if err != nil {
		return nil, fmt.Errorf("invalid %s: %w", m.name, err)
	}
	return b, nil
}

// exactBytes returns the bytes of a member that has no format.
func exactBytes(name string, text json.RawMessage, binary *[]byte) ([]byte, error) {
	switch {
	case binary != nil && text != nil:
		return nil, fmt.Errorf("%s and %sBase64 are mutually exclusive", name, name)
	case binary != nil:
		return *binary, nil
	case isNull(text):
		return nil, nil
	}
	return unquote(text)
}

// unquote returns the content of a JSON string, and the text of any other JSON value.
func unquote(text json.RawMessage) ([]byte, error) {
	if !bytes.HasPrefix(text, []byte(`"`)) {
		return text, nil
	}
	if !utf8.Valid(text) {
		return nil, jsonvalue.ErrNotUTF8
	}
	// The only other fault of a string that has been parsed is a lone surrogate, which is replaced.
	content, _ := jsontext.AppendUnquote([]byte{}, text)
	return content, nil
}

func (e *Encoder) encodeJSON(
	ctx context.Context, r *kgo.Record, name string, encoding Encoding, text json.RawMessage,
) (_ []byte, err error) {
	if encoding.Format != JSON && !encoding.Format.HasSchema() {
		if text, err = unquote(text); err != nil {
			return nil, err
		}
	}
	return e.encodeText(ctx, r, name, encoding, text)
}

// encodeText encodes the key or the value of r, as name says. With a schema, it also removes the
// header of r that has an earlier schema ID.
func (e *Encoder) encodeText(
	ctx context.Context, r *kgo.Record, name string, encoding Encoding, text []byte,
) ([]byte, error) {
	// Internal, the format of a coordinator's records, passes so that encodePlain can say why it
	// cannot be encoded.
	if _, err := ParseFormat(string(encoding.Format)); err != nil && encoding.Format != Internal {
		return nil, err
	}
	// A windowed key of Kafka Streams is an inner key with the times of its window as a suffix.
	if layout, format, ok := encoding.Format.cutWindow(); ok {
		inner, suffix, err := layout.parse(text)
		if err != nil {
			return nil, err
		}
		encoding.Format = format
		b, err := e.encodeJSON(ctx, r, name, encoding, inner)
		return slices.Concat(b, suffix), err
	}
	if !encoding.Format.HasSchema() {
		return encodePlain(encoding.Format, text)
	}
	w, err := e.writer(ctx, name, encoding.Schema)
	if err != nil {
		return nil, err
	}
	if encoding.fingerprint != "" && encoding.fingerprint != w.Fingerprint {
		return nil, fmt.Errorf("schema %d of this registry is not the one that the record was read with; "+
			"name the right one with --%s-schema", w.ID, name)
	}
	// The result has its schema ID in a prefix. Readers would prefer a header, and misread the prefix.
	r.Headers = withoutSchemaID(r.Headers, name)
	b, err := w.FromJSON(text)
	if encoding.Format == Bare {
		b = bytes.TrimPrefix(b, w.Prefix())
	}
	return b, err
}

func withoutSchemaID(headers []kgo.RecordHeader, name string) []kgo.RecordHeader {
	if !slices.ContainsFunc(headers, namesSchema) {
		return headers
	}
	return slices.DeleteFunc(slices.Clone(headers), func(h kgo.RecordHeader) bool {
		return h.Key == "__"+name+"_schema_id"
	})
}

func (e *Encoder) writer(ctx context.Context, name string, s registry.Selector) (*registry.JSONWriter, error) {
	if e.Schemas == nil {
		return nil, ErrNoRegistry
	}
	// Readers look up the schema ID under this subject, so Writer checks that they find the same
	// schema.
	s.ReaderSubject = e.Topic + "-" + name
	s.Subject = cmp.Or(s.Subject, s.ReaderSubject)
	if w, ok := e.writers[s]; ok {
		return w, nil
	}
	w, err := e.Schemas.Writer(ctx, s)
	if err != nil {
		return nil, lookupError{err}
	}
	if e.writers == nil || len(e.writers) >= writersMax {
		e.writers = map[registry.Selector]*registry.JSONWriter{}
	}
	e.writers[s] = w
	return w, nil
}

// lookupError means that an Encoder could not get a schema.
type lookupError struct{ error }

func (e lookupError) Unwrap() error { return e.error }

// IsRegistryFailure reports whether an error of an Encoder is due to the registry, and not to the data.
func IsRegistryFailure(err error) bool {
	_, isLookup := errors.AsType[lookupError](err)
	return isLookup || errors.Is(err, ErrNoRegistry) || errors.Is(err, serde.ErrTemporary)
}

// ValueWriter returns the schema with which values are encoded, or nil if their format has none.
func (e *Encoder) ValueWriter(ctx context.Context) (*registry.JSONWriter, error) {
	if !e.Value.Format.HasSchema() {
		return nil, nil
	}
	return e.writer(ctx, "value", e.Value.Schema)
}

func (e *Encoder) parseTimestamp(text json.RawMessage) (time.Time, error) {
	if isNull(text) {
		return time.Time{}, nil
	}
	t, err := unmarshalTime(text, &e.Times)
	if err != nil {
		return t, err
	}
	return t, checkTimestamp(t, text)
}

// checkTimestamp rejects a time that clients with int64 nanoseconds would misread. text is its source.
func checkTimestamp(t time.Time, text []byte) error {
	if !time.Unix(0, t.UnixNano()).Equal(t) {
		return fmt.Errorf("timestamp %.40s is outside the supported years 1678 to 2262; "+
			"check that it is in milliseconds", text)
	}
	return nil
}
