package protobuf

import (
	"encoding/binary"
	"errors"
)

// A path locates a message in its file: the index of a top-level message, followed by the index of
// each nested one. It is encoded as zigzag varints, with the count first. A single zero byte stands
// for the first message.

func appendIndexes(dst []byte, path []int) []byte {
	if len(path) == 1 && path[0] == 0 {
		return append(dst, 0)
	}
	dst = binary.AppendVarint(dst, int64(len(path)))
	for _, index := range path {
		dst = binary.AppendVarint(dst, int64(index))
	}
	return dst
}

var errInvalidIndexes = errors.New("the schema ID is not followed by valid Protobuf message indexes")

// cutIndexes appends the path at the start of b to path, and returns the rest of b.
func cutIndexes(path []int, b []byte) (_ []int, rest []byte, err error) {
	count, n := binary.Varint(b)
	if n <= 0 || count < 0 || count > int64(len(b)) {
		return nil, nil, errInvalidIndexes
	}
	b = b[n:]
	if count == 0 {
		return append(path, 0), b, nil
	}
	for range count {
		index, n := binary.Varint(b)
		if n <= 0 || index < 0 {
			return nil, nil, errInvalidIndexes
		}
		path = append(path, int(index))
		b = b[n:]
	}
	return path, b, nil
}
