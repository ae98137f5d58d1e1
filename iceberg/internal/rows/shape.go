package rows

import (
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"

	"github.com/moldau/moldau/internal/kit/timetext"
)

type kind string

const (
	primitiveKind kind = "primitive"
	structKind    kind = "struct"
	listKind      kind = "list"
	mapKind       kind = "map" // its keys are strings
)

// A shape is an Iceberg type without field IDs, in which everything is optional. It describes a
// table or a schema of the registry, and is immutable once it has been built.
type shape struct {
	kind      kind
	primitive iceberg.Type
	fields    []field
	indexes   map[string]int // of fields, by name
	element   *shape         // of a list or a map

	// isJSON marks a type of a schema that Iceberg lacks. Its column is a string with JSON text.
	isJSON bool
	// isNumeric marks a string that is a number in PostgreSQL.
	isNumeric bool
	// branch is the name of an optional Avro type. The transcoder may wrap a value in an object with it.
	branch string
	// unit is set for a time that is written as a number.
	unit timetext.Unit
	// isLoose marks a type of JSON Schema. It yields to a column that was once declared.
	isLoose bool
}

type field struct {
	name string
	*shape
}

func newPrimitive(t iceberg.Type) *shape { return &shape{kind: primitiveKind, primitive: t} }

func newJSON() *shape {
	return &shape{kind: primitiveKind, primitive: iceberg.StringType{}, isJSON: true}
}

func newStruct(fields ...field) *shape {
	s := &shape{kind: structKind, fields: fields, indexes: map[string]int{}}
	for i, f := range fields {
		s.indexes[f.name] = i
	}
	return s
}

// field returns the type of a field, or nil. s may be nil.
func (s *shape) field(name string) *shape {
	if s == nil {
		return nil
	}
	if i, ok := s.indexes[name]; ok {
		return s.fields[i].shape
	}
	return nil
}

// hasNameLike reports whether SQL cannot tell a name from that of a field.
func (s *shape) hasNameLike(name string) bool {
	return slices.ContainsFunc(s.fields, func(f field) bool { return strings.EqualFold(f.name, name) })
}

// with returns a struct that has f and the other fields of s. s may be nil.
func (s *shape) with(f field) *shape {
	if s == nil {
		return newStruct(f)
	}
	fields := slices.Clone(s.fields)
	if i, ok := s.indexes[f.name]; ok {
		fields[i] = f
	} else {
		fields = append(fields, f)
	}
	return newStruct(fields...)
}

// is reports whether s, which may be nil, is the given primitive type.
func (s *shape) is(t iceberg.Type) bool { return s != nil && s.primitive == t }

func (s *shape) String() string {
	if s.kind == primitiveKind {
		return s.primitive.String()
	}
	return string(s.kind)
}

func shapeOf(t iceberg.Type) *shape {
	switch t := t.(type) {
	case *iceberg.StructType:
		var fields []field
		for _, f := range t.FieldList {
			fields = append(fields, field{f.Name, shapeOf(f.Type)})
		}
		return newStruct(fields...)
	case *iceberg.ListType:
		return &shape{kind: listKind, element: shapeOf(t.Element)}
	case *iceberg.MapType:
		if t.KeyType.Equals(iceberg.StringType{}) {
			return &shape{kind: mapKind, element: shapeOf(t.ValueType)}
		}
	}
	return newPrimitive(t) // if the parser does not know it, it accepts only null
}

// schema converts a struct. A table replaces the field IDs.
func (s *shape) schema() *iceberg.Schema {
	lastID := 0
	nextID := func() int {
		lastID++
		return lastID
	}
	return iceberg.NewSchema(0, s.icebergType(nextID).(*iceberg.StructType).FieldList...)
}

func (s *shape) icebergType(nextID func() int) iceberg.Type {
	switch s.kind {
	case structKind:
		var fields []iceberg.NestedField
		for _, f := range s.fields {
			fields = append(fields, iceberg.NestedField{ID: nextID(), Name: f.name, Type: f.icebergType(nextID)})
		}
		return &iceberg.StructType{FieldList: fields}
	case listKind:
		return &iceberg.ListType{ElementID: nextID(), Element: s.element.icebergType(nextID)}
	case mapKind:
		return &iceberg.MapType{
			KeyID:     nextID(),
			KeyType:   iceberg.StringType{},
			ValueID:   nextID(),
			ValueType: s.element.icebergType(nextID),
		}
	}
	return s.primitive
}

// merge returns the type that a column needs in order to hold values too. That is column itself if it
// needs no change. column is nil if it does not exist.
func merge(column, values *shape) (*shape, error) {
	if column == nil {
		column = &shape{kind: values.kind, primitive: values.primitive}
	}
	switch common := commonType(column, values); {
	case holds(column, values), common != nil && column.is(common.primitive):
		return column, nil
	case common != nil && widens(column, common):
		return common, nil
	case common != nil:
		return nil, TypeChange{from: column, to: common, IsConvertible: true}
	case column.kind != values.kind || column.kind == primitiveKind:
		return nil, TypeChange{from: column, to: values}
	case column.kind == structKind:
		return mergeStructs(column, values)
	}
	element, err := merge(column.element, values.element)
	if element == column.element || err != nil {
		return column, err
	}
	return &shape{kind: column.kind, element: element}, nil
}

func mergeStructs(column, values *shape) (*shape, error) {
	for _, f := range values.fields {
		for _, other := range column.fields {
			if other.name != f.name && strings.EqualFold(other.name, f.name) {
				return nil, inField(f.name, fmt.Errorf("SQL cannot tell it from the column %s", other.name))
			}
		}
		merged, err := merge(column.field(f.name), f.shape)
		if err != nil {
			return nil, inField(f.name, err)
		}
		if merged != column.field(f.name) {
			column = column.with(field{f.name, merged})
		}
	}
	return column, nil
}

// holds reports whether a column takes values without a change. The parser still checks each value.
func holds(column, values *shape) bool {
	switch {
	case values.isJSON: // a type that has become a union
		return true
	case column.is(iceberg.StringType{}): // also an empty message that has gained fields
		return !values.is(iceberg.BinaryType{})
	case values.unit.Length != 0 && column.isInteger(): // the table keeps it as a number
		return true
	case values.isLoose && column.kind == primitiveKind:
		isNumber := values.isInteger() || values.is(iceberg.Float64Type{})
		mayWiden := (isNumber && column.isInteger()) || (values.timeRank() > 0 && column.is(iceberg.DateType{}))
		return !mayWiden
	}
	return values.kind == primitiveKind && column.is(values.primitive)
}

// widens reports whether version 2 of Iceberg's specification allows a type promotion.
func widens(from, to *shape) bool {
	switch narrow := from.primitive.(type) {
	case iceberg.Int32Type:
		return to.is(iceberg.Int64Type{})
	case iceberg.Float32Type:
		return to.is(iceberg.Float64Type{})
	case iceberg.DecimalType:
		wide, ok := to.primitive.(iceberg.DecimalType)
		return ok && wide.Scale() == narrow.Scale() && wide.Precision() > narrow.Precision()
	}
	return false
}

// fieldError is an error about the field with a path such as customer.id.
type fieldError struct {
	path string
	err  error
}

func (e fieldError) Error() string { return fmt.Sprintf("field %.200s: %v", e.path, e.err) }

func inField(name string, err error) error {
	switch inner := err.(type) {
	case TypeChange:
		inner.Path = strings.TrimSuffix(name+"."+inner.Path, ".")
		return inner
	case fieldError:
		return fieldError{name + "." + inner.path, inner.err}
	}
	return fieldError{name, err}
}
