package avro

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/big"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/avro"

	"github.com/moldau/moldau/internal/kit/timetext"
)

// decimalLengthMax limits the bytes and the scale of a decimal, because converting them takes more
// than linear time.
const decimalLengthMax = 2000

// logicalTypeOf returns the logical type of s if NewJSONCodec converts it to a readable form, such
// as an ISO 8601 date instead of the number in Avro's own JSON encoding. Otherwise it returns "".
func logicalTypeOf(s *avro.SchemaNode) string {
	// A logical type on a string, such as a UUID, is already text and needs no conversion.
	if !s.OkLogicalType() || s.Type == "string" {
		return ""
	}
	isTime := timeUnit(s) != ""
	isDecimal := s.LogicalType == "decimal" && max(s.Scale, s.Size) <= decimalLengthMax
	if isTime || isDecimal || s.LogicalType == "uuid" || s.LogicalType == "duration" {
		return s.LogicalType
	}
	return ""
}

// timeFormat returns the layout of a date, time or timestamp, and the duration of its unit. The unit
// is 0 for other types.
func timeFormat(logical string) (layout string, unit time.Duration) {
	if logical == "date" {
		return time.DateOnly, 24 * time.Hour
	}
	switch {
	case strings.HasSuffix(logical, "-millis"):
		layout, unit = "15:04:05.000", time.Millisecond
	case strings.HasSuffix(logical, "-micros"):
		layout, unit = "15:04:05.000000", time.Microsecond
	case strings.HasSuffix(logical, "-nanos"):
		layout, unit = "15:04:05.000000000", time.Nanosecond
	default:
		return "", 0
	}
	switch {
	case strings.HasPrefix(logical, "timestamp-"):
		return "2006-01-02T" + layout + "Z07:00", unit
	case strings.HasPrefix(logical, "local-timestamp-"):
		return "2006-01-02T" + layout, unit
	}
	return layout, unit
}

const secondsPerDay = 24 * 60 * 60

// timeAt returns the time that is a number of units after 1970.
func timeAt(number int64, unit time.Duration) time.Time {
	if unit > time.Second { // a date, in days
		return time.Unix(number*secondsPerDay, 0).UTC()
	}
	perSecond := int64(time.Second / unit)
	return time.Unix(number/perSecond, number%perSecond*int64(unit)).UTC()
}

// formatTime reports false if the type is no time, or if the number has no text in its layout.
func formatTime(logical string, number int64) (string, bool) {
	layout, unit := timeFormat(logical)
	if unit == 0 {
		return "", false
	}
	t := timeAt(number, unit)
	if strings.HasPrefix(logical, "time-") {
		return t.Format(layout), 0 <= t.Unix() && t.Unix() < secondsPerDay
	}
	return t.Format(layout), 0 <= t.Year() && t.Year() <= 9999
}

var errNoZone = errors.New("it needs a zone, such as Z or +01:00")

// parseTime rejects a time that is more precise than its type, or outside its range.
func parseTime(logical, text string) (int64, error) {
	layout, unit := timeFormat(logical)
	// Without a fraction in the layout, any number of digits is accepted.
	layout, fraction, _ := strings.Cut(layout, ".")
	zone := strings.TrimLeft(fraction, "0")
	original := text
	if len(text) > len(time.DateOnly) && text[len(time.DateOnly)] == ' ' { // as SQL writes it
		text = strings.Replace(text, " ", "T", 1)
	}
	t, err := time.Parse(layout+zone, text)
	if err != nil && zone != "" { // any other form that an import reads without options
		if instant, otherErr := new(timetext.Parser).Instant(original); otherErr == nil {
			t, err = instant, nil
		}
	}
	if err != nil {
		if _, localErr := time.Parse(layout, text); localErr == nil {
			return 0, errNoZone
		}
		return 0, err
	}
	if strings.HasPrefix(logical, "time-") {
		t = t.AddDate(1970, 0, 0) // a time of day is parsed into year 0
	}
	number := t.Unix() / secondsPerDay
	if unit < time.Second {
		number = t.Unix()*int64(time.Second/unit) + int64(t.Nanosecond())/int64(unit)
	}
	if !timeAt(number, unit).Equal(t) {
		return 0, errors.New("the type cannot hold this time")
	}
	return number, nil
}

// formatDecimal converts an integer in two's complement to a number with scale digits after the point.
func formatDecimal(b []byte, scale int) (string, error) {
	if len(b) > decimalLengthMax {
		return "", fmt.Errorf("the Avro value has a decimal of %d bytes", len(b))
	}
	return avro.RatFromBytes(b, scale).FloatString(scale), nil
}

// parseDecimal returns the bytes of a decimal of type s. It never rounds.
func parseDecimal(text string, s *avro.SchemaNode) ([]byte, error) {
	_, exponent, _ := strings.Cut(strings.ToLower(text), "e")
	// A long text or a large exponent would make the conversion slow. A byte holds fewer than three
	// digits.
	isBounded := len(text) <= 3*decimalLengthMax && len(strings.TrimLeft(exponent, "+-")) <= 3
	number := new(big.Rat)
	ok := isBounded && strings.Trim(text, "0123456789.eE+-") == ""
	if ok {
		_, ok = number.SetString(text)
	}
	if !ok {
		return nil, fmt.Errorf("%.40q is not a valid decimal", text)
	}
	factor := new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(s.Scale)), nil)
	number.Mul(number, new(big.Rat).SetInt(factor))
	unscaled := number.Num()
	if !number.IsInt() || len(strings.TrimPrefix(unscaled.String(), "-")) > s.Precision {
		return nil, fmt.Errorf("%.40s does not fit decimal(%d,%d)", text, s.Precision, s.Scale)
	}
	return twosComplement(unscaled, s.Size), nil
}

// ErrAmbiguousString is wrapped if data for [registry.Selector.AvroJSON] has the text of a decimal or a
// duration where that encoding has one character for each byte. It would be stored as a different value.
// With [registry.Selector.RejectBase64], the same holds for the text of other bytes.
var ErrAmbiguousString = errors.New("in Avro's JSON encoding this string stands for bytes")

func looksLikeNumber(text string) bool {
	_, err := strconv.ParseFloat(text, 64)
	return !errors.Is(err, strconv.ErrSyntax) && strings.Trim(text, "0123456789.eE+-") == ""
}

// parseDurationBytes reads a duration in Avro's JSON encoding. That has a character for each of its
// twelve bytes. The shortest text of a duration, such as P1M2DT3.000S, has twelve characters too,
// so it is rejected as ambiguous.
func parseDurationBytes(text string) ([]byte, error) {
	if _, err := parseDuration(text); err == nil {
		return nil, fmt.Errorf("%.40q looks like a duration, but %w", text, ErrAmbiguousString)
	}
	return parseCodePoints(text)
}

// parseDecimalBytes reads a decimal of type s in Avro's JSON encoding, which has a character for each byte.
func parseDecimalBytes(text string, s *avro.SchemaNode) ([]byte, error) {
	b, err := parseCodePoints(text)
	if err != nil {
		return nil, err
	}
	if looksLikeNumber(text) {
		value, _ := formatDecimal(b, s.Scale) // it is empty for thousands of digits
		return nil, fmt.Errorf("%.40q looks like a number, but %w; write the number without quotes, "+
			"or, if these bytes are meant, their value %.100s", text, ErrAmbiguousString, value)
	}
	unscaled, err := formatDecimal(b, 0 /* scale */)
	if err != nil || len(b) == 0 || len(strings.TrimPrefix(unscaled, "-")) > s.Precision {
		return nil, fmt.Errorf("the bytes %.40q do not fit decimal(%d,%d); write its digits as a number, "+
			"without quotes", text, s.Precision, s.Scale)
	}
	return b, nil
}

// twosComplement returns n in as few big-endian bytes as possible, but in at least sizeMin.
func twosComplement(n *big.Int, sizeMin int) []byte {
	// A negative number is the bitwise complement of -n-1. The extra byte leaves room for the sign
	// bit.
	magnitude := n
	if n.Sign() < 0 {
		magnitude = new(big.Int).Not(n)
	}
	b := magnitude.FillBytes(make([]byte, max(magnitude.BitLen()/8+1, sizeMin)))
	if n.Sign() < 0 {
		for i := range b {
			b[i] = ^b[i]
		}
	}
	return b
}

const durationLayout = "P%dM%dDT%d.%03dS"

// formatDuration converts months, days and milliseconds, in four little-endian bytes each.
func formatDuration(b []byte) string {
	d := avro.DurationFromBytes(b)
	return fmt.Sprintf(durationLayout, d.Months, d.Days, d.Milliseconds/1000, d.Milliseconds%1000)
}

func parseDuration(text string) ([]byte, error) {
	var months, days, seconds, millis uint32
	_, err := fmt.Sscanf(text, durationLayout, &months, &days, &seconds, &millis)
	b := binary.LittleEndian.AppendUint32(nil, months)
	b = binary.LittleEndian.AppendUint32(b, days)
	b = binary.LittleEndian.AppendUint32(b, seconds*1000+millis)
	if err != nil || formatDuration(b) != text {
		return nil, fmt.Errorf("%.40q is not a duration like P1M2DT3.000S", text)
	}
	return b, nil
}
