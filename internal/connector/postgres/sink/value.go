package sink

import (
	"bytes"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"time"

	"github.com/moldau/moldau/internal/connector"
)

// arrayDimensionsMax is PostgreSQL's limit.
const arrayDimensionsMax = 6

// encoding says how a producer has written a value.
type encoding struct {
	isDebezium bool
	unit       timeUnit // of a number for a temporal column
}

// inputText converts a valid JSON value to the input syntax of the column's type. It returns nil
// for NULL. A string is taken to be in that syntax already, and PostgreSQL decides whether it fits.
// The Kind of a JSON value is 'n' for null, '0' for a number, and otherwise its first character.
func (c *column) inputText(value jsontext.Value, e encoding) ([]byte, error) {
	if !c.IsArray || value.Kind() == 'n' {
		return c.scalarText(value, e)
	}
	if value.Kind() == '"' {
		return unquote(value)
	}
	if value.Kind() != '[' {
		return nil, errors.New("the column is an array, and the value is not")
	}
	return c.appendArray(nil, value, e, 1 /* dimension */)
}

func (c *column) appendArray(text []byte, array jsontext.Value, e encoding, dimension int) ([]byte, error) {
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
			text, err = c.appendArray(text, element, e, dimension+1)
			continue
		}
		var scalar []byte
		scalar, err = c.scalarText(element, e)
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

func (c *column) scalarText(value jsontext.Value, e encoding) ([]byte, error) {
	switch kind := value.Kind(); {
	case kind == 'n':
		return nil, nil
	case kind == '0' && c.isTemporal():
		if !e.isDebezium && e.unit == (timeUnit{}) {
			return nil, errors.New("a number has no unit, so a date, a time or an interval must be a string")
		}
		return c.timeText(value, e.unit)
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
	if e.isDebezium && string(text) == "__debezium_unavailable_value" {
		return nil, errors.New("it is Debezium's placeholder; give the source table REPLICA IDENTITY FULL")
	}
	if c.isSinceEpoch() && hasShortYear(text) {
		return nil, errors.New("a date needs a year of four digits")
	}
	isYearZero := c.isSinceEpoch() && bytes.HasPrefix(text, []byte("0000-"))
	if isYearZero || (e.isDebezium && c.BuiltInName == "timestamptz") {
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

var (
	timeOfDay = regexp.MustCompile(`\d\d?:\d\d(:\d\d(\.\d+)?)?( ?[+-]\d\d(:?\d\d)?)?`)
	shortDate = regexp.MustCompile(`^\D*(\d\d?(\D+\d\d?)+|\d{6})\D*$`)
)

// hasShortYear reports whether text is a date such as 22.02.18, in which PostgreSQL would guess the year.
func hasShortYear(text []byte) bool {
	first, _, _ := bytes.Cut(text, []byte("-"))
	isISO := len(first) == len("2026") && len(bytes.Trim(first, "0123456789")) == 0
	return !isISO && shortDate.Match(timeOfDay.ReplaceAll(text, nil))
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

// errNoUnit is not the fault of one record, because the others of its topic lack the unit too.
var errNoUnit = errors.New("it is a number, and the record has no schema that names its unit")

// timeText converts a number of units. If it is more precise than the column, so is the text.
func (c *column) timeText(value jsontext.Value, unit timeUnit) ([]byte, error) {
	n, err := strconv.ParseInt(string(value), 10, 64)
	if err != nil {
		return nil, errors.New("a time must be an integer or a string")
	}
	hasZone := c.BuiltInName == "timestamptz" || c.BuiltInName == "timetz"
	switch {
	case hasZone && !unit.isUTC:
		return nil, errors.New("a number has no time zone, so it is not a value of type " + c.UnboundedType)
	case unit == timeUnit{}:
		return nil, errNoUnit
	case unit.isSinceEpoch != c.isSinceEpoch():
		return nil, errors.New("by its schema, this number is not a value of type " + c.UnboundedType)
	case !unit.isSinceEpoch:
		return durationText(n, unit.length), nil
	case unit.length == day:
		return dateText(n)
	}
	return timestampText(n, unit)
}

// isSinceEpoch reports whether a number for the column is a date or a timestamp.
func (c *column) isSinceEpoch() bool {
	return c.BuiltInName == "date" || c.BuiltInName == "timestamp" || c.BuiltInName == "timestamptz"
}

// durationText returns hours, minutes and seconds, which is the syntax of a time and of an interval.
func durationText(n int64, unit time.Duration) []byte {
	if unit == day {
		return fmt.Appendf(nil, "%d days", n)
	}
	sign := ""
	magnitude := uint64(n)
	if n < 0 {
		sign = "-"
		magnitude = -magnitude
	}
	perSecond := uint64(time.Second / unit)
	seconds := magnitude / perSecond
	nanoseconds := magnitude % perSecond * uint64(unit)
	return fmt.Appendf(nil, "%s%02d:%02d:%02d.%09d", sign, seconds/3600, seconds/60%60, seconds%60, nanoseconds)
}

func dateText(days int64) ([]byte, error) {
	switch {
	case days == connector.DebeziumInfiniteDate, days == math.MaxInt32:
		return []byte("infinity"), nil
	case days == connector.DebeziumMinusInfiniteDate, days == math.MinInt32:
		return []byte("-infinity"), nil
	case days != int64(int32(days)):
		return nil, errors.New("the number is too large for days; name its unit with --time-units TOPIC.FIELD=UNIT")
	}
	return formatTime(time.Unix(days*24*60*60, 0), "-01-02"), nil
}

func timestampText(n int64, unit timeUnit) ([]byte, error) {
	switch n {
	case connector.DebeziumInfiniteMillis, math.MaxInt64:
		return []byte("infinity"), nil
	case connector.DebeziumMinusInfiniteMillis, math.MinInt64:
		return []byte("-infinity"), nil
	}
	perSecond := int64(time.Second / unit.length)
	t := time.Unix(n/perSecond, n%perSecond*int64(unit.length)).UTC()
	if unit.mayBeWrong && seemsMisread(t, unit.length) {
		return nil, errors.New("the number seems to have another unit than --time-units says; " +
			"if the unit is right, add --trust-time-units")
	}
	return formatTime(t, "-01-02 15:04:05.999999999"), nil
}

// seemsMisread reports whether t is what a number yields in the wrong unit. One that is too large
// gives a year after 9999. One that is too small turns the years 1973 to 2286 into early 1970, and
// rarely into a whole second.
func seemsMisread(t time.Time, unit time.Duration) bool {
	isThousandTimesEarlier := unit < time.Millisecond && t.Unix() >= 1e5 && t.Unix() < 1e7
	isMillionTimesEarlier := unit < time.Microsecond && t.Unix() >= 1e2 && t.Unix() < 1e4
	mayBeTooSmall := (isThousandTimesEarlier || isMillionTimesEarlier) && t.Nanosecond() != 0
	return t.Year() > 9999 || mayBeTooSmall
}

// formatTime writes the year as PostgreSQL counts it, and the rest in the given layout.
func formatTime(t time.Time, layout string) []byte {
	t = t.UTC()
	if t.Year() < 1 {
		return fmt.Appendf(nil, "%04d%s BC", 1-t.Year(), t.Format(layout))
	}
	return fmt.Appendf(nil, "%04d%s", t.Year(), t.Format(layout))
}
