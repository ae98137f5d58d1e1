package source

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/moldau/moldau/internal/connector"
)

const secondsPerDay = 24 * 60 * 60

// debeziumEnvelope returns a function that writes a change as Debezium's JsonConverter does with
// schemas.enable=false. The op of a change is Debezium's letter for it, and opRead marks a row that
// was read while the table was copied.
func debeziumEnvelope(
	name, database string, table TableName, appendRow func([]byte, row) []byte,
) func([]byte, *change) []byte {
	quote := func(text string) []byte { return appendString(nil, []byte(text)) }
	source := fmt.Appendf(nil, `,"source":{"connector":"postgresql","name":%s,"db":%s,"schema":%s,"table":%s`,
		quote(name), quote(database), quote(table.Schema), quote(table.Table))
	return func(dst []byte, c *change) []byte {
		dst = appendRow(append(dst, `{"before":`...), c.before)
		dst = appendRow(append(dst, `,"after":`...), c.after)
		dst = append(dst, source...)
		dst = strconv.AppendBool(append(dst, `,"snapshot":"`...), c.op == opRead)
		dst = strconv.AppendUint(append(dst, `","txId":`...), uint64(c.xid), 10)
		dst = strconv.AppendUint(append(dst, `,"lsn":`...), uint64(c.lsn), 10)
		dst = strconv.AppendInt(append(dst, `,"ts_ms":`...), c.time.UnixMilli(), 10)
		dst = append(append(dst, `},"op":"`...), byte(c.op))
		dst = strconv.AppendInt(append(dst, `","ts_ms":`...), time.Now().UnixMilli(), 10)
		return append(dst, '}')
	}
}

// debeziumAppender returns the function that converts a column's PostgreSQL text to JSON, as
// Debezium does with decimal.handling.mode=string and interval.handling.mode=string.
func debeziumAppender(f field) appender {
	unit := time.Microsecond
	if f.hasMilliseconds() {
		unit = time.Millisecond
	}
	var element appender
	switch f.base { // the type without domains; for an array, that of its elements
	case pgtype.NumericOID:
		element = appendDebeziumDecimal
	case pgtype.Float4OID, pgtype.Float8OID:
		element = appendDebeziumFloat
	case pgtype.ByteaOID:
		element = base64Appender()
	case pgtype.DateOID:
		element = appendDebeziumDate
	case pgtype.TimeOID:
		element = func(dst, text []byte) []byte {
			clock, _ := cutClock(text)
			return strconv.AppendInt(dst, int64(clock/unit), 10)
		}
	case pgtype.TimetzOID:
		element = appendDebeziumZonedTime
	case pgtype.TimestampOID:
		element = func(dst, text []byte) []byte { return appendDebeziumTimestamp(dst, text, unit) }
	case pgtype.TimestamptzOID:
		element = appendDebeziumZonedTimestamp
	case pgtype.IntervalOID:
		element = appendDebeziumInterval
	default:
		return jsonAppender(f)
	}
	if f.isArray {
		return arrayAppender(element)
	}
	return element
}

func appendDebeziumDecimal(dst, text []byte) []byte {
	switch string(text) {
	case "NaN":
		return append(dst, `"NAN"`...)
	case "Infinity":
		return append(dst, `"POSITIVE_INFINITY"`...)
	case "-Infinity":
		return append(dst, `"NEGATIVE_INFINITY"`...)
	}
	return appendString(dst, text)
}

// appendDebeziumFloat writes 3 as 3.0, which matters to a consumer that infers types.
func appendDebeziumFloat(dst, text []byte) []byte {
	dst = appendNumber(dst, text)
	if isFinite(text) && !bytes.ContainsAny(text, ".e") {
		dst = append(dst, ".0"...)
	}
	return dst
}

func base64Appender() appender {
	var decoded []byte
	return func(dst, text []byte) []byte {
		decoded = appendBytea(decoded[:0], text)
		dst = base64.StdEncoding.AppendEncode(append(dst, '"'), decoded)
		return append(dst, '"')
	}
}

func appendDebeziumDate(dst, text []byte) []byte {
	switch string(text) {
	case "infinity":
		return strconv.AppendInt(dst, connector.DebeziumInfiniteDate, 10)
	case "-infinity":
		return strconv.AppendInt(dst, connector.DebeziumMinusInfiniteDate, 10)
	}
	return strconv.AppendInt(dst, parseTimestamp(text).Unix()/secondsPerDay, 10)
}

func appendDebeziumTimestamp(dst, text []byte, unit time.Duration) []byte {
	isMilliseconds := unit == time.Millisecond
	switch {
	case string(text) == "infinity" && isMilliseconds:
		return strconv.AppendInt(dst, connector.DebeziumInfiniteMillis, 10)
	case string(text) == "-infinity" && isMilliseconds:
		return strconv.AppendInt(dst, connector.DebeziumMinusInfiniteMillis, 10)
	case string(text) == "infinity":
		return strconv.AppendInt(dst, math.MaxInt64, 10)
	case string(text) == "-infinity":
		return strconv.AppendInt(dst, math.MinInt64, 10)
	case isMilliseconds:
		return strconv.AppendInt(dst, parseTimestamp(text).UnixMilli(), 10)
	}
	t := parseTimestamp(text)
	if !time.UnixMicro(t.UnixMicro()).Equal(t) { // PostgreSQL's range ends 30 years after that of int64
		return appendString(dst, text)
	}
	return strconv.AppendInt(dst, t.UnixMicro(), 10)
}

func appendDebeziumZonedTimestamp(dst, text []byte) []byte {
	if isInfinity(text) {
		return appendString(dst, text)
	}
	t := parseTimestamp(text)
	dst = append(dst, '"')
	if t.Year() > 9999 { // ISO 8601 gives such a year a sign
		dst = append(dst, '+')
	}
	return t.AppendFormat(dst, `2006-01-02T15:04:05.000000Z"`)
}

// appendDebeziumZonedTime converts a text such as 03:04:05.6+05:30 to UTC.
func appendDebeziumZonedTime(dst, text []byte) []byte {
	clock, zone := cutClock(text)
	offset, _ := cutClock(bytes.TrimLeft(zone, "+-"))
	if bytes.HasPrefix(zone, []byte("-")) {
		offset = -offset
	}
	return time.Time{}.Add(clock-offset).AppendFormat(dst, `"15:04:05.999999Z"`)
}

// appendDebeziumInterval adds the fields that are zero to a text such as P1YT2.5S.
func appendDebeziumInterval(dst, text []byte) []byte {
	if isInfinity(text) {
		return appendString(dst, text)
	}
	date, clock, _ := bytes.Cut(bytes.TrimPrefix(text, []byte("P")), []byte("T"))
	dst = appendIntervalFields(append(dst, `"P`...), date, "YMD")
	dst = appendIntervalFields(append(dst, 'T'), clock, "HMS")
	return append(dst, '"')
}

func appendIntervalFields(dst, text []byte, units string) []byte {
	for i := range len(units) {
		length := bytes.IndexByte(text, units[i]) + 1
		if length == 0 {
			dst = append(dst, '0', units[i])
		}
		dst = append(dst, text[:length]...)
		text = text[length:]
	}
	return dst
}

func isInfinity(text []byte) bool { return bytes.HasSuffix(text, []byte("infinity")) }

// parseTimestamp reads a date or a time in UTC, such as "0044-03-15 12:00:00.5+00 BC".
func parseTimestamp(text []byte) time.Time {
	text, isBC := bytes.CutSuffix(text, []byte(" BC"))
	year, text := cutNumber(text, "")
	month, text := cutNumber(text, "-")
	day, text := cutNumber(text, "-")
	clock, _ := cutClock(bytes.TrimPrefix(text, []byte(" ")))
	if isBC {
		year = 1 - year // Go counts 1 BC as the year 0
	}
	return time.Date(year, time.Month(month), day, 0, 0, 0, 0, time.UTC).Add(clock)
}

// cutClock reads hours, optionally followed by minutes, seconds and a fraction.
func cutClock(text []byte) (clock time.Duration, rest []byte) {
	hours, text := cutNumber(text, "")
	minutes, text := cutNumber(text, ":")
	seconds, text := cutNumber(text, ":")
	nanoseconds, rest := cutNumber(text, ".")
	// Scale the fraction to nine digits. The 1 accounts for the decimal point.
	for digits := len(text) - len(rest) - 1; digits < 9; digits++ {
		nanoseconds *= 10
	}
	clock = time.Duration(hours*3600+minutes*60+seconds) * time.Second
	return clock + time.Duration(nanoseconds), rest
}

// cutNumber reads the digits after a prefix. Without the prefix, it returns 0.
func cutNumber(text []byte, prefix string) (n int, rest []byte) {
	rest, hasPrefix := bytes.CutPrefix(text, []byte(prefix))
	for hasPrefix && len(rest) > 0 && isDigit(rest[0]) {
		n = 10*n + int(rest[0]-'0')
		rest = rest[1:]
	}
	return n, rest
}
