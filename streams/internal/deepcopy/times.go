package deepcopy

import (
	"encoding"
	"reflect"
	"slices"
	"time"
)

// timePath identifies a time within a value. It is a hash of the field names, indexes and map keys that
// lead to it. It is written to topics, so its computation must not change.
type timePath uint64

func (p timePath) withNumber(n uint64) timePath {
	hash := mixHash(uint64(p), n+1)
	return timePath(hash ^ hash>>29)
}

func (p timePath) withName(name string) timePath {
	for _, c := range []byte(name) {
		p = p.withNumber(uint64(c))
	}
	return p.withNumber(uint64(len(name)))
}

func (p timePath) withKey(key reflect.Value) timePath {
	// hashKey does not tell apart all structs that hide their representation.
	marshaler, hasText := key.Interface().(encoding.TextMarshaler)
	if hasText && key.Kind() == reflect.Struct {
		if text, err := marshaler.MarshalText(); err == nil {
			return p.withName(string(text))
		}
	}
	return p.withNumber(hashKey(key, maxHashedDepth))
}

// timeWalker finds the times in the parts of a value that FindChange compares.
type timeWalker struct {
	// visit returns a replacement for a time, or nil. A value is only written to if it gets one.
	visit     func(timePath, time.Time) *time.Time
	ancestors []reference // the pointers that lead to the current part, which may form a cycle
	changes   int
}

func walkTimes(pointer any, visit func(timePath, time.Time) *time.Time) {
	w := timeWalker{visit: visit}
	w.walk(reflect.ValueOf(pointer).Elem(), 0 /* path */)
}

// walk visits the times in v, which must be addressable.
func (w *timeWalker) walk(v reflect.Value, path timePath) {
	switch v.Kind() {
	case reflect.Struct:
		w.walkStruct(v, path)
	case reflect.Slice, reflect.Array:
		if !mayHaveTimes(v.Type().Elem(), make(map[reflect.Type]bool)) {
			return
		}
		for i := range v.Len() {
			w.walk(v.Index(i), path.withNumber(uint64(i)))
		}
	case reflect.Map:
		w.walkMap(v, path)
	case reflect.Pointer:
		pointer := reference{v.Type(), v.UnsafePointer()}
		if v.IsNil() || slices.Contains(w.ancestors, pointer) {
			return
		}
		w.ancestors = append(w.ancestors, pointer)
		w.walk(v.Elem(), path)
		w.ancestors = w.ancestors[:len(w.ancestors)-1]
	case reflect.Interface:
		if v.IsNil() {
			return
		}
		if copied, isChanged := w.walkCopy(v.Elem(), path); isChanged {
			v.Set(copied)
		}
	}
}

// walkCopy is like walk for a value that is not addressable.
func (w *timeWalker) walkCopy(v reflect.Value, path timePath) (copied reflect.Value, isChanged bool) {
	before := w.changes
	copied = addressable(v)
	w.walk(copied, path)
	return copied, w.changes > before
}

func (w *timeWalker) walkStruct(v reflect.Value, path timePath) {
	if !isTime(v.Type()) {
		for _, i := range structRuleOf(v.Type()).fields {
			w.walk(readableField(v, i), path.withName(v.Type().Field(i).Name))
		}
		return
	}
	at := (*time.Time)(v.Addr().UnsafePointer())
	if replacement := w.visit(path, *at); replacement != nil {
		*at = *replacement
		w.changes++
	}
}

func (w *timeWalker) walkMap(v reflect.Value, path timePath) {
	if !mayHaveTimes(v.Type(), make(map[reflect.Type]bool)) {
		return
	}
	before := w.changes
	var entries []mapEntry
	for key, value := range v.Seq2() {
		entry := path.withKey(key)
		key, _ = w.walkCopy(key, entry.withName("key"))
		value, _ = w.walkCopy(value, entry.withName("value"))
		entries = append(entries, mapEntry{key, value})
	}
	if w.changes == before {
		return
	}
	v.Clear()
	for _, e := range entries {
		v.SetMapIndex(e.key, e.value)
	}
}

// isTime also accepts a type that is defined as a time.Time.
func isTime(t reflect.Type) bool { return t.ConvertibleTo(reflect.TypeFor[time.Time]()) }

func mayHaveTimes(t reflect.Type, done map[reflect.Type]bool) bool {
	if done[t] {
		return false
	}
	done[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return mayHaveTimes(t.Elem(), done)
	case reflect.Map:
		return mayHaveTimes(t.Key(), done) || mayHaveTimes(t.Elem(), done)
	case reflect.Struct:
		hasTimes := func(field int) bool { return mayHaveTimes(t.Field(field).Type, done) }
		return isTime(t) || slices.ContainsFunc(structRuleOf(t).fields, hasTimes)
	}
	return t.Kind() == reflect.Interface
}
