package rows

import (
	"errors"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The columns that describe a record. They are no struct, because ClickHouse cannot filter on a
// struct's field once a column has been added.
const (
	ownPrefix = "_kafka_"

	PartitionColumn = ownPrefix + "partition"
	offsetColumn    = ownPrefix + "offset"
	TimestampColumn = ownPrefix + "timestamp"
	KeyColumn       = ownPrefix + "key"
	keyJSONColumn   = ownPrefix + "key_json"
	headersColumn   = ownPrefix + "headers"
	tombstoneColumn = ownPrefix + "tombstone"
	errorColumn     = ownPrefix + "error"
	rawColumn       = ownPrefix + "raw"
)

const (
	// valueColumn has a whole value that has no schema or no fields.
	valueColumn = "value"
	// spareValueColumn replaces valueColumn if that name is declared as a field.
	spareValueColumn = ownPrefix + "value"
)

// InitialSchema returns the schema of a table without records.
func InitialSchema() *iceberg.Schema {
	header := newStruct(
		field{"key", newPrimitive(iceberg.StringType{})},
		field{"value", newPrimitive(iceberg.BinaryType{})},
	)
	return newStruct(
		field{PartitionColumn, newPrimitive(iceberg.Int32Type{})},
		field{offsetColumn, newPrimitive(iceberg.Int64Type{})},
		field{TimestampColumn, newPrimitive(iceberg.TimestampTzType{})},
		field{KeyColumn, newPrimitive(iceberg.BinaryType{})},
		field{headersColumn, &shape{kind: listKind, element: header}},
		field{tombstoneColumn, newPrimitive(iceberg.BooleanType{})},
	).schema()
}

func invalidColumns() *shape {
	return newStruct(
		field{errorColumn, newPrimitive(iceberg.StringType{})},
		field{rawColumn, newPrimitive(iceberg.BinaryType{})},
	)
}

// Timestamp returns the microseconds in TimestampColumn. It reports false for a record without a
// timestamp, and for one after the year 9999, on which readers fail.
func Timestamp(r *kgo.Record) (micros int64, ok bool) {
	if r.Timestamp.UnixMilli() < 0 || r.Timestamp.UTC().Year() > 9999 {
		return 0, false
	}
	return r.Timestamp.UnixMicro(), true
}

// countValueColumns counts the columns that come from values, other than the one named except.
func (s *shape) countValueColumns(except string) (n int) {
	for _, f := range s.fields {
		if f.name != except && !strings.HasPrefix(f.name, ownPrefix) {
			n++
		}
	}
	return n
}

// checkNotReserved rejects the names of our columns, and those of Iceberg's metadata columns, with
// which Spark refuses the table.
func checkNotReserved(value *shape) error {
	reserved := []string{"_file", "_pos", "_deleted", "_spec_id", "_partition"}
	for _, f := range value.fields {
		if strings.HasPrefix(f.name, ownPrefix) || slices.Contains(reserved, f.name) {
			return inField(f.name, errors.New("the name is reserved"))
		}
	}
	return nil
}
