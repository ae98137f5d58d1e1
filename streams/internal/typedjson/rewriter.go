package typedjson

import (
	"encoding"
	"encoding/json"
	"errors"
	"reflect"
)

// rewriter replaces the contents of the interfaces that encoding/json reaches in a value.
type rewriter struct {
	replace func(content any) (any, error)
	// replaceRaw does so for a json.RawMessage, whose white space encoding/json would remove.
	replaceRaw func([]byte) ([]byte, error)
	depth      int
}

// maxDepth ends a cycle. It admits all that encoding/json decodes, which is 10,000 levels of a
// collection and an interface each.
const maxDepth = 30_000

// rewrite changes v, which must be addressable. It copies the memory that v refers to.
func (r *rewriter) rewrite(v reflect.Value) error {
	if v.Type() == reflect.TypeFor[json.RawMessage]() {
		raw, err := r.replaceRaw(v.Bytes())
		v.SetBytes(raw)
		return err
	}
	if v.IsZero() || !mayHaveInterfaces(v.Type()) {
		return nil
	}
	if r.depth == maxDepth {
		return errors.New("the value has a cycle, or is nested too deeply")
	}
	r.depth++
	defer func() { r.depth-- }()
	switch v.Kind() {
	case reflect.Interface:
		content, err := r.replace(v.Interface())
		if err == nil {
			v.Set(reflect.ValueOf(&content).Elem())
		}
		return err
	case reflect.Pointer:
		v.Set(shallowCopy(v.Elem()).Addr())
		return r.rewrite(v.Elem())
	case reflect.Map:
		return r.rewriteEntries(v)
	case reflect.Struct:
		return r.rewriteFields(v)
	}
	return r.rewriteElements(v)
}

func (r *rewriter) rewriteObject(object map[string]any) (any, error) {
	err := r.rewrite(reflect.ValueOf(&object).Elem())
	return object, err
}

func (r *rewriter) rewriteEntries(v reflect.Value) error {
	copied := reflect.MakeMapWithSize(v.Type(), v.Len())
	for key, value := range v.Seq2() {
		value = shallowCopy(value)
		if err := r.rewrite(value); err != nil {
			return err
		}
		copied.SetMapIndex(key, value)
	}
	v.Set(copied)
	return nil
}

func (r *rewriter) rewriteFields(v reflect.Value) error {
	for field, value := range v.Fields() {
		if !isEncoded(field) {
			continue
		}
		if err := r.rewrite(value); err != nil {
			return err
		}
	}
	return nil
}

func (r *rewriter) rewriteElements(v reflect.Value) error {
	if v.Kind() == reflect.Slice {
		copied := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		reflect.Copy(copied, v)
		v.Set(copied)
	}
	for i := range v.Len() {
		if err := r.rewrite(v.Index(i)); err != nil {
			return err
		}
	}
	return nil
}

func isEncoded(f reflect.StructField) bool {
	isEmbeddedStruct := f.Anonymous && f.Type.Kind() == reflect.Struct
	return (f.IsExported() || isEmbeddedStruct) && f.Tag.Get("json") != "-"
}

// mayHaveInterfaces is false for a type with a marshaler, which must see the real contents and may
// hide some.
func mayHaveInterfaces(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Interface:
		return t.NumMethod() == 0
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map, reflect.Struct:
		pointer := reflect.PointerTo(t)
		encodesJSON := pointer.Implements(reflect.TypeFor[json.Marshaler]())
		encodesText := pointer.Implements(reflect.TypeFor[encoding.TextMarshaler]())
		return !encodesJSON && !encodesText
	}
	return false
}

// shallowCopy returns an addressable copy of v.
func shallowCopy(v reflect.Value) reflect.Value {
	copied := reflect.New(v.Type()).Elem()
	copied.Set(v)
	return copied
}
