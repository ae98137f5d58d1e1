package registry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/twmb/franz-go/pkg/sr"

	"github.com/moldau/moldau/streams/serde"
)

// ErrUnknownType is wrapped by the error for data of a record type that the serde does not read.
var ErrUnknownType = errors.New("unknown record type")

// AmbiguousTypeError reports Protobuf data that is one of two messages; see [MessageIndexes]. It does
// not wrap [ErrUnknownType], so that the record is not skipped.
type AmbiguousTypeError struct {
	IfSkipped, IfCounted string // the full names of the messages
}

func (e *AmbiguousTypeError) Error() string {
	return fmt.Sprintf("the data is %s or %s, depending on whether its writer counts maps as nested messages; "+
		"say which with the option registry.MessageIndexes", e.IfSkipped, e.IfCounted)
}

// Union returns a serde for a topic with several record types. Each member is a serde from a
// subpackage for one of the types, and T is an interface that their Go types implement:
//
//	created, err := avro.Serde[Created](client, createdSchema, registry.Subjects(registry.RecordName))
//	paid, err := avro.Serde[Paid](client, paidSchema, registry.Subjects(registry.RecordName))
//	events, err := registry.Union[Event](created, paid)
//
// Data is read by the member whose record has the full name that the writer's schema gives it, also
// if that schema is an Avro union or a Protobuf file with several messages. Avro aliases count, and
// the name of a JSON schema is its title. Data of any other type is an error that wraps
// [ErrUnknownType]; see [SkipUnknownTypes].
//
// A value is written by the member for its Go type, with that member's options. So the members need
// the strategy [RecordName] or [TopicRecordName], or else [UseLatest] and a subject whose schema is
// a union of the types. Internal topics get a subject per type in either case.
//
// The members must share a Client, and differ in their Go types and record names.
func Union[T any](members ...any) (serde.Serde[T], error) {
	if len(members) == 0 || reflect.TypeFor[T]().Kind() != reflect.Interface {
		return nil, errors.New("invalid union: it needs an interface type and at least one member")
	}
	u := &union[T]{}
	for n, given := range members {
		m, ok := given.(member)
		if !ok {
			return nil, fmt.Errorf("invalid union: member %d is a %T, not an unbound schema registry serde", n, given)
		}
		if err := u.checkMember(m); err != nil {
			return nil, fmt.Errorf("invalid union: the member for %v %w", m.goType(), err)
		}
		u.members = append(u.members, m)
	}
	return u, nil
}

// SkipUnknownTypes returns a serde like s, with which the streams library skips the records of an
// input topic that fail with [ErrUnknownType]. It counts them as dropped. Other errors still go to
// Config.OnFailure, as do those in internal topics.
func SkipUnknownTypes[T any](s serde.Serde[T]) serde.Serde[T] { return skippingSerde[T]{s} }

type skippingSerde[T any] struct{ serde.Serde[T] }

func (s skippingSerde[T]) Bind(c serde.Context) serde.Serde[T] {
	bound := serde.Bind(s.Serde, c)
	if c.Usage != serde.External {
		return bound
	}
	return serde.Of(bound.Append, func(b []byte) (T, error) {
		v, err := bound.Decode(b)
		if errors.Is(err, ErrUnknownType) {
			err = fmt.Errorf("%w: %w", serde.ErrSkip, err)
		}
		return v, err
	})
}

// member is the untyped view of an unboundSerde, a serde that has not been given its topic yet.
type member interface {
	RecordType
	goType() reflect.Type
	settings() *config
	// bindAsMember is like Bind. bare reports that the encoding has no schema ID.
	bindAsMember(c serde.Context) (_ serde.Serde[any], bare bool)
}

func (*unboundSerde[T]) goType() reflect.Type { return reflect.TypeFor[T]() }

func (u *unboundSerde[T]) bindAsMember(c serde.Context) (_ serde.Serde[any], bare bool) {
	bound := u.bind(c, true /* inUnion */)
	appendTo := func(dst []byte, v any) ([]byte, error) { return bound.Append(dst, v.(T)) }
	decode := func(b []byte) (any, error) { return bound.Decode(b) }
	return serde.Of(appendTo, decode), u.isBare(c)
}

// union implements Union.
type union[T any] struct {
	members   []member
	selectors cache[readerKey, selector]
}

// selector returns the index of the member that reads a payload.
type selector func(payload []byte) (int, error)

func (u *union[T]) checkMember(m member) error {
	t := m.goType()
	if t.Kind() == reflect.Interface || !t.Implements(reflect.TypeFor[T]()) {
		return fmt.Errorf("needs a concrete type that implements %v", reflect.TypeFor[T]())
	}
	if m.RecordName() == "" {
		return errors.New("has a schema without a name or title")
	}
	for _, other := range u.members {
		switch {
		case other.goType() == t:
			return errors.New("has the same Go type as another")
		case other.RecordName() == m.RecordName():
			return fmt.Errorf("has the same record name as another: %s", m.RecordName())
		case other.settings().client != m.settings().client:
			return errors.New("has a different Client than the others")
		case other.settings().framedStoreKeys != m.settings().framedStoreKeys:
			return errors.New("differs from the others in the option FramedStoreKeys")
		case other.settings().kind == m.settings().kind && other.settings().mapEntries != m.settings().mapEntries:
			return errors.New("differs from the others in the option MessageIndexes")
		}
	}
	return nil
}

// Append and Decode fail, because the subjects depend on the topic. The streams library first calls
// Bind with the topic, and uses the serde that it returns.
func (*union[T]) Append(dst []byte, _ T) ([]byte, error) { return dst, errUnbound }
func (*union[T]) Decode([]byte) (v T, err error)         { return v, errUnbound }

func (u *union[T]) Bind(c serde.Context) serde.Serde[T] {
	b := &boundUnion[T]{shared: u, context: c}
	for _, m := range u.members {
		bound, bare := m.bindAsMember(c)
		b.serdes = append(b.serdes, bound)
		b.bare = b.bare || bare
	}
	// A key that is encoded only to compute its partition (Locating) registers no schema.
	if c.Usage == serde.External && !c.Locating {
		b.writeErr = u.checkSubjects(c)
	}
	return b
}

// checkSubjects returns an error if two members would register different schemas in one subject.
// The registry would reject the second one as incompatible, or else make it the first's successor.
func (u *union[T]) checkSubjects(c serde.Context) error {
	registrants := make(map[string]member)
	for _, m := range u.members {
		s := m.settings()
		if s.useLatest || s.lookUpOnly {
			continue
		}
		subject := s.subject(c, m.RecordName())
		if other := registrants[subject]; other != nil && other.settings().schema.Text != s.schema.Text {
			return fmt.Errorf("record types %s and %s would share subject %s: use the strategy RecordName or "+
				"TopicRecordName, or register a union of the types there and set UseLatest",
				other.RecordName(), m.RecordName(), subject)
		}
		registrants[subject] = m
	}
	return nil
}

// newSelector returns the selector for the payloads of a schema.
func (u *union[T]) newSelector(key readerKey) (*selector, error) {
	id := key.id
	ctx := context.Background() // the client has a timeout
	found, err := u.members[0].settings().client.schemaByID(ctx, id)
	if err != nil {
		return nil, err
	}
	nameOf, err := u.newNamer(found, key.external)
	if err != nil { // the outcome is cached, because the schema never changes
		nameOf = func([]byte) (string, error) { return "", err }
	}
	s := selector(func(payload []byte) (int, error) {
		name, err := nameOf(payload)
		if either, ok := errors.AsType[*AmbiguousTypeError](err); ok && u.readsNeither(either) {
			name = either.IfSkipped
		} else if err != nil {
			return 0, fmt.Errorf("read data of schema %v: %w", id, err)
		}
		if at := u.findReader(found.kind, name); at >= 0 {
			return at, nil
		}
		return 0, fmt.Errorf("%w %q in data of schema %v: the union has %q; add a member for it, or use "+
			"registry.SkipUnknownTypes", ErrUnknownType, name, id, u.recordNames())
	})
	return &s, nil
}

func (u *union[T]) newNamer(v *version, external bool) (func(payload []byte) (string, error), error) {
	for _, m := range u.members {
		if m.settings().kind == v.kind {
			return m.Namer(v.schema, external)
		}
	}
	return nil, fmt.Errorf("%w: the union has no %v member", ErrUnknownType, v.kind)
}

// findReader returns the index of the member that reads a record type, or -1. A member's own name
// takes precedence over another's alias.
func (u *union[T]) findReader(kind sr.SchemaType, name string) int {
	found := -1
	for at, m := range u.members {
		switch {
		case m.settings().kind != kind:
		case m.RecordName() == name:
			return at
		case found < 0 && slices.Contains(m.Aliases(), name):
			found = at
		}
	}
	return found
}

func (u *union[T]) readsNeither(e *AmbiguousTypeError) bool {
	return u.findReader(sr.TypeProtobuf, e.IfSkipped) < 0 && u.findReader(sr.TypeProtobuf, e.IfCounted) < 0
}

func (u *union[T]) recordNames() (names []string) {
	for _, m := range u.members {
		names = append(names, m.RecordName())
	}
	return names
}

// boundUnion is a union for the keys or values of one topic.
type boundUnion[T any] struct {
	shared  *union[T]
	context serde.Context
	serdes  []serde.Serde[any] // by member
	// bare is set if there is no schema ID. The record name and a zero byte then precede the
	// payload, so that store keys survive a change in the order of the members.
	bare     bool
	writeErr error
}

func (b *boundUnion[T]) Append(dst []byte, v T) ([]byte, error) {
	if b.writeErr != nil {
		return dst, b.writeErr
	}
	t := reflect.TypeOf(v)
	for at, m := range b.shared.members {
		if m.goType() != t {
			continue
		}
		if b.bare {
			dst = append(append(dst, m.RecordName()...), 0)
		}
		return b.serdes[at].Append(dst, v)
	}
	return dst, fmt.Errorf("the union of %q has no member for the Go type %v", b.shared.recordNames(), t)
}

func (b *boundUnion[T]) Decode(data []byte) (v T, err error) {
	at, data, err := b.selectMember(data)
	if err != nil {
		return v, err
	}
	decoded, err := b.serdes[at].Decode(data)
	if err != nil {
		return v, err
	}
	return decoded.(T), nil
}

// selectMember returns the index of the member that reads data, and the part that it reads.
func (b *boundUnion[T]) selectMember(data []byte) (at int, rest []byte, err error) {
	if b.bare {
		name, payload, _ := bytes.Cut(data, []byte{0})
		at = slices.IndexFunc(b.shared.members, func(m member) bool { return m.RecordName() == string(name) })
		if at < 0 {
			return 0, nil, fmt.Errorf("%w %.100q: the union has %q", ErrUnknownType, name, b.shared.recordNames())
		}
		return at, payload, nil
	}
	id, payload, err := cutSchemaID(b.context, data)
	if err != nil {
		return 0, nil, err
	}
	isExternal := func(m member) bool { return m.settings().isExternal(b.context) }
	key := readerKey{id: id, external: slices.ContainsFunc(b.shared.members, isExternal)}
	choose, err := b.shared.selectors.get(key, func() (*selector, error) { return b.shared.newSelector(key) })
	if err != nil {
		return 0, nil, err
	}
	at, err = (*choose)(payload)
	return at, data, err
}
