package rows

import (
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
)

// decimalPrecisionMax is the limit of Iceberg.
const decimalPrecisionMax = 38

// Declarations are the column types that the user has chosen for a topic.
type Declarations struct {
	columns  *shape     // nil if there are none
	paths    [][]string // of the columns
	isOpaque bool       // values are binary, even if they seem to start with a schema ID
}

// ParseDeclarations parses entries such as total=decimal(12,2) and customer.id=long.
func ParseDeclarations(entries []string) (Declarations, error) {
	var d Declarations
	for _, entry := range entries {
		name, typeName, _ := strings.Cut(entry, "=")
		path := strings.Split(name, ".")
		t := parseType(strings.ToLower(strings.ReplaceAll(typeName, " ", "")))
		if t == nil || slices.Contains(path, "") {
			return d, fmt.Errorf("%q is not FIELD=TYPE with one of the types boolean, int, long, float, double, "+
				"decimal(P,S), date, timestamp, timestamptz, string and binary", entry)
		}
		column := newPrimitive(t)
		if name == valueColumn && column.is(iceberg.BinaryType{}) {
			d.isOpaque = true
			continue
		}
		for _, name := range slices.Backward(path) {
			column = newStruct(field{name, column})
		}
		if err := checkNotReserved(column); err != nil {
			return d, err
		}
		d.columns = overlay(d.columns, column)
		d.paths = append(d.paths, path)
	}
	return d, nil
}

// parseType returns nil for an unknown type.
func parseType(name string) iceberg.Type {
	var precision, scale int
	_, err := fmt.Sscanf(name+"\n", "decimal(%d,%d)\n", &precision, &scale)
	if err == nil && scale >= 0 && precision >= max(scale, 1) && precision <= decimalPrecisionMax {
		return iceberg.DecimalTypeOf(precision, scale)
	}
	return map[string]iceberg.Type{
		"boolean":     iceberg.BooleanType{},
		"int":         iceberg.Int32Type{},
		"long":        iceberg.Int64Type{},
		"bigint":      iceberg.Int64Type{},
		"float":       iceberg.Float32Type{},
		"double":      iceberg.Float64Type{},
		"date":        iceberg.DateType{},
		"timestamp":   iceberg.TimestampType{},
		"timestamptz": iceberg.TimestampTzType{},
		"string":      iceberg.StringType{},
		"binary":      iceberg.BinaryType{},
	}[name]
}

// A Conflict is a column that cannot get its declared type or spelling.
type Conflict struct {
	Path []string // as Iceberg names it
	Type string   // of the column
	// FreeName is a name that the column can take, to make room for the declared one.
	FreeName string
	// Change would give the column the declared type.
	Change TypeChange
}

// Conflicts compares the declarations with a table.
func (d Declarations) Conflicts(table *iceberg.Schema) []Conflict {
	columns := shapeOf(new(table.AsStruct()))
	return findConflicts(nil /* path */, columns, d.override(newStruct()))
}

func findConflicts(path []string, parent, declared *shape) (found []Conflict) {
	if parent.element != nil {
		step := map[kind]string{listKind: "element", mapKind: "value"}[parent.kind]
		return findConflicts(append(slices.Clip(path), step), parent.element, declared)
	}
	for _, f := range declared.fields {
		i := slices.IndexFunc(parent.fields, func(c field) bool { return strings.EqualFold(c.name, f.name) })
		if i < 0 {
			continue
		}
		column := parent.fields[i]
		columnPath := append(slices.Clip(path), column.name)
		switch isSameName := column.name == f.name; {
		case isSameName && f.kind == structKind && column.kind != primitiveKind:
			for _, inner := range findConflicts(columnPath, column.shape, f.shape) {
				inner.Change.Path = f.name + "." + inner.Change.Path
				found = append(found, inner)
			}
		case isSameName && (column.is(f.primitive) || widens(column.shape, f.shape) || widens(f.shape, column.shape)):
		default:
			name := column.name + "_old"
			for parent.field(name) != nil {
				name += "_old"
			}
			conflict := Conflict{Path: columnPath, Type: column.String(), FreeName: name}
			conflict.Change = TypeChange{Path: f.name, from: column.shape, to: f.shape}
			conflict.Change.IsConvertible = isSameName && column.hasText() && f.hasText()
			found = append(found, conflict)
		}
	}
	return found
}

// override returns the fields of a value with the declared ones added or replaced.
func (d Declarations) override(value *shape) *shape {
	if d.columns == nil {
		return value
	}
	return overlay(value, d.columns)
}

func overlay(base, top *shape) *shape {
	if top.kind != structKind {
		return top
	}
	if base != nil && base.element != nil { // a path leads through lists and maps
		return &shape{kind: base.kind, element: overlay(base.element, top)}
	}
	for _, f := range top.fields {
		base = base.with(field{f.name, overlay(base.field(f.name), f.shape)})
	}
	return base
}

// hasValue reports whether a value of this type has something other than null at a path.
func (s *shape) hasValue(value any, path []string) bool {
	row, isNested := value.(Row)
	switch {
	case len(path) == 0 || !isNested:
		return len(path) == 0 && value != nil
	case s.element != nil: // the keys of a map are not nested
		return slices.ContainsFunc(row, func(element any) bool { return s.element.hasValue(element, path) })
	}
	i, ok := s.indexes[path[0]]
	return ok && s.fields[i].hasValue(row[i], path[1:])
}
