package streams

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/taskrunner"
	"github.com/moldau/moldau/streams/serde"
)

// A global table stores the records of its topic as they are. That needs two exceptions for a
// serde that depends on the topic or the headers, as those of a schema registry do.
// A key is converted to its store encoding, so that a lookup finds it whichever schema ID its
// producer used. A value is stored with its record's headers, which the serde may need to decode
// it.

// globalSerdes returns the serdes for the rows of a global table of topic.
func globalSerdes[K, V any](topic string, keys serde.Serde[K], values serde.Serde[V]) (serde.Serde[K], serde.Serde[V]) {
	if dependsOnTopic(values) {
		values = globalValueSerde[V]{topic, values}
	}
	return serde.Bind(keys, serde.Context{Topic: topic, Key: true, Usage: serde.Store}), values
}

// globalRowConverter returns the function that turns a record of the topic into its stored row. It
// also decodes each value, so that a bad record fails when it is read, and not in the lookups of
// good records.
func globalRowConverter[K, V any](topic string, keys serde.Serde[K], values serde.Serde[V]) taskrunner.RowConverter {
	rowKeys, _ := globalSerdes(topic, keys, values)
	return func(r *record.Record) (keySchemaID []byte, err error) {
		recordKeys, recordValues := topicSerdes(topic, false /* internal */, &r.Headers, keys, values)
		if prefixer, ok := recordKeys.(schemaIDPrefixer); ok {
			keySchemaID = prefixer.SchemaIDPrefix(r.Key)
		}
		if dependsOnTopic(keys) {
			key, err := recordKeys.Decode(r.Key)
			if err == nil {
				r.Key, err = rowKeys.Append([]byte{}, key)
			}
			if err != nil {
				return nil, fmt.Errorf("deserialize key: %w", err)
			}
		}
		if r.Value == nil {
			return keySchemaID, nil
		}
		if _, err := recordValues.Decode(r.Value); err != nil {
			return nil, fmt.Errorf("deserialize value: %w", err)
		}
		if dependsOnTopic(values) {
			r.Value = append(appendHeaders([]byte{globalValueOfRecord}, r.Headers), r.Value...)
		}
		return keySchemaID, nil
	}
}

// globalValueSerde decodes the values of a global table whose serde depends on its context.
type globalValueSerde[V any] struct {
	topic  string
	values serde.Serde[V]
}

// globalValueOfRecord is the first byte of a stored value. The headers and the value of a record
// follow.
const globalValueOfRecord = 0xfe

var errInvalidGlobalValue = errors.New("the stored value was written for another serde: delete the state directory")

// Append only completes the Serde interface. The table's rows are written only from its topic's
// records.
func (s globalValueSerde[V]) Append(dst []byte, _ V) ([]byte, error) {
	return dst, errors.ErrUnsupported
}

func (s globalValueSerde[V]) Decode(b []byte) (v V, err error) {
	if len(b) == 0 || b[0] != globalValueOfRecord {
		return v, errInvalidGlobalValue
	}
	headers, value, ok := cutHeaders(b[1:])
	if !ok {
		return v, errInvalidGlobalValue
	}
	return serde.Bind(s.values, serde.Context{Topic: s.topic, Headers: &headers}).Decode(value)
}

// appendHeaders appends the number of headers, then each key and value after its length. The length
// of null is -1.
func appendHeaders(dst []byte, headers []Header) []byte {
	dst = binary.AppendVarint(dst, int64(len(headers)))
	for _, h := range headers {
		for _, field := range [][]byte{h.Key, h.Value} {
			if field == nil {
				dst = binary.AppendVarint(dst, -1)
			} else {
				dst = append(binary.AppendVarint(dst, int64(len(field))), field...)
			}
		}
	}
	return dst
}

// cutHeaders reverses appendHeaders. The results alias b.
func cutHeaders(b []byte) (headers serde.Headers, rest []byte, ok bool) {
	count, n := binary.Varint(b)
	if n <= 0 || count < 0 || count > int64(len(b)) {
		return nil, nil, false
	}
	headers = make(serde.Headers, count)
	b = b[n:]
	for i := range headers {
		for _, field := range []*[]byte{&headers[i].Key, &headers[i].Value} {
			size, n := binary.Varint(b)
			if n <= 0 || size > int64(len(b)-n) {
				return nil, nil, false
			}
			b = b[n:]
			if size >= 0 {
				*field = b[:size:size]
				b = b[size:]
			}
		}
	}
	return headers, b, true
}
