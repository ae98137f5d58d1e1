package serde

import (
	"bytes"
	"fmt"
	"reflect"
	"unicode/utf8"
)

// internalJSONSerde is JSON for bytes that the application itself reads or compares. It fails where
// encoding/json replaces invalid UTF-8 with U+FFFD, because distinct keys would become equal and
// stored values would change at a restart.
type internalJSONSerde[T any] struct{ jsonSerde[T] }

func (s internalJSONSerde[T]) Append(dst []byte, v T) ([]byte, error) {
	b, err := s.jsonSerde.Append(dst, v)
	if err != nil {
		return b, err
	}
	text := b[len(dst):]
	hasReplacement := bytes.Contains(text, []byte(`\ufffd`)) || bytes.Contains(text, []byte("\ufffd"))
	if !hasReplacement {
		return b, nil
	}
	invalid := findInvalidStrings(v)
	if len(invalid) == 0 { // v itself contains U+FFFD
		return b, nil
	}
	// A marshaler may keep such a string, for example in hexadecimal.
	decoded, err := s.Decode(text)
	if err == nil && len(findInvalidStrings(decoded)) >= len(invalid) {
		return b, nil
	}
	return dst, fmt.Errorf("JSON would change the string %.40q in a %T, because it is not valid UTF-8: use []byte, "+
		"strings.ToValidUTF8 or another serde", invalid[0], v)
}

// findInvalidStrings returns the strings in v that JSON may encode and that are not valid UTF-8.
func findInvalidStrings(v any) []string {
	s := stringSearch{isOnPath: make(map[reference]bool)}
	s.visit(reflect.ValueOf(v))
	return s.invalid
}

type stringSearch struct {
	invalid  []string
	isOnPath map[reference]bool // ends a cycle, which a type with a marshaler may have
}

// reference identifies the target of a pointer, map or slice.
type reference struct {
	t       reflect.Type
	address uintptr
}

func (s *stringSearch) visit(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Map, reflect.Slice:
		target := reference{v.Type(), v.Pointer()}
		if s.isOnPath[target] {
			return
		}
		s.isOnPath[target] = true
		defer delete(s.isOnPath, target)
	}
	switch v.Kind() {
	case reflect.String:
		if !utf8.ValidString(v.String()) {
			s.invalid = append(s.invalid, v.String())
		}
	case reflect.Pointer, reflect.Interface:
		s.visit(v.Elem())
	case reflect.Map, reflect.Slice, reflect.Array:
		for key, element := range v.Seq2() {
			s.visit(key)
			s.visit(element)
		}
	case reflect.Struct:
		encodesItself := hasMarshaler(reflect.PointerTo(v.Type()))
		for f, value := range v.Fields() {
			isVisible := f.IsExported() || f.Anonymous || encodesItself
			if isVisible && f.Tag.Get("json") != "-" {
				s.visit(value)
			}
		}
	}
}
