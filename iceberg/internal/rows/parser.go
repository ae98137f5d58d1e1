package rows

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"

	"github.com/apache/iceberg-go"
)

// parser reads JSON with the types of a table's columns. The source of a value is its type in the
// schema that it was written with, or nil.
type parser struct {
	input          bytes.Buffer
	decoder        jsontext.Decoder
	unquoted       []byte // valid until the next call of unquote
	ignoresUnknown bool
	misfit         error // about the first value that was left out
}

// parseRow sets the columns that the object in text has. After an InvalidError, those that fit are set.
func (p *parser) parseRow(row Row, text []byte, table, source *shape, ignoresUnknown bool) error {
	p.input = *bytes.NewBuffer(text)
	// The caller checks the bytes. JavaScript also writes half of a surrogate pair as an escape.
	p.decoder.Reset(&p.input, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	p.misfit = nil
	p.ignoresUnknown = ignoresUnknown
	if p.decoder.PeekKind() != '{' {
		return InvalidError{fmt.Errorf("the value %.40q is not a JSON object", text)}
	}
	if err := p.parseStruct(row, table, source, true /* isTable */); err != nil {
		return InvalidError{err}
	}
	if _, err := p.decoder.ReadToken(); err != io.EOF {
		return InvalidError{errors.New("text follows the JSON object")}
	}
	if p.misfit != nil {
		return InvalidError{p.misfit}
	}
	return nil
}

func (p *parser) parseValue(column, source *shape) (any, error) {
	switch next := p.decoder.PeekKind(); {
	case next == '{' && column.kind == structKind:
		row := make(Row, len(column.fields))
		return row, p.parseStruct(row, column, source, false /* isTable */)
	case next == '{' && column.kind == mapKind:
		return p.parseMap(column, source)
	case next == '[' && column.kind == listKind:
		return p.parseList(column, source)
	}
	text, err := p.decoder.ReadValue()
	if err != nil || text.Kind() == 'n' {
		return nil, err
	}
	isJSON := text.Kind() != '"' || (source != nil && source.isJSON)
	if isJSON && column.is(iceberg.StringType{}) && !source.isTimeOfDay() {
		text = text.Clone()
		err := text.Compact() // Protobuf's JSON has random spaces
		return string(text), err
	}
	if value, ok := parsePrimitive(column, source, string(p.unquote(text))); ok {
		return value, nil
	}
	p.misfit = cmp.Or(p.misfit, fmt.Errorf("%.60s does not fit the type %v%s",
		text, column, exampleOf(column.primitive)))
	return nil, nil
}

func (p *parser) parseStruct(row Row, column, source *shape, isTable bool) error {
	return p.parseObject(source, func(name []byte) error {
		if isTable && bytes.HasPrefix(name, []byte(ownPrefix)) {
			return p.skipUnknown(name)
		}
		return p.parseMember(row, column, source, name)
	})
}

func (p *parser) skipUnknown(name []byte) error {
	if !p.ignoresUnknown {
		p.misfit = cmp.Or(p.misfit, inField(string(name), errors.New("the table has no column for it")))
	}
	return p.decoder.SkipValue()
}

// parseMember sets a field of a struct. The name a.b also stands for the field b of a. Of a repeated
// name, the last value counts, and objects are merged.
func (p *parser) parseMember(row Row, column, source *shape, name []byte) (err error) {
	i, isKnown := column.indexes[string(name)]
	var rest []byte
	if !isKnown {
		var first []byte
		first, rest, _ = bytes.Cut(name, []byte("."))
		i, isKnown = column.indexes[string(first)]
		if !isKnown || column.fields[i].kind != structKind {
			return p.skipUnknown(name)
		}
	}
	f := column.fields[i]
	hadMisfit := p.misfit != nil
	switch {
	case rest != nil:
		err = p.parseMember(row.structAt(i, f.shape), f.shape, source.field(f.name), rest)
	case f.kind == structKind && p.decoder.PeekKind() == '{':
		err = p.parseStruct(row.structAt(i, f.shape), f.shape, source.field(f.name), false /* isTable */)
	default:
		row[i], err = p.parseValue(f.shape, source.field(f.name))
	}
	if err != nil {
		row[i] = nil
		return inField(f.name, err)
	}
	if p.misfit != nil && !hadMisfit {
		p.misfit = inField(f.name, p.misfit)
	}
	return nil
}

// structAt returns the value of a field that is a struct, which it adds if necessary.
func (r Row) structAt(i int, field *shape) Row {
	if r[i] == nil {
		r[i] = make(Row, len(field.fields))
	}
	return r[i].(Row)
}

func (p *parser) parseMap(column, source *shape) (entries Row, err error) {
	indexes := map[string]int{} // readers fail on a repeated key
	err = p.parseObject(source, func(name []byte) (err error) {
		key := string(name)
		if _, isRepeated := indexes[key]; !isRepeated {
			entries = append(entries, key, nil)
			indexes[key] = len(entries) - 1
		}
		entries[indexes[key]], err = p.parseValue(column.element, elementOf(source))
		return err
	})
	return entries, err
}

// parseObject calls parseMember before each value of an object.
func (p *parser) parseObject(source *shape, parseMember func(name []byte) error) error {
	if _, err := p.decoder.ReadToken(); err != nil {
		return err
	}
	mayBeWrapper := source != nil && source.branch != ""
	for p.decoder.PeekKind() != '}' {
		quoted, err := p.decoder.ReadValue()
		if err != nil {
			return err
		}
		name := p.unquote(quoted)
		if mayBeWrapper && string(name) == source.branch {
			err = p.parseObject(nil /* source */, parseMember)
		} else {
			err = parseMember(name)
		}
		if err != nil {
			return err
		}
		mayBeWrapper = false
	}
	_, err := p.decoder.ReadToken()
	return err
}

func (p *parser) parseList(column, source *shape) (elements Row, err error) {
	if _, err := p.decoder.ReadToken(); err != nil {
		return nil, err
	}
	for p.decoder.PeekKind() != ']' {
		element, err := p.parseValue(column.element, elementOf(source))
		if err != nil {
			return nil, err
		}
		elements = append(elements, element)
	}
	_, err = p.decoder.ReadToken()
	return elements, err
}

func elementOf(source *shape) *shape {
	if source == nil {
		return nil
	}
	return source.element
}

// unquote returns the content of a string, or the text of any other value.
func (p *parser) unquote(text jsontext.Value) []byte {
	if text.Kind() != '"' {
		return text
	}
	if bytes.IndexByte(text, '\\') < 0 {
		return text[1 : len(text)-1]
	}
	p.unquoted, _ = jsontext.AppendUnquote(p.unquoted[:0], text) // it replaces half of a surrogate pair
	return p.unquoted
}
