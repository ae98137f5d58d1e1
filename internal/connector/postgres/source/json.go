package source

import (
	"bytes"

	"github.com/jackc/pgx/v5/pgtype"
)

// An appender appends the encoding of a value that is not NULL, given the text that PostgreSQL
// prints for it.
type appender func(dst, text []byte) []byte

// jsonAppender returns the appender that writes a column as JSON. It loses nothing, so the sink
// connector can restore every value.
func jsonAppender(f field) appender {
	element := appendString
	switch f.base {
	case pgtype.BoolOID:
		element = appendBool
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.OIDOID:
		element = appendVerbatim
	case pgtype.Float4OID, pgtype.Float8OID, pgtype.NumericOID:
		element = appendNumber
	case pgtype.TimestampOID, pgtype.TimestamptzOID:
		element = appendTimestamp
	}
	if f.isArray {
		return arrayAppender(element)
	}
	return element
}

func appendVerbatim(dst, text []byte) []byte { return append(dst, text...) }

func appendBool(dst, text []byte) []byte {
	if string(text) == "t" {
		return append(dst, "true"...)
	}
	return append(dst, "false"...)
}

// appendNumber keeps all digits. NaN and the infinities become strings.
func appendNumber(dst, text []byte) []byte {
	if isFinite(text) {
		return append(dst, text...)
	}
	return appendString(dst, text)
}

// isFinite reports whether a text ends in a digit, unlike NaN, Infinity and a date BC.
func isFinite(number []byte) bool { return len(number) > 0 && isDigit(number[len(number)-1]) }

func isDigit(b byte) bool { return '0' <= b && b <= '9' }

func appendString(dst, text []byte) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	start := 0
	for i, b := range text {
		if b >= ' ' && b != '"' && b != '\\' {
			continue
		}
		dst = append(dst, text[start:i]...)
		start = i + 1
		switch b {
		case '"', '\\':
			dst = append(dst, '\\', b)
		case '\n':
			dst = append(dst, '\\', 'n')
		default:
			dst = append(dst, '\\', 'u', '0', '0', hex[b>>4], hex[b&0xf])
		}
	}
	dst = append(dst, text[start:]...)
	return append(dst, '"')
}

func appendTimestamp(dst, text []byte) []byte {
	dst = append(dst, '"')
	dst = appendISOTimestamp(dst, text)
	return append(dst, '"')
}

// appendISOTimestamp turns "2026-01-02 03:04:05.6+00" into "2026-01-02T03:04:05.6Z". It keeps the text
// of what RFC 3339 cannot express: infinity, years BC, and years after 9999.
func appendISOTimestamp(dst, text []byte) []byte {
	const dateLength = len("2026-01-02")
	if bytes.IndexByte(text, ' ') != dateLength || !isFinite(text) {
		return append(dst, text...)
	}
	clock, isUTC := bytes.CutSuffix(text[dateLength+1:], []byte("+00"))
	dst = append(dst, text[:dateLength]...)
	dst = append(dst, 'T')
	dst = append(dst, clock...)
	if isUTC {
		dst = append(dst, 'Z')
	}
	return dst
}

// arrayAppender turns {{1,NULL},{"a b",2}} into nested JSON arrays. An array whose indexes do not
// start at 1, such as [0:1]={1,2}, keeps its text form. An array with another delimiter than the
// comma, such as box[], does not have field.isArray set and is written as one string.
func arrayAppender(element appender) appender {
	unquoted := []byte{}
	return func(dst, text []byte) []byte {
		if !bytes.HasPrefix(text, []byte("{")) {
			return appendString(dst, text)
		}
		for len(text) > 0 {
			length := 1
			switch text[0] {
			case '{':
				dst = append(dst, '[')
			case '}':
				dst = append(dst, ']')
			case ',':
				dst = append(dst, ',')
			case '"':
				unquoted, length = appendUnquoted(unquoted[:0], text)
				dst = element(dst, unquoted)
			default:
				for length < len(text) && text[length] != ',' && text[length] != '}' {
					length++
				}
				if string(text[:length]) == "NULL" {
					dst = append(dst, "null"...)
				} else {
					dst = element(dst, text[:length])
				}
			}
			text = text[length:]
		}
		return dst
	}
}

// appendUnquoted appends the quoted element with which text starts, and returns its length in text.
func appendUnquoted(dst, text []byte) (_ []byte, length int) {
	for i := 1; i < len(text); i++ {
		if text[i] == '\\' && i+1 < len(text) {
			i++
		} else if text[i] == '"' {
			return dst, i + 1
		}
		dst = append(dst, text[i])
	}
	return dst, len(text)
}

// jsonObject returns a function that writes some fields of a row as an object, without the omitted
// values. They must include the key, so that the object is not empty.
func jsonObject(fields []field, indexes []int, appenderOf func(field) appender) func([]byte, row) []byte {
	type member struct {
		prefix []byte // such as ,"name":
		index  int
		append appender
	}
	var members []member
	for _, index := range indexes {
		name := appendString([]byte{','}, []byte(fields[index].name))
		members = append(members, member{append(name, ':'), index, appenderOf(fields[index])})
	}
	return func(dst []byte, r row) []byte {
		if r == nil {
			return append(dst, "null"...)
		}
		start := len(dst)
		for _, m := range members {
			switch value := r[m.index]; {
			case value == nil:
				dst = append(append(dst, m.prefix...), "null"...)
			case !isOmitted(value):
				dst = m.append(append(dst, m.prefix...), value)
			}
		}
		dst[start] = '{' // in the place of the first comma
		return append(dst, '}')
	}
}
