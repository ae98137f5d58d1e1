package registry

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"sync"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/streams/serde"
)

// JSONCodec converts the payloads of one schema to and from JSON. The packages avro and protobuf
// each have a NewJSONCodec function. The conversions must be safe for concurrent use.
type JSONCodec struct {
	// ToJSON also returns the full name of a Protobuf message.
	ToJSON func(payload []byte) (text []byte, message string, err error)
	// Writer returns the conversion from JSON, according to the Message and the Avro options of s.
	Writer func(s Selector) (func(text []byte) (payload []byte, err error), error)
	// Indexes returns the message indexes with which the payloads of Writer(s) begin. It is nil except
	// for Protobuf.
	Indexes func(s Selector) []byte
}

// Transcoder converts keys and values of any registered schema to and from JSON. It is for tools that
// have no Go type for the data. It is safe for concurrent use.
type Transcoder struct {
	// Client is required. Avro and Protobuf may be nil, which makes that format an error.
	Client         *Client
	Avro, Protobuf func(Schema) (JSONCodec, error)
	// JSONValidator returns the check for documents that are written with a JSON schema. If it is nil,
	// any JSON is written. Documents are not validated when they are read.
	JSONValidator func(Schema) (func(document []byte) error, error)

	codecs cache[subjectSchema, typedCodec]
}

// subjectSchema identifies a schema. Each context of a registry has its own IDs, and the subject tells
// the registry which context is meant.
type subjectSchema struct {
	subject string
	id      schemaID
}

type typedCodec struct {
	JSONCodec
	kind        sr.SchemaType
	schema      Schema
	fingerprint string
}

// Transcoded is a key or value as JSON.
type Transcoded struct {
	JSON     []byte
	Type     string // AVRO, PROTOBUF or JSON
	SchemaID string // a number or a GUID
	Schema   Schema // with which the data was written; its references must not be modified
	Message  string // the full name of a Protobuf message
	// Fingerprint is a hash of the schema and its references. Unlike an ID, it has one meaning in all
	// registries.
	Fingerprint string
}

// SchemaIDOf returns the number or GUID of the schema that a key or value refers to. It reports false
// if there is none in its prefix or in a header. It does not contact a registry, so other binary data
// can appear to have one.
func SchemaIDOf(c serde.Context, b []byte) (string, bool) {
	id, _, err := cutSchemaID(c, b)
	if err != nil || !id.isValid() {
		return "", false
	}
	return id.String(), true
}

// IsForbidden reports whether err means that the registry has denied the user a schema or subject.
func IsForbidden(err error) bool {
	response, ok := errors.AsType[*sr.ResponseError](err)
	return ok && response.StatusCode == http.StatusForbidden
}

// ToJSON decodes a key or value with the schema that it refers to. If the schema cannot be loaded,
// the Type of the result is empty.
func (t *Transcoder) ToJSON(ctx context.Context, c serde.Context, b []byte) (Transcoded, error) {
	id, payload, err := cutSchemaID(c, b)
	if err != nil {
		return Transcoded{}, err
	}
	key := subjectSchema{id: id}
	if c.Topic != "" {
		key.subject = TopicName(c, "" /* record */)
	}
	codec, err := t.codecByID(ctx, key)
	if err != nil {
		return Transcoded{}, err
	}
	result := Transcoded{
		Type:        codec.kind.String(),
		SchemaID:    id.String(),
		Schema:      codec.schema,
		Fingerprint: codec.fingerprint,
	}
	if result.JSON, result.Message, err = codec.ToJSON(payload); err != nil {
		return result, fmt.Errorf("read data of schema %v: %w", id, err)
	}
	return result, nil
}

// Selector chooses a schema to write with, by ID or else by subject and version.
type Selector struct {
	ID      string // a number or a GUID
	Subject string // with an ID, it only chooses among the registry's contexts
	Version int    // 0 means the latest
	// ReaderSubject is the subject with which readers look up the ID in the data, such as TOPIC-value. Each
	// context has its own IDs, so Writer fails unless they find this schema. Empty skips that check.
	ReaderSubject string
	// Message is the name of a Protobuf message, with or without its package. The default is the first.
	Message string
	// AvroJSON selects the JSON encoding of Avro's specification instead of the form that ToJSON
	// returns. They differ in bytes and logical types.
	AvroJSON bool
	// RejectBase64 applies with AvroJSON, if the author of the data may not know that the forms differ.
	// A string that would also be valid for its bytes in the form of ToJSON is then an error.
	RejectBase64 bool
}

// JSONWriter encodes JSON with one schema. It is safe for concurrent use.
type JSONWriter struct {
	ID      int    // 0 if the schema was selected by GUID
	Version int    // 0 unless the schema was selected by subject
	Type    string // AVRO, PROTOBUF or JSON
	// Schema and Fingerprint are as in [Transcoded].
	Schema      Schema
	Fingerprint string

	id      schemaID
	indexes []byte
	encode  func(text []byte) ([]byte, error)
}

// Writer looks up a schema. A subject costs a request each time, so keep the result for many records.
// The error wraps [serde.ErrTemporary] if the registry is unavailable or denies access.
func (t *Transcoder) Writer(ctx context.Context, s Selector) (*JSONWriter, error) {
	w := &JSONWriter{}
	var codec *typedCodec
	var err error
	if s.ID == "" {
		codec, err = t.codecBySubject(ctx, s, w)
	} else if w.id, err = parseSchemaID(s.ID); err == nil {
		codec, err = t.codecByID(ctx, subjectSchema{s.Subject, w.id})
	}
	if err != nil {
		return nil, err
	}
	if err := t.checkReaders(ctx, s, w.id, codec); err != nil {
		return nil, err
	}
	w.ID = int(w.id.number)
	w.Type = codec.kind.String()
	w.Schema = codec.schema
	w.Fingerprint = codec.fingerprint
	if w.encode, err = codec.Writer(s); err != nil {
		return nil, fmt.Errorf("use schema %v: %w", w.id, err)
	}
	if codec.Indexes != nil {
		w.indexes = codec.Indexes(s)
	}
	return w, nil
}

// checkReaders fails if readers would resolve id to no schema, or to another one than that of written.
func (t *Transcoder) checkReaders(ctx context.Context, s Selector, id schemaID, written *typedCodec) error {
	if id.isGUID || s.ReaderSubject == "" || s.ReaderSubject == s.Subject {
		return nil
	}
	read, err := t.codecByID(ctx, subjectSchema{s.ReaderSubject, id})
	if err != nil && !isAbsentOrForbidden(err) {
		return err
	}
	if err == nil && read.kind == written.kind && reflect.DeepEqual(read.schema, written.schema) {
		return nil
	}
	return fmt.Errorf("readers would not find schema %v of subject %s, because in their context that ID means "+
		"another schema or none; register the schema in subject %s, and write with that",
		id, s.Subject, s.ReaderSubject)
}

// FromJSON encodes text in Confluent's wire format.
func (w *JSONWriter) FromJSON(text []byte) ([]byte, error) {
	payload, err := w.encode(text)
	if err != nil {
		return nil, fmt.Errorf("write with schema %v: %w", w.id, err)
	}
	const prefixBytesMax = 1 + len(w.id.guid)
	return append(w.id.appendPrefix(make([]byte, 0, prefixBytesMax+len(payload))), payload...), nil
}

// Prefix returns the bytes that FromJSON puts before the Avro, Protobuf or JSON data: the magic byte, the
// schema ID and any message indexes. With them, [Transcoder.ToJSON] reads data that was written without
// a registry. The caller owns the result.
func (w *JSONWriter) Prefix() []byte { return append(w.id.appendPrefix(nil), w.indexes...) }

func (t *Transcoder) codecByID(ctx context.Context, key subjectSchema) (*typedCodec, error) {
	return t.codecs.get(key, func() (*typedCodec, error) {
		found, err := t.Client.fetchByID(ctx, key.id, key.subject)
		if err != nil {
			return nil, err
		}
		return t.newCodec(found.kind, found.schema, key.id)
	})
}

// codecBySubject also sets the ID and the version of w.
func (t *Transcoder) codecBySubject(ctx context.Context, s Selector, w *JSONWriter) (*typedCodec, error) {
	found, err := t.Client.api.SchemaByVersion(ctx, s.Subject, cmp.Or(s.Version, latestVersion))
	if err != nil {
		return nil, requestError(err, "get a schema of subject %s", s.Subject)
	}
	w.id = schemaID{number: uint32(found.ID)}
	w.Version = found.Version
	return t.codecs.get(subjectSchema{s.Subject, w.id}, func() (*typedCodec, error) {
		schema, err := t.Client.withReferences(ctx, found.Schema)
		if err != nil {
			return nil, err
		}
		return t.newCodec(found.Type, schema, w.id)
	})
}

func (t *Transcoder) newCodec(kind sr.SchemaType, s Schema, id schemaID) (*typedCodec, error) {
	constructors := map[sr.SchemaType]func(Schema) (JSONCodec, error){
		sr.TypeAvro:     t.Avro,
		sr.TypeProtobuf: t.Protobuf,
		sr.TypeJSON:     t.newJSONSchemaCodec,
	}
	if constructors[kind] == nil {
		return nil, fmt.Errorf("load schema %v: the type %v is not supported", id, kind)
	}
	codec, err := constructors[kind](s)
	if err != nil {
		return nil, fmt.Errorf("load schema %v: %w", id, err)
	}
	return &typedCodec{codec, kind, s, fingerprintOf(kind, s)}, nil
}

// fingerprintOf leaves out the subjects and versions of the references, which belong to one registry.
// Exported records contain the result, so it must stay the same in later releases.
func fingerprintOf(kind sr.SchemaType, s Schema) string {
	hash := sha256.New()
	fmt.Fprintf(hash, "%v %d %s", kind, len(s.Text), s.Text)
	for _, r := range s.AllReferences() {
		fmt.Fprintf(hash, " %d %s %d %s", len(r.Name), r.Name, len(r.Text), r.Text)
	}
	return hex.EncodeToString(hash.Sum(nil)[:8])
}

func (t *Transcoder) newJSONSchemaCodec(s Schema) (JSONCodec, error) {
	newValidator := sync.OnceValues(func() (func([]byte) error, error) {
		if t.JSONValidator == nil {
			return checkJSON, nil
		}
		return t.JSONValidator(s)
	})
	return JSONCodec{
		ToJSON: func(payload []byte) ([]byte, string, error) { return payload, "", checkJSON(payload) },
		Writer: func(Selector) (func([]byte) ([]byte, error), error) {
			validate, err := newValidator()
			return func(text []byte) ([]byte, error) { return text, validate(text) }, err
		},
	}, nil
}

func checkJSON(b []byte) error {
	if !json.Valid(b) {
		return errors.New("the data is not valid JSON")
	}
	return nil
}
