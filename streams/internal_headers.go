package streams

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/moldau/moldau"
)

// GroupTable, TopN and foreign-key joins append headers to the records that they send through a
// repartition topic. The receiving operator removes them, so that the application does not see them. It
// finds them by key, because a serde may add further headers. If a header of the application has such a
// key, the sender escapes it with a suffix, and the receiver restores it.
const headerEscape = "'"

// internalHeaders has the values of those headers. Each is None if its header is absent.
type internalHeaders struct {
	rowKey           Opt[[]byte]           // the key of a regrouped row in its original table
	deletedRowExpiry Opt[moldau.Timestamp] // for a tombstone, when the row's time to live ended
	// These are in the response of a foreign-key join, which carries a row of the right table.
	rowTime    Opt[moldau.Timestamp] // that row's timestamp; the record's own may be later
	foreignKey Opt[[]byte]           // that row's encoded key
	isEmptyRow bool                  // the row exists, but its value has no bytes, like an absent one
}

// take reports whether h is an internal header, and then keeps its value.
func (i *internalHeaders) take(h Header) bool {
	switch string(h.Key) {
	case string(rowKeyHeader):
		i.rowKey = Some(h.Value)
	case string(expiryHeader):
		i.deletedRowExpiry = decodeTimeHeader(h.Value)
	case string(rowTimeHeader):
		i.rowTime = decodeTimeHeader(h.Value)
	case string(foreignKeyHeader), string(foreignKeyHeaderEmptyValue):
		i.foreignKey = Some(h.Value)
		i.isEmptyRow = bytes.Equal(h.Key, foreignKeyHeaderEmptyValue)
	default:
		return false
	}
	return true
}

// hasReservedKey reports whether h has the key of an internal header, followed by any number of escapes.
func hasReservedKey(h Header) bool {
	var ignored internalHeaders
	return ignored.take(Header{Key: bytes.TrimRight(h.Key, headerEscape)})
}

// cutInternalHeaders separates the headers of a received record. It does not modify them.
func cutInternalHeaders(headers []Header) (user []Header, internal internalHeaders) {
	first := slices.IndexFunc(headers, hasReservedKey)
	if first < 0 {
		return headers, internal
	}
	user = slices.Clip(headers[:first]) // an append copies it
	for _, h := range headers[first:] {
		if internal.take(h) {
			continue
		}
		if hasReservedKey(h) {
			h.Key = bytes.TrimSuffix(h.Key, []byte(headerEscape))
		}
		user = append(user, h)
	}
	return user, internal
}

// userHeaders returns the headers that the application has given a received record.
func userHeaders(headers []Header) []Header {
	user, _ := cutInternalHeaders(headers)
	return user
}

// escapeReservedHeaders returns the application's headers with an escape after each key that the
// receiver would take for that of an internal header. It does not modify its argument.
func escapeReservedHeaders(headers []Header) []Header {
	if !slices.ContainsFunc(headers, hasReservedKey) {
		return headers
	}
	escaped := slices.Clone(headers)
	for n, h := range escaped {
		if hasReservedKey(h) {
			escaped[n].Key = append(slices.Clip(h.Key), headerEscape...)
		}
	}
	return escaped
}

// withReservedHeadersEscaped returns a handler that passes each record to next after
// escapeReservedHeaders.
func withReservedHeadersEscaped[K, V any](next func(*Record[K, V])) func(*Record[K, V]) {
	out := new(Record[K, V])
	return func(r *Record[K, V]) {
		if len(r.Headers) == 0 {
			next(r)
			return
		}
		*out = *r
		out.Headers = escapeReservedHeaders(r.Headers)
		next(out)
	}
}

// appendTimeHeader appends a header whose value is a time, in eight bytes.
func appendTimeHeader(headers []Header, key []byte, at moldau.Timestamp) []Header {
	return append(headers, Header{Key: key, Value: binary.BigEndian.AppendUint64(nil, uint64(at))})
}

func decodeTimeHeader(value []byte) Opt[moldau.Timestamp] {
	if len(value) != timestampBytes {
		return None[moldau.Timestamp]()
	}
	return Some(moldau.Timestamp(binary.BigEndian.Uint64(value)))
}
