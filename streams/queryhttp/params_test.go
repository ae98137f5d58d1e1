package queryhttp

import (
	"reflect"
	"testing"
)

func TestNullIsNotTheZeroKey(t *testing.T) {
	t.Parallel()
	for _, keyType := range []reflect.Type{reflect.TypeFor[int64](), reflect.TypeFor[struct{ ID int }]()} {
		if key, err := parseKey("null", keyType); err == nil {
			t.Errorf("null is parsed as the %v %v", keyType, *key)
		}
	}
	if _, err := parseKey("null", reflect.TypeFor[*int64]()); err != nil {
		t.Errorf("null is not parsed as a nil pointer: %v", err)
	}
}
