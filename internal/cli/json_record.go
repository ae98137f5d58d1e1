package cli

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/admin"
)

// jsonRecord is the JSON form of a record, written by `consume -o json` and read by `produce
// --json`. A key or value that is not valid UTF-8 goes in the corresponding Base64 field, so that
// every record round-trips.
type jsonRecord struct {
	Topic       string          `json:"topic,omitempty"`
	Partition   *int32          `json:"partition,omitempty"`
	Offset      *int64          `json:"offset,omitempty"`
	Timestamp   json.RawMessage `json:"timestamp,omitempty"`
	Key         json.RawMessage `json:"key,omitempty"`
	KeyBase64   *[]byte         `json:"keyBase64,omitempty"`
	Value       json.RawMessage `json:"value,omitempty"`
	ValueBase64 *[]byte         `json:"valueBase64,omitempty"`
	Headers     json.RawMessage `json:"headers,omitempty"`
}

// jsonHeader is one header of a jsonRecord. Headers are an array to preserve order and duplicate
// keys.
type jsonHeader struct {
	Key         string          `json:"key"`
	Value       json.RawMessage `json:"value,omitempty"`
	ValueBase64 *[]byte         `json:"valueBase64,omitempty"`
}

// appendJSONRecord appends r as one line of JSON.
func appendJSONRecord(dst []byte, r *kgo.Record) ([]byte, error) {
	j, err := newJSONRecord(r)
	if err != nil {
		return dst, err
	}
	return appendJSONLine(dst, j)
}

func newJSONRecord(r *kgo.Record) (jsonRecord, error) {
	j := jsonRecord{
		Topic:     r.Topic,
		Partition: &r.Partition,
		Offset:    &r.Offset,
		Timestamp: strconv.AppendInt(nil, r.Timestamp.UnixMilli(), 10),
	}
	j.Key, j.KeyBase64 = toJSON(r.Key)
	j.Value, j.ValueBase64 = toJSON(r.Value)
	if len(r.Headers) > 0 {
		headers := make([]jsonHeader, len(r.Headers))
		for i, h := range r.Headers {
			headers[i].Key = h.Key
			headers[i].Value, headers[i].ValueBase64 = toJSON(h.Value)
		}
		text, err := marshalUnescaped(headers)
		if err != nil {
			return j, err
		}
		j.Headers = text
	}
	return j, nil
}

func appendJSONLine(dst []byte, v any) ([]byte, error) {
	line, err := marshalUnescaped(v)
	return append(append(dst, line...), '\n'), err
}

// marshalUnescaped is like json.Marshal but does not escape <, > and &.
func marshalUnescaped(v any) ([]byte, error) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	err := enc.Encode(v)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), err
}

// toJSON returns content as a JSON string, or as null if it is nil. If content is not valid UTF-8,
// it is returned in the second result instead, for base64 encoding.
func toJSON(content []byte) (json.RawMessage, *[]byte) {
	if content == nil {
		return json.RawMessage("null"), nil
	}
	if !utf8.Valid(content) {
		return nil, &content
	}
	text, err := marshalUnescaped(string(content))
	if err != nil {
		return nil, &content
	}
	return text, nil
}

// parseJSONRecord parses one line of JSON. A string key or value yields its bytes, null yields nil,
// and any other JSON value yields its JSON text. The topic and offset fields are accepted and
// ignored, so that consumed records can be produced again.
func parseJSONRecord(line []byte) (*kgo.Record, error) {
	var j jsonRecord
	dec := json.NewDecoder(bytes.NewReader(line))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&j); err != nil {
		return nil, &admin.Error{
			Message: fmt.Sprintf("not a JSON record: %v", err),
			Hint:    `to produce each line as a value, even a JSON value, leave out --json; with --json, a line is {"key": …, "value": …}`,
			Err:     err,
		}
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("not a JSON record: unexpected data after the object")
	}
	r := &kgo.Record{Partition: anyPartition}
	var err error
	if r.Key, err = fromJSON("key", j.Key, j.KeyBase64); err != nil {
		return nil, err
	}
	if r.Value, err = fromJSON("value", j.Value, j.ValueBase64); err != nil {
		return nil, err
	}
	if j.Partition != nil {
		if *j.Partition < 0 {
			return nil, fmt.Errorf("partition %d is negative", *j.Partition)
		}
		r.Partition = *j.Partition
	}
	if r.Timestamp, err = timeFromJSON(j.Timestamp); err != nil {
		return nil, err
	}
	r.Headers, err = headersFromJSON(j.Headers)
	return r, err
}

// fromJSON decodes a key or value from either its text field or its Base64 field.
func fromJSON(name string, text json.RawMessage, raw *[]byte) ([]byte, error) {
	switch {
	case raw != nil && text != nil:
		return nil, fmt.Errorf("%s and %sBase64 are mutually exclusive", name, name)
	case raw != nil:
		return *raw, nil
	case text == nil || string(text) == "null":
		return nil, nil
	case text[0] == '"':
		var s string
		err := json.Unmarshal(text, &s)
		return []byte(s), err
	}
	return text, nil
}

// timeFromJSON parses Unix milliseconds or an RFC 3339 string. An absent timestamp yields the zero
// time, which the client replaces with the current time.
func timeFromJSON(text json.RawMessage) (time.Time, error) {
	if text == nil || string(text) == "null" {
		return time.Time{}, nil
	}
	var t time.Time
	if ms, err := strconv.ParseInt(string(text), 10, 64); err == nil {
		t = timeFromMillis(ms)
	} else if err := json.Unmarshal(text, &t); err != nil {
		return t, fmt.Errorf("invalid timestamp %s: expected Unix milliseconds or a time such as "+
			"\"2026-01-01T15:04:05Z\"", text)
	}
	// franz-go converts timestamps through int64 nanoseconds and would silently send a wrong value.
	if !time.Unix(0, t.UnixNano()).Equal(t) {
		return t, fmt.Errorf("timestamp %s is outside the supported years 1678 to 2262; "+
			"check that it is in milliseconds", text)
	}
	return t, nil
}

// headersFromJSON reads headers from an array of {"key", "value"}, or from an object in the order
// of its fields.
func headersFromJSON(text json.RawMessage) ([]kgo.RecordHeader, error) {
	if text == nil || string(text) == "null" {
		return nil, nil
	}
	var headers []kgo.RecordHeader
	if text[0] == '[' {
		var list []jsonHeader
		if err := json.Unmarshal(text, &list); err != nil {
			return nil, fmt.Errorf("headers: %w", err)
		}
		for _, h := range list {
			value, err := fromJSON("value", h.Value, h.ValueBase64)
			if err != nil {
				return nil, fmt.Errorf("header %q: %w", h.Key, err)
			}
			headers = append(headers, kgo.RecordHeader{Key: h.Key, Value: value})
		}
		return headers, nil
	}
	if text[0] != '{' {
		return nil, fmt.Errorf("invalid headers %s: expected an object or an array of {\"key\", \"value\"}", text)
	}
	dec := json.NewDecoder(bytes.NewReader(text))
	if _, err := dec.Token(); err != nil { // the opening brace
		return nil, fmt.Errorf("headers: %w", err)
	}
	for dec.More() {
		name, err := dec.Token()
		if err != nil {
			return nil, fmt.Errorf("headers: %w", err)
		}
		var raw json.RawMessage
		if err := dec.Decode(&raw); err != nil {
			return nil, fmt.Errorf("headers: %w", err)
		}
		value, err := fromJSON("value", raw, nil)
		if err != nil {
			return nil, fmt.Errorf("headers: %w", err)
		}
		headers = append(headers, kgo.RecordHeader{Key: fmt.Sprint(name), Value: value})
	}
	return headers, nil
}
