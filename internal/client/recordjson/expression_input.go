package recordjson

import (
	"encoding/base64"
	"slices"
	"strings"

	"github.com/moldau/moldau/internal/kit/jsonvalue"
)

// inputMembers are the members of the input of an expression.
var inputMembers = []string{
	"topic", "partition", "offset", "timestamp", "headers",
	"key", "keyFormat", "keySchema", "value", "valueFormat", "valueSchema",
}

// input is a record as an expression sees it.
type input struct {
	members map[string]any
	bytes   int      // the size of the data that they may hold
	omitted []string // see addOmitted

	countsSteps bool // instead of time
}

// wantedMember is a member of the input, and the parts of it on which results depend.
type wantedMember struct {
	name      string
	selection jsonvalue.Selection
}

func wantedMembers(selection jsonvalue.Selection) (wanted []wantedMember) {
	for _, name := range inputMembers {
		if inner, isSelected := selection[name]; isSelected || selection == nil {
			wanted = append(wanted, wantedMember{name, inner})
		}
	}
	return wanted
}

func readsValue(wanted []wantedMember) bool {
	return slices.ContainsFunc(wanted, func(m wantedMember) bool { return strings.HasPrefix(m.name, "value") })
}

// newInput converts the wanted parts of r.
func newInput(r *Record, wanted []wantedMember) (input, error) {
	in := input{members: make(map[string]any, len(wanted)), bytes: r.Key.size() + r.Value.size()}
	for _, h := range r.Source.Headers {
		in.bytes += len(h.Key) + len(h.Value)
	}
	for _, m := range wanted {
		value, err := r.inputMember(m.name, m.selection)
		if err != nil {
			return input{}, err
		}
		in.members[m.name] = value
	}
	return in, nil
}

func (f *Field) size() int { return max(len(f.Bytes), len(f.JSON)) }

func (r *Record) inputMember(name string, selection jsonvalue.Selection) (any, error) {
	switch name {
	case "topic":
		return r.Source.Topic, nil
	case "partition":
		return int(r.Source.Partition), nil
	case "offset":
		return int(r.Source.Offset), nil
	case "timestamp":
		return int(r.Source.Timestamp.UnixMilli()), nil
	case "key":
		return r.Key.parse(selection)
	case "keyFormat":
		return stringOrNull(string(r.Key.complete().Format)), nil
	case "keySchema":
		return stringOrNull(r.Key.Schema), nil
	case "value":
		return r.Value.parse(selection)
	case "valueFormat":
		return stringOrNull(string(r.Value.complete().Format)), nil
	case "valueSchema":
		return stringOrNull(r.Value.Schema), nil
	}
	headers := make(map[string]any, len(r.Source.Headers))
	for _, h := range r.Source.Headers {
		headers[h.Key], _ = new(rawField(h.Value)).parse(nil) // only JSON can fail
	}
	return headers, nil
}

func stringOrNull(s string) any {
	if s == "" {
		return nil
	}
	return s
}

// parse returns the selected parts of the JSON form of f.
func (f *Field) parse(selection jsonvalue.Selection) (any, error) {
	switch {
	case f.JSON != nil:
		return jsonvalue.ParseSelected(f.JSON, selection)
	case f.Bytes == nil:
		return nil, nil
	case f.Format == Base64:
		return base64.StdEncoding.EncodeToString(f.Bytes), nil
	case f.mayBeJSON && !isTooDeep(f.Bytes):
		if value, err := jsonvalue.ParseSelected(f.Bytes, selection); err == nil {
			return value, nil
		}
	}
	return string(f.Bytes), nil
}
