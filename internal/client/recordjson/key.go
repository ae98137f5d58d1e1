package recordjson

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/moldau/moldau/internal/kit/jsonvalue"
	"github.com/moldau/moldau/streams/serde/registry"
)

// Key is a record key as a user types it. It matches a key with the same bytes, and one that is decoded
// to the same value, whatever its format or schema version. Binary keys are typed in hex, in base64 or
// as a UUID.
type Key struct {
	text     []byte
	value    any      // text as a JSON value, or else as a string
	binary   [][]byte // the bytes that text may stand for
	integers [][]byte // those of them that are integers, which may look like any format
	decoder  *Decoder
	encoder  Encoder
}

// NewKey returns the Key for text, which must not be empty. d decodes the keys of records.
func NewKey(text string, d *Decoder) *Key {
	k := &Key{text: []byte(text), value: text, decoder: d, encoder: Encoder{Schemas: d.Schemas}}
	if value, err := jsonvalue.Parse(k.text); err == nil {
		k.value = quoteNumbers(value)
	}
	k.integers = integerForms(text)
	k.binary = slices.Clone(k.integers) // first, because eight digits are also hex
	if b, err := hex.DecodeString(strings.ReplaceAll(strings.TrimPrefix(text, "0x"), "-", "")); err == nil {
		k.binary = append(k.binary, b)
	}
	if b, err := base64.StdEncoding.DecodeString(text); err == nil {
		k.binary = append(k.binary, b)
	}
	return k
}

// integerForms returns a decimal number as Java's LongSerializer and IntegerSerializer write it.
func integerForms(text string) (forms [][]byte) {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil || strconv.FormatInt(n, 10) != text {
		return nil
	}
	forms = append(forms, binary.BigEndian.AppendUint64(nil, uint64(n)))
	if int64(int32(n)) == n {
		forms = append(forms, binary.BigEndian.AppendUint32(nil, uint32(n)))
	}
	return forms
}

// Match reports whether r has the key, and decodes no value for that. It fails if the answer is unknown,
// because the key of r has a schema that cannot be applied. It is safe for concurrent use.
func (k *Key) Match(ctx context.Context, r *kgo.Record) (bool, error) {
	isKey := func(b []byte) bool { return bytes.Equal(r.Key, b) }
	if isKey(k.text) || slices.ContainsFunc(k.integers, isKey) {
		return true, nil
	}
	f := k.decode(ctx, r)
	// A long binary key may look like another format by chance, such as a UUID that begins with a zero.
	isLong := len(r.Key) >= UUID.fixedBytes()
	isBinary := f.Format == Base64 || f.Format == Hex || (isLong && f.Format != Text)
	typed := k.binaryLike(r.Key)
	switch {
	case isBinary && typed != nil && isKey(typed):
		return true, nil
	case f.JSON != nil:
		return k.equalsJSON(f), nil
	case isLong && typed != nil && !k.decoder.Key.HasSchema() && (Record{Key: f}).RegistryError() == nil:
		return false, nil
	}
	return false, Record{Key: f}.SchemaError()
}

func (k *Key) decode(ctx context.Context, r *kgo.Record) Field {
	return k.decoder.Decode(ctx, &kgo.Record{Topic: r.Topic, Key: r.Key, Headers: r.Headers}).Key
}

// binaryLike returns the binary reading of the key that is as long as other, or nil.
func (k *Key) binaryLike(other []byte) []byte {
	if i := slices.IndexFunc(k.binary, func(b []byte) bool { return len(b) == len(other) }); i >= 0 {
		return k.binary[i]
	}
	return nil
}

func (k *Key) equalsJSON(f Field) bool {
	// Parsing takes much memory, and an escape makes a character at most six times as long.
	const untypedBytesMax = 4 << 10
	if len(f.JSON) > 6*len(k.text)+untypedBytesMax {
		return false
	}
	equals := func(value any) bool { return value == any(string(k.text)) || reflect.DeepEqual(value, k.value) }
	value, _ := jsonvalue.Parse(f.JSON) // decoded JSON is valid
	value = quoteNumbers(value)
	fields, _ := value.(map[string]any)
	if len(fields) == 2 && fields["schema"] != nil && equals(fields["payload"]) { // Kafka Connect's JsonConverter
		return true
	}
	if f.Schema != "" { // Protobuf shows the fields that are not set, and a later schema adds optional ones
		typed, _ := k.value.(map[string]any)
		maps.DeleteFunc(fields, func(name string, v any) bool {
			_, isTyped := typed[name]
			return !isTyped && slices.Contains([]any{nil, "", "0", false}, v)
		})
	}
	return equals(value)
}

// quoteNumbers turns numbers into strings, as Protobuf writes its 64-bit integers.
func quoteNumbers(value any) any {
	switch v := value.(type) {
	case json.Number:
		return string(v)
	case []any:
		for i := range v {
			v[i] = quoteNumbers(v[i])
		}
	case map[string]any:
		for name := range v {
			v[name] = quoteNumbers(v[name])
		}
	}
	return value
}

// EncodeLike returns the bytes that the producer of r would probably write for the key, or nil if they
// are unknown. It is not safe for concurrent use.
func (k *Key) EncodeLike(ctx context.Context, r *kgo.Record) []byte {
	f := k.decode(ctx, r)
	if f.Format == Base64 {
		return k.binaryLike(r.Key)
	}
	if f.Format == JSON && bytes.Equal(f.JSON, f.Bytes) { // the producer writes no white space
		text, _ := compact(k.text) // nil if the key is not JSON
		return text
	}
	k.encoder.Topic = r.Topic
	k.encoder.Key = Encoding{Format: f.Format, Schema: registry.Selector{ID: f.Schema, Message: f.Message}}
	for _, text := range [][]byte{k.text, quote(string(k.text))} { // a schema needs a string in quotes
		encoded := &kgo.Record{Key: text}
		if k.encoder.EncodeText(ctx, encoded) == nil {
			return encoded.Key
		}
	}
	return nil
}

// TextOf returns what a user would type to find the key of r.
func (k *Key) TextOf(ctx context.Context, r *kgo.Record) string {
	f := k.decode(ctx, r)
	if f.Format == Base64 {
		return "0x" + hex.EncodeToString(r.Key)
	}
	return string(f.Readable())
}
