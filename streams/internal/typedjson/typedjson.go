// Package typedjson encodes values as JSON without losing the dynamic types of their interfaces.
// encoding/json alone turns an int64 in a map[string]any into a float64, and a time into a string.
//
// An encoding consists of lines. The first has the JSON of the value. An interface appears in it as
// usual if it holds nil, a bool, a float64, a string or a map[string]any. Any other is an array with
// the number of a later line. That line has the name of the dynamic type, a tab, and the JSON of the
// content, to which the same rules apply:
//
//	{"count":[1],"name":"a"}
//	int64	7
//
// encoding/json encodes all data, so marshalers and struct tags keep their effect.
package typedjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	"github.com/moldau/moldau/streams/internal/jsonutf8"
)

// Serde encodes the values of type T whose interfaces hold the given Types.
type Serde[T any] struct{ Types *Types }

// Append appends the encoding of v to dst. It does not modify v.
func (s Serde[T]) Append(dst []byte, v T) ([]byte, error) {
	return jsonutf8.Append[T](lineCodec[T](s), dst, v)
}

// Decode returns the value that b encodes.
func (s Serde[T]) Decode(b []byte) (T, error) { return jsonutf8.Decode[T](lineCodec[T](s), b) }

// lineCodec is a Serde that does not keep invalid UTF-8.
type lineCodec[T any] Serde[T]

func (c lineCodec[T]) Append(dst []byte, v T) ([]byte, error) {
	e := &encoder{types: c.Types}
	e.replace = e.toReference
	e.replaceRaw = quoteRaw
	if err := e.addLine("" /* prefix */, reflect.ValueOf(&v).Elem()); err != nil {
		return dst, err
	}
	return append(dst, bytes.Join(e.lines, []byte("\n"))...), nil
}

func (c lineCodec[T]) Decode(b []byte) (v T, err error) {
	lines := bytes.Split(b, []byte("\n"))
	d := &decoder{types: c.Types, lines: lines}
	d.replace = d.fromReference
	d.replaceRaw = unquoteRaw
	err = d.decode(lines[0], reflect.ValueOf(&v))
	return v, err
}

// quoteRaw returns the JSON of a byte slice, which is null or a string in base64.
func quoteRaw(raw []byte) ([]byte, error) { return json.Marshal(raw) }

func unquoteRaw(quoted []byte) (raw []byte, err error) {
	if quoted == nil { // the field was absent
		return nil, nil
	}
	err = json.Unmarshal(quoted, &raw)
	return raw, err
}

type encoder struct {
	rewriter
	types *Types
	lines [][]byte
}

// addLine encodes v, which it overwrites.
func (e *encoder) addLine(prefix string, v reflect.Value) error {
	number := len(e.lines)
	e.lines = append(e.lines, nil)
	if err := e.rewrite(v); err != nil {
		return err
	}
	line := bytes.NewBufferString(prefix)
	out := json.NewEncoder(line)
	out.SetEscapeHTML(false)
	err := out.Encode(v.Addr().Interface())
	e.lines[number] = bytes.TrimSuffix(line.Bytes(), []byte("\n"))
	return err
}

func (e *encoder) toReference(content any) (any, error) {
	switch content := content.(type) {
	case bool, float64, string:
		return content, nil
	case map[string]any:
		if content != nil { // null would lose the type
			return e.rewriteObject(content)
		}
	}
	name, err := e.types.nameOf(reflect.TypeOf(content))
	if err != nil {
		return nil, err
	}
	reference := []int{len(e.lines)}
	return reference, e.addLine(name+"\t", shallowCopy(reflect.ValueOf(content)))
}

type decoder struct {
	rewriter
	types *Types
	lines [][]byte
}

var errInvalidReference = errors.New("an interface refers to no line of the encoding")

func (d *decoder) decode(text []byte, pointer reflect.Value) error {
	if err := json.Unmarshal(text, pointer.Interface()); err != nil {
		return err
	}
	return d.rewrite(pointer.Elem())
}

func (d *decoder) fromReference(content any) (any, error) {
	switch content := content.(type) {
	case map[string]any:
		return d.rewriteObject(content)
	case []any:
		return d.decodeLine(content)
	}
	return content, nil
}

func (d *decoder) decodeLine(reference []any) (any, error) {
	if len(reference) != 1 {
		return nil, errInvalidReference
	}
	number, _ := reference[0].(float64)
	if number < 1 || number >= float64(len(d.lines)) {
		return nil, errInvalidReference
	}
	name, text, ok := bytes.Cut(d.lines[int(number)], []byte("\t"))
	if !ok {
		return nil, errInvalidReference
	}
	d.lines[int(number)] = nil // a second reference could form a cycle
	t := d.types.find(string(name), 0 /* depth */)
	if t == nil {
		return nil, fmt.Errorf("the type %.200s was renamed or removed after the record was written", name)
	}
	pointer := reflect.New(t)
	err := d.decode(text, pointer)
	return pointer.Elem().Interface(), err
}
