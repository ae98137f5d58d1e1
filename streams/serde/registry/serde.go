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
	// store keys and copies.
	serde.Serde[T]
	// Type returns the registry's name for the language: AVRO, PROTOBUF or JSON.
	Type() string
	// RecordName returns the name for a [SubjectStrategy].
	RecordName() string
	// Encoder returns a function that appends the payload of a value in schema s. external says
	// that other applications will read it.
	Encoder(s Schema, external bool) (func(dst []byte, v T) ([]byte, error), error)
	// Decoder returns a function that decodes a payload that was written with schema s. external says
	// that another application may have written it.
	Decoder(s Schema, external bool) (func(payload []byte) (T, error), error)
	// CheckKey returns an error if equal values can have different encodings.
	CheckKey() error
	// CanWrite reports whether schema s can describe the application's payloads as they are.
	CanWrite(s Schema) bool
}

// NewSerde returns a serde that writes values with schema s. newFormat receives s with the references
// from opts. Applications call the Serde function of a subpackage instead.
func NewSerde[T any](c *Client, s Schema, newFormat func(Schema) (Format[T], error), opts ...Option) (serde.Serde[T], error) {
	u := &unboundSerde[T]{client: c, options: options{subject: TopicName, references: s.References}}
	for _, opt := range opts {
		opt(&u.options)
	}
	if c == nil {
		return nil, errors.New("the schema registry client is nil: create one with registry.NewClient")
	}
	u.schema = Schema{s.Text, u.references}
	var err error
	if u.format, err = newFormat(u.schema); err != nil {
		return nil, err
	}
	if err := u.kind.UnmarshalText([]byte(u.format.Type())); err != nil {
		return nil, err
	}
	u.keyErr = u.format.CheckKey()
	return u, nil
}

// unboundSerde holds what all topics of a serde share.
type unboundSerde[T any] struct {
	options
	client  *Client
	format  Format[T]
	kind    sr.SchemaType
	schema  Schema
	keyErr  error                           // why the serde cannot encode keys
	writers cache[serde.Context, writer[T]] // by context without headers
	readers cache[readerKey, reader[T]]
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
	external bool
}

var errUnbound = errors.New("a schema registry serde needs to know its topic: use serde.Bind, and " +
	"forward Bind in a serde that wraps it")

func (*unboundSerde[T]) Append(dst []byte, _ T) ([]byte, error) { return dst, errUnbound }
func (*unboundSerde[T]) Decode([]byte) (v T, err error)         { return v, errUnbound }

func (u *unboundSerde[T]) Bind(c serde.Context) serde.Serde[T] {
	isBare := c.Usage == serde.Transient || c.Usage == serde.Store && c.Key && !u.framedStoreKeys
	if isBare && (!c.Key || u.keyErr == nil) {
		return u.format
	}
	return &boundSerde[T]{shared: u, context: c}
}

// newWriter chooses the schema for the topic of c.
func (u *unboundSerde[T]) newWriter(c serde.Context) (*writer[T], error) {
	if c.Key && u.keyErr != nil {
		return nil, u.keyErr
	}
	subject := u.subject(c, u.format.RecordName())
	if subject == "" {
		return nil, errors.New("the subject is empty: the subject strategy needs a schema with a name or title")
	}
	v, err := u.chooseVersion(c, subject)
	if err != nil {
		return nil, err
	}
	encode, err := u.format.Encoder(v.schema, c.Usage == serde.External)
	if err != nil {
		return nil, fmt.Errorf("write with schema %d of subject %s: %w", v.id, subject, err)
	}
	return &writer[T]{v.id, encode}, nil
}

func (u *unboundSerde[T]) chooseVersion(c serde.Context, subject string) (version, error) {
	ctx := context.Background() // the client has a timeout
	if u.normalize {
		ctx = sr.WithParams(ctx, sr.Normalize)
	}
	isOwnSubject := c.Usage != serde.External && strings.HasPrefix(subject, c.Topic)
	if u.useLatest && !isOwnSubject {
		return u.client.version(ctx, subject, latestVersion)
	}
	id, err := u.client.resolveID(ctx, subject, u.kind, u.schema, isOwnSubject || !u.lookUpOnly)
	if err != nil || !c.Key || !isOwnSubject {
		return version{id: id, schema: u.schema}, err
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
	s, err := u.client.schema(context.Background(), key.id, u.kind)
	if err != nil {
		return nil, err
	}
	decode, err := u.format.Decoder(s, key.external)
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
	writer     atomic.Pointer[writer[T]]
	lastReader atomic.Pointer[reader[T]]
}

func (s *boundSerde[T]) Append(dst []byte, v T) (_ []byte, err error) {
	w := s.writer.Load()
	if w == nil {
		c := s.context
		c.Headers = nil
		if w, err = s.shared.writers.get(c, func() (*writer[T], error) { return s.shared.newWriter(c) }); err != nil {
			return dst, err
		}
		s.writer.Store(w)
	}
	// A header that came with the input record would take precedence over the prefix.
	s.context.Headers.Delete(idHeader(s.context))
	return w.encode(appendPrefix(dst, w.id), v)
}

func (s *boundSerde[T]) Decode(b []byte) (v T, err error) {
	id, payload, err := cutSchemaID(s.context, b)
	if err != nil {
		return v, err
	}
	r := s.lastReader.Load()
	if r == nil || r.id != id {
		key := readerKey{id, s.context.Usage == serde.External}
		if r, err = s.shared.readers.get(key, func() (*reader[T], error) { return s.shared.newReader(key) }); err != nil {
			return v, err
		}
		s.lastReader.Store(r)
	}
	return r.decode(payload)
}
