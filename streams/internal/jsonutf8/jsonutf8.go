// Package jsonutf8 keeps invalid UTF-8 in JSON. encoding/json replaces it with U+FFFD, so distinct keys
// would become equal and stored values would change at a restart. This package escapes the strings of
// such a value, and encodes any other value as usual. See docs/internals/streams.md.
package jsonutf8

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// Codec is an encoding that uses encoding/json. Its Decode must ignore trailing white space.
type Codec interface {
	Append(dst []byte, v any) ([]byte, error)
	Decode(b []byte) (any, error)
}

const (
	replacementCharacter = "\ufffd"
	// replacedByte is what encoding/json of Go 1.26 writes for an invalid byte. Go 1.27 writes the
	// character itself, so the text does not tell a replaced byte from a real U+FFFD.
	replacedByte = `\ufffd`
	// escapedSuffix follows a value whose strings are escaped. It is white space, which JSON allows
	// there and encoding/json never writes.
	escapedSuffix = "\t \r\t"
)

// Append appends the encoding of v to dst. It fails if a marshaler does not restore an escaped string.
func Append(c Codec, dst []byte, v any) ([]byte, error) {
	b, err := c.Append(dst, v)
	if err != nil {
		return b, err
	}
	text := b[len(dst):]
	if !hasReplacement(text) {
		return b, nil
	}
	affected := findEscapableStrings(v)
	invalid := slices.IndexFunc(affected, func(s string) bool { return !utf8.ValidString(s) })
	// v itself may contain U+FFFD, and a marshaler may keep invalid bytes, for example in hexadecimal.
	if invalid < 0 || restores(c, text, affected) {
		return b, nil
	}
	b, err = c.Append(dst, mapStrings(v, escapeString))
	b = append(b, escapedSuffix...)
	if err == nil && restores(c, b[len(dst):], affected) {
		return b, nil
	}
	return dst, fmt.Errorf("JSON does not restore a %T with the string %.40q, which is not valid UTF-8: make its "+
		"marshalers restore any string, or tag the fields that they omit `json:\"-\"`", v, affected[invalid])
}

// AppendKey is like Append. It also fails if a marshaler returns invalid UTF-8 that was not escaped,
// for example from a byte slice, because other keys would have the same encoding.
func AppendKey(c Codec, dst []byte, key any) ([]byte, error) {
	b, err := Append(c, dst, key)
	if err != nil {
		return b, err
	}
	text := b[len(dst):]
	if !hasReplacement(text) {
		return b, nil
	}
	// The key itself may contain U+FFFD. Only a replaced byte adds one in a round trip.
	decoded, err := c.Decode(text)
	if err != nil {
		return dst, err
	}
	if countReplacementsInBytes(decoded) > countReplacementsInBytes(key) {
		return dst, fmt.Errorf("JSON would merge the key %.100s with others, because a marshaler in %T returns "+
			"invalid UTF-8: make it encode its bytes, for example in hexadecimal", text, key)
	}
	return b, nil
}

// Unescape completes the decoding of b, a result of Append or AppendKey, into the value that p points to.
func Unescape(b []byte, p any) {
	if bytes.HasSuffix(b, []byte(escapedSuffix)) {
		replaceStrings(p, unescapeString)
	}
}

func hasReplacement(text []byte) bool {
	return bytes.Contains(text, []byte(replacedByte)) || bytes.Contains(text, []byte(replacementCharacter))
}

// restores reports whether text decodes to a value with the given result of findEscapableStrings.
func restores(c Codec, text []byte, affected []string) bool {
	decoded, err := c.Decode(text)
	Unescape(text, &decoded)
	return err == nil && slices.Equal(findEscapableStrings(decoded), affected)
}

// findEscapableStrings returns the strings in v that escapeString changes, in sorted order.
func findEscapableStrings(v any) (found []string) {
	mapStrings(v, func(s string) string {
		if strings.ContainsRune(s, utf8.RuneError) { // also matches an invalid byte
			found = append(found, s)
		}
		return s
	})
	slices.Sort(found)
	return found
}

// escapeString writes each invalid byte, and each byte of U+FFFD, as U+FFFD and two hexadecimal digits.
func escapeString(s string) string {
	var escaped []byte
	for {
		i := strings.IndexRune(s, utf8.RuneError)
		if i < 0 {
			return string(escaped) + s
		}
		escaped = fmt.Appendf(escaped, "%s%s%02x", s[:i], replacementCharacter, s[i])
		s = s[i+1:]
	}
}

// unescapeString reverses escapeString.
func unescapeString(s string) string {
	const digits = 2
	var unescaped []byte
	for rest := s; ; {
		before, after, _ := strings.Cut(rest, replacementCharacter)
		if len(after) < digits {
			return string(unescaped) + rest
		}
		b, err := hex.DecodeString(after[:digits])
		if err != nil { // a marshaler has produced s, so it was not escaped
			return s
		}
		unescaped = append(unescaped, before...)
		unescaped = append(unescaped, b...)
		rest = after[digits:]
	}
}
