package recordjson

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/jsonvalue"
	"github.com/moldau/moldau/internal/proto/record"
)

// The headers of `moldau pg source` describe the change, and not the row. Three of them name fields.
const (
	sourceHeaderPrefix = "pg."
	omittedHeader      = sourceHeaderPrefix + "omitted" // an array of names
	exactHeader        = sourceHeaderPrefix + "exact"   // an object with values
	typesHeader        = sourceHeaderPrefix + "types"   // an object with types
)

// IsInternalHeader reports whether only Moldau's own programs read a header, such as the sink or the streams
// library. The others that Moldau adds or reads are documented for users.
func IsInternalHeader(name string) bool {
	isForUsers := name == record.DelayHeader || strings.HasPrefix(name, "moldau.pipe.")
	return name == typesHeader || (strings.HasPrefix(name, "moldau.") && !isForUsers)
}

// valueChange is what a mapping has done to the selected fields of a value.
type valueChange struct {
	selection     jsonvalue.Selection // nil for all
	before, after map[string]any
}

func (c valueChange) hasField(name string) bool {
	_, isSelected := c.selection[name]
	_, isPresent := c.after[name]
	return isPresent || (c.selection != nil && !isSelected)
}

// maskSourceHeaders returns the headers without what they say about removed fields, and without the exact
// values of changed ones. It does not modify its argument.
func (c valueChange) maskSourceHeaders(headers []kgo.RecordHeader) []kgo.RecordHeader {
	namesFields := func(h kgo.RecordHeader) bool {
		return h.Key == omittedHeader || h.Key == exactHeader || h.Key == typesHeader
	}
	if !slices.ContainsFunc(headers, namesFields) {
		return headers
	}
	masked := make([]kgo.RecordHeader, 0, len(headers))
	for _, h := range headers {
		if namesFields(h) {
			h.Value = c.maskFields(h)
			if h.Value == nil {
				continue
			}
		}
		masked = append(masked, h)
	}
	return masked
}

// maskFields returns the new value of a header that names fields, or nil if none is left.
func (c valueChange) maskFields(h kgo.RecordHeader) []byte {
	var parsed any
	if json.Unmarshal(h.Value, &parsed) != nil {
		return h.Value // it is not the source's
	}
	left := 1
	switch fields := parsed.(type) {
	case []any:
		fields = slices.DeleteFunc(fields, func(item any) bool {
			name, _ := item.(string)
			return !c.hasField(name)
		})
		parsed = fields
		left = len(fields)
	case map[string]any:
		maps.DeleteFunc(fields, func(name string, _ any) bool {
			return !c.hasField(name) || (h.Key == exactHeader && !isSame(c.before[name], c.after[name]))
		})
		left = len(fields)
	}
	if left == 0 {
		return nil
	}
	encoded, _ := json.Marshal(parsed) // it has just been decoded
	return encoded
}

// addOmitted sets the fields that a source has left out of a JSON value to null, as they are in Avro.
func (in *input) addOmitted(headers []kgo.RecordHeader) {
	value, isObject := in.members["value"].(map[string]any)
	for _, h := range headers {
		var names []string
		if !isObject || h.Key != omittedHeader || json.Unmarshal(h.Value, &names) != nil {
			continue
		}
		for _, name := range names {
			if _, isPresent := value[name]; !isPresent {
				value[name] = nil
				in.omitted = append(in.omitted, name)
			}
		}
	}
}

// withoutOmitted undoes addOmitted in the value of a result.
func (in *input) withoutOmitted(value any) any {
	object, isObject := value.(map[string]any)
	if !isObject || len(in.omitted) == 0 {
		return value
	}
	object = maps.Clone(object)
	maps.DeleteFunc(object, func(name string, v any) bool { return v == nil && slices.Contains(in.omitted, name) })
	return object
}
