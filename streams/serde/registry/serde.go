package registry

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/streams/serde"
)

// Format encodes values of type T in one schema language. The subpackages implement it, and
// applications do not need it. Its methods and their results must be safe for concurrent use.
type Format[T any] interface {
	// Serde is the encoding in the application's own schema, without any framing. It is used for
	// store keys, and for bytes that never leave the process.
	serde.Serde[T]
	// Type returns the registry's name for the language: AVRO, PROTOBUF or JSON.
	Type() string
	RecordType
	// Encoder returns a function that appends the payload of a value in schema s. external says
	// that other applications will read it.
	Encoder(s Schema, external bool) (func(dst []byte, v T) ([]byte, error), error)
	// Decoder returns a function that decodes a payload that was written with schema s. external
	// says that another application may have written it.
	Decoder(s Schema, external bool) (func(payload []byte) (T, error), error)
	// CheckKey returns an error if equal values can have different encodings.
	CheckKey() error
	// CanWrite reports whether schema s can describe the application's payloads as they are.
	CanWrite(s Schema) bool
}

// RecordType is the part of a [Format] that tells record types apart.
type RecordType interface {
	// RecordName returns the full name of the application's type, for a [SubjectStrategy].
	RecordName() string
	// Aliases returns the other full names under which data of that type may have been written.
	Aliases() []string
	// Namer returns a function that returns the full name of the type of a payload in schema s.
	// external says that another application may have written it.
	Namer(s Schema, external bool) (func(payload []byte) (string, error), error)
}

// NewSerde returns a serde that writes values with schema s. newFormat receives s with the
// references from opts. Applications call the Serde function of a subpackage instead.
func NewSerde[T any](
	c *Client, s Schema, newFormat func(Schema) (Format[T], error), opts ...Option,
) (serde.Serde[T], error) {
	u := &unboundSerde[T]{}
	u.client = c
	u.options = options{subject: TopicName, references: s.References}
	for _, opt := range opts {
		opt(&u.options)
	}
	if c == nil {
		return nil, errors.New("the schema registry client is nil: create one with registry.NewClient")
	}
	u.schema = Schema{Text: s.Text, References: u.references}
	var err error
	u.format, err = newFormat(u.schema)
	if err != nil {
		return nil, err
	}
	if err := u.kind.UnmarshalText([]byte(u.format.Type())); err != nil {
		return nil, err
	}
	u.RecordType = u.format
	u.keyErr = u.format.CheckKey()
	return u, nil
}

// config is the part of a serde that does not depend on its Go type.
type config struct {
	options
	client *Client
	kind   sr.SchemaType
	schema Schema
}

// settings lets a Union, the serde for a topic with several record types, read the config of its
// members without knowing their Go types.
func (c *config) settings() *config { return c }

// isExternal reports whether the bytes for ctx are those of other applications. A repartition key
// must hash like the keys of external topics, so it follows them if MessageIndexes changes its bytes.
func (c *config) isExternal(ctx serde.Context) bool {
	isRepartitionKey := ctx.Usage == serde.Repartition && ctx.Key
	return ctx.Usage == serde.External || (isRepartitionKey && c.countsMapEntries())
}

func (c *config) countsMapEntries() bool {
	return c.kind == sr.TypeProtobuf && c.mapEntries == MapEntriesCounted
}

// unboundSerde holds what all topics of a serde share. It cannot encode or decode until Bind has
// given it a topic.
type unboundSerde[T any] struct {
	config
	RecordType
	format  Format[T]
	keyErr  error // why the serde cannot encode keys
	writers cache[writerKey, writer[T]]
	readers cache[readerKey, reader[T]]
}

type writerKey struct {
	context serde.Context // without headers
	inUnion bool          // the type is one of several that share the topic
}

// writer encodes values for one topic.
type writer[T any] struct {
	id     int
	encode func([]byte, T) ([]byte, error)
}

// reader decodes the payloads of one schema.
type reader[T any] struct {
	id     schemaID
	decode func([]byte) (T, error)
}

type readerKey struct {
	id       schemaID
	external bool // another application may have written the data
}

var errUnbound = errors.New("a schema registry serde needs to know its topic: use serde.Bind, and " +
	"forward Bind in a serde that wraps it")

func (*unboundSerde[T]) Append(dst []byte, _ T) ([]byte, error) { return dst, errUnbound }
func (*unboundSerde[T]) Decode([]byte) (v T, err error)         { return v, errUnbound }

func (u *unboundSerde[T]) Bind(c serde.Context) serde.Serde[T] { return u.bind(c, false /* inUnion */) }

func (u *unboundSerde[T]) bind(c serde.Context, inUnion bool) serde.Serde[T] {
	if u.isBare(c) {
		return u.format
	}
	return &boundSerde[T]{shared: u, context: c, inUnion: inUnion}
}

// isBare reports whether the encoding for c has no schema ID.
func (u *unboundSerde[T]) isBare(c serde.Context) bool {
	if c.Key && u.keyErr != nil {
		return false // newWriter reports the error
	}
	isStoreKey := c.Usage == serde.Store && c.Key
	// Transient bytes never leave the process. A store key with an ID would no longer be found once
	// the ID changes, so it has one only with the option FramedStoreKeys.
	return c.Usage == serde.Transient || (isStoreKey && !u.framedStoreKeys)
}

// newWriter chooses the schema for a topic.
func (u *unboundSerde[T]) newWriter(key writerKey) (*writer[T], error) {
	c := key.context
	if c.Key && u.keyErr != nil {
		return nil, u.keyErr
	}
	subject := u.subject(c, u.RecordName()) // applies the SubjectStrategy
	if subject == "" {
		return nil, errors.New("the subject is empty: the subject strategy needs a schema with a name or title")
	}
	if c.Locating { // the key is encoded only to compute its partition in another application's topic
		return u.newLocatingWriter(subject)
	}
	// The record types of a Union are not compatible with each other, so each needs a subject.
	if key.inUnion && isOwnSubject(c, subject) {
		subject = TopicRecordName(c, u.RecordName())
		if c.Key {
			subject += "-key"
		}
	}
	v, err := u.chooseVersion(c, subject)
	if err != nil {
		return nil, err
	}
	encode, err := u.format.Encoder(v.schema, u.isExternal(c))
	if err != nil {
		return nil, fmt.Errorf("write with schema %d of subject %s: %w", v.id, subject, err)
	}
	return &writer[T]{v.id, encode}, nil
}

// newLocatingWriter returns a writer that encodes keys as the producers that use subject probably
// do: with the application's schema if the subject has it, and otherwise with the latest one. It
// registers nothing. The writer is cached, so a key keeps its partition while the application runs.
func (u *unboundSerde[T]) newLocatingWriter(subject string) (*writer[T], error) {
	ctx := context.Background() // the client has a timeout
	v := version{schema: u.schema}
	var err error
	if !u.useLatest {
		v.id, err = u.client.resolveID(ctx, subject, u.schema, resolution{kind: u.kind, normalize: u.normalize})
	}
	if u.useLatest || isAbsentOrForbidden(err) {
		v, err = u.client.version(ctx, subject, latestVersion)
	}
	// A missing permission normally counts as temporary, so that no record is skipped for it. Here
	// it only means that the encoding is unknown, and the caller may have another way to encode the
	// key.
	if errors.Is(err, serde.ErrTemporary) && !isAbsentOrForbidden(err) {
		return nil, err
	}
	w := &writer[T]{id: v.id}
	if err == nil {
		// The key is only hashed. external adds validation, so it is set only if it changes the bytes.
		w.encode, err = u.format.Encoder(v.schema, u.countsMapEntries())
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %v", serde.ErrUnknownEncoding, err) // %v drops ErrTemporary
	}
	return w, nil
}

// isOwnSubject reports whether subject is named after an internal topic.
func isOwnSubject(c serde.Context, subject string) bool {
	return c.Usage != serde.External && strings.HasPrefix(subject, c.Topic)
}

// chooseVersion returns the schema to write with: the subject's latest one with UseLatest, and
// otherwise the application's. The keys of an internal topic keep the first schema of their
// subject.
func (u *unboundSerde[T]) chooseVersion(c serde.Context, subject string) (version, error) {
	ctx := context.Background() // the client has a timeout
	isOwn := isOwnSubject(c, subject)
	if u.useLatest && !isOwn {
		return u.client.version(ctx, subject, latestVersion)
	}
	// Nobody else registers the schemas of internal topics, so lookUpOnly does not apply to them.
	how := resolution{kind: u.kind, register: isOwn || !u.lookUpOnly, normalize: u.normalize}
	id, err := u.client.resolveID(ctx, subject, u.schema, how)
	if err != nil {
		return version{}, err
	}
	if !c.Key || !isOwn {
		return version{id: id, schema: u.schema}, nil
	}
	// A new ID would move every key to another partition, away from its state.
	first, err := u.client.firstVersion(ctx, subject)
	if err == nil && first.id != id && !u.format.CanWrite(first.schema) {
		err = fmt.Errorf("the key schema of internal topic %s has changed, so keys would no longer find their "+
			"state: restore the schema, or reset the application and delete subject %s", c.Topic, subject)
	}
	return first, err
}

func (u *unboundSerde[T]) newReader(key readerKey) (*reader[T], error) {
	found, err := u.client.schemaByID(context.Background(), key.id)
	if err != nil {
		return nil, err
	}
	if found.kind != u.kind && found.kind != sr.TypeAvro { // a response without a type also reads as Avro
		return nil, fmt.Errorf("schema %v has the type %v, but the serde reads %v", key.id, found.kind, u.kind)
	}
	decode, err := u.format.Decoder(found.schema, key.external)
	if err != nil { // the outcome is cached, because the schema never changes
		err = fmt.Errorf("read data of schema %v: %w", key.id, err)
		decode = func([]byte) (v T, _ error) { return v, err }
	}
	return &reader[T]{key.id, decode}, nil
}

// boundSerde is the serde for the keys or values of one topic.
type boundSerde[T any] struct {
	shared     *unboundSerde[T]
	context    serde.Context
	inUnion    bool
	writer     atomic.Pointer[writer[T]]
	lastReader atomic.Pointer[reader[T]]
}

func (s *boundSerde[T]) Append(dst []byte, v T) (_ []byte, err error) {
	w := s.writer.Load()
	if w == nil {
		key := writerKey{s.context, s.inUnion}
		key.context.Headers = nil
		w, err = s.shared.writers.get(key, func() (*writer[T], error) { return s.shared.newWriter(key) })
		if err != nil {
			return dst, err
		}
		s.writer.Store(w)
	}
	// The schema ID is written as a prefix of the payload. Readers prefer an ID in a record header,
	// so one that came with the input record must be removed.
	s.context.Headers.Delete(idHeader(s.context))
	return w.encode(appendPrefix(dst, w.id), v)
}

// SchemaIDPrefix returns the bytes at the start of b that identify its schema. There are none if a
// header does that. Package streams uses them to notice keys with several IDs.
func (s *boundSerde[T]) SchemaIDPrefix(b []byte) []byte {
	if header, _ := s.context.Headers.Get(idHeader(s.context)); header != nil {
		return nil
	}
	_, payload, _ := cutPrefix(b) // Decode reports the error
	return b[:len(b)-len(payload)]
}

func (s *boundSerde[T]) Decode(b []byte) (v T, err error) {
	id, payload, err := cutSchemaID(s.context, b)
	if err != nil {
		return v, err
	}
	r := s.lastReader.Load()
	if r == nil || r.id != id {
		key := readerKey{id, s.shared.isExternal(s.context)}
		r, err = s.shared.readers.get(key, func() (*reader[T], error) { return s.shared.newReader(key) })
		if err != nil {
			return v, err
		}
		s.lastReader.Store(r)
	}
	return r.decode(payload)
}
