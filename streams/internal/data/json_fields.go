package data

import (
	"cmp"
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
)

// maxJSONFields ends the search in types that refer to each other, whose paths grow exponentially.
// So many names cannot be committed anyway.
const maxJSONFields = 2000

// JSONFields returns the paths of the struct fields that the serde s encodes as JSON, each after that
// of its parent. A path is root followed by JSON names. Slices, maps and pointers add nothing to it.
// The result starts with root itself, or is empty if there are no fields.
//
// A serde that wraps others takes part through a method of the same name.
func JSONFields(s any, root ...string) [][]string {
	var paths [][]string
	if wrapper, ok := s.(interface {
		JSONFields(root []string) [][]string
	}); ok {
		return wrapper.JSONFields(root)
	}
	if typed, ok := s.(Serde); ok && IsJSON(typed) {
		paths = appendJSONFields(nil, TypeOf(typed).Reflect(), root, nil /* outer */)
	}
	return withRoot(root, paths)
}

// RowFields is like JSONFields for a key and a value.
func RowFields(keys, values any, root ...string) [][]string {
	ofKeys := JSONFields(keys, append(slices.Clip(root), "key")...)
	ofValues := JSONFields(values, append(slices.Clip(root), "value")...)
	return withRoot(root, append(ofKeys, ofValues...))
}

func withRoot(root []string, paths [][]string) [][]string {
	if len(root) == 0 || len(paths) == 0 {
		return paths
	}
	return slices.Insert(paths, 0, root)
}

// appendJSONFields appends the fields within t, which is at the given path. outer has the types that
// contain t, and ends the recursion of a recursive type.
func appendJSONFields(paths [][]string, t reflect.Type, at []string, outer []reflect.Type) [][]string {
	if slices.Contains(outer, t) || len(paths) > maxJSONFields {
		return paths
	}
	outer = append(outer, t)
	if hasUnmarshaler(t) {
		if isJSONWrapper(t) {
			return appendJSONFields(paths, t.Field(0).Type, at, outer)
		}
		return paths // the type chooses its own names
	}
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return appendJSONFields(paths, t.Elem(), at, outer)
	case reflect.Struct:
		for f := range t.Fields() {
			name, isEncoded := jsonName(f)
			if !isEncoded {
				continue
			}
			path := at
			if name != "" {
				path = append(slices.Clip(at), name)
				paths = append(paths, path)
			}
			paths = appendJSONFields(paths, f.Type, path, outer)
		}
	}
	return paths
}

// HasField reports whether v has a field that is neither zero nor empty at a path as JSONFields returns it.
func HasField(v any, path []string) bool {
	if erased, ok := v.(Value); ok {
		v = erased.Any()
	}
	return hasField(reflect.ValueOf(v), path)
}

func hasField(v reflect.Value, path []string) bool {
	if !v.IsValid() || v.IsZero() {
		return false
	}
	kind := v.Kind()
	switch {
	case len(path) == 0:
		return (kind != reflect.Slice && kind != reflect.Map) || v.Len() > 0
	case kind == reflect.Pointer || kind == reflect.Interface:
		return hasField(v.Elem(), path)
	case kind == reflect.Slice || kind == reflect.Array || kind == reflect.Map:
		for _, element := range v.Seq2() {
			if hasField(element, path) {
				return true
			}
		}
	case isJSONWrapper(v.Type()) && hasUnmarshaler(v.Type()):
		return hasField(v.Field(0), path)
	case kind == reflect.Struct:
		return structHasField(v, path)
	}
	return false
}

func structHasField(v reflect.Value, path []string) bool {
	for f, field := range v.Fields() {
		switch name, isEncoded := jsonName(f); {
		case !isEncoded:
		case name == "" && hasField(field, path), strings.EqualFold(name, path[0]) && hasField(field, path[1:]):
			return true
		}
	}
	return false
}

// jsonName returns the name of f in JSON. It is empty for an embedded struct, whose fields are promoted.
func jsonName(f reflect.StructField) (name string, isEncoded bool) {
	tag := f.Tag.Get("json")
	if tag == "-" {
		return "", false
	}
	name, _, _ = strings.Cut(tag, ",")
	if strings.ContainsAny(name, `'"\`) { // encoding/json ignores such a name
		name = ""
	}
	t := f.Type
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if f.Anonymous && t.Kind() == reflect.Struct {
		return name, true
	}
	return cmp.Or(name, f.Name), f.IsExported()
}

func hasUnmarshaler(t reflect.Type) bool {
	return implements[json.Unmarshaler](t) || implements[encoding.TextUnmarshaler](t)
}

// isJSONWrapper reports whether t, which has an unmarshaler, is an Opt or a Windowed. Those decode their
// first field as usual.
func isJSONWrapper(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && t.PkgPath() == "github.com/moldau/moldau/streams"
}
