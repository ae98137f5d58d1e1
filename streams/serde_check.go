package streams

import (
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/moldau/moldau/streams/internal/deepcopy"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// A store keeps decoded values in its cache, so a serde that loses data would go unnoticed until an
// entry is evicted or the application restarts. Build rejects the types for which the loss is
// certain, and stores decode some of the values that they write to find the other cases.

// typeChecker is implemented by serde.JSON.
type typeChecker interface{ CheckType(key bool) error }

// checkSerdeType returns an error if s can tell that it loses the contents of a T.
func checkSerdeType[T any](s serde.Serde[T], key bool) error {
	if s, ok := s.(typeChecker); ok {
		return s.CheckType(key)
	}
	return nil
}

// keepsDynamicTypes reports whether T has an interface and s is not JSON, as with a registry.Union.
func keepsDynamicTypes[T any](s serde.Serde[T]) bool {
	_, isJSON := s.(typeChecker)
	return !isJSON && hasInterfaceInJSON(reflect.TypeFor[T](), make(map[reflect.Type]bool))
}

// hasInterfaceInJSON reports whether encoding/json would decode a part of t into an interface. seen ends the
// recursion of a recursive type.
func hasInterfaceInJSON(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true
	if implements[json.Unmarshaler](t) || implements[encoding.TextUnmarshaler](t) {
		// Opt and Windowed decode their first field as usual.
		isWrapper := t.Kind() == reflect.Struct && t.PkgPath() == reflect.TypeFor[Opt[any]]().PkgPath()
		return isWrapper && hasInterfaceInJSON(t.Field(0).Type, seen)
	}
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return hasInterfaceInJSON(t.Elem(), seen)
	case reflect.Struct:
		for f := range t.Fields() {
			isEncoded := (f.IsExported() || f.Anonymous) && f.Tag.Get("json") != "-"
			if isEncoded && hasInterfaceInJSON(f.Type, seen) {
				return true
			}
		}
	}
	return t.Kind() == reflect.Interface
}

// verifyingSerde is the value serde of a store. It checks that values survive a round trip.
type verifyingSerde[V any] struct {
	serde.Serde[V]
	store *taskrunner.Store
}

func (s verifyingSerde[V]) Append(dst []byte, v V) ([]byte, error) {
	b, err := s.Serde.Append(dst, v)
	if err != nil {
		return b, err
	}
	if !s.store.SampleWrite() { // only some writes are checked
		return b, nil
	}
	// ReportLoss returns an error in the test driver, and otherwise only logs a warning. A
	// temporary error, such as an unreachable schema registry, says nothing about the serde.
	decoded, err := s.Decode(b[len(dst):])
	switch {
	case errors.Is(err, serde.ErrTemporary):
		return b, nil
	case err != nil:
		return b, s.store.ReportLoss(fmt.Errorf("it cannot decode its own encoding: %w", err))
	}
	if loss := deepcopy.FindLoss(v, decoded); loss != "" {
		return b, s.store.ReportLoss(fmt.Errorf("%s after encoding and decoding; fix the serde, or tag a field "+
			"`json:\"-\"` if it need not be stored", loss))
	}
	return b, nil
}
