package typedjson

import (
	"encoding/json"
	"fmt"
	"math/big"
	"net/netip"
	"reflect"
	"strings"
	"time"
)

// Types has the dynamic types that a decoder can find by name, which Go itself cannot do. Pointers,
// slices and maps of these types are found too. It is immutable.
type Types struct {
	byName map[string]reflect.Type // nil for a name that several types have
}

// NewTypes returns the predeclared types, some standard ones, the roots, and the types in those.
func NewTypes(roots []reflect.Type) *Types {
	types := &Types{byName: make(map[string]reflect.Type)}
	seen := make(map[reflect.Type]bool)
	for _, v := range []any{
		false, "", float32(0), float64(0), []any{},
		int(0), int8(0), int16(0), int32(0), int64(0),
		uint(0), uint8(0), uint16(0), uint32(0), uint64(0), uintptr(0),
		time.Time{}, time.Second, time.January, time.Monday, json.Number(""), json.RawMessage{},
		netip.Addr{}, netip.AddrPort{}, netip.Prefix{}, big.Int{}, big.Rat{}, struct{}{},
	} {
		types.add(reflect.TypeOf(v), seen)
	}
	for _, t := range roots {
		types.add(t, seen)
	}
	return types
}

func (ts *Types) add(t reflect.Type, seen map[reflect.Type]bool) {
	if seen[t] {
		return
	}
	seen[t] = true
	name := qualifiedName(t)
	if _, isTaken := ts.byName[name]; isTaken { // two functions may declare types with one name
		ts.byName[name] = nil
	} else {
		ts.byName[name] = t
	}
	switch t.Kind() {
	case reflect.Map:
		ts.add(t.Key(), seen)
		ts.add(t.Elem(), seen)
	case reflect.Pointer, reflect.Slice, reflect.Array:
		ts.add(t.Elem(), seen)
	case reflect.Struct:
		for field := range t.Fields() {
			if isEncoded(field) {
				ts.add(field.Type, seen)
			}
		}
	}
}

// nameOf returns the name under which find returns t.
func (ts *Types) nameOf(t reflect.Type) (string, error) {
	name := qualifiedName(t)
	if ts.find(name, 0 /* depth */) != t {
		return "", fmt.Errorf("an interface holds a %v, which is not part of the keys or values of any stream or "+
			"table, or shares its name with another type: convert it to a predeclared type, or keep it in a "+
			"struct field of its own type", t)
	}
	return name, nil
}

func qualifiedName(t reflect.Type) string {
	switch {
	case t.PkgPath() != "":
		return t.PkgPath() + "." + t.Name()
	case t.Kind() == reflect.Pointer:
		return "*" + qualifiedName(t.Elem())
	case t.Kind() == reflect.Slice:
		return "[]" + qualifiedName(t.Elem())
	case t.Kind() == reflect.Map:
		return "map[" + qualifiedName(t.Key()) + "]" + qualifiedName(t.Elem())
	}
	return t.String()
}

// maxTypeDepth limits the types that a name can create, because reflect never frees them.
const maxTypeDepth = 16

// find returns the type with a qualifiedName, or nil.
func (ts *Types) find(name string, depth int) reflect.Type {
	if t, ok := ts.byName[name]; ok || depth == maxTypeDepth {
		return t
	}
	compose, elementName := ts.cutConstructor(name)
	if compose == nil {
		return nil
	}
	element := ts.find(elementName, depth+1)
	if element == nil {
		return nil
	}
	return compose(element)
}

// cutConstructor splits the name of a pointer, slice or map type. compose is nil for other names.
func (ts *Types) cutConstructor(name string) (compose func(reflect.Type) reflect.Type, element string) {
	if element, ok := strings.CutPrefix(name, "*"); ok {
		return reflect.PointerTo, element
	}
	if element, ok := strings.CutPrefix(name, "[]"); ok {
		return reflect.SliceOf, element
	}
	rest, isMap := strings.CutPrefix(name, "map[")
	keyName, element, _ := strings.Cut(rest, "]")
	key := ts.byName[keyName]
	if !isMap || key == nil || !key.Comparable() {
		return nil, ""
	}
	return func(t reflect.Type) reflect.Type { return reflect.MapOf(key, t) }, element
}
