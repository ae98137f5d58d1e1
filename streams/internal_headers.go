package streams

import (
	"bytes"
	"encoding/binary"

	"github.com/moldau/moldau"
)

// Some operators append headers to the records that they send through a repartition topic. The
// receiving operator removes them in reverse order, so that the application does not see them.

// cutLastHeader removes the last header if it has the given key, and returns its value.
func cutLastHeader(headers []Header, key []byte) (rest []Header, value Opt[[]byte]) {
	last := len(headers) - 1
	if last < 0 || !bytes.Equal(headers[last].Key, key) {
		return headers, value
	}
	return headers[:last], Some(headers[last].Value)
}

// appendTimeHeader appends a header whose value is a time, in eight bytes.
func appendTimeHeader(headers []Header, key []byte, at moldau.Timestamp) []Header {
	return append(headers, Header{Key: key, Value: binary.BigEndian.AppendUint64(nil, uint64(at))})
}

// cutTimeHeader is like cutLastHeader for a header that appendTimeHeader has added.
func cutTimeHeader(headers []Header, key []byte) (rest []Header, at Opt[moldau.Timestamp]) {
	rest, encoded := cutLastHeader(headers, key)
	if len(encoded.value) != timestampBytes {
		return headers, at
	}
	return rest, Some(moldau.Timestamp(binary.BigEndian.Uint64(encoded.value)))
}
