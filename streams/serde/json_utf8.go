package serde

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// internalJSONSerde is JSON for bytes that the application itself reads or compares. encoding/json
// replaces invalid UTF-8 with U+FFFD, so distinct keys would become equal and stored values would
// change at a restart. This serde escapes the strings of such a value, and encodes any other value
// as usual. See docs/adr/0100.
type internalJSONSerde[T any] struct{ jsonSerde[T] }

const (
	replacementCharacter = "\ufffd"
	// escapedSuffix follows a value whose strings are escaped. It is white space, which JSON allows
	// there and encoding/json never writes.
	escapedSuffix = "\t \r\t"
)

func (s internalJSONSerde[T]) Append(dst []byte, v T) ([]byte, error) {
	b, err := s.jsonSerde.Append(dst, v)
	if err != nil {
		return b, err
	}
	text := b[len(dst):]
	hasReplacement := bytes.Contains(text, []byte(`\ufffd`)) || bytes.Contains(text, []byte(replacementCharacter))
	if !hasReplacement {
		return b, nil
	}
	affected := findEscapableStrings(v)
	invalid := slices.IndexFunc(affected, func(s string) bool { return !utf8.ValidString(s) })
	// v itself may contain U+FFFD, and a marshaler may keep invalid bytes, for example in hexadecimal.
	if invalid < 0 || s.restores(text, affected) {
		return b, nil
	}
	b, err = s.jsonSerde.Append(dst, mapStrings(v, escapeString))
	b = append(b, escapedSuffix...)
	if err == nil && s.restores(b[len(dst):], affected) {
		return b, nil
	}
	return dst, fmt.Errorf("JSON does not restore a %T with the string %.40q, which is not valid UTF-8: make its "+
		"marshalers restore any string, or tag the fields that they omit `json:\"-\"`", v, affected[invalid])
}

func (s internalJSONSerde[T]) Decode(b []byte) (T, error) {
	v, err := s.jsonSerde.Decode(b)
	if err != nil || !bytes.HasSuffix(b, []byte(escapedSuffix)) {
		return v, err
	}
	return mapStrings(v, unescapeString), nil
}

// restores reports whether text decodes to a value with the given result of findEscapableStrings.
func (s internalJSONSerde[T]) restores(text []byte, affected []string) bool {
	decoded, err := s.Decode(text)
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
