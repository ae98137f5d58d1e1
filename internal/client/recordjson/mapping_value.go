package recordjson

import (
	"bytes"
	"encoding/json/jsontext"
	"reflect"
	"slices"

	"github.com/itchyny/gojq"

	"github.com/moldau/moldau/internal/kit/jsonvalue"
)

// editsOfOriginalMax is how many results of a record are written by editing its value. Later ones edit the
// result before them, so that the time follows the size of the results, and not their number times the record.
const editsOfOriginalMax = 8

// valueWriter writes the changed values of the results for one record.
type valueWriter struct {
	field      *Field
	selection  jsonvalue.Selection
	findsParts bool

	parts    map[uintptr][]byte // the text of each object in the parsed value, by its address
	edits    int
	previous []byte
}

// replacesValue reports whether a mapping may set the value to one of its parts.
func replacesValue(edit *gojq.Query) (isFound bool) {
	visitSteps(edit, func(step *gojq.Query) {
		isSet := (step.Op == gojq.OpAssign || step.Op == gojq.OpModify) && step.Left.String() == ".value"
		isFound = isFound || (isSet && (step.Right.Term == nil || step.Right.Term.Object == nil))
	})
	return isFound
}

// write returns the JSON of value, which was made from parsed, or nil if it equals the original.
func (w *valueWriter) write(parsed, value any) (text []byte, err error) {
	if part := w.findPart(parsed, value); part != nil {
		return part, nil
	}
	w.edits++
	if w.edits <= editsOfOriginalMax || w.previous == nil {
		text, err = w.field.edit(w.selection, value)
	} else if text, err = jsonvalue.Edit(w.previous, w.selection, value, gojq.Marshal); text == nil {
		text = w.previous
	}
	w.previous = text
	return text, err
}

// findPart returns the text of a value that is an unchanged object of the original, or nil.
func (w *valueWriter) findPart(parsed, value any) []byte {
	object, isObject := value.(map[string]any)
	if !isObject || !w.findsParts || w.selection != nil {
		return nil
	}
	if w.parts == nil {
		w.parts = map[uintptr][]byte{}
		original := w.field.original(nil /* selection */)
		decoder := jsontext.NewDecoder(bytes.NewBuffer(original),
			jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
		if w.addParts(decoder, original, parsed) != nil { // it is text
			clear(w.parts)
		}
	}
	return w.parts[reflect.ValueOf(object).Pointer()]
}

// addParts reads the next value, whose parsed form is given. Of two members with one name, the last one has
// been parsed, and also replaces the parts of the first.
func (w *valueWriter) addParts(d *jsontext.Decoder, text []byte, parsed any) error {
	object, isObject := parsed.(map[string]any)
	items, isArray := parsed.([]any)
	isObject = isObject && d.PeekKind() == '{'
	if !isObject && (!isArray || d.PeekKind() != '[') {
		return d.SkipValue()
	}
	_, err := d.ReadToken()
	start := d.InputOffset() - 1
	for i := 0; err == nil && d.PeekKind() != '}' && d.PeekKind() != ']'; i++ {
		var inner any
		if isObject {
			name, err := d.ReadToken()
			if err != nil {
				return err
			}
			inner = object[name.String()]
		} else if i < len(items) {
			inner = items[i]
		}
		err = w.addParts(d, text, inner)
	}
	if err != nil {
		return err
	}
	_, err = d.ReadToken()
	if isObject {
		w.parts[reflect.ValueOf(object).Pointer()] = slices.Clip(text[start:d.InputOffset()])
	}
	return err
}

// edit returns the JSON of value, which was made from the selected parts of f, or nil if that equals f.
func (f *Field) edit(selection jsonvalue.Selection, value any) ([]byte, error) {
	original := f.original(selection)
	if original == nil {
		return gojq.Marshal(value)
	}
	return jsonvalue.Edit(original, selection, value, gojq.Marshal)
}

// original returns the JSON that was parsed, or nil if f is text.
func (f *Field) original(selection jsonvalue.Selection) []byte {
	if f.mayBeJSON && (selection != nil || f.complete().JSON != nil) { // a part of mere text cannot be changed
		return f.Bytes
	}
	return f.JSON
}
