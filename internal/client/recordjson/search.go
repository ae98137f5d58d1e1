package recordjson

import (
	"bytes"
	"encoding/hex"
	"encoding/json/jsontext"
	"slices"
	"strings"
	"sync"
)

// search looks for a text in the key, the value and the headers of records, ignoring case. It sees JSON
// as it is stored, without its white space, and with its escapes replaced.
type search struct {
	lower   []byte // the text in lower case
	compact []byte // lower as it would appear in compact JSON
	binary  []byte // the bytes of the text if it is hexadecimal
	// core is the longest part of lower that white space between JSON tokens cannot interrupt. JSON that
	// lacks it needs no decoding.
	core []byte
}

func newSearch(text string) *search {
	lower := strings.ToLower(text)
	withoutSpaces := strings.NewReplacer(`": `, `":`, `" : `, `":`, `, "`, `,"`)
	s := &search{lower: []byte(lower), compact: []byte(withoutSpaces.Replace(lower))}
	if binary, err := hex.DecodeString(strings.ReplaceAll(text, " ", "")); err == nil {
		s.binary = binary
	}
	isStructural := func(r rune) bool { return strings.ContainsRune("{}[]:,", r) }
	for part := range bytes.FieldsFuncSeq(s.lower, isStructural) {
		part = bytes.Trim(part, " ")
		if len(part) > len(s.core) {
			s.core = part
		}
	}
	return s
}

// searchBuffers hold the forms of the data that is being searched.
type searchBuffers struct{ lower, unescaped, quoted []byte }

var searchBufferPool = sync.Pool{New: func() any { return new(searchBuffers) }}

func (s *search) isIn(r *Record) bool {
	buffers := searchBufferPool.Get().(*searchBuffers)
	defer searchBufferPool.Put(buffers)
	if s.isInField(buffers, &r.Key) || s.isInField(buffers, &r.Value) {
		return true
	}
	for _, h := range r.Source.Headers {
		if s.isInBytes(buffers, []byte(h.Key)) || s.isInBytes(buffers, h.Value) {
			return true
		}
	}
	return false
}

func (s *search) isInField(buffers *searchBuffers, f *Field) bool {
	if f.mayBeJSON {
		if !buffers.isInJSON(f.Bytes, s.core) {
			return false
		}
		f = new(f.complete())
	}
	if f.JSON != nil && buffers.isInJSON(f.JSON, s.lower, s.compact) {
		return true
	}
	// The encoded bytes of data with a schema would match only by accident.
	return f.Schema == "" && s.isInBytes(buffers, f.Bytes)
}

func (s *search) isInBytes(buffers *searchBuffers, b []byte) bool {
	if buffers.isIn(b, s.lower) {
		return true
	}
	return len(s.binary) > 0 && bytes.Contains(b, s.binary) && !IsText(b)
}

// isIn reports whether text, in lower case, contains one of wanted.
func (b *searchBuffers) isIn(text []byte, wanted ...[]byte) bool {
	b.lower = appendLower(b.lower[:0], text)
	return slices.ContainsFunc(wanted, func(w []byte) bool { return bytes.Contains(b.lower, w) })
}

// isInJSON is like isIn, but also finds "Müller" in "M\u00fcller".
func (b *searchBuffers) isInJSON(text []byte, wanted ...[]byte) bool {
	if b.isIn(text, wanted...) {
		return true
	}
	return bytes.IndexByte(text, '\\') >= 0 && b.isIn(b.unescape(text), wanted...)
}

// unescape replaces the escapes of JSON. Those of other text may be dropped.
func (b *searchBuffers) unescape(text []byte) []byte {
	b.unescaped = b.unescaped[:0]
	for {
		start := bytes.IndexByte(text, '\\')
		if start < 0 {
			b.unescaped = append(b.unescaped, text...)
			return b.unescaped
		}
		end := start + escapesSize(text[start:])
		b.unescaped = append(b.unescaped, text[:start]...)
		b.quoted = append(append(append(b.quoted[:0], '"'), text[start:end]...), '"')
		b.unescaped, _ = jsontext.AppendUnquote(b.unescaped, b.quoted)
		text = text[end:]
	}
}

// escapesSize returns the size of the escapes with which text starts. Two of them may be one letter.
func escapesSize(text []byte) int {
	size := 0
	for size < len(text) && text[size] == '\\' {
		if bytes.HasPrefix(text[size:], []byte(`\u`)) {
			size += len(`\u00fc`)
		} else {
			size += len(`\n`)
		}
	}
	return min(size, len(text))
}
