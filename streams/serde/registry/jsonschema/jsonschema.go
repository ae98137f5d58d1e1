// Package jsonschema provides a serde for JSON documents whose schemas are in a schema registry. See
// package registry for the wire format and the options.
package jsonschema

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
)

// Serde returns a serde that encodes values of type T with encoding/json. schema is the text of the
// application's JSON schema. Without $schema it is read as draft 7. Patterns have the syntax of
// package regexp. The error reports an invalid schema.
//
// Documents in external topics are validated against the schema, both when they are written and when
// they are read. A property that a document lacks is left at its zero value.
func Serde[T any](c *registry.Client, schema string, opts ...registry.Option) (serde.Serde[T], error) {
	return newSerde[T](c, schema, true /* validate */, opts)
}

// Unvalidated is like [Serde], but does not validate documents, which is several times faster.
func Unvalidated[T any](c *registry.Client, schema string, opts ...registry.Option) (serde.Serde[T], error) {
	return newSerde[T](c, schema, false /* validate */, opts)
}

func newSerde[T any](c *registry.Client, schema string, validate bool, opts []registry.Option) (serde.Serde[T], error) {
	return registry.NewSerde(c, registry.Schema{Text: schema}, func(s registry.Schema) (registry.Format[T], error) {
		own, err := compile(s)
		internal := serde.Bind(serde.JSON[T](), serde.Context{Usage: serde.Store}) // keeps invalid UTF-8
		return format[T]{internal, own, validate}, err
	}, opts...)
}

// format implements registry.Format.
type format[T any] struct {
	serde.Serde[T]
	schema   *jsonschema.Schema
	validate bool
}

func (format[T]) Type() string         { return "JSON" }
func (f format[T]) RecordName() string { return f.schema.Title }

// CheckKey accepts any key type. Equal keys get equal bytes, because encoding/json sorts maps.
func (format[T]) CheckKey() error { return nil }

// CanWrite accepts any other schema for the payloads, because JSON text does not depend on its
// schema.
func (format[T]) CanWrite(registry.Schema) bool { return true }

// Aliases returns the earlier names of the record type, which JSON Schema cannot declare.
func (format[T]) Aliases() []string { return nil }

// Namer tells a registry.Union the record type of a document, which is the title of its schema.
func (format[T]) Namer(s registry.Schema, _ /* external */ bool) (func([]byte) (string, error), error) {
	var root struct {
		Title        string
		OneOf, AnyOf []json.RawMessage
	}
	if err := json.Unmarshal([]byte(s.Text), &root); err != nil {
		return nil, fmt.Errorf("invalid JSON schema: %w", err)
	}
	if root.Title == "" || len(root.OneOf)+len(root.AnyOf) > 0 {
		return nil, errors.New("a union cannot tell the type of a document unless its JSON schema has a title " +
			"and describes one type")
	}
	return func([]byte) (string, error) { return root.Title, nil }, nil
}

// Encoder and Decoder validate only in external topics, which other applications also use.
func (f format[T]) Encoder(s registry.Schema, external bool) (func([]byte, T) ([]byte, error), error) {
	if !external {
		return f.Append, nil
	}
	encode := serde.JSON[T]().Append
	if !f.validate {
		return encode, nil
	}
	schema, err := compile(s)
	if err != nil {
		return nil, err
	}
	return func(dst []byte, v T) ([]byte, error) {
		b, err := encode(dst, v)
		if err != nil {
			return dst, err
		}
		return b, validate(schema, b[len(dst):])
	}, nil
}

func (f format[T]) Decoder(_ registry.Schema, external bool) (func([]byte) (T, error), error) {
	if !external {
		return f.Decode, nil
	}
	decode := serde.JSON[T]().Decode
	if !f.validate {
		return decode, nil
	}
	return func(b []byte) (v T, err error) {
		if err := validate(f.schema, b); err != nil {
			return v, err
		}
		return decode(b)
	}, nil
}

func validate(schema *jsonschema.Schema, text []byte) error {
	document, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err != nil {
		return err
	}
	return schema.Validate(document)
}

// rootURL is the location of a schema without $id, against which its references are resolved.
const rootURL = "registry:///schema"

func compile(s registry.Schema) (*jsonschema.Schema, error) {
	c := jsonschema.NewCompiler()
	c.DefaultDraft(jsonschema.Draft7)
	c.UseLoader(referenceLoader(slices.Concat(s.References, s.AllReferences())))
	document, err := jsonschema.UnmarshalJSON(strings.NewReader(s.Text))
	if err == nil {
		err = c.AddResource(rootURL, document)
	}
	var schema *jsonschema.Schema
	if err == nil {
		schema, err = c.Compile(rootURL)
	}
	if err != nil {
		return nil, fmt.Errorf("invalid JSON schema: %w", err)
	}
	return schema, nil
}

// referenceLoader finds the target of a $ref among the references. It never reads files or URLs.
// Of two references with one name, the first counts.
type referenceLoader []registry.Reference

func (l referenceLoader) Load(location string) (any, error) {
	unescaped, err := url.PathUnescape(location)
	if err != nil {
		return nil, err
	}
	best := "" // the text of the matching reference with the longest name
	bestLen := 0
	for _, r := range l {
		// A relative name has been resolved against the $id of the referring schema.
		name := strings.TrimLeft(r.Name, "./")
		matches := location == name || strings.HasSuffix(unescaped, "/"+name)
		if matches && len(name) > bestLen {
			best = r.Text
			bestLen = len(name)
		}
	}
	if bestLen == 0 {
		return nil, fmt.Errorf("no reference matches %s: add it with registry.References", location)
	}
	return jsonschema.UnmarshalJSON(strings.NewReader(best))
}
