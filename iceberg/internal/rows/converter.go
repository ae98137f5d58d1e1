// Package rows converts Kafka records to the rows of an Iceberg table.
//
// Every value takes one path: the registry's transcoder turns Avro and Protobuf into JSON, and a
// parser reads that JSON with the types of the table's columns. A schema only says which columns
// the table needs. A row is complete before a [Builder] gets it, so a bad record leaves nothing behind.
package rows

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/apache/iceberg-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/recordjson"
	"github.com/moldau/moldau/streams/serde"
	"github.com/moldau/moldau/streams/serde/registry"
)

// Row has a value for each column, or for each field of a struct. A value is nil, a bool, an int64, a
// float64, a decimal128.Num, a string, a []byte or a Row. A list is a Row of its elements, and a map
// one of alternating keys and values. Dates count days since 1970, and timestamps microseconds.
type Row []any

// InvalidError says why a record does not fit its table.
type InvalidError struct{ error }

// SchemaChange is the error for a record that needs new or wider columns. The caller merges Schema
// into the table's by name, calls SetSchema, and converts the record again.
type SchemaChange struct{ Schema *iceberg.Schema }

func (SchemaChange) Error() string { return "the table lacks columns for the record" }

// Converter converts the records of one topic.
type Converter struct {
	schemas  recordjson.Schemas
	declared Declarations
	table    *shape
	sources  map[sourceKey]source // that have been compared with table
	parser   parser

	// hasBinaryKeys says that a key has only seemed to start with a schema ID, as a small integer does.
	hasBinaryKeys bool
	// emptyPaths are the declared columns that are null in all values since TakeEmptyColumns. It is nil
	// before the first of those.
	emptyPaths [][]string

	// These follow from table.
	wholeValue   string // see wholeValueColumn
	hasFields    bool   // a value without a schema must be parsed
	acceptsPlain bool   // the table has the columns for such values
}

// sourceKey identifies the type of a value.
type sourceKey struct{ schemaID, message string }

// source has the fields of a schema, or the reason why the table cannot hold them.
type source struct {
	*shape
	isScalar bool // the value is no record, so it becomes the only field
	err      error
}

// NewConverter returns a converter for a table with the given schema.
func NewConverter(table *iceberg.Schema, declared Declarations, schemas recordjson.Schemas) *Converter {
	c := &Converter{schemas: schemas, declared: declared}
	c.SetSchema(table)
	return c
}

// SetSchema makes later rows match a new schema of the table.
func (c *Converter) SetSchema(table *iceberg.Schema) {
	c.table = shapeOf(new(table.AsStruct()))
	c.sources = map[sourceKey]source{}
	c.wholeValue = c.wholeValueColumn()
	c.hasFields = c.wholeValue == "" || c.table.countValueColumns(c.wholeValue) > 0
	c.acceptsPlain = false
}

// CheckDeclared returns a SchemaChange if the table lacks declared columns. A table without values gets
// them with its first record, whose schema may say that they are inside a list.
func (c *Converter) CheckDeclared() error {
	if c.table.countValueColumns("") == 0 {
		return nil
	}
	return c.require(c.declared.override(c.table))
}

// Convert returns the row of a record, which borrows from it. The error is an InvalidError, a
// SchemaChange, a TypeChange, or that of a registry that is unavailable. With the first, the row has
// the fields that fit.
func (c *Converter) Convert(ctx context.Context, r *kgo.Record) (Row, error) {
	row := c.newRow(r)
	headers := make(serde.Headers, len(r.Headers))
	for i, h := range r.Headers {
		headers[i] = moldau.Header{Key: []byte(h.Key), Value: h.Value}
	}
	err := c.setKey(ctx, row, serde.Context{Topic: r.Topic, Key: true, Headers: &headers}, r.Key)
	if err != nil || r.Value == nil {
		return row, err
	}
	if err := c.setValue(ctx, row, serde.Context{Topic: r.Topic, Headers: &headers}, r.Value); err != nil {
		return row, err
	}
	if c.emptyPaths == nil {
		c.emptyPaths = slices.Clone(c.declared.paths)
	}
	c.emptyPaths = slices.DeleteFunc(c.emptyPaths, func(path []string) bool { return c.table.hasValue(row, path) })
	return row, nil
}

// TakeEmptyColumns returns the declared columns that none of the values since its last call has had.
func (c *Converter) TakeEmptyColumns() (names []string) {
	for _, path := range c.emptyPaths {
		names = append(names, strings.Join(path, "."))
	}
	c.emptyPaths = nil
	return names
}

// NumericTextColumns returns the undeclared columns that hold the numbers of PostgreSQL as text, in the
// schemas that it has met since SetSchema. A name may repeat.
func (c *Converter) NumericTextColumns() (names []string) {
	for _, s := range c.sources {
		if s.err != nil {
			continue
		}
		for _, f := range c.declared.override(s.shape).fields {
			if f.isNumeric {
				names = append(names, f.name)
			}
		}
	}
	return names
}

// setKey adds the JSON of a key that has a schema. A key that cannot be decoded is still a valid key.
func (c *Converter) setKey(ctx context.Context, row Row, origin serde.Context, key []byte) error {
	id, hasSchema := registry.SchemaIDOf(origin, key)
	if !hasSchema || id == "0" || c.hasBinaryKeys || c.declared.isOpaque {
		return nil
	}
	hasColumn := c.table.field(keyJSONColumn) != nil
	decoded, err := c.schemas.ToJSON(ctx, origin, key)
	switch {
	case errors.Is(err, serde.ErrTemporary), ctx.Err() != nil:
		return errors.Join(err, ctx.Err())
	case err != nil:
		c.hasBinaryKeys = !hasColumn
	case !hasColumn:
		return c.require(newStruct(field{keyJSONColumn, newPrimitive(iceberg.StringType{})}))
	default:
		text := jsontext.Value(bytes.ToValidUTF8(decoded.JSON, []byte("?")))
		_ = text.Compact() // Protobuf's JSON has random spaces; invalid JSON stays as it is
		c.set(row, keyJSONColumn, string(text))
	}
	return nil
}

func (c *Converter) setValue(ctx context.Context, row Row, origin serde.Context, raw []byte) error {
	if _, hasSchema := registry.SchemaIDOf(origin, raw); !hasSchema || c.declared.isOpaque {
		return c.setPlainValue(row, raw, nil /* source */)
	}
	value, err := c.schemas.ToJSON(ctx, origin, raw)
	switch {
	case errors.Is(err, serde.ErrTemporary), errors.Is(err, recordjson.ErrNoRegistry), ctx.Err() != nil:
		return errors.Join(err, ctx.Err())
	case err != nil:
		return InvalidError{err}
	}
	return c.setTypedValue(row, value)
}

// ConvertInvalid is like Convert, but adds the raw value and the reason in place of an InvalidError.
func (c *Converter) ConvertInvalid(ctx context.Context, r *kgo.Record, reason error) (Row, error) {
	if err := c.require(invalidColumns()); err != nil {
		return nil, err
	}
	row, err := c.Convert(ctx, r)
	if err != nil && !errors.As(err, new(InvalidError)) {
		return nil, err
	}
	c.set(row, errorColumn, strings.ToValidUTF8(reason.Error(), "?"))
	c.set(row, rawColumn, nullable(r.Value))
	return row, nil
}

func (c *Converter) newRow(r *kgo.Record) Row {
	row := make(Row, len(c.table.fields))
	c.set(row, PartitionColumn, int64(r.Partition))
	c.set(row, offsetColumn, r.Offset)
	if micros, ok := Timestamp(r); ok {
		c.set(row, TimestampColumn, micros)
	}
	c.set(row, KeyColumn, nullable(r.Key))
	var headers Row
	for _, h := range r.Headers {
		headers = append(headers, Row{strings.ToValidUTF8(h.Key, string(utf8.RuneError)), nullable(h.Value)})
	}
	c.set(row, headersColumn, headers)
	c.set(row, tombstoneColumn, r.Value == nil)
	return row
}

// set ignores a column that the table's owner has dropped.
func (c *Converter) set(row Row, column string, value any) {
	if i, ok := c.table.indexes[column]; ok {
		row[i] = value
	}
}

func nullable(b []byte) any {
	if b == nil {
		return nil
	}
	return b
}

// require returns an error of Convert unless the table has the columns.
func (c *Converter) require(columns *shape) error {
	merged, err := merge(c.table, columns)
	switch {
	case errors.As(err, new(TypeChange)): // all later records would be invalid too
		return err
	case err != nil:
		return InvalidError{err}
	case merged != c.table:
		return SchemaChange{merged.schema()}
	}
	return nil
}

func (c *Converter) setTypedValue(row Row, value registry.Transcoded) error {
	key := sourceKey{value.SchemaID, value.Message}
	s, isKnown := c.sources[key]
	if !isKnown {
		s = c.newSource(value)
		if s.err == nil {
			s.err = c.require(c.declared.override(s.shape))
		}
		c.sources[key] = s
	}
	if s.err != nil {
		return s.err
	}
	if value.Type == "JSON" {
		return c.setPlainValue(row, value.JSON, s.shape)
	}
	if s.isScalar {
		value.JSON = fmt.Appendf(nil, `{%q:%s}`, valueColumn, value.JSON)
	}
	return c.parser.parseRow(row, value.JSON, c.table, s.shape, false /* ignoresUnknown */)
}

func (c *Converter) newSource(value registry.Transcoded) (s source) {
	var err error
	switch value.Type {
	case "JSON":
		return source{shape: c.withWholeValue(jsonSchemaShape(value.Schema))}
	case "AVRO":
		s.shape, err = avroShape(value.Schema)
	default:
		s.shape, err = protobufShape(value.Schema, value.Message)
	}
	if err == nil {
		err = checkNotReserved(s.shape)
	}
	if err != nil {
		return source{err: InvalidError{fmt.Errorf("schema %s: %w", value.SchemaID, err)}}
	}
	if s.kind != structKind {
		return source{shape: newStruct(field{valueColumn, s.shape}), isScalar: true}
	}
	return s
}

// setPlainValue keeps a value whole, and fills any other columns from its JSON. source is its JSON
// Schema, which may not name all fields, or nil. A table that began with another schema
// has no column for the whole value. It accepts JSON with known fields.
func (c *Converter) setPlainValue(row Row, value []byte, source *shape) (err error) {
	if !c.acceptsPlain {
		if err := c.require(c.plainColumns(value)); err != nil {
			return err
		}
		c.acceptsPlain = true
	}
	whole := c.wholeValue
	if !utf8.Valid(value) && (c.hasFields || c.table.field(whole).is(iceberg.StringType{})) {
		return InvalidError{inField(cmp.Or(whole, valueColumn), errors.New("binary data does not fit the type string"))}
	}
	if c.hasFields {
		err = c.parser.parseRow(row, value, c.table, source, whole != "")
	}
	c.set(row, whole, value)
	return err
}

// plainColumns returns the columns for values without a schema, of which first is the first.
func (c *Converter) plainColumns(first []byte) *shape {
	switch {
	case c.declared.isOpaque:
		return c.declared.override(newStruct(field{valueColumn, newPrimitive(iceberg.BinaryType{})}))
	case c.table.countValueColumns("") > 0:
		return c.declared.override(c.table)
	case c.declared.columns == nil && !recordjson.IsText(first):
		return newStruct(field{valueColumn, newPrimitive(iceberg.BinaryType{})})
	}
	return c.declared.override(c.withWholeValue(newStruct()))
}

// withWholeValue puts the column for the whole value before the fields, unless the table has begun.
func (c *Converter) withWholeValue(fields *shape) *shape {
	if c.table.countValueColumns("") > 0 {
		isInTheWay := func(f field) bool { return c.table.field(f.name) == nil && c.table.hasNameLike(f.name) }
		return newStruct(slices.DeleteFunc(slices.Clone(fields.fields), isInTheWay)...)
	}
	whole := field{valueColumn, newPrimitive(iceberg.StringType{})}
	if c.declared.override(fields).hasNameLike(valueColumn) {
		whole.name = spareValueColumn
	}
	return newStruct(append([]field{whole}, fields.fields...)...)
}

// wholeValueColumn returns the name of the column for a value without a schema, or "". It precedes
// those of fields, which tells it from a schema's field of that name.
func (c *Converter) wholeValueColumn() string {
	for _, f := range c.table.fields {
		isWhole := f.name == valueColumn || f.name == spareValueColumn
		if isWhole && (f.is(iceberg.StringType{}) || f.is(iceberg.BinaryType{})) {
			return f.name
		}
		if !strings.HasPrefix(f.name, ownPrefix) {
			break
		}
	}
	return ""
}
