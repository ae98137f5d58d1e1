package serde

import "github.com/moldau/moldau/streams/internal/jsonutf8"

// internalJSONSerde is JSON for bytes that the application itself reads or compares. It keeps strings
// that are not valid UTF-8.
type internalJSONSerde[T any] struct {
	jsonSerde[T]
	isKey bool
}

func (s internalJSONSerde[T]) Append(dst []byte, v T) ([]byte, error) {
	if s.isKey {
		return jsonutf8.AppendKey[T](s.jsonSerde, dst, v)
	}
	return jsonutf8.Append[T](s.jsonSerde, dst, v)
}

func (s internalJSONSerde[T]) Decode(b []byte) (T, error) { return jsonutf8.Decode[T](s.jsonSerde, b) }
