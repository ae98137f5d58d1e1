package source

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"math"
	"math/big"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

// An avroType says how the values of a column are written in Avro.
type avroType struct {
	schema any // for encoding/json
	append appender
	// substitute returns the text or NULL that is written for a value that a logical type cannot hold.
	// It is nil if the type holds all values.
	substitute func(text []byte) (_ []byte, isReplaced bool)
}

// avroKeyType writes all integers as long, so that widening a key column does not change the keys.
func avroKeyType(f field) avroType {
	if isInteger(f.base) {
		f.base = pgtype.Int8OID
	}
	return avroTypeOf(f)
}

func avroTypeOf(f field) avroType {
	text := avroType{schema: "string", append: appendAvroString}
	if f.isArray {
		return text
	}
	switch f.base {
	case pgtype.BoolOID:
		return avroType{schema: "boolean", append: appendAvroBool}
	case pgtype.Int2OID, pgtype.Int4OID:
		return avroType{schema: "int", append: appendAvroInteger}
	case pgtype.Int8OID, pgtype.OIDOID:
		return avroType{schema: "long", append: appendAvroInteger}
	case pgtype.Float4OID:
		return avroType{schema: "float", append: appendAvroFloat}
	case pgtype.Float8OID:
		return avroType{schema: "double", append: appendAvroDouble}
	case pgtype.ByteaOID:
		return avroType{schema: "bytes", append: appendAvroBytes}
	case pgtype.DateOID:
		return avroType{
			schema:     logicalType("int", "date"),
			append:     appendAvroDate,
			substitute: yearLimiter("0001-01-01", "9999-12-31"),
		}
	case pgtype.TimeOID:
		return avroType{
			schema:     logicalType("long", "time-micros"),
			append:     appendAvroTime,
			substitute: replacer("24:00:00", []byte("23:59:59.999999")),
		}
	case pgtype.TimestampOID:
		return avroTimestamp("local-timestamp-micros")
	case pgtype.TimestamptzOID:
		return avroTimestamp("timestamp-micros")
	case pgtype.NumericOID:
		if precision, scale := f.precisionAndScale(); f.modifier >= 0 && scale <= precision {
			schema := logicalType("bytes", "decimal")
			schema["precision"], schema["scale"] = precision, scale
			return avroType{schema: schema, append: decimalAppender(), substitute: replacer("NaN", nil)}
		}
	}
	return text
}

func logicalType(base, name string) map[string]any {
	return map[string]any{"type": base, "logicalType": name}
}

func avroTimestamp(name string) avroType {
	return avroType{
		schema:     logicalType("long", name),
		append:     appendAvroTimestamp,
		substitute: yearLimiter("0001-01-01 00:00:00", "9999-12-31 23:59:59.999999"),
	}
}

func replacer(value string, substitute []byte) func([]byte) ([]byte, bool) {
	return func(text []byte) ([]byte, bool) { return substitute, string(text) == value }
}

// yearLimiter replaces the dates outside the years 1 to 9999, on which readers such as Python's fail.
func yearLimiter(first, last string) func([]byte) ([]byte, bool) {
	return func(text []byte) ([]byte, bool) {
		switch {
		case string(text) == "-infinity" || bytes.HasSuffix(text, []byte(" BC")):
			return []byte(first), true
		case bytes.IndexByte(text, '-') != len("9999"):
			return []byte(last), true
		}
		return nil, false
	}
}

// fit returns what is written for a value, which may be NULL or omitted.
func (t *avroType) fit(value []byte) (_ []byte, isReplaced bool) {
	if value == nil || isOmitted(value) {
		return nil, false
	}
	if t.substitute != nil {
		if substitute, isReplaced := t.substitute(value); isReplaced {
			return substitute, true
		}
	}
	return value, false
}

func appendAvroDate(dst, text []byte) []byte {
	switch string(text) {
	case "infinity":
		return binary.AppendVarint(dst, math.MaxInt32)
	case "-infinity":
		return binary.AppendVarint(dst, math.MinInt32)
	}
	return binary.AppendVarint(dst, parseTimestamp(text).Unix()/secondsPerDay)
}

func appendAvroTime(dst, text []byte) []byte {
	clock, _ := cutClock(text)
	return binary.AppendVarint(dst, clock.Microseconds())
}

func appendAvroTimestamp(dst, text []byte) []byte {
	t := parseTimestamp(text)
	switch {
	case string(text) == "-infinity":
		return binary.AppendVarint(dst, math.MinInt64)
	case string(text) == "infinity" || t.After(time.UnixMicro(math.MaxInt64)):
		return binary.AppendVarint(dst, math.MaxInt64)
	}
	return binary.AppendVarint(dst, t.UnixMicro())
}

// decimalAppender writes the digits of a number as an integer in two's complement. PostgreSQL prints as
// many digits after the point as the column's scale.
func decimalAppender() appender {
	var unscaled, digit big.Int
	ten := big.NewInt(10)
	return func(dst, text []byte) []byte {
		if !isFinite(text) { // NaN in a key has no bytes
			return binary.AppendVarint(dst, 0)
		}
		unscaled.SetInt64(0)
		for _, b := range text {
			if isDigit(b) {
				unscaled.Mul(&unscaled, ten)
				unscaled.Add(&unscaled, digit.SetInt64(int64(b-'0')))
			}
		}
		var mask byte
		if text[0] == '-' { // -n has the inverted bits of n-1
			unscaled.Sub(&unscaled, digit.SetInt64(1))
			mask = 0xff
		}
		length := unscaled.BitLen()/8 + 1 // with room for the sign
		dst = binary.AppendVarint(dst, int64(length))
		dst = append(dst, make([]byte, length)...)
		number := unscaled.FillBytes(dst[len(dst)-length:])
		for i := range number {
			number[i] ^= mask
		}
		return dst
	}
}

func appendAvroString(dst, text []byte) []byte {
	dst = binary.AppendVarint(dst, int64(len(text)))
	return append(dst, text...)
}

func appendAvroBool(dst, text []byte) []byte {
	if string(text) == "t" {
		return append(dst, 1)
	}
	return append(dst, 0)
}

func appendAvroInteger(dst, text []byte) []byte {
	n, _ := strconv.ParseInt(string(text), 10, 64) // PostgreSQL has printed it
	return binary.AppendVarint(dst, n)
}

func appendAvroFloat(dst, text []byte) []byte {
	f, _ := strconv.ParseFloat(string(text), 32) // it also reads NaN and Infinity
	return binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(f)))
}

func appendAvroDouble(dst, text []byte) []byte {
	f, _ := strconv.ParseFloat(string(text), 64) // it also reads NaN and Infinity
	return binary.LittleEndian.AppendUint64(dst, math.Float64bits(f))
}

func appendAvroBytes(dst, text []byte) []byte {
	dst = binary.AppendVarint(dst, int64(len(text)/2-1)) // two hex digits per byte, after \x
	return appendBytea(dst, text)
}

// appendBytea appends the bytes of a text form such as \x00ff.
func appendBytea(dst, text []byte) []byte {
	dst, _ = hex.AppendDecode(dst, bytes.TrimPrefix(text, []byte(`\x`))) // the session has bytea_output=hex
	return dst
}
