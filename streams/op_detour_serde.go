package streams

import (
	"cmp"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"net/netip"
	"reflect"
	"strings"
	"time"

	"github.com/moldau/moldau/streams/internal/deepcopy"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/internal/typedjson"
	"github.com/moldau/moldau/streams/serde"
)

// An operator may receive a stream both directly and through a repartition topic. To keep timestamp
// order, each direct record would wait a commit for the earlier repartitioned ones. Build therefore
// sends the direct input through a topic too, a detour, which the task writes without waiting.
// Config.ArrivalOrder, with which nothing waits, bypasses it. The user has not asked for that
// topic, and expects the operator to get the very values that its parent emits. A serde that is
// good enough for a source or a store may therefore not be enough here.

// roundTripCheckingSerde is a serde of a detour. It verifies that each value survives a round trip,
// because Build can only predict that, with survivesRoundTrip.
type roundTripCheckingSerde[T any] struct {
	serde.Serde[T]
	part        string // "key" or "value"
	locations   *deepcopy.Locations[T]
	description []byte // of the locations in the last value
}

func checkRoundTrips[T any](s serde.Serde[T], part string) *roundTripCheckingSerde[T] {
	return &roundTripCheckingSerde[T]{Serde: s, part: part, locations: deepcopy.NewLocations[T]()}
}

// Append fails in a way that Config.OnFailure cannot skip, because the operator would have got the record.
func (s *roundTripCheckingSerde[T]) Append(dst []byte, v T) (b []byte, err error) {
	err = taskrunner.Try(func() (err error) { // turns a panic of the serde into an error
		b, err = s.appendVerified(dst, v)
		return err
	})
	if err == nil || errors.Is(err, serde.ErrTemporary) { // the write is then retried
		return b, err
	}
	return b, fmt.Errorf("%w: the serde of its %s fails: %w; give the stream a serde that restores its records, "+
		"or put Repartition before the operator to accept changed or skipped ones, or set Config.ArrivalOrder",
		taskrunner.ErrInternalLoss, s.part, err)
}

func (s *roundTripCheckingSerde[T]) appendVerified(dst []byte, v T) ([]byte, error) {
	b, err := s.Serde.Append(dst, v)
	if err != nil {
		return b, fmt.Errorf("encode: %w", err)
	}
	decoded, err := s.Decode(notNull(b[len(dst):]))
	if err != nil {
		return b, fmt.Errorf("decode its own encoding: %w", err)
	}
	if change := deepcopy.FindChange(v, decoded); change != "" {
		return b, fmt.Errorf("in a round trip, %s", change)
	}
	s.description, err = s.locations.Describe(s.description[:0], v, decoded)
	return b, err
}

// locationRestoringSerde decodes the keys or values of a detour, and gives their times the locations
// that they had.
type locationRestoringSerde[T any] struct {
	serde.Serde[T]
	locations   *deepcopy.Locations[T]
	description func() []byte // of the locations in the current record
}

func restoreLocations[T any](s serde.Serde[T], description func() []byte) serde.Serde[T] {
	return &locationRestoringSerde[T]{Serde: s, locations: deepcopy.NewLocations[T](), description: description}
}

func (s *locationRestoringSerde[T]) Decode(b []byte) (T, error) {
	v, err := s.Serde.Decode(b)
	description := s.description()
	if err != nil || len(description) == 0 {
		return v, err
	}
	restored := new(v) // keeps v off the heap for the other records
	err = s.locations.Restore(restored, description)
	return *restored, err
}

// addRecordTypes lets the detours restore K, V and the types in them when an interface holds one.
func addRecordTypes[K, V any](b *Builder) {
	b.recordTypes = append(b.recordTypes, reflect.TypeFor[K](), reflect.TypeFor[V]())
}

// detourValueSerde returns the serde with which a detour carries the values of s, or nil if none
// can be expected to keep them. s may be nil. It must not be called before Build.
func detourValueSerde[V any](b *Builder, s serde.Serde[V], isDeclared bool) serde.Serde[V] {
	if s == nil || survivesRoundTrip(s, isDeclared) {
		return s
	}
	check := jsonRoundTrip{trustsMarshalers: isDeclared, hasDynamicTypes: true, seen: make(map[jsonVisit]bool)}
	if s != serde.JSON[V]() || !check.keeps(reflect.TypeFor[V](), false /* isAddressable */) {
		return nil
	}
	return typedjson.Serde[V]{Types: typedjson.NewTypes(b.recordTypes)}
}

// survivesRoundTrip reports whether values can be expected to survive a round trip through s.
// isDeclared is set if the user has chosen s for the stream, and not just JSON as the default.
func survivesRoundTrip[T any](s serde.Serde[T], isDeclared bool) bool {
	if _, isJSON := s.(typeChecker); isJSON { // serde.JSON implements that interface
		check := jsonRoundTrip{trustsMarshalers: isDeclared, seen: make(map[jsonVisit]bool)}
		return check.keeps(reflect.TypeFor[T](), false /* isAddressable */)
	}
	// A serde whose encoding depends on its topic may need a schema registry, and the topology must not
	// depend on reaching that.
	if dependsOnTopic(s) {
		return true
	}
	// The serde of a source may only be able to decode.
	err := taskrunner.Try(func() error {
		encoded, err := s.Append(nil, emptyValue[T]())
		if err == nil {
			_, err = s.Decode(notNull(encoded))
		}
		return err
	})
	return err == nil || errors.Is(err, serde.ErrTemporary) // an outage must not change the topology
}

// emptyValue returns the zero value of T or, if T is a pointer, a pointer to a zero value.
func emptyValue[T any]() (v T) {
	if t := reflect.TypeFor[T](); t.Kind() == reflect.Pointer {
		reflect.ValueOf(&v).Elem().Set(reflect.New(t.Elem()))
	}
	return v
}

// jsonRoundTrip finds out whether encoding/json restores all the data of a type.
type jsonRoundTrip struct {
	// trustsMarshalers accepts the types that encode and decode themselves. They may lose data.
	trustsMarshalers bool
	hasDynamicTypes  bool               // package typedjson encodes the values
	seen             map[jsonVisit]bool // ends the recursion of a recursive type
}

// jsonVisit is a type that jsonRoundTrip has reached. Its encoding depends on both fields.
type jsonVisit struct {
	t             reflect.Type
	isAddressable bool
}

// keeps checks t and the types in it. encoding/json calls a marshaler with a pointer receiver only
// if the value isAddressable, but it always calls an unmarshaler.
func (j jsonRoundTrip) keeps(t reflect.Type, isAddressable bool) bool {
	visit := jsonVisit{t, isAddressable}
	if j.seen[visit] {
		return true
	}
	j.seen[visit] = true
	encodesItself := implements[json.Marshaler](t) || implements[encoding.TextMarshaler](t)
	if !isAddressable {
		encodesItself = encodesItself && hasJSONMarshaler(t)
	}
	decodesItself := implements[json.Unmarshaler](t) || implements[encoding.TextUnmarshaler](t)
	if encodesItself || decodesItself {
		isTrusted := j.trustsMarshalers || isLosslessStandardType(t)
		return isTrusted && encodesItself && decodesItself
	}
	switch t.Kind() {
	case reflect.Pointer:
		return j.keeps(t.Elem(), true /* isAddressable */)
	case reflect.Slice:
		return j.keepsDynamicType(t.Elem()) || j.keeps(t.Elem(), true /* isAddressable */)
	case reflect.Array:
		return j.keeps(t.Elem(), isAddressable)
	case reflect.Map:
		// A map compares the pointers and the monotonic clock readings in its keys, so a lookup could
		// miss a restored key.
		hasIdentity := t.Key() == reflect.TypeFor[time.Time]() || t.Key().Kind() == reflect.Pointer
		if hasIdentity && !j.trustsMarshalers {
			return false
		}
		keepsKeys := isJSONMapKey(t.Key()) && j.keeps(t.Key(), false /* isAddressable */)
		keepsValues := j.keepsDynamicType(t.Elem()) || j.keeps(t.Elem(), false /* isAddressable */)
		return keepsKeys && keepsValues
	case reflect.Struct:
		return j.keepsFields(t, isAddressable, make(map[string]bool))
	case reflect.Interface:
		// Outside of a map or a slice, it often holds a type that was never meant to be encoded.
		return j.trustsMarshalers && j.keepsDynamicType(t)
	case reflect.Func, reflect.Chan, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return false
	}
	return true
}

func (j jsonRoundTrip) keepsDynamicType(t reflect.Type) bool {
	return j.hasDynamicTypes && t.Kind() == reflect.Interface && t.NumMethod() == 0
}

// isLosslessStandardType reports whether t is a type with marshalers whose values a detour keeps. Among
// the others, json.RawMessage loses its spaces, net.IP its length, and big.Float its precision.
func isLosslessStandardType(t reflect.Type) bool {
	switch reflect.Zero(t).Interface().(type) {
	case time.Time, netip.Addr, netip.AddrPort, netip.Prefix, big.Int, big.Rat:
		return true
	}
	return false
}

// hasJSONMarshaler reports whether t itself, and not just a pointer to it, has a marshaler.
func hasJSONMarshaler(t reflect.Type) bool {
	return t.Implements(reflect.TypeFor[json.Marshaler]()) || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// isJSONMapKey reports whether encoding/json supports maps with keys of type t.
func isJSONMapKey(t reflect.Type) bool {
	zero := reflect.Zero(t)
	isInteger := zero.CanInt() || zero.CanUint()
	return t.Kind() == reflect.String || isInteger || t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// keepsFields checks the fields of a struct. names has those of the JSON object so far, because
// encoding/json omits fields whose names collide.
func (j jsonRoundTrip) keepsFields(t reflect.Type, isAddressable bool, names map[string]bool) bool {
	for f := range t.Fields() {
		tag := f.Tag.Get("json")
		name, _, _ := strings.Cut(tag, ",")
		isInlined := f.Anonymous && name == ""
		switch {
		case f.Name == "_" || f.Type.Size() == 0: // it has no data
		case tag == "-":
			return false
		case isInlined && f.Type.Kind() == reflect.Struct:
			if !j.keepsFields(f.Type, isAddressable, names) {
				return false
			}
		case isInlined && f.Type.Kind() == reflect.Pointer: // its fields are not checked for collisions
			return false
		default:
			name = cmp.Or(name, f.Name)
			if !f.IsExported() || names[name] || !j.keeps(f.Type, isAddressable) {
				return false
			}
			names[name] = true
		}
	}
	return true
}

// implements reports whether t or a pointer to it has the methods of the interface I.
func implements[I any](t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[I]())
}
