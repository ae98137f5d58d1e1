// Package avro provides a serde for Avro records whose schemas are in a schema registry. See package
// registry for the wire format and the options.
//
// Go types map to Avro as in github.com/twmb/avro: struct fields have tags such as `avro:"name"`, a
// pointer is a union with null, and time.Time is a timestamp. map[string]any holds any record.
//
// A union of several types besides null needs the Go type any. It is ambiguous if one of them is a
// record, map, enum, fixed or logical type. If a schema has an ambiguous union, each value of a
// union that is read into an any carries the name of its type, as in Avro's JSON encoding:
// map[string]any{"acme.Paid": record}. For a union at the top of a schema, see [registry.Union].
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
	return newSerde(c, schema, newFormat[T], opts)
}

// RowSerde is like Serde with a derived schema, but reads a record of any name by its fields. It suits
// the rows of a database, whose records a connector names after their topic. An optional field of the
// record needs a pointer, and `moldau pg source` makes all fields of a value optional.
func RowSerde[T any](c *registry.Client, opts ...registry.Option) (serde.Serde[T], error) {
	newRowFormat := func(schema *avro.Schema) *format[T] {
		f := newFormat[T](schema)
		f.readsAnyName = true
		return f
	}
	return newSerde(c, "" /* schema */, newRowFormat, opts)
}

func newSerde[T any](
	c *registry.Client, schema string, formatOf func(*avro.Schema) *format[T], opts []registry.Option,
) (serde.Serde[T], error) {
	if schema == "" {
		derived, err := avro.SchemaFor[T]()
		if err != nil {
			return nil, fmt.Errorf("derive an Avro schema: %w", err)
		}
		schema = derived.String()
	}
	return registry.NewSerde(c, registry.Schema{Text: schema}, func(s registry.Schema) (registry.Format[T], error) {
		own, err := Parse(s)
		if err != nil {
			return nil, err
		}
		return formatOf(own), nil
	}, opts...)
}

// Parse parses a schema together with its references. It accepts what Avro's Java library accepts.
func Parse(s registry.Schema) (*avro.Schema, error) {
	var types avro.SchemaCache
	defined := definitions{signatures: make(map[string]string)}
	for _, r := range s.AllReferences() {
		if _, err := types.Parse(defined.withoutRepeats(r.Text), laxNames()); err != nil {
			return nil, fmt.Errorf("invalid Avro schema: reference %s: %w", r.Name, err)
		}
	}
	parsed, err := types.Parse(defined.withoutRepeats(s.Text), laxNames())
	if err != nil {
		return nil, fmt.Errorf("invalid Avro schema: %w", err)
	}
	return parsed, nil
}

// laxNames accepts the names that Avro's Java library accepts, beyond those of the specification.
func laxNames() avro.SchemaOpt { return avro.WithLaxNames(avro.JavaNaming) }

// format implements registry.Format.
type format[T any] struct {
	schema       *avro.Schema
	name         string // empty unless the type is named
	aliases      []string
	isRecord     bool
	readsAnyName bool
	decodeOpts   []avro.Opt
	encode       func([]byte, T) ([]byte, error)
}

func newFormat[T any](schema *avro.Schema) *format[T] {
	root := schema.Root()
	f := &format[T]{schema: schema, name: fullName(root), aliases: fullAliases(root), isRecord: isRecord(root)}
	if hasAmbiguousUnion(root) {
		// Without its name, a value would be written again as the first type that accepts it.
		f.decodeOpts = []avro.Opt{avro.TaggedUnions()}
	}
	f.encode = newEncoder[T](schema, f.decodesTags())
	return f
}

func (f format[T]) decodesTags() bool { return len(f.decodeOpts) > 0 }

func (format[T]) Type() string         { return "AVRO" }
func (f format[T]) RecordName() string { return f.name }
func (f format[T]) Aliases() []string  { return f.aliases }

func (f format[T]) Append(dst []byte, v T) ([]byte, error) { return f.encode(dst, v) }

func (f format[T]) Decode(b []byte) (v T, err error) {
	rest, err := f.schema.Decode(b, &v, f.decodeOpts...)
	if err == nil && len(rest) > 0 {
		err = fmt.Errorf("%d bytes follow the Avro value, so it was written with another schema", len(rest))
	}
	return v, err
}

// Encoder returns a function that writes a value in schema s. Avro is encoded alike for external
// and internal topics, so it ignores the flag that tells them apart.
func (f format[T]) Encoder(s registry.Schema, _ bool) (func([]byte, T) ([]byte, error), error) {
	writer, err := Parse(s)
	if err != nil {
		return nil, err
	}
	branches, err := branchesOf(writer)
	if err != nil {
		return nil, err
	}
	// The subject's schema is a union, of which the application's record is one branch.
	if f.isRecord && len(branches) > 0 {
		return f.branchEncoder(branches)
	}
	encode := newEncoder[T](writer, f.decodesTags())
	// Confluent's serdes write a value of the primitive type bytes without its length.
	if !isBytes(writer) {
		return encode, nil
	}
	return func(dst []byte, v T) ([]byte, error) {
		b, err := encode(nil, v)
		return append(dst, withoutLength(b)...), err
	}, nil
}

// Decoder returns a function that reads a payload that was written with schema s.
func (f format[T]) Decoder(s registry.Schema, _ bool) (func([]byte) (T, error), error) {
	writer, err := Parse(s)
	if err != nil {
		return nil, err
	}
	branches, err := branchesOf(writer)
	if err != nil {
		return nil, err
	}
	if f.isRecord && len(branches) > 0 {
		return f.branchDecoder(branches), nil
	}
	root := writer.Root()
	if f.readsAnyName && isRecord(root) {
		return f.resolveByAlias(writer)
	}
	decode, err := f.resolve(writer)
	if err != nil && f.isRecord && isRecord(root) && !f.readsType(fullName(root)) {
		return nil, fmt.Errorf("%w, or read the rows of a table with avro.RowSerde", f.unknownType(fullName(root)))
	}
	return decode, err
}

// resolveByAlias is like resolve, with the name of the writer's record as an alias of the application's.
func (f format[T]) resolveByAlias(writer *avro.Schema) (_ func([]byte) (T, error), err error) {
	own := *f.schema.Root()
	own.Aliases = []string{fullName(writer.Root())}
	if f.schema, err = own.Schema(laxNames()); err != nil {
		return nil, fmt.Errorf("invalid Avro schema: %w", err)
	}
	return f.resolve(writer)
}

// resolve returns a function that converts data of the writer's schema to the application's.
func (f format[T]) resolve(writer *avro.Schema) (func([]byte) (T, error), error) {
	resolved, err := avro.Resolve(writer, f.schema)
	if err == nil {
		err = checkUnits(writer, f.schema) // Avro's resolution ignores a change of a time unit
	}
	if err != nil {
		return nil, fmt.Errorf("the application's schema is incompatible: %w", err)
	}
	decode := format[T]{schema: resolved, decodeOpts: f.decodeOpts}.Decode
	if !isBytes(writer) {
		return decode, nil
	}
	return func(b []byte) (T, error) { return decode(withLength(b)) }, nil
}

func (f format[T]) CheckKey() error {
	if containsMap(f.schema.Root()) {
		return errors.New("an Avro schema with a map cannot be used for keys, " +
			"because the order of its entries is undefined")
	}
	return nil
}

// CanWrite reports whether s describes the application's payloads as they are.
func (f format[T]) CanWrite(s registry.Schema) bool {
	other, err := Parse(s)
	if err != nil || !bytes.Equal(other.Canonical(), f.schema.Canonical()) {
		return false
	}
	// The canonical form omits logical types. resolve rejects another time unit, and a decimal with
	// another scale or precision.
	_, err = f.resolve(other)
	return err == nil
}
