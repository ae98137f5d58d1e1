package serde

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"math"
)

// Serdes for scalar types, in the formats of Kafka's serializers.
var (
	// String is UTF-8. Invalid UTF-8 is preserved.
	String Serde[string] = stringSerde{}
	// Bytes copies bytes unchanged.
	Bytes Serde[[]byte] = bytesSerde{}
	// Int16, Int32 and Int64 are big-endian two's complement. Negative numbers sort after positive
	// ones; see SortedInt64.
	Int16 Serde[int16] = int16Serde{}
	Int32 Serde[int32] = int32Serde{}
	Int64 Serde[int64] = int64Serde{}
	// Int has the format of Int64.
	Int Serde[int] = intSerde{}
	// Float32 and Float64 are big-endian IEEE 754. All NaNs have one encoding.
	Float32 Serde[float32] = float32Serde{}
	Float64 Serde[float64] = float64Serde{}
	// Bool is a byte, 0 or 1.
	Bool Serde[bool] = boolSerde{}

	// SortedInt32 and SortedInt64 are big-endian with the sign bit flipped, so that byte order
	// matches numeric order. Use them for keys in range queries. Kafka has no equivalent.
	SortedInt32 Serde[int32] = sortedInt32Serde{}
	SortedInt64 Serde[int64] = sortedInt64Serde{}
)

type stringSerde struct{}

func (stringSerde) Append(dst []byte, v string) ([]byte, error) { return append(dst, v...), nil }
func (stringSerde) Decode(b []byte) (string, error)             { return string(b), nil }
func (stringSerde) Ordered() bool                               { return true }

type bytesSerde struct{}

func (bytesSerde) Append(dst, v []byte) ([]byte, error) { return append(dst, v...), nil }
func (bytesSerde) Ordered() bool                        { return true }

// Decode never returns nil, which would mean null.
func (bytesSerde) Decode(b []byte) ([]byte, error) { return append(make([]byte, 0, len(b)), b...), nil }

type int16Serde struct{}

func (int16Serde) Append(dst []byte, v int16) ([]byte, error) {
	return binary.BigEndian.AppendUint16(dst, uint16(v)), nil
}

func (int16Serde) Decode(b []byte) (int16, error) {
	if len(b) != 2 {
		return 0, wrongSize("int16", b, 2)
	}
	return int16(binary.BigEndian.Uint16(b)), nil
}

type int32Serde struct{}

func (int32Serde) Append(dst []byte, v int32) ([]byte, error) {
	return binary.BigEndian.AppendUint32(dst, uint32(v)), nil
}

func (int32Serde) Decode(b []byte) (int32, error) {
	if len(b) != 4 {
		return 0, wrongSize("int32", b, 4)
	}
	return int32(binary.BigEndian.Uint32(b)), nil
}

type int64Serde struct{}

func (int64Serde) Append(dst []byte, v int64) ([]byte, error) {
	return binary.BigEndian.AppendUint64(dst, uint64(v)), nil
}

func (int64Serde) Decode(b []byte) (int64, error) {
	if len(b) != 8 {
		return 0, wrongSize("int64", b, 8)
	}
	return int64(binary.BigEndian.Uint64(b)), nil
}

type intSerde struct{}

func (intSerde) Append(dst []byte, v int) ([]byte, error) { return int64Serde{}.Append(dst, int64(v)) }

func (intSerde) Decode(b []byte) (int, error) {
	v, err := int64Serde{}.Decode(b)
	if int64(int(v)) != v {
		return 0, fmt.Errorf("%d overflows int", v)
	}
	return int(v), err
}

type float32Serde struct{}

func (float32Serde) Append(dst []byte, v float32) ([]byte, error) {
	bits := math.Float32bits(v)
	if math.IsNaN(float64(v)) {
		bits = 0x7fc00000 // Java's canonical NaN
	}
	return binary.BigEndian.AppendUint32(dst, bits), nil
}

func (float32Serde) Decode(b []byte) (float32, error) {
	if len(b) != 4 {
		return 0, wrongSize("float32", b, 4)
	}
	return math.Float32frombits(binary.BigEndian.Uint32(b)), nil
}

type float64Serde struct{}

func (float64Serde) Append(dst []byte, v float64) ([]byte, error) {
	bits := math.Float64bits(v)
	if math.IsNaN(v) {
		bits = 0x7ff8000000000000 // Java's canonical NaN; Go's ends in 1
	}
	return binary.BigEndian.AppendUint64(dst, bits), nil
}

func (float64Serde) Decode(b []byte) (float64, error) {
	if len(b) != 8 {
		return 0, wrongSize("float64", b, 8)
	}
	return math.Float64frombits(binary.BigEndian.Uint64(b)), nil
}

type boolSerde struct{}

func (boolSerde) Append(dst []byte, v bool) ([]byte, error) {
	if v {
		return append(dst, 1), nil
	}
	return append(dst, 0), nil
}

func (boolSerde) Decode(b []byte) (bool, error) {
	switch {
	case len(b) != 1:
		return false, wrongSize("bool", b, 1)
	case b[0] > 1:
		return false, fmt.Errorf("invalid bool byte %#02x, want 0 or 1", b[0])
	}
	return b[0] == 1, nil
}

func (boolSerde) Ordered() bool { return true }

type sortedInt32Serde struct{}

func (sortedInt32Serde) Append(dst []byte, v int32) ([]byte, error) {
	return int32Serde{}.Append(dst, v^math.MinInt32)
}

func (sortedInt32Serde) Decode(b []byte) (int32, error) {
	v, err := int32Serde{}.Decode(b)
	return v ^ math.MinInt32, err
}

func (sortedInt32Serde) Ordered() bool { return true }

type sortedInt64Serde struct{}

func (sortedInt64Serde) Append(dst []byte, v int64) ([]byte, error) {
	return int64Serde{}.Append(dst, v^math.MinInt64)
}

func (sortedInt64Serde) Decode(b []byte) (int64, error) {
	v, err := int64Serde{}.Decode(b)
	return v ^ math.MinInt64, err
}

func (sortedInt64Serde) Ordered() bool { return true }

// UUID returns a serde for the lowercase 8-4-4-4-12 text form that Kafka uses. T may be any 16-byte
// array type.
func UUID[T ~[16]byte]() Serde[T] { return uuid[T]{} }

type uuid[T ~[16]byte] struct{}

// uuidGroups holds the text offset and the decoded size in bytes of each group of digits. A byte
// takes two hex digits, and a dash precedes each group but the first.
var uuidGroups = [...]struct{ at, size int }{{0, 4}, {9, 2}, {14, 2}, {19, 2}, {24, 6}}

const uuidSize = 36

func (uuid[T]) Append(dst []byte, v T) ([]byte, error) {
	id := [16]byte(v)
	rest := id[:]
	for i, g := range uuidGroups {
		if i > 0 {
			dst = append(dst, '-')
		}
		dst = hex.AppendEncode(dst, rest[:g.size])
		rest = rest[g.size:]
	}
	return dst, nil
}

func (uuid[T]) Decode(b []byte) (T, error) {
	var id [16]byte
	if len(b) != uuidSize {
		return T{}, wrongSize("UUID", b, uuidSize)
	}
	rest := id[:]
	for _, g := range uuidGroups {
		if _, err := hex.Decode(rest, b[g.at:g.at+2*g.size]); err != nil || (g.at > 0 && b[g.at-1] != '-') {
			return T{}, fmt.Errorf("%q is not a UUID", bytes.ToValidUTF8(b, []byte("?")))
		}
		rest = rest[g.size:]
	}
	return T(id), nil
}

func (uuid[T]) Ordered() bool { return true }
