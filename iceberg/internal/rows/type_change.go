package rows

import (
	"fmt"
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/decimal128"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
)

// TypeChange is the error for a field whose column cannot take its new type.
type TypeChange struct {
	Path string
	// IsConvertible says that the table can be rewritten, if each of its values fits the new type.
	IsConvertible bool
	from, to      *shape
}

func (c TypeChange) Error() string {
	return fmt.Sprintf("field %s: its column has the type %v, which Iceberg cannot change to %v", c.Path, c.from, c.to)
}

// Declaration returns FIELD=TYPE for a column that holds the new values.
func (c TypeChange) Declaration() string {
	if c.to.kind != primitiveKind {
		return c.Path + "=string"
	}
	return c.Path + "=" + c.to.String()
}

// commonType returns a type that holds the values of two primitive types, or nil. It is the same in both
// orders, so old and new records can alternate. A long fits a double only up to 2^53.
func commonType(a, b *shape) *shape {
	x, y := a.asDecimal(), b.asDecimal()
	switch {
	case !a.hasText() || !b.hasText():
		return nil
	case a.is(b.primitive), widens(b, a), b.timeRank() > 0 && a.timeRank() > b.timeRank():
		return a
	case widens(a, b), a.timeRank() > 0 && b.timeRank() > 0:
		return b
	case x != nil && y != nil:
		scale := max(x.Scale(), y.Scale())
		whole := max(x.Precision()-x.Scale(), y.Precision()-y.Scale())
		return newPrimitive(iceberg.DecimalTypeOf(min(whole+scale, decimalPrecisionMax), scale))
	case a.fitsDouble() && b.fitsDouble():
		return newPrimitive(iceberg.Float64Type{})
	case a.is(iceberg.StringType{}) || b.is(iceberg.StringType{}):
		return newPrimitive(iceberg.StringType{})
	}
	return nil
}

func (s *shape) hasText() bool { return s.kind == primitiveKind && !s.is(iceberg.BinaryType{}) }

func (s *shape) isInteger() bool { return s.is(iceberg.Int32Type{}) || s.is(iceberg.Int64Type{}) }

// asDecimal returns nil unless the type is an exact number.
func (s *shape) asDecimal() *iceberg.DecimalType {
	switch t := s.primitive.(type) {
	case iceberg.Int32Type:
		return new(iceberg.DecimalTypeOf(10, 0))
	case iceberg.Int64Type:
		return new(iceberg.DecimalTypeOf(19, 0))
	case iceberg.DecimalType:
		return &t
	}
	return nil
}

func (s *shape) fitsDouble() bool {
	const doubleDigits = 15
	if t, isDecimal := s.primitive.(iceberg.DecimalType); isDecimal {
		return t.Precision() <= doubleDigits
	}
	return s.isInteger() || s.is(iceberg.Float32Type{}) || s.is(iceberg.Float64Type{})
}

// NewColumn returns the top-level column of a table that has the field, and its type after the change.
func (c TypeChange) NewColumn(table *iceberg.Schema) (name string, t iceberg.Type) {
	path := strings.Split(c.Path, ".")
	column, _ := shapeOf(new(table.AsStruct())).withLeaf(path, c.to).schema().FindFieldByName(path[0]) // it exists
	return column.Name, column.Type
}

func (s *shape) withLeaf(path []string, leaf *shape) *shape {
	switch {
	case s.element != nil:
		return &shape{kind: s.kind, element: s.element.withLeaf(path, leaf)}
	case len(path) == 0:
		return leaf
	}
	return s.with(field{path[0], s.field(path[0]).withLeaf(path[1:], leaf)})
}

// Convert returns rows of the table with the schema that it has after the change. Its error wraps c.
func (c TypeChange) Convert(chunk arrow.RecordBatch, schema *arrow.Schema) (arrow.RecordBatch, error) {
	var columns []arrow.Array
	for _, f := range schema.Fields() {
		data, err := c.convertData(chunk.Column(chunk.Schema().FieldIndices(f.Name)[0]).Data(), f.Type)
		if err != nil {
			return nil, err
		}
		columns = append(columns, array.MakeFromData(data))
	}
	return array.NewRecordBatch(schema, columns, chunk.NumRows()), nil
}

func (c TypeChange) convertData(data arrow.ArrayData, to arrow.DataType) (arrow.ArrayData, error) {
	nested, isNested := to.(arrow.NestedType)
	if !isNested && !arrow.TypeEqual(data.DataType(), to) {
		return c.convertValues(array.MakeFromData(data), to)
	}
	var children []arrow.ArrayData
	for i, child := range data.Children() {
		converted, err := c.convertData(child, nested.Fields()[i].Type)
		if err != nil {
			return nil, err
		}
		children = append(children, converted)
	}
	return array.NewData(to, data.Len(), data.Buffers(), children, data.NullN(), data.Offset()), nil
}

// convertValues treats each value like one in a record of the old type.
func (c TypeChange) convertValues(values arrow.Array, to arrow.DataType) (arrow.ArrayData, error) {
	builder := array.NewBuilder(memory.NewGoAllocator(), to)
	for i := range values.Len() {
		if values.IsNull(i) {
			builder.AppendNull()
			continue
		}
		text := c.textAt(values, i)
		value, ok := parsePrimitive(c.to, c.from, text)
		if !ok || isRounded(c.to, text, value) {
			return nil, fmt.Errorf("%w, and its value %.60q does not fit that", c, text)
		}
		appendValue(builder, value)
	}
	return builder.NewArray().Data(), nil
}

// isRounded reports whether a value of a floating-point type has lost digits of its text.
func isRounded(column *shape, text string, value any) bool {
	f, isFloat := value.(float64)
	if !isFloat {
		return false
	}
	bits := 64
	if column.is(iceberg.Float32Type{}) {
		bits = 32
	}
	const places = 400 // more than a double has
	before, _ := shiftPoint(text, places)
	after, _ := shiftPoint(strconv.FormatFloat(f, 'g', -1, bits), places)
	return before != after
}

func (c TypeChange) textAt(values arrow.Array, i int) string {
	switch values := values.(type) {
	case *array.Decimal128: // Arrow's text goes through a float
		scale := c.from.asDecimal().Scale()
		divisor := decimal128.GetScaleMultiplier(scale)
		return new(big.Rat).SetFrac(values.Value(i).BigInt(), divisor.BigInt()).FloatString(scale)
	case *array.Timestamp:
		text := time.UnixMicro(int64(values.Value(i))).UTC().Format(time.RFC3339Nano)
		if c.from.is(iceberg.TimestampType{}) {
			return strings.TrimSuffix(text, "Z")
		}
		return text
	}
	return values.ValueStr(i)
}
