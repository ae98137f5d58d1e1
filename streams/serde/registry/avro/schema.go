package avro

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/avro"
)

// fullName returns the name of a named type with its namespace, or "" for other types.
func fullName(n *avro.SchemaNode) string {
	if n.Name == "" {
		return ""
	}
	return qualify(n.Name, n.Namespace)
}

// isReference reports whether n only names a type. Avro reserves the names of the primitive types
// alone, so a record can be called "record" or "map".
func isReference(n *avro.SchemaNode) bool {
	isContainer := n.Items != nil || n.Values != nil || n.Branches != nil
	return n.Name == "" && !isContainer && !isPrimitive(n.Type)
}

// isBytes reports whether s is the primitive type bytes. Confluent's serdes write such a value
// without its length.
func isBytes(s *avro.Schema) bool { return s.Root().Type == "bytes" }

func withLength(b []byte) []byte { return append(binary.AppendVarint(nil, int64(len(b))), b...) }

func withoutLength(b []byte) []byte {
	_, n := binary.Varint(b)
	return b[max(0, n):]
}

func containsMap(n *avro.SchemaNode) bool {
	return n.Type == "map" || (n.Items != nil && containsMap(n.Items)) ||
		slices.ContainsFunc(n.Branches, func(branch avro.SchemaNode) bool { return containsMap(&branch) }) ||
		slices.ContainsFunc(n.Fields, func(f avro.SchemaField) bool { return containsMap(&f.Type) })
}

// checkUnits rejects a pair of schemas that give a number different time units. Avro's resolution
// ignores logical types, and would read one second in milliseconds as one millisecond.
func checkUnits(writer, reader *avro.Schema) error {
	return compareUnits(writer.Root().ExpandReferences(), reader.Root().ExpandReferences())
}

func compareUnits(writer, reader *avro.SchemaNode) error {
	switch {
	case len(writer.Branches) > 0 || len(reader.Branches) > 0:
		return compareBranchUnits(branches(writer), branches(reader))
	case writer.Items != nil && reader.Items != nil:
		return compareUnits(writer.Items, reader.Items)
	case writer.Values != nil && reader.Values != nil:
		return compareUnits(writer.Values, reader.Values)
	case timeUnit(writer) != "" && timeUnit(reader) != "" && timeUnit(writer) != timeUnit(reader):
		return fmt.Errorf("%s would be read as %s", writer.LogicalType, reader.LogicalType)
	}
	for _, r := range reader.Fields {
		for _, w := range writer.Fields {
			if w.Name != r.Name && !slices.Contains(r.Aliases, w.Name) {
				continue
			}
			if err := compareUnits(&w.Type, &r.Type); err != nil {
				return fmt.Errorf("field %s: %w", r.Name, err)
			}
		}
	}
	return nil
}

// compareBranchUnits compares each branch of the writer with the branch that reads it.
func compareBranchUnits(writer, reader []avro.SchemaNode) error {
	for _, w := range writer {
		at := slices.IndexFunc(reader, func(r avro.SchemaNode) bool { return r.Type == w.Type && r.Name == w.Name })
		if at < 0 {
			at = slices.IndexFunc(reader, func(r avro.SchemaNode) bool {
				isWidened := w.Type == "int" && r.Type == "long"
				isRenamed := slices.Contains(r.Aliases, w.Name) || slices.Contains(r.Aliases, fullName(&w))
				return isWidened || isRenamed
			})
		}
		if at >= 0 {
			if err := compareUnits(&w, &reader[at]); err != nil {
				return err
			}
		}
	}
	return nil
}

// branches returns the branches of a union, or else n itself.
func branches(n *avro.SchemaNode) []avro.SchemaNode {
	if len(n.Branches) > 0 {
		return n.Branches
	}
	return []avro.SchemaNode{*n}
}

// timeUnit returns the unit of a date, time or timestamp, or "" for other types.
func timeUnit(n *avro.SchemaNode) string {
	for _, unit := range []string{"date", "millis", "micros", "nanos"} {
		if strings.HasSuffix(n.LogicalType, unit) {
			return unit
		}
	}
	return ""
}
