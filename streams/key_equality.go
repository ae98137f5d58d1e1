package streams

import (
	"math"
	"reflect"
)

// keyEquality returns a function like ==, except that zero differs from negative zero. Serdes encode
// those differently, so they are different keys in topics and stores.
func keyEquality[K comparable]() func(a, b K) bool {
	if !mayHaveFloats(reflect.TypeFor[K]()) {
		return func(a, b K) bool { return a == b }
	}
	return func(a, b K) bool { return a == b && haveSameSigns(reflect.ValueOf(a), reflect.ValueOf(b)) }
}

// mayHaveFloats reports whether == may compare floating-point numbers for values of type t.
func mayHaveFloats(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Float32, reflect.Float64, reflect.Interface:
		return true
	case reflect.Array:
		return mayHaveFloats(t.Elem())
	case reflect.Struct:
		for field := range t.Fields() {
			if mayHaveFloats(field.Type) {
				return true
			}
		}
	}
	return false
}

// haveSameSigns compares the signs of the floating-point numbers in two equal values.
func haveSameSigns(a, b reflect.Value) bool {
	switch a.Kind() {
	case reflect.Float32, reflect.Float64:
		return math.Signbit(a.Float()) == math.Signbit(b.Float())
	case reflect.Interface:
		return haveSameSigns(a.Elem(), b.Elem())
	case reflect.Array:
		for i := range a.Len() {
			if !haveSameSigns(a.Index(i), b.Index(i)) {
				return false
			}
		}
	case reflect.Struct:
		for i := range a.NumField() {
			if !haveSameSigns(a.Field(i), b.Field(i)) {
				return false
			}
		}
	}
	return true
}
