package wire

import (
	"math"
	"reflect"
	"strconv"
	"strings"
	"sync"

	"github.com/moldau/moldau/internal/kit/must"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// fieldKind is the wire encoding of a field.
type fieldKind uint8

const (
	kindFixed fieldKind = iota
	kindString
	kindBytes
	kindFixedArray
	kindStringArray
	kindStructArray
	kindStruct // inline; if nullable, preceded by a byte that is -1 for null
)

// never is a version greater than any real one.
const never = math.MaxInt16

// field is one field of a struct in a schema.
type field struct {
	name     string
	kind     fieldKind
	min, max int16         // inclusive range of versions that have the field
	nullable int16         // the first version that allows null, or never
	tag      uint32        // set only for tagged fields
	width    int           // encoded bytes of a fixed-size value or array element
	size     int64         // in-memory bytes of an array element, nullable struct or nullable string
	layout   *structLayout // for kindStruct and kindStructArray
}

// structLayout lists the regular and tagged fields of a struct.
type structLayout struct {
	fields []field // in wire order
	tags   []field
}

// schema is the compiled layout of a request, against which Decode validates a body before kmsg,
// the protocol package of franz-go, reads it.
type schema struct {
	once       sync.Once
	root       *structLayout
	size       int64 // bytes of the request's struct in memory
	maxVersion int16
}

// schemas holds the schema of each key, compiled from schemaText on first use. schemaText is the
// table that describes each request as text, and keyEnd is one more than the highest API key.
var schemas [keyEnd]schema

// schemaOf returns the schema of a key, or nil if the key is unknown.
func schemaOf(key Key) *schema {
	if !key.Known() {
		return nil
	}
	s := &schemas[key]
	s.once.Do(func() {
		request := kmsg.RequestForKey(int16(key))
		t := reflect.TypeOf(request).Elem()
		p := schemaParser{tokens: strings.Fields(padPunctuation(schemaText[key])), key: key}
		s.root = p.parseStruct("" /* closing */, t)
		s.size = int64(t.Size())
		s.maxVersion = request.MaxVersion()
	})
	return s
}

// padPunctuation inserts spaces around a schema's punctuation so that strings.Fields can tokenize
// it.
func padPunctuation(text string) string {
	r := strings.NewReplacer("[]", " []", "?", " ?", "[", " [ ", "]", " ] ", "{", " { ", "}", " } ", ",", " , ")
	return r.Replace(text)
}

// schemaParser parses a schemaText entry and matches each struct with its kmsg type. An error in
// the table fails an assertion; the tests compile every entry.
type schemaParser struct {
	tokens []string
	key    Key
}

func (p *schemaParser) peek() string {
	if len(p.tokens) == 0 {
		return ""
	}
	return p.tokens[0]
}

func (p *schemaParser) next() string {
	w := p.peek()
	must.True(w != "", "the schema of %s ends too early", p.key)
	p.tokens = p.tokens[1:]
	return w
}

// parseStruct parses the fields of struct type t up to the closing token.
func (p *schemaParser) parseStruct(closing string, t reflect.Type) *structLayout {
	s := new(structLayout)
	for {
		f, tagged := p.parseField(t)
		if tagged {
			s.tags = append(s.tags, f)
		} else {
			s.fields = append(s.fields, f)
		}
		if p.peek() == closing {
			break
		}
		must.True(p.next() == ",", "the schema of %s lacks a comma after %s", p.key, f.name)
	}
	if closing != "" {
		p.next()
	}
	return s
}

// parseField parses one field of the struct type t: its name, its type, and in any order its
// versions, "?" with the versions that allow null, and "#" with its tag.
func (p *schemaParser) parseField(t reflect.Type) (f field, tagged bool) {
	f = field{name: p.next(), max: never, nullable: never}
	member, ok := t.FieldByName(f.name)
	must.True(ok, "the schema of %s has a field %s that %s lacks", p.key, f.name, t)
	p.parseType(&f, member.Type)
	for {
		w := p.peek()
		switch {
		case strings.HasPrefix(w, "?"):
			f.nullable, _ = p.parseVersions(w[1:])
		case strings.HasPrefix(w, "#"):
			tag, err := strconv.ParseUint(w[1:], 10, 32)
			must.NoError(err, "the tag of %s in the schema of %s", f.name, p.key)
			f.tag = uint32(tag)
			tagged = true
		case w != "" && w[0] >= '0' && w[0] <= '9':
			f.min, f.max = p.parseVersions(w)
		default:
			return f, tagged
		}
		p.next()
	}
}

// parseVersions parses a range such as 3+, 0-12 or 1. An empty string means all versions.
func (p *schemaParser) parseVersions(word string) (low, high int16) {
	if word == "" {
		return 0, never
	}
	first, last, isRange := strings.Cut(word, "-")
	open := strings.HasSuffix(first, "+")
	from, err := strconv.ParseInt(strings.TrimSuffix(first, "+"), 10, 16)
	must.NoError(err, "the versions %q in the schema of %s", word, p.key)
	switch {
	case open:
		return int16(from), never
	case !isRange:
		return int16(from), int16(from)
	}
	to, err := strconv.ParseInt(last, 10, 16)
	must.NoError(err, "the versions %q in the schema of %s", word, p.key)
	return int16(from), int16(to)
}

// fixedTypes maps each fixed-size type to its encoded width and its Go kind.
var fixedTypes = map[string]struct {
	width int
	kind  reflect.Kind
}{
	"bool": {1, reflect.Bool}, "int8": {1, reflect.Int8}, "int16": {2, reflect.Int16}, "uint16": {2, reflect.Uint16},
	"int32": {4, reflect.Int32}, "int64": {8, reflect.Int64}, "float64": {8, reflect.Float64},
	"uuid": {16, reflect.Array},
}

// parseType parses the type of field f and checks it against the kmsg type t. "[" begins an array
// of structs, "{" a nested struct, and "[]" an array of strings or fixed-size values.
func (p *schemaParser) parseType(f *field, t reflect.Type) {
	word := p.next()
	want := reflect.Slice
	switch element, isArray := strings.CutPrefix(word, "[]"); {
	case word == "string":
		f.kind = kindString
		want = reflect.String
		if t.Kind() == reflect.Pointer {
			t = t.Elem()
			f.size = int64(t.Size())
		}
	case word == "bytes":
		f.kind = kindBytes
	case element == "string":
		f.kind = kindStringArray
		f.size = int64(t.Elem().Size())
	case word == "[":
		f.kind = kindStructArray
		f.size = int64(t.Elem().Size())
		f.layout = p.parseStruct("]", t.Elem())
	case word == "{":
		f.kind = kindStruct
		want = reflect.Struct
		if t.Kind() == reflect.Pointer {
			t = t.Elem()
			f.size = int64(t.Size())
		}
		f.layout = p.parseStruct("}", t)
	case isArray:
		f.kind = kindFixedArray
		f.width = fixedTypes[element].width
		f.size = int64(t.Elem().Size())
		must.True(t.Elem().Kind() == fixedTypes[element].kind, "the schema of %s has %s %s, kmsg %s",
			p.key, f.name, word, t)
	default:
		f.kind = kindFixed
		f.width = fixedTypes[word].width
		want = fixedTypes[word].kind
	}
	must.True(t.Kind() == want, "the schema of %s has %s %s, kmsg %s", p.key, f.name, word, t)
}
