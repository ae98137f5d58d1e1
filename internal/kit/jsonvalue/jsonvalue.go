// Package jsonvalue parses the JSON of records for filters, columns, validation and the encoders.
//
// The result is that of encoding/json with UseNumber: nil, bool, json.Number, string, []any and
// map[string]any, in which the last of two members with one name counts. It costs a fraction, above all
// if the caller selects the members that it reads.
package jsonvalue

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"io"
	"sync"
	"unicode/utf8"
)

// ErrNotUTF8 rejects text in another encoding. encoding/json would silently replace its letters.
var ErrNotUTF8 = errors.New("the data is not valid UTF-8")

// reset makes d read from r, and accept what encoding/json accepts: repeated names, and escapes of lone
// surrogates, which JavaScript writes.
func reset(d *jsontext.Decoder, r io.Reader) {
	d.Reset(r, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
}

// Parse parses the one value of text. The result does not refer to text.
func Parse(text []byte) (any, error) { return ParseSelected(text, nil) }

// Selection names the members of an object that are needed, each with what is needed of it. The nil
// Selection needs the whole value.
type Selection map[string]Selection

// ParseSelected is like Parse, but omits the members that are not selected. An array has no members,
// so unless it is selected as a whole, one null stands for its items. All of text is checked.
func ParseSelected(text []byte, selection Selection) (any, error) {
	if !utf8.Valid(text) {
		return nil, ErrNotUTF8
	}
	p := parsers.Get().(*parser)
	defer p.release()
	p.input = *bytes.NewBuffer(text) // the decoder reads from this type without a copy
	reset(&p.decoder, &p.input)
	if selection == nil {
		p.text = string(text)
	}
	value, err := p.parseValue(selection)
	if errors.Is(err, io.EOF) {
		return nil, io.ErrUnexpectedEOF
	}
	if err != nil {
		return nil, err
	}
	if rest := text[p.decoder.InputOffset():]; len(bytes.TrimLeft(rest, " \t\r\n")) > 0 {
		return nil, errors.New("text follows the value")
	}
	return value, nil
}

type parser struct {
	input   bytes.Buffer
	decoder jsontext.Decoder
	// text is a copy of the input whose memory all strings share, or "" if only a part is selected.
	text string
	// pending has the members and items of the open objects and arrays. These are made once their sizes
	// are known.
	pending []member
}

type member struct {
	name  string
	value any
}

var parsers = sync.Pool{New: func() any { return new(parser) }}

func (p *parser) release() {
	p.text = ""
	p.truncate(0)
	parsers.Put(p)
}

func (p *parser) parseValue(selection Selection) (any, error) {
	switch kind := p.decoder.PeekKind(); {
	case kind == '{':
		return p.parseObject(selection)
	case kind == '[' && selection == nil:
		return p.parseArray()
	}
	raw, err := p.decoder.ReadValue()
	if err != nil {
		return nil, err
	}
	switch raw[0] {
	case '[':
		if len(bytes.TrimSpace(raw[1:])) > 1 {
			return []any{nil}, nil
		}
		return []any{}, nil
	case '"':
		return p.unquote(raw), nil
	case 't', 'f':
		return raw[0] == 't', nil
	case 'n':
		return nil, nil
	}
	return json.Number(p.lastRead(raw, 0 /* margin */)), nil
}

func (p *parser) parseObject(selection Selection) (any, error) {
	if _, err := p.decoder.ReadToken(); err != nil {
		return nil, err
	}
	first := len(p.pending)
	for p.decoder.PeekKind() != '}' {
		if err := p.parseMember(selection); err != nil {
			return nil, err
		}
	}
	object := make(map[string]any, len(p.pending)-first)
	for _, m := range p.pending[first:] {
		object[m.name] = m.value
	}
	p.truncate(first)
	_, err := p.decoder.ReadToken()
	return object, err
}

func (p *parser) parseMember(selection Selection) error {
	quoted, err := p.decoder.ReadValue()
	if err != nil {
		return err
	}
	var inner Selection
	isSelected := true
	if selection != nil {
		inner, isSelected = selection[string(content(quoted))]
	}
	if !isSelected {
		_, err := p.decoder.ReadValue()
		return err
	}
	name := p.unquote(quoted)
	value, err := p.parseValue(inner)
	p.pending = append(p.pending, member{name, value})
	return err
}

func (p *parser) parseArray() (any, error) {
	if _, err := p.decoder.ReadToken(); err != nil {
		return nil, err
	}
	first := len(p.pending)
	for p.decoder.PeekKind() != ']' {
		item, err := p.parseValue(nil)
		if err != nil {
			return nil, err
		}
		p.pending = append(p.pending, member{value: item})
	}
	items := make([]any, len(p.pending)-first)
	for i, m := range p.pending[first:] {
		items[i] = m.value
	}
	p.truncate(first)
	_, err := p.decoder.ReadToken()
	return items, err
}

// truncate removes the pending members from first on.
func (p *parser) truncate(first int) {
	clear(p.pending[first:])
	p.pending = p.pending[:first]
}

// unquote returns the content of the string that the decoder has just read.
func (p *parser) unquote(quoted []byte) string {
	if bytes.IndexByte(quoted, '\\') >= 0 {
		return string(content(quoted))
	}
	return p.lastRead(quoted, 1 /* margin */)
}

// lastRead returns what the decoder has just read, without margin bytes at either end.
func (p *parser) lastRead(raw []byte, margin int) string {
	if p.text == "" {
		return string(raw[margin : len(raw)-margin])
	}
	end := int(p.decoder.InputOffset())
	return p.text[end-len(raw)+margin : end-margin]
}

// content returns the text of a valid JSON string. It may refer to quoted.
func content(quoted []byte) []byte {
	if bytes.IndexByte(quoted, '\\') < 0 {
		return quoted[1 : len(quoted)-1]
	}
	text, _ := jsontext.AppendUnquote(nil, quoted) // the error only reports that a lone surrogate was replaced
	return text
}
