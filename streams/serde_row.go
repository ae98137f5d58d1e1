package streams

import (
	"encoding/binary"
	"errors"

	"github.com/moldau/moldau/streams/serde"
)

// rowSerde encodes a row as one value: the key's length as a varint, the key and the value.
type rowSerde[K, V any] struct {
	keys   serde.Serde[K]
	values serde.Serde[V]
}

// Bind tells both serdes the topic that they are used for, and the first that it handles keys.
func (s rowSerde[K, V]) Bind(c serde.Context) serde.Serde[KeyValue[K, V]] {
	values := serde.Bind(s.values, c)
	c.Key = true
	return rowSerde[K, V]{serde.Bind(s.keys, c), values}
}

func (s rowSerde[K, V]) Append(dst []byte, row KeyValue[K, V]) ([]byte, error) {
	key, err := s.keys.Append(nil, row.Key)
	if err != nil {
		return dst, err
	}
	dst = binary.AppendUvarint(dst, uint64(len(key)))
	return s.values.Append(append(dst, key...), row.Value)
}

func (s rowSerde[K, V]) Decode(b []byte) (row KeyValue[K, V], err error) {
	size, n := binary.Uvarint(b)
	if n <= 0 || size > uint64(len(b)-n) {
		return row, errors.New("invalid encoding of a table row")
	}
	if row.Key, err = s.keys.Decode(b[n:][:size]); err != nil {
		return row, err
	}
	row.Value, err = s.values.Decode(b[n:][size:])
	return row, err
}
