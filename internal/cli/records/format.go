package records

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/client/recordjson"
)

// recordFormat is a compiled --format string. Each element appends one part of the output. A
// recordjson.Record holds the fetched record as Source, and its decoded key and value.
type recordFormat []func(dst []byte, r recordjson.Record) []byte

func (f recordFormat) append(dst []byte, r recordjson.Record) []byte {
	for _, piece := range f {
		dst = piece(dst, r)
	}
	return dst
}

const formatHelp = `  %t topic       %p partition   %o offset      %e leader epoch
  %k key         %K key length in bytes (-1 if null)
  %v value       %V value length in bytes (-1 if null); %s and %S are aliases
  %h headers     as name=value,name=value;     %H number of headers
  %T timestamp   in Unix milliseconds;         %d as 2026-01-01T15:04:05.000Z
  %% a literal percent sign; escapes: \n \r \t \\ \0 \xHH
%k, %v and %s accept an encoding: %v{hex}, %v{base64}, %v{quote}, or %v{int} for
a big-endian integer of 1, 2, 4 or 8 bytes.`

// formatVerbs holds the verbs that take no encoding. They match kcat and rpk where those two agree.
var formatVerbs = map[byte]func(dst []byte, r *kgo.Record) []byte{
	't': func(dst []byte, r *kgo.Record) []byte { return append(dst, r.Topic...) },
	'p': func(dst []byte, r *kgo.Record) []byte { return strconv.AppendInt(dst, int64(r.Partition), 10) },
	'o': func(dst []byte, r *kgo.Record) []byte { return strconv.AppendInt(dst, r.Offset, 10) },
	'e': func(dst []byte, r *kgo.Record) []byte { return strconv.AppendInt(dst, int64(r.LeaderEpoch), 10) },
	'K': func(dst []byte, r *kgo.Record) []byte { return appendLength(dst, r.Key) },
	'V': func(dst []byte, r *kgo.Record) []byte { return appendLength(dst, r.Value) },
	'S': func(dst []byte, r *kgo.Record) []byte { return appendLength(dst, r.Value) },
	'h': appendHeaders,
	'H': func(dst []byte, r *kgo.Record) []byte { return strconv.AppendInt(dst, int64(len(r.Headers)), 10) },
	'T': func(dst []byte, r *kgo.Record) []byte { return strconv.AppendInt(dst, r.Timestamp.UnixMilli(), 10) },
	'd': func(dst []byte, r *kgo.Record) []byte {
		return r.Timestamp.UTC().AppendFormat(dst, "2006-01-02T15:04:05.000Z07:00")
	},
	'%': func(dst []byte, _ *kgo.Record) []byte { return append(dst, '%') },
}

// contentVerbs holds the verbs that print the key or the value and accept an encoding.
var contentVerbs = map[byte]func(r recordjson.Record) recordjson.Field{
	'k': func(r recordjson.Record) recordjson.Field { return r.Key },
	'v': func(r recordjson.Record) recordjson.Field { return r.Value },
	's': func(r recordjson.Record) recordjson.Field { return r.Value },
}

// encodings maps the name in %v{name} to its encoder.
var encodings = map[string]func(dst, src []byte) []byte{
	"hex":    hex.AppendEncode,
	"base64": base64.StdEncoding.AppendEncode,
	"quote":  appendQuoted,
	"int":    appendInteger,
}

func appendQuoted(dst, src []byte) []byte { return strconv.AppendQuote(dst, string(src)) }

// appendInteger decodes src as a signed big-endian integer, the format of Kafka's integer
// serializers. Input of any other length is quoted so that it cannot be mistaken for a number.
func appendInteger(dst, src []byte) []byte {
	switch len(src) {
	case 0:
		return dst
	case 1:
		return strconv.AppendInt(dst, int64(int8(src[0])), 10)
	case 2:
		return strconv.AppendInt(dst, int64(int16(binary.BigEndian.Uint16(src))), 10)
	case 4:
		return strconv.AppendInt(dst, int64(int32(binary.BigEndian.Uint32(src))), 10)
	case 8:
		return strconv.AppendInt(dst, int64(binary.BigEndian.Uint64(src)), 10)
	}
	return appendQuoted(dst, src)
}

// parseFormat compiles a --format string. Errors include the 1-based position of the problem.
func parseFormat(layout string) (recordFormat, error) {
	var format recordFormat
	var literal []byte
	flush := func() {
		if len(literal) > 0 {
			text := literal
			format = append(format, func(dst []byte, _ recordjson.Record) []byte { return append(dst, text...) })
			literal = nil
		}
	}
	for i := 0; i < len(layout); {
		switch layout[i] {
		case '\\':
			b, n, err := parseEscape(layout[i:])
			if err != nil {
				return nil, fmt.Errorf("at %d: %w", i+1, err)
			}
			literal = append(literal, b)
			i += n
		case '%':
			flush()
			piece, n, err := parseVerb(layout[i:])
			if err != nil {
				return nil, fmt.Errorf("at %d: %w", i+1, err)
			}
			format = append(format, piece)
			i += n
		default:
			literal = append(literal, layout[i])
			i++
		}
	}
	flush()
	return format, nil
}

// parseVerb parses the verb at the start of s and returns its formatter and its length in bytes.
func parseVerb(s string) (func(dst []byte, r recordjson.Record) []byte, int, error) {
	if len(s) < 2 {
		return nil, 0, fmt.Errorf("trailing %%; use %%%% for a literal percent sign")
	}
	if verb, ok := formatVerbs[s[1]]; ok {
		return func(dst []byte, r recordjson.Record) []byte { return verb(dst, r.Source) }, 2, nil
	}
	content, ok := contentVerbs[s[1]]
	if !ok {
		return nil, 0, fmt.Errorf("unknown verb %%%c", s[1])
	}
	if !strings.HasPrefix(s[2:], "{") {
		// Readable returns the decoded content as text, or the bytes as they are if they were not
		// decoded.
		return func(dst []byte, r recordjson.Record) []byte { return append(dst, content(r).Readable()...) }, 2, nil
	}
	end := strings.IndexByte(s, '}')
	if end < 0 {
		return nil, 0, fmt.Errorf("%%%c{ has no closing brace; write \\x7b for a brace", s[1])
	}
	// s starts with a verb and its encoding, as in "%v{hex}".
	encode := encodings[s[3:end]]
	if encode == nil {
		return nil, 0, fmt.Errorf("unknown encoding %q; must be hex, base64, "+
			"quote or int (use \\x7b for a literal brace)", s[3:end])
	}
	return func(dst []byte, r recordjson.Record) []byte { return encode(dst, content(r).Bytes) }, end + 1, nil
}

// escapes holds the single-character escapes allowed in --format and --key-separator.
var escapes = map[byte]byte{'n': '\n', 'r': '\r', 't': '\t', '\\': '\\', '0': 0}

// parseEscape parses the escape sequence at the start of s and returns its value and its length in
// bytes.
func parseEscape(s string) (byte, int, error) {
	if len(s) < 2 {
		return 0, 0, fmt.Errorf(`trailing \; use \\ for a literal backslash`)
	}
	if b, ok := escapes[s[1]]; ok {
		return b, 2, nil
	}
	if s[1] == 'x' && len(s) >= 4 {
		if b, err := strconv.ParseUint(s[2:4], 16, 8); err == nil {
			return byte(b), 4, nil
		}
	}
	return 0, 0, fmt.Errorf(`invalid escape \%c; must be \n \r \t \\ \0 or \xHH`, s[1])
}

// unescape replaces the escapes in s.
func unescape(s string) (string, error) {
	var out []byte
	for i := 0; i < len(s); {
		if s[i] != '\\' {
			out = append(out, s[i])
			i++
			continue
		}
		b, n, err := parseEscape(s[i:])
		if err != nil {
			return "", err
		}
		out = append(out, b)
		i += n
	}
	return string(out), nil
}

func appendLength(dst, content []byte) []byte {
	if content == nil {
		return append(dst, "-1"...)
	}
	return strconv.AppendInt(dst, int64(len(content)), 10)
}

func appendHeaders(dst []byte, r *kgo.Record) []byte {
	for i, h := range r.Headers {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(dst, h.Key...)
		dst = append(dst, '=')
		dst = append(dst, h.Value...)
	}
	return dst
}
