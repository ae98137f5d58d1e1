package streams

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/serde"
)

// TimeWindowedSerde returns a serde for windowed keys in Kafka Streams' format: the key, then the
// window start as eight big-endian bytes. The window size is not encoded, so readers must know it
// (S-90a).
func TimeWindowedSerde[K any](keys serde.Serde[K], size time.Duration) serde.Serde[Windowed[K]] {
	return timeWindowedSerde[K]{keys, Windows{size: milliseconds(size)}}
}

// WindowsSerde is like TimeWindowedSerde for the keys of the windows w. Use it for windows with an
// Offset or in a time zone, whose ends do not follow from the size alone.
func WindowsSerde[K any](keys serde.Serde[K], w Windows) serde.Serde[Windowed[K]] {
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
	return binary.BigEndian.AppendUint64(dst, uint64(w.Start)), err
}

func (s timeWindowedSerde[K]) Decode(b []byte) (w Windowed[K], err error) {
	inner := len(b) - 8
	if inner < 0 {
		return w, fmt.Errorf("windowed key of %d bytes is too short for a timestamp", len(b))
	}
	w.Start = moldau.Timestamp(binary.BigEndian.Uint64(b[inner:]))
	w.End = s.windows.endOf(w.Start)
	w.Key, err = s.keys.Decode(b[:inner])
	return w, err
}

// partitionKey returns the inner key, so that all windows of a key go to its partition (S-90d).
func (s timeWindowedSerde[K]) partitionKey(b []byte) []byte { return b[:len(b)-8] }

// SessionWindowedSerde returns a serde for session keys in Kafka Streams' format: the key, then the
// end and the start as eight big-endian bytes each (S-90a).
func SessionWindowedSerde[K any](keys serde.Serde[K]) serde.Serde[Windowed[K]] {
	return sessionWindowedSerde[K]{keys}
}

type sessionWindowedSerde[K any] struct{ keys serde.Serde[K] }

func (s sessionWindowedSerde[K]) Bind(c serde.Context) serde.Serde[Windowed[K]] {
	return sessionWindowedSerde[K]{serde.Bind(s.keys, c)}
}

func (s sessionWindowedSerde[K]) Append(dst []byte, w Windowed[K]) ([]byte, error) {
	dst, err := s.keys.Append(dst, w.Key)
	return appendSessionSuffix(dst, w.Start, w.End), err
}

func (s sessionWindowedSerde[K]) Decode(b []byte) (w Windowed[K], err error) {
	inner := len(b) - 16
	if inner < 0 {
		return w, fmt.Errorf("session key of %d bytes is too short for two timestamps", len(b))
	}
	w.End = moldau.Timestamp(binary.BigEndian.Uint64(b[inner:]))
	w.Start = moldau.Timestamp(binary.BigEndian.Uint64(b[inner+8:]))
	w.Key, err = s.keys.Decode(b[:inner])
	return w, err
}

func (s sessionWindowedSerde[K]) partitionKey(b []byte) []byte { return b[:len(b)-16] }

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
