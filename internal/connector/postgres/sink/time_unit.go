package sink

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/connector"
	"github.com/moldau/moldau/internal/connector/postgres"
	"github.com/moldau/moldau/internal/kit/timetext"
)

// Debezium writes most dates, times and intervals as numbers. Their unit depends on the type in the
// source database, on the connector and on its time.precision.mode. An event names only the
// connector, and the sink's column may have any precision. The unit therefore comes from the
// record's schema or from the user, and is never guessed.

// timeUnit says what a number counts. It is zero if that is unknown.
type timeUnit struct {
	length time.Duration
	// isSinceEpoch is true for a date or a timestamp, and false for a time of day or an interval.
	isSinceEpoch bool
	isUTC        bool // the number is an instant, and not the reading of a local clock
	// mayBeWrong means that the user has named the unit, and has not set Options.TrustTimeUnits.
	mayBeWrong bool
}

const day = 24 * time.Hour

// ParseTimeUnit reads a value of Options.TimeUnits.
func ParseTimeUnit(name string) (time.Duration, error) {
	switch name {
	case "days":
		return day, nil
	case "ms":
		return time.Millisecond, nil
	case "us":
		return time.Microsecond, nil
	case "ns":
		return time.Nanosecond, nil
	}
	return 0, fmt.Errorf("the unit %q is not days, ms, us or ns", name)
}

func unitOfLogicalType(name string) timeUnit {
	unit := timetext.UnitOf(name)
	return timeUnit{length: unit.Length, isSinceEpoch: unit.IsSinceEpoch, isUTC: unit.IsUTC}
}

// unitOf returns the unit of a number in the field of object that goes to a temporal column.
func (d *decoder) unitOf(topic string, object document, c *column) timeUnit {
	if unit := d.schemaField(object.schema, c.Name).unit; unit != (timeUnit{}) || !d.options.IsDebezium {
		return unit
	}
	length := d.options.TimeUnits[topic+"."+c.Name]
	if length == 0 && c.BuiltInName == "date" {
		// A date is in days in every mode. An entry without a topic may be meant for a timestamp of
		// the same name in another topic.
		return timeUnit{length: day, isSinceEpoch: true}
	}
	length = cmp.Or(length, d.options.TimeUnits[c.Name])
	if length == 0 {
		return timeUnit{}
	}
	return timeUnit{length: length, isSinceEpoch: c.isSinceEpoch(), mayBeWrong: !d.options.TrustTimeUnits}
}

// checkTimeUnits reports the entries of units that name no column. A mistyped entry would leave its
// column to a more general one, and nothing reveals a time of day or an interval in a wrong unit.
func checkTimeUnits(units map[string]time.Duration, feeds []*feed) (findings postgres.Findings) {
	if len(feeds) == 0 { // the patterns match nothing yet
		return nil
	}
	unused := maps.Clone(units)
	for _, f := range feeds {
		if f.table == nil { // the missing table is a finding already
			return nil
		}
		for _, c := range f.table.columns {
			delete(unused, c.Name)
			delete(unused, f.Topic+"."+c.Name)
		}
	}
	for _, entry := range slices.Sorted(maps.Keys(unused)) {
		findings = append(findings, postgres.Finding{
			Problem: fmt.Sprintf("--time-units names %s, which is not a column of the sink's tables", entry),
			Remedy:  "Correct the entry, which is FIELD or TOPIC.FIELD, or remove it.",
		})
	}
	return findings
}

// schemaField is what a schema says about a field.
type schemaField struct {
	unit    timeUnit
	sqlType string // from connector.PostgresTypeProperty
	column  string // from postgres.ColumnNameProperty
}

// schemaField returns the field of a schema for a column. It parses each schema only once.
func (d *decoder) schemaField(s schema, name string) schemaField {
	if d.fieldsBySchema == nil {
		d.fieldsBySchema = map[schema]map[string]schemaField{}
	}
	if _, isParsed := d.fieldsBySchema[s]; !isParsed {
		d.fieldsBySchema[s] = parseFields(s)
	}
	fields := d.fieldsBySchema[s]
	if field, exists := fields[name]; exists || len(fields) == 0 {
		return field
	}
	return cmp.Or(fields[postgres.AvroName(name)], fields[postgres.LossyAvroName(name)])
}

// schema describes a document. The functions below read the schemas of Kafka Connect's JSON
// converter and of Avro, which have a similar form. They find nothing in any other.
type schema struct {
	text string // empty if there is none
	// isOfEnvelope means that text describes a change event, of which the document is a row.
	isOfEnvelope bool
}

func parseFields(s schema) map[string]schemaField {
	var root any
	if json.Unmarshal([]byte(s.text), &root) != nil {
		return nil
	}
	fields := fieldsOf(root)
	if s.isOfEnvelope {
		envelope := fields
		fields = fieldsOf(envelope["after"])
		if len(fields) == 0 { // Avro defines the type of both rows at its first use
			fields = fieldsOf(envelope["before"])
		}
	}
	parsed := map[string]schemaField{}
	for name, field := range fields {
		sqlType := typeSyntax.FindString(property(field, connector.PostgresTypeProperty))
		column := property(field, postgres.ColumnNameProperty)
		if postgres.AvroName(column) != name { // the field would not find a column of that name
			column = ""
		}
		parsed[name] = schemaField{findUnit(field), sqlType, column}
	}
	return parsed
}

// fieldsOf returns the fields of a struct or a record, by name. node may also be a union or a field
// of that type.
func fieldsOf(node any) map[string]any {
	switch node := node.(type) {
	case []any: // the branches of a union
		for _, branch := range node {
			if fields := fieldsOf(branch); len(fields) > 0 {
				return fields
			}
		}
	case map[string]any:
		list, isStruct := node["fields"].([]any)
		if !isStruct {
			return fieldsOf(node["type"])
		}
		fields := map[string]any{}
		for _, field := range list {
			fields[cmp.Or(property(field, "field"), property(field, "name"))] = field
		}
		return fields
	}
	return nil
}

// findUnit returns the unit of a field or a type, or of its elements.
func findUnit(node any) (unit timeUnit) {
	switch node := node.(type) {
	case []any: // the branches of a union
		for _, branch := range node {
			unit = cmp.Or(unit, findUnit(branch))
		}
	case map[string]any:
		logicalType := cmp.Or(property(node, "connect.name"), property(node, "logicalType"))
		if name := property(node, "name"); strings.Contains(name, ".") { // not that of an Avro field
			logicalType = cmp.Or(logicalType, name)
		}
		unit = cmp.Or(unitOfLogicalType(logicalType), findUnit(node["type"]), findUnit(node["items"]))
	}
	return unit
}

// property returns a string in a JSON object, or "".
func property(node any, name string) string {
	object, _ := node.(map[string]any)
	text, _ := object[name].(string)
	return text
}
