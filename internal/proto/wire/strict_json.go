package wire

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strings"
)

// ErrUnknownField means that a request sets a field that only another release knows.
var ErrUnknownField = errors.New("unsupported request")

// UnmarshalStrict decodes the JSON of a request that changes something into the pointer v. It fails with
// ErrUnknownField if a field that v lacks is set, because that field may limit the change, as a dry
// run does. A field is not set if it is null, false, 0, "", [], or an object of such fields.
func UnmarshalStrict(encoded []byte, v any) error {
	if decodeKnown(encoded, v) == nil {
		return nil
	}
	if err := json.Unmarshal(encoded, v); err != nil {
		return err
	}
	// The request is valid, so some field is unknown. It may be among those that are not set.
	var tree any
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	decoder.UseNumber()
	_ = decoder.Decode(&tree) // it is valid
	dropUnsetFields(tree)
	set, _ := json.Marshal(tree) // what was decoded always encodes
	if err := decodeKnown(set, reflect.New(reflect.TypeOf(v).Elem()).Interface()); err != nil {
		return fmt.Errorf("%w: %.200s; it comes from another release than that of this node, so nothing was changed",
			ErrUnknownField, strings.TrimPrefix(err.Error(), "json: "))
	}
	return nil
}

// decodeKnown is like json.Unmarshal, but fails on any field that v lacks.
func decodeKnown(encoded []byte, v any) error {
	decoder := json.NewDecoder(bytes.NewReader(encoded))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(v); err != nil {
		return err
	}
	if len(bytes.TrimSpace(encoded[decoder.InputOffset():])) > 0 {
		return ErrMalformed
	}
	return nil
}

// dropUnsetFields removes them from all objects in a decoded value, and reports whether that is set.
func dropUnsetFields(value any) (isSet bool) {
	switch value := value.(type) {
	case map[string]any:
		for name, field := range value {
			if !dropUnsetFields(field) {
				delete(value, name)
			}
		}
		return len(value) > 0
	case []any:
		for _, element := range value {
			dropUnsetFields(element)
		}
		return len(value) > 0
	}
	return value != nil && value != false && value != "" && value != json.Number("0")
}
