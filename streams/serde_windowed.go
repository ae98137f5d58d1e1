package streams

import (
	"encoding/binary"
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/serde"
)

// timestampBytes is the size of an encoded timestamp.
const timestampBytes = 8

// TimeWindowedSerde returns a serde for the keys of the windows w in Kafka Streams' format: the
// key, then the window start as eight big-endian bytes. The end is not encoded, but computed from w
// (ST-90a). For a WindowStore, pass Tumbling windows of its size.
func TimeWindowedSerde[K any](keys serde.Serde[K], w Windows) serde.Serde[Windowed[K]] {
	return timeWindowedSerde[K]{keys, w}
}

type timeWindowedSerde[K any] struct {
	keys    serde.Serde[K]
	windows Windows
}

func (s timeWindowedSerde[K]) Bind(c serde.Context) serde.Serde[Windowed[K]] {
	return timeWindowedSerde[K]{serde.Bind(s.keys, c), s.windows}
}

func (s timeWindowedSerde[K]) Append(dst []byte, w Windowed[K]) ([]byte, error) {
	dst, err := s.keys.Append(dst, w.Key)
	return binary.BigEndian.AppendUint64(dst, uint64(w.start())), err
}

func (s timeWindowedSerde[K]) Decode(b []byte) (w Windowed[K], err error) {
	inner := len(b) - timestampBytes
	if inner < 0 {
		return w, fmt.Errorf("windowed key of %d bytes is too short for a timestamp", len(b))
	}
	start := moldau.Timestamp(binary.BigEndian.Uint64(b[inner:]))
	key, err := s.keys.Decode(b[:inner])
	return newWindowed(key, start, s.windows.endOf(start)), err
}

// partitionKey returns the inner key, so that all windows of a key go to its partition (ST-90d).
func (s timeWindowedSerde[K]) partitionKey(b []byte) []byte { return b[:len(b)-s.windowBytes()] }

func (timeWindowedSerde[K]) windowBytes() int { return timestampBytes }

// SessionWindowedSerde returns a serde for session keys in Kafka Streams' format: the key, then the
// end and the start as eight big-endian bytes each (ST-90a).
func SessionWindowedSerde[K any](keys serde.Serde[K]) serde.Serde[Windowed[K]] {
	return sessionWindowedSerde[K]{keys}
}

type sessionWindowedSerde[K any] struct{ keys serde.Serde[K] }

func (s sessionWindowedSerde[K]) Bind(c serde.Context) serde.Serde[Windowed[K]] {
	return sessionWindowedSerde[K]{serde.Bind(s.keys, c)}
}

func (s sessionWindowedSerde[K]) Append(dst []byte, w Windowed[K]) ([]byte, error) {
	dst, err := s.keys.Append(dst, w.Key)
	return appendSessionSuffix(dst, w.start(), w.end()), err
}

func (s sessionWindowedSerde[K]) Decode(b []byte) (w Windowed[K], err error) {
	inner := len(b) - 2*timestampBytes
	if inner < 0 {
		return w, fmt.Errorf("session key of %d bytes is too short for two timestamps", len(b))
	}
	start, end, _ := sessionLayout.parse(b[inner:]) // reverses appendSessionSuffix
	key, err := s.keys.Decode(b[:inner])
	return newWindowed(key, start, end), err
}

func (s sessionWindowedSerde[K]) partitionKey(b []byte) []byte { return b[:len(b)-s.windowBytes()] }

func (sessionWindowedSerde[K]) windowBytes() int { return 2 * timestampBytes }

func (timeWindowedSerde[K]) isSession() bool    { return false }
func (sessionWindowedSerde[K]) isSession() bool { return true }

// isSessionSerde returns true for a session serde, false for a time-windowed serde, and None for
// any other.
func isSessionSerde[K any](keys serde.Serde[K]) Opt[bool] {
	if keys, ok := keys.(interface{ isSession() bool }); ok {
		return Some(keys.isSession())
	}
	return None[bool]()
}

// appendSessionSuffix appends the bounds that follow the inner key in a session key.
func appendSessionSuffix(dst []byte, start, end moldau.Timestamp) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, uint64(end)), uint64(start))
}
