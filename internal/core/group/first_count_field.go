package group

import "encoding/binary"

// Every committed offset has the tagged field firstCountTag, for which kmsg would allocate a map at each
// commit and load. These functions add it to an encoded value, and remove it again. It has the highest
// tag, and so is the last field.

const firstCountBytes = 2

// tagCountIndex returns where an encoded offset value has its number of tagged fields, if its
// version has them.
func tagCountIndex(value []byte) (index int, ok bool) {
	const metadataIndex = 2 + 8 + 4 // after the version, the offset and the leader epoch
	if len(value) <= metadataIndex || binary.BigEndian.Uint16(value) != offsetValueVersion {
		return 0, false
	}
	lengthPlusOne, n := binary.Uvarint(value[metadataIndex:])
	if n <= 0 || lengthPlusOne == 0 || lengthPlusOne > uint64(len(value)) {
		return 0, false
	}
	index = metadataIndex + n + int(lengthPlusOne-1) + 8 // after the metadata and the commit time
	return index, index < len(value)
}

// appendFirstCount adds the field to the value in dst[start:], unless the count is unknown or the
// value's version has no tagged fields.
func appendFirstCount(dst []byte, start int, count partitionCount) []byte {
	index, ok := tagCountIndex(dst[start:])
	if !ok || count == 0 {
		return dst
	}
	dst[start+index]++ // there are too few fields for a second byte
	dst = binary.AppendUvarint(dst, firstCountTag)
	dst = append(dst, firstCountBytes)
	return binary.BigEndian.AppendUint16(dst, uint16(count))
}

// cutFirstCount removes the field from a value, which it modifies. It returns a value without the field,
// or a malformed one, as it is.
func cutFirstCount(value []byte) ([]byte, partitionCount) {
	index, ok := tagCountIndex(value)
	if !ok {
		return value, 0
	}
	for at := index + 1; at < len(value); {
		tag, tagBytes := binary.Uvarint(value[at:])
		size, sizeBytes := binary.Uvarint(value[at+max(tagBytes, 0):])
		if tagBytes <= 0 || sizeBytes <= 0 || size > uint64(len(value)) {
			break
		}
		start := at + tagBytes + sizeBytes
		end := start + int(size)
		if tag == firstCountTag && size == firstCountBytes && end <= len(value) {
			count := partitionCount(binary.BigEndian.Uint16(value[start:]))
			value[index]--
			return append(value[:at], value[end:]...), count
		}
		at = end
	}
	return value, 0
}
