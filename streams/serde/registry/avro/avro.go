// Package avro provides a serde for Avro records whose schemas are in a schema registry. See package
// registry for the wire format and the options.
//
// Go types map to Avro as in github.com/twmb/avro: struct fields have tags such as `avro:"name"`, a
// pointer is a union with null, and time.Time is a timestamp. map[string]any holds any record.
package avro

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/twmb/avro"

	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
)

// Serde returns a serde for values of type T. schema is the JSON text of the application's schema. If
// it is empty, it is derived from the struct type T. The error reports an invalid schema.
//
// Data that was written with another schema is converted by Avro's rules: a missing field gets its
// default, an unknown one is skipped, aliases match old names, and numbers are widened. A change in
// the unit of a timestamp is an error.
func Serde[T any](c *registry.Client, schema string, opts ...registry.Option) (serde.Serde[T], error) {
	if schema == "" {
		derived, err := avro.SchemaFor[T]()
		if err != nil {
			return nil, fmt.Errorf("derive an Avro schema: %w", err)
		}
		schema = derived.String()
	}
	return registry.NewSerde(c, registry.Schema{Text: schema}, func(s registry.Schema) (registry.Format[T], error) {
		own, err := parse(s)
		return format[T]{own}, err
	}, opts...)
}

// parse parses s after its references.
func parse(s registry.Schema) (*avro.Schema, error) {
	parsed, err := parseInto(new(avro.SchemaCache), s)
	if err != nil {
		return nil, fmt.Errorf("invalid Avro schema: %w", err)
	}
	return parsed, nil
}

func parseInto(types *avro.SchemaCache, s registry.Schema) (*avro.Schema, error) {
	for _, r := range s.References {
		if _, err := parseInto(types, r.Schema); err != nil {
			return nil, fmt.Errorf("reference %s: %w", r.Name, err)
		}
	}
	return types.Parse(s.Text, avro.WithLaxNames(avro.JavaNaming))
}

// format implements registry.Format.
type format[T any] struct{ schema *avro.Schema }

func (format[T]) Type() string { return "AVRO" }

func (f format[T]) RecordName() string { return fullName(f.schema.Root()) }

func (f format[T]) Append(dst []byte, v T) ([]byte, error) { return f.schema.AppendEncode(dst, &v) }

func (f format[T]) Decode(b []byte) (v T, err error) {
	rest, err := f.schema.Decode(b, &v)
	if err == nil && len(rest) > 0 {
		err = fmt.Errorf("%d bytes follow the Avro value, so it was written with another schema", len(rest))
	}
	return v, err
}

func (format[T]) Encoder(s registry.Schema, _ bool) (func([]byte, T) ([]byte, error), error) {
	writer, err := parse(s)
	if err != nil {
		return nil, err
	}
	encode := format[T]{writer}.Append
	if !isBytes(writer) {
		return encode, nil
	}
	return func(dst []byte, v T) ([]byte, error) {
		b, err := encode(nil, v)
		return append(dst, withoutLength(b)...), err
	}, nil
}

func (f format[T]) Decoder(s registry.Schema, _ bool) (func([]byte) (T, error), error) {
	writer, err := parse(s)
	if err != nil {
		return nil, err
	}
	resolved, err := avro.Resolve(writer, f.schema)
	if err == nil {
		err = checkUnits(writer, f.schema)
	}
	if err != nil {
		return nil, fmt.Errorf("the application's schema is incompatible: %w", err)
	}
	decode := format[T]{resolved}.Decode
	if !isBytes(writer) {
		return decode, nil
	}
	return func(b []byte) (T, error) { return decode(withLength(b)) }, nil
}

func (f format[T]) CheckKey() error {
	if containsMap(f.schema.Root()) {
		return errors.New("an Avro schema with a map cannot be used for keys, because the order of its entries is undefined")
	}
	return nil
}

func (f format[T]) CanWrite(s registry.Schema) bool {
	other, err := parse(s)
	return err == nil && bytes.Equal(other.Canonical(), f.schema.Canonical()) && checkUnits(other, f.schema) == nil
}
