package deepcopy

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"reflect"
	"strconv"
)

// Decode returns the value that Append has encoded. Another version of the program may have done that.
// As with encoding/json, a struct may since have gained or lost fields. If it has done both, Decode
// fails, because a field may have been renamed.
func Decode[T any](b []byte) (v T, err error) {
	decoder := json.NewDecoder(bytes.NewReader(b))
	decoder.UseNumber()
	var parsed any
	if err := decoder.Decode(&parsed); err != nil {
		return v, err
	}
	err = setFromJSON(reflect.ValueOf(&v).Elem(), parsed)
	return v, err
}

// setFromJSON is the inverse of toJSON. v must be a zero value.
func setFromJSON(v reflect.Value, parsed any) error {
	switch kind := v.Kind(); {
	case parsed == nil && canBeNil(v.Type()):
		return nil
	case kind == reflect.Pointer:
		return setPointer(v, parsed)
	case kind == reflect.Struct:
		return setStruct(v, parsed)
	case isByteSlice(v.Type()):
		decoded, err := decodeBase64(v.Type(), parsed)
		v.SetBytes(decoded)
		return err
	case kind == reflect.Slice || kind == reflect.Array:
		return setElements(v, parsed)
	case kind == reflect.Map:
		return setEntries(v, parsed)
	case kind == reflect.String:
		return setString(v, parsed)
	case kind == reflect.Bool:
		isTrue, ok := parsed.(bool)
		if !ok {
			return mismatchError(v.Type())
		}
		v.SetBool(isTrue)
		return nil
	}
	return setNumber(v, parsed)
}

func mismatchError(t reflect.Type) error { return fmt.Errorf("the encoded value is no %v", t) }

func setPointer(v reflect.Value, parsed any) error {
	target := v.Type().Elem()
	if canBeNil(target) {
		wrapped, _ := parsed.([]any)
		if len(wrapped) != 1 {
			return mismatchError(v.Type())
		}
		parsed = wrapped[0]
	}
	v.Set(reflect.New(target))
	return setFromJSON(v.Elem(), parsed)
}

func setStruct(v reflect.Value, parsed any) error {
	if isTime(v.Type()) {
		var encoded encodedTime
		err := setStruct(reflect.ValueOf(&encoded).Elem(), parsed)
		v.Set(reflect.ValueOf(encoded.decode()).Convert(v.Type()))
		return err
	}
	fields, ok := parsed.(map[string]any)
	if !ok {
		return mismatchError(v.Type())
	}
	hasNewField := false
	for i := range v.NumField() {
		f := v.Type().Field(i)
		field, isEncoded := fields[f.Name]
		if !isEncoded {
			hasNewField = hasNewField || hasData(f)
			continue
		}
		delete(fields, f.Name)
		if err := setFromJSON(readableField(v, i), field); err != nil {
			return fmt.Errorf("field %s: %w", f.Name, err)
		}
	}
	if hasNewField && len(fields) > 0 {
		return fmt.Errorf("the encoded value has other fields than %v", v.Type())
	}
	return nil
}

func decodeBase64(t reflect.Type, parsed any) ([]byte, error) {
	text, ok := parsed.(string)
	if !ok {
		return nil, mismatchError(t)
	}
	return base64.StdEncoding.DecodeString(text)
}

func setElements(v reflect.Value, parsed any) error {
	elements, ok := parsed.([]any)
	if v.Kind() == reflect.Slice {
		v.Set(reflect.MakeSlice(v.Type(), len(elements), len(elements)))
	}
	if !ok || len(elements) != v.Len() {
		return mismatchError(v.Type())
	}
	for i, element := range elements {
		if err := setFromJSON(v.Index(i), element); err != nil {
			return err
		}
	}
	return nil
}

func setEntries(v reflect.Value, parsed any) error {
	elements, ok := parsed.([]any)
	if !ok || len(elements)%2 != 0 {
		return mismatchError(v.Type())
	}
	v.Set(reflect.MakeMapWithSize(v.Type(), len(elements)/2))
	for i := 0; i < len(elements); i += 2 {
		key := reflect.New(v.Type().Key()).Elem()
		if err := setFromJSON(key, elements[i]); err != nil {
			return err
		}
		value := reflect.New(v.Type().Elem()).Elem()
		if err := setFromJSON(value, elements[i+1]); err != nil {
			return err
		}
		v.SetMapIndex(key, value)
	}
	return nil
}

func setString(v reflect.Value, parsed any) error {
	if text, ok := parsed.(string); ok {
		v.SetString(text)
		return nil
	}
	wrapped, _ := parsed.([]any)
	if len(wrapped) != 1 {
		return mismatchError(v.Type())
	}
	decoded, err := decodeBase64(v.Type(), wrapped[0])
	v.SetString(string(decoded))
	return err
}

func setNumber(v reflect.Value, parsed any) error {
	text := fmt.Sprint(parsed) // a json.Number, or a string such as "NaN"
	switch {
	case v.CanInt():
		number, err := strconv.ParseInt(text, 10, v.Type().Bits())
		v.SetInt(number)
		return err
	case v.CanUint():
		number, err := strconv.ParseUint(text, 10, v.Type().Bits())
		v.SetUint(number)
		return err
	case v.CanFloat():
		number, err := strconv.ParseFloat(text, v.Type().Bits())
		v.SetFloat(number)
		return err
	}
	return mismatchError(v.Type())
}
