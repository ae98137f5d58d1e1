package jsonvalue

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"maps"
	"slices"
)

// ErrRepeatedName is explained at Edit.
var ErrRepeatedName = errors.New("an object has a name twice")

// Edit returns the JSON of value, which was made by changing the result of ParseSelected(original,
// selection). Members that were not selected are copied. The others keep their order, and their spelling
// if they are the same. If all are, Edit returns nil. marshal writes the values that are new.
//
// The error is ErrRepeatedName if original has the name of a partly selected member twice. Only the last
// was parsed, and the first may have what was to be removed.
func Edit(original []byte, selection Selection, value any, marshal func(any) ([]byte, error)) ([]byte, error) {
	p := parsers.Get().(*parser)
	defer p.release()
	p.input = *bytes.NewBuffer(original)
	reset(&p.decoder, &p.input)
	e := editor{decoder: &p.decoder, marshal: marshal, out: make([]byte, 0, len(original))}
	if err := e.editValue(selection, value); err != nil || !e.isChanged {
		return nil, err
	}
	return e.out, nil
}

type editor struct {
	decoder   *jsontext.Decoder // reads the original
	marshal   func(any) ([]byte, error)
	out       []byte
	isChanged bool
}

// editValue replaces the next value of the original.
func (e *editor) editValue(selection Selection, value any) error {
	kind := e.decoder.PeekKind()
	if object, ok := value.(map[string]any); ok && kind == '{' {
		return e.editObject(selection, object)
	}
	items, isArray := value.([]any)
	if isArray && kind == '[' && selection == nil {
		return e.editArray(items)
	}
	raw, err := e.decoder.ReadValue()
	if err != nil {
		return err
	}
	if (isArray && kind == '[') || spells(raw, value) { // such an array was not parsed
		e.out = append(e.out, raw...)
		return nil
	}
	text, err := e.marshal(value)
	e.isChanged = e.isChanged || !bytes.Equal(text, raw)
	e.out = append(e.out, text...)
	return err
}

func spells(raw []byte, value any) bool {
	switch value := value.(type) {
	case string:
		return raw[0] == '"' && string(content(raw)) == value
	case json.Number:
		return string(raw) == string(value)
	}
	return false
}

func (e *editor) editObject(selection Selection, object map[string]any) error {
	if _, err := e.decoder.ReadToken(); err != nil {
		return err
	}
	e.out = append(e.out, '{')
	written := map[string]bool{}
	for e.decoder.PeekKind() != '}' {
		if err := e.editMember(selection, object, written); err != nil {
			return err
		}
	}
	if len(written) < len(object) {
		for _, name := range slices.Sorted(maps.Keys(object)) {
			if written[name] {
				continue
			}
			e.separate()
			e.out, _ = jsontext.AppendQuote(e.out, name) // the error only reports that invalid UTF-8 was replaced
			e.out = append(e.out, ':')
			if err := e.add(object[name]); err != nil {
				return err
			}
		}
	}
	e.out = append(e.out, '}')
	_, err := e.decoder.ReadToken()
	return err
}

// editMember writes a selected name once, so that a repeated member cannot keep what was replaced.
func (e *editor) editMember(selection Selection, object map[string]any, written map[string]bool) error {
	quoted, err := e.decoder.ReadValue()
	if err != nil {
		return err
	}
	name := content(quoted)
	inner, isSelected := selection[string(name)]
	isSelected = isSelected || selection == nil
	var value any
	if isSelected {
		var isKept bool
		value, isKept = object[string(name)]
		if written[string(name)] && inner != nil {
			return ErrRepeatedName
		}
		if !isKept || written[string(name)] {
			e.isChanged = true
			return e.decoder.SkipValue()
		}
		written[string(name)] = true
	}
	e.separate()
	e.out = append(append(e.out, quoted...), ':')
	if isSelected {
		return e.editValue(inner, value)
	}
	raw, err := e.decoder.ReadValue()
	e.out = append(e.out, raw...)
	return err
}

func (e *editor) editArray(items []any) error {
	if _, err := e.decoder.ReadToken(); err != nil {
		return err
	}
	e.out = append(e.out, '[')
	for _, item := range items {
		e.separate()
		write := e.add
		if e.decoder.PeekKind() != ']' {
			write = func(item any) error { return e.editValue(nil, item) }
		}
		if err := write(item); err != nil {
			return err
		}
	}
	for e.decoder.PeekKind() != ']' {
		e.isChanged = true
		if err := e.decoder.SkipValue(); err != nil {
			return err
		}
	}
	e.out = append(e.out, ']')
	_, err := e.decoder.ReadToken()
	return err
}

// add writes a value that the original has no place for.
func (e *editor) add(value any) error {
	text, err := e.marshal(value)
	e.isChanged = true
	e.out = append(e.out, text...)
	return err
}

// separate writes a comma, unless an object or array has just begun.
func (e *editor) separate() {
	if last := e.out[len(e.out)-1]; last != '{' && last != '[' {
		e.out = append(e.out, ',')
	}
}
