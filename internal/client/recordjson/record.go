// Package recordjson converts Kafka records to and from the one JSON form that the command line, the
// web console and HTTP access share, and filters them:
//
//	{"topic":"orders","partition":0,"offset":7,"timestamp":1767225600000,
//	 "key":"k1","value":{"total":270.07},"valueFormat":"avro","valueSchema":"3",
//	 "headers":[{"key":"trace","valueBase64":"/w=="}]}
//
// Text is a string, null is null, and binary data is in keyBase64 or valueBase64. These three keep
// every byte. Anything else is a JSON value together with its format, and an [Encoder] turns it into
// equivalent bytes. A [Decoder] detects the formats unless they are chosen. See docs/internals/services.md.
package recordjson

import (
	"bytes"
	"encoding/json"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Record is a decoded record. It borrows from Source.
type Record struct {
	Source     *kgo.Record
	Key, Value Field
}

// Field is a decoded key or value.
type Field struct {
	Bytes  []byte // as in the record; nil is null
	Format Format // never Auto, Raw or Registry; empty for null
	JSON   []byte // compact; nil for null, Text and Base64

	Schema  string // the ID or GUID of its schema, if it has one
	Message string // the full name of its Protobuf message
	// Fingerprint identifies that schema in any registry. See Identifier for data that is not decoded.
	Fingerprint string
	// Err says why the data is left as Base64 although a format was chosen or it appears to have a
	// schema. It wraps serde.ErrTemporary if the registry is unavailable or denies access.
	Err error

	// mayBeJSON marks Text that Decoder.Skim has not checked for being JSON.
	mayBeJSON bool
}

// Exact returns r without decoding, so that its JSON form keeps every byte.
func Exact(r *kgo.Record) Record {
	return Record{Source: r, Key: rawField(r.Key), Value: rawField(r.Value)}
}

func rawField(b []byte) Field {
	switch {
	case b == nil:
		return Field{}
	case utf8.Valid(b):
		return Field{Bytes: b, Format: Text}
	}
	return Field{Bytes: b, Format: Base64}
}

// Readable returns f as a user would type it for Encoder.EncodeText. Data that is not decoded is
// returned as it is.
func (f Field) Readable() []byte {
	switch {
	case f.JSON == nil || f.Format == JSON:
		return f.Bytes
	case f.Format == Hex || f.Format == UUID:
		return bytes.Trim(f.JSON, `"`)
	}
	return f.JSON
}

// Object is the parsed JSON form of a record. Embed it to accept more fields.
type Object struct {
	Topic     string          `json:"topic,omitempty"`
	Partition *int32          `json:"partition,omitempty"`
	Offset    *int64          `json:"offset,omitempty"`
	Timestamp json.RawMessage `json:"timestamp,omitempty"` // Unix milliseconds; on input also RFC 3339

	Key            json.RawMessage `json:"key,omitempty"`
	KeyBase64      *[]byte         `json:"keyBase64,omitempty"`
	KeyFormat      Format          `json:"keyFormat,omitempty"`
	KeySchema      string          `json:"keySchema,omitempty"`
	KeyMessage     string          `json:"keyMessage,omitempty"`
	KeyFingerprint string          `json:"keyFingerprint,omitempty"`
	KeyError       string          `json:"keyError,omitempty"`

	Value            json.RawMessage `json:"value,omitempty"`
	ValueBase64      *[]byte         `json:"valueBase64,omitempty"`
	ValueFormat      Format          `json:"valueFormat,omitempty"`
	ValueSchema      string          `json:"valueSchema,omitempty"`
	ValueMessage     string          `json:"valueMessage,omitempty"`
	ValueFingerprint string          `json:"valueFingerprint,omitempty"`
	ValueError       string          `json:"valueError,omitempty"`

	Headers Headers `json:"headers,omitempty"`
}

// marshal is like json.Marshal but does not escape <, > and &.
func marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	encoder := json.NewEncoder(&b)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return bytes.TrimSuffix(b.Bytes(), []byte("\n")), err
}

func quote(s string) []byte { return appendQuote(nil, s) }

func isNull(text json.RawMessage) bool { return text == nil || string(text) == "null" }
