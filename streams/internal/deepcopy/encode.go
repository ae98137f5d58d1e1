package deepcopy

import (
	"encoding/base64"
	"encoding/json"
	"math"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// Append and Decode copy a value through bytes. The bytes are JSON, so that people can read them, but they
// describe the value as it is in memory. No marshalers are called, and tags do not rename fields.
//
//	struct          an object with all fields by their Go names, including the unexported ones
//	time.Time       the object for an encodedTime
//	map             an array in which keys and values alternate
//	[]byte          a string in base64
//	string          a string, or an array with its base64 if it is not valid UTF-8
//	float           a number, or a string if it is not finite
//	pointer         its target, in an array if that can be nil too
//	anything nil    null
//
// The bytes are stored in topics, so later versions must be able to decode them.

// CanEncode reports whether Append can encode all values of type T, and Decode restores all their data.
func CanEncode[T any]() bool { return canEncode(reflect.TypeFor[T](), make(map[reflect.Type]bool)) }

func canEncode(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] || isTime(t) {
		return true
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Struct:
		return !isImmutableOrResource(t) && canEncodeFields(t, seen)
	case reflect.Pointer:
		mayFormCycle := mayReach(t.Elem(), t, make(map[reflect.Type]bool))
		return !mayFormCycle && canEncode(t.Elem(), seen)
	case reflect.Slice, reflect.Array:
		return canEncode(t.Elem(), seen)
	case reflect.Map:
		// A decoded key with a pointer or a time would not equal the original one.
		keysHavePointers := detacherOf(t.Key()) != nil
		keysHaveTimes := mayReach(t.Key(), reflect.TypeFor[*time.Location](), make(map[reflect.Type]bool))
		return !keysHavePointers && !keysHaveTimes && canEncode(t.Key(), seen) && canEncode(t.Elem(), seen)
	case reflect.Interface, reflect.Func, reflect.Chan, reflect.Complex64, reflect.Complex128, reflect.UnsafePointer:
		return false
	}
	return true
}

func canEncodeFields(t reflect.Type, seen map[reflect.Type]bool) bool {
	for f := range t.Fields() {
		// A field with a tag such as `json:"-"` may be a secret, and must not be written anywhere.
		mustNotBeWritten := strings.Contains(string(f.Tag), `:"-"`)
		if hasData(f) && (mustNotBeWritten || !canEncode(f.Type, seen)) {
			return false
		}
	}
	return true
}

func hasData(f reflect.StructField) bool { return f.Name != "_" && f.Type.Size() > 0 }

// Append appends the encoding of v to dst. CanEncode must hold for T.
func Append[T any](dst []byte, v T) ([]byte, error) {
	encoded, err := json.Marshal(toJSON(reflect.ValueOf(&v).Elem()))
	return append(dst, encoded...), err
}

// toJSON returns a value that encoding/json turns into the encoding of v.
func toJSON(v reflect.Value) any {
	switch kind := v.Kind(); {
	case canBeNil(v.Type()) && v.IsNil():
		return nil
	case kind == reflect.Pointer && canBeNil(v.Type().Elem()):
		return []any{toJSON(v.Elem())}
	case kind == reflect.Pointer:
		return toJSON(v.Elem())
	case kind == reflect.Struct:
		return structToJSON(addressable(v))
	case isByteSlice(v.Type()):
		return base64.StdEncoding.EncodeToString(v.Bytes())
	case kind == reflect.Slice || kind == reflect.Array || kind == reflect.Map:
		return collectionToJSON(v)
	}
	return scalarToJSON(v)
}

func canBeNil(t reflect.Type) bool {
	return t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice || t.Kind() == reflect.Map
}

func isByteSlice(t reflect.Type) bool {
	return t.Kind() == reflect.Slice && t.Elem().Kind() == reflect.Uint8
}

func structToJSON(v reflect.Value) any {
	if isTime(v.Type()) {
		t := v.Convert(reflect.TypeFor[time.Time]()).Interface().(time.Time)
		return toJSON(reflect.ValueOf(encodeTime(t)))
	}
	fields := make(map[string]any, v.NumField())
	for i := range v.NumField() {
		if f := v.Type().Field(i); hasData(f) {
			fields[f.Name] = toJSON(readableField(v, i))
		}
	}
	return fields
}

func collectionToJSON(v reflect.Value) []any {
	elements := make([]any, 0, v.Len())
	for key, element := range v.Seq2() {
		if v.Kind() == reflect.Map {
			elements = append(elements, toJSON(key))
		}
		elements = append(elements, toJSON(element))
	}
	return elements
}

func scalarToJSON(v reflect.Value) any {
	switch {
	case v.CanInt():
		return v.Int()
	case v.CanUint():
		return v.Uint()
	case v.CanFloat():
		text := strconv.FormatFloat(v.Float(), 'g', -1, v.Type().Bits())
		if math.IsNaN(v.Float()) || math.IsInf(v.Float(), 0) {
			return text
		}
		return json.Number(text)
	case v.Kind() == reflect.Bool:
		return v.Bool()
	case !utf8.ValidString(v.String()):
		return []any{base64.StdEncoding.EncodeToString([]byte(v.String()))}
	}
	return v.String()
}
