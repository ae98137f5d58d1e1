package schemaformat

import (
	"strings"
	"time"

	"github.com/moldau/moldau/internal/kit/timetext"
)

// compareMeanings finds a logical type with which a reader would take the writer's number for another.
// Adding or removing one passes, because a plain long or bytes does not say what it means.
func (c avroChecker) compareMeanings(reader, writer *avroType, at *path) []problem {
	read, written := reader.meaning(), writer.meaning()
	if read == "" || written == "" || read == written {
		return nil
	}
	return c.misreadingf(at, "%s would read as %s what %s writes as %s; add a field with a new name instead",
		c.reader, read, c.writer, written)
}

// meaning says what the bytes of a value stand for, or is empty if the type does not tell. It leaves
// out a decimal's precision and a timestamp's zone, with which the number stays the same.
func (t *avroType) meaning() string {
	logical := t.attributes.get("logicalType").str()
	quantity, unit, _ := strings.Cut(strings.TrimPrefix(logical, "local-"), "-")
	isInteger := t.kind == "int" || t.kind == "long"
	isBinary := t.kind == "bytes" || t.kind == avroFixed
	hasUnit := unit == "millis" || unit == "micros" || unit == "nanos"
	switch {
	case t.kind == "string":
		return "text"
	case isBinary && logical == "decimal":
		scale := "0"
		if v := t.attributes.get("scale"); v.is(jsonNumber) {
			scale = v.text
		}
		return "a decimal with the scale " + scale
	case isBinary && (logical == "big-decimal" || logical == "duration"), t.kind == avroFixed && logical == "uuid":
		return "a " + logical
	case isInteger && logical == "date":
		return "a date"
	case isInteger && hasUnit && (quantity == "time" || quantity == "timestamp"):
		return "a " + quantity + " in " + unit
	case isInteger:
		return describeUnit(timetext.UnitOf(t.attributes.get("connect.name").str()))
	}
	return ""
}

// describeUnit uses the words of the logical types, so that Debezium's names can be compared with them.
func describeUnit(u timetext.Unit) string {
	units := map[time.Duration]string{time.Millisecond: "millis", time.Microsecond: "micros", time.Nanosecond: "nanos"}
	switch unit := units[u.Length]; {
	case u.Length == 0:
		return ""
	case unit == "":
		return "a date"
	case u.IsSinceEpoch:
		return "a timestamp in " + unit
	default:
		return "a time in " + unit
	}
}
