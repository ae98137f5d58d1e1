package sink

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/go-json-experiment/json/jsontext"

	"github.com/moldau/moldau/internal/postgres"
)

// arrayDimensionsMax is PostgreSQL's limit.
const arrayDimensionsMax = 6

// inputText converts a valid JSON value to the input syntax of the column's type. It returns nil
// for NULL. A string is taken to be in that syntax already, and PostgreSQL decides whether it fits.
// The Kind of a JSON value is 'n' for null, '0' for a number, and otherwise its first character.
func (c *column) inputText(value jsontext.Value, isDebezium bool) ([]byte, error) {
	if !c.IsArray || value.Kind() == 'n' {
		return c.scalarText(value, isDebezium)
	}
	if value.Kind() == '"' {
		return unquote(value)
	}
	if value.Kind() != '[' {
		return nil, errors.New("the column is an array, and the value is not")
	}
	return c.appendArray(nil, value, isDebezium, 1 /* dimension */)
}

func (c *column) appendArray(text []byte, array jsontext.Value, isDebezium bool, dimension int) ([]byte, error) {
	if dimension > arrayDimensionsMax {
		return nil, fmt.Errorf("the array has more than %d dimensions", arrayDimensionsMax)
	}
	var elements []json.RawMessage
	err := json.Unmarshal(array, &elements)
	text = append(text, '{')
	for i := 0; i < len(elements) && err == nil; i++ {
		if i > 0 {
			text = append(text, c.BaseDelimiter...)
		}
		element := jsontext.Value(elements[i])
		if element.Kind() == '[' {
			text, err = c.appendArray(text, element, isDebezium, dimension+1)
			continue
		}
		var scalar []byte
		scalar, err = c.scalarText(element, isDebezium)
		text = appendElement(text, scalar)
	}
	return append(text, '}'), err
}

func appendElement(text, element []byte) []byte {
	if element == nil {
		return append(text, "NULL"...)
	}
	text = append(text, '"')
	for _, b := range element {
		if b == '"' || b == '\\' {
			text = append(text, '\\')
		}
		text = append(text, b)
	}
	return append(text, '"')
}

func (c *column) scalarText(value jsontext.Value, isDebezium bool) ([]byte, error) {
	switch kind := value.Kind(); {
	case kind == 'n':
		return nil, nil
	case kind == '0' && c.isTemporal():
		if !isDebezium {
			return nil, errors.New("a number has no unit, so a date, a time or an interval must be a string")
		}
		return c.debeziumTime(value)
	case kind != '"':
		return bytes.Clone(value), nil
	}
	text, err := unquote(value)
	if err != nil {
		return nil, err
	}
	isHex := bytes.HasPrefix(text, []byte(`\x`))
	if c.BuiltInName == "bytea" && !isHex {
		if text, err = base64.StdEncoding.AppendDecode([]byte{}, text); err != nil {
			return nil, errors.New(`bytes must be in base64, or in hex after \x`)
		}
	}
	if isDebezium && string(text) == "__debezium_unavailable_value" {
		return nil, errors.New("it is Debezium's placeholder; give the source table REPLICA IDENTITY FULL")
	}
	if isDebezium && c.BuiltInName == "timestamptz" {
		return withoutSignedYear(text), nil
	}
	if c.BuiltInName == "bytea" && !isHex {
		return hex.AppendEncode([]byte(`\x`), text), nil
	}
	return text, nil
}

func unquote(value jsontext.Value) ([]byte, error) {
	text, err := jsontext.AppendUnquote(make([]byte, 0, len(value)), value)
	if bytes.IndexByte(text, 0) >= 0 {
		return nil, errors.New("PostgreSQL cannot store the character U+0000")
	}
	return text, err
}

func (c *column) isTemporal() bool {
	switch c.BuiltInName {
	case "date", "time", "timetz", "timestamp", "timestamptz", "interval":
		return true
	}
	return false
}

// withoutSignedYear converts the years of ISO 8601 that PostgreSQL cannot read, such as +12026 and -0043.
func withoutSignedYear(text []byte) []byte {
	var year int
	var rest string
	_, err := fmt.Sscanf(string(text), "%d-%s", &year, &rest)
	if err != nil || bytes.ContainsRune(text, ' ') {
		return text // such as infinity, or PostgreSQL's own form
	}
	if year < 1 {
		return fmt.Appendf(nil, "%04d-%s BC", 1-year, rest)
	}
	return bytes.TrimPrefix(text, []byte("+"))
}

// debeziumTime converts a number from Debezium: days for a date, and otherwise microseconds. Like
// Debezium, it uses milliseconds for a time or a timestamp with at most three fractional digits.
func (c *column) debeziumTime(value jsontext.Value) ([]byte, error) {
	n, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil {
		return nil, errors.New("a time must be an integer or a string")
	}
	switch {
	case c.BuiltInName == "interval":
		return fmt.Appendf(nil, "%d microseconds", n), nil
	case c.BuiltInName == "time":
		return c.debeziumTimeOfDay(n)
	case c.BuiltInName == "date" && n == postgres.DebeziumInfiniteDate:
		return []byte("infinity"), nil
	case c.BuiltInName == "date" && n == postgres.DebeziumMinusInfiniteDate:
		return []byte("-infinity"), nil
	case c.BuiltInName == "date" && n == int64(int32(n)):
		return formatTime(time.Unix(n*24*60*60, 0), "-01-02"), nil
	case c.BuiltInName != "timestamp":
		return nil, errors.New("this number is not a value of type " + c.UnboundedType)
	case n == postgres.DebeziumInfiniteMillis || n == math.MaxInt64:
		return []byte("infinity"), nil
	case n == postgres.DebeziumMinusInfiniteMillis || n == math.MinInt64:
		return []byte("-infinity"), nil
	}
	t := time.UnixMicro(n)
	// Detect a number in the wrong unit. The milliseconds of the years 1973 to 2286, 1e11 to 1e13,
	// would be read as microseconds in early 1970. A whole second there is accepted, because
	// misread milliseconds rarely yield one. Microseconds would be read as milliseconds after the
	// year 9999.
	hasOtherUnit := n >= 1e11 && n < 1e13 && t.Nanosecond() != 0
	if c.hasMilliseconds() {
		t = time.UnixMilli(n)
		hasOtherUnit = t.UTC().Year() > 9999
	}
	if hasOtherUnit {
		return nil, errOtherUnit
	}
	return formatTime(t, "-01-02 15:04:05.999999"), nil
}

func (c *column) debeziumTimeOfDay(n int64) ([]byte, error) {
	const millisecond, second, minute, hour = 1e3, 1e6, 60e6, 3600e6 // in microseconds
	if c.hasMilliseconds() {
		if n < 0 || n > 24*hour/millisecond {
			return nil, errNotMilliseconds
		}
		n *= millisecond
	}
	return fmt.Appendf(nil, "%02d:%02d:%02d.%06d", n/hour, n/minute%60, n/second%60, n%second), nil
}

var errOtherUnit = errors.New("the number has another unit; give the column the precision that it has in the source")

// Some of Debezium's connectors and modes send microseconds for a time of any precision.
var errNotMilliseconds = errors.New("the number is not a time of day in milliseconds; if the source sends " +
	"microseconds, as MySQL and time.precision.mode=adaptive_time_microseconds do, give the column the type time(6)")

// hasMilliseconds reports whether a time or a timestamp has at most three fractional digits.
func (c *column) hasMilliseconds() bool { return c.Modifier >= 0 && c.Modifier <= 3 }

// formatTime writes the year as PostgreSQL counts it, and the rest in the given layout.
func formatTime(t time.Time, layout string) []byte {
	t = t.UTC()
	if t.Year() < 1 {
		return fmt.Appendf(nil, "%04d%s BC", 1-t.Year(), t.Format(layout))
	}
	return fmt.Appendf(nil, "%04d%s", t.Year(), t.Format(layout))
}
