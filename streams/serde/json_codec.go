package serde

import (
	"bytes"
	"encoding/json"
	"reflect"
	"strings"
	"sync"

	gojson "github.com/goccy/go-json"

	"github.com/moldau/moldau/streams/internal/jsonutf8"
)

// jsonCodec is JSON for the values of one type. It leaves to encoding/json whatever go-json refuses, so
// that callers get the standard errors. FuzzJSON compares the two.
type jsonCodec struct {
	t reflect.Type
	// usesStandardDecoder is the result of needsStandardDecoder.
	usesStandardDecoder bool
	// isInternal is set for bytes that the application itself reads or compares. They keep strings that
	// are not valid UTF-8.
	isInternal bool
	// isKey is set for bytes that choose a partition and a row. Those must not depend on the version of
	// go-json that an application selects.
	isKey bool
	// buffers saves Append the allocation of a *bytes.Buffer for each value.
	buffers *sync.Pool
}

func newJSONCodec(t reflect.Type) *jsonCodec {
	return &jsonCodec{
		t:                   t,
		usesStandardDecoder: needsStandardDecoder(t, make(map[reflect.Type]bool)),
		buffers:             &sync.Pool{New: func() any { return new(bytes.Buffer) }},
	}
}

func (c *jsonCodec) bind(to Context) *jsonCodec {
	bound := *c
	bound.isInternal = to.Usage != External
	bound.isKey = to.Key
	return &bound
}

// appendEscaped implements jsonSerde.Append.
func (c *jsonCodec) appendEscaped(dst []byte, v any) ([]byte, error) {
	switch {
	case !c.isInternal:
		return c.Append(dst, v)
	case c.isKey:
		return jsonutf8.AppendKey(c, dst, v)
	}
	return jsonutf8.Append(c, dst, v)
}

// decodeEscaped implements jsonSerde.Decode. p points to a zero value.
func (c *jsonCodec) decodeEscaped(b []byte, p any) error {
	err := c.unmarshal(b, p)
	if err == nil && c.isInternal {
		jsonutf8.Unescape(b, p)
	}
	return err
}

// Append implements jsonutf8.Codec.
func (c *jsonCodec) Append(dst []byte, v any) ([]byte, error) {
	b := c.buffers.Get().(*bytes.Buffer)
	*b = *bytes.NewBuffer(dst)
	defer func() {
		*b = bytes.Buffer{} // the memory is the caller's
		c.buffers.Put(b)
	}()
	if err := c.encodeLine(b, v); err != nil {
		return dst, err
	}
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), nil
}

// encodeLine writes v and a newline to b. Neither encoder writes anything if it fails.
func (c *jsonCodec) encodeLine(b *bytes.Buffer, v any) error {
	if !c.isKey {
		fast := gojson.NewEncoder(b)
		fast.SetEscapeHTML(false)
		if err := fast.Encode(v); err == nil {
			return nil
		}
	}
	standard := json.NewEncoder(b)
	standard.SetEscapeHTML(false)
	return standard.Encode(v)
}

// Decode implements jsonutf8.Codec.
func (c *jsonCodec) Decode(b []byte) (any, error) {
	p := reflect.New(c.t)
	err := c.unmarshal(b, p.Interface())
	return p.Elem().Interface(), err
}

func (c *jsonCodec) unmarshal(b []byte, p any) error {
	if !c.usesStandardDecoder {
		if err := gojson.Unmarshal(b, p); err == nil {
			return nil
		}
		reflect.ValueOf(p).Elem().SetZero()
	}
	return json.Unmarshal(b, p)
}

// needsStandardDecoder reports whether t has a part that go-json 0.12 decodes differently:
//   - A float32 is rounded twice, so that 7.038531e-26 does not survive a round trip.
//   - A field with the option "string" accepts other texts.
//
// seen ends the recursion of a recursive type.
func needsStandardDecoder(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return needsStandardDecoder(t.Elem(), seen)
	case reflect.Struct:
		for f := range t.Fields() {
			isDecoded := f.IsExported() || f.Anonymous
			isQuoted := strings.Contains(f.Tag.Get("json"), ",string")
			if isDecoded && (isQuoted || needsStandardDecoder(f.Type, seen)) {
				return true
			}
		}
	}
	return t.Kind() == reflect.Float32
}
