package serde

import (
	"bytes"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
)

// JSON returns a serde that uses encoding/json. Like JSON libraries in other languages, it does not
// escape <, > and &.
//
// encoding/json omits unexported fields. Builder.Build therefore rejects a type that contains a
// struct with only such fields, and a key type with any. Tag a field `json:"-"` to omit it on
// purpose.
func JSON[T any]() Serde[T] { return jsonSerde[T]{} }

type jsonSerde[T any] struct{}

func (jsonSerde[T]) Append(dst []byte, v T) ([]byte, error) {
	b := bytes.NewBuffer(dst)
	e := json.NewEncoder(b)
	e.SetEscapeHTML(false)
	// encoding/json calls a marshaler with a pointer receiver only for an addressable value.
	if err := e.Encode(&v); err != nil {
		return dst, err
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), nil
}

func (jsonSerde[T]) Decode(b []byte) (v T, err error) {
	err = json.Unmarshal(b, &v)
	return v, err
}

// CheckType returns an error if encoding would lose the contents of a struct in T. If key is set, it
// must not lose any field, because distinct keys would become equal.
func (jsonSerde[T]) CheckType(key bool) error {
	return checkJSONType(reflect.TypeFor[T](), key, make(map[reflect.Type]bool))
}

// checkJSONType implements CheckType for t and the types in it. seen ends the recursion of a
// recursive type.
func checkJSONType(t reflect.Type, key bool, seen map[reflect.Type]bool) error {
	if t.PkgPath() == "github.com/moldau/moldau/streams" && strings.HasPrefix(t.Name(), "Windowed[") {
		return checkJSONType(t.Field(0).Type, key, seen) // its marshaler encodes the inner key as usual
	}
	if seen[t] || hasMarshaler(t) {
		return nil
	}
	seen[t] = true
	if k := t.Kind(); k == reflect.Pointer || k == reflect.Slice || k == reflect.Array || k == reflect.Map {
		return checkJSONType(t.Elem(), key, seen)
	}
	if t.Kind() != reflect.Struct || t.PkgPath() == "sync" {
		return nil
	}
	omitted := ""    // the first unexported field that has data
	encoded := false // at least one field is encoded
	for f := range t.Fields() {
		hasNoData := f.Name == "_" || f.Type.Size() == 0 || f.Type.PkgPath() == "sync"
		isEmbeddedStruct := f.Anonymous && (f.Type.Kind() == reflect.Struct || f.Type.Kind() == reflect.Pointer)
		switch {
		case f.Tag.Get("json") == "-" || hasNoData:
		case strings.HasPrefix(f.Type.PkgPath(), "google.golang.org/protobuf/"):
			// This is the first field of a generated message. Its other unexported fields, a size
			// cache and the unknown fields, must not keep the message from being a key.
			key = false
			encoded = true
		case f.IsExported() || isEmbeddedStruct:
			encoded = true
			if err := checkJSONType(f.Type, key, seen); err != nil {
				return err
			}
		case omitted == "":
			omitted = f.Name
		}
	}
	if omitted != "" && (key || !encoded) {
		return fmt.Errorf("JSON would lose the unexported field %s of %v: export it, implement json.Marshaler and "+
			"json.Unmarshaler, or tag it `json:\"-\"` to omit it", omitted, t)
	}
	return nil
}

// hasMarshaler reports whether encoding/json leaves the encoding of t to a method.
func hasMarshaler(t reflect.Type) bool {
	p := reflect.PointerTo(t)
	return p.Implements(reflect.TypeFor[json.Marshaler]()) || p.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}
