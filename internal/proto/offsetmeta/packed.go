package offsetmeta

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"strings"
)

// Metadata that would exceed MaxBytes is packed. The names of its entries are mostly hashes in hexadecimal,
// and names that differ only in their last digits. The packed form has:
//  1. The version and the partition time, which Kafka Streams can still read.
//  2. packedMarker.
//  3. The count of the plain form, which covers only the entries that Kafka Streams is to read, and
//     the number of all entries, as unsigned varints.
//  4. For each entry, the length of the prefix that its name shares with the previous one as an unsigned
//     varint, the rest of the name as tokens, and the 8-byte value.
//  5. The data that follows the entries in the plain form, unchanged.
//
// The size does not depend on the values, so a task knows in advance whether its entries fit.

// packedMarker reads as a count of 0, an OffsetEntry that matches no offset, and an impossible length of a
// name. A version of the library that cannot unpack thus refuses to start, instead of missing the entries.
const packedMarker = "\x00\x00\x00\x00" +
	"\x00\x00\x00\x02" + OffsetEntry + "\xff\xff\xff\xff\xff\xff\xff\xff" +
	"\xff\xff\xff\xfe"

// A token below escapeToken is a byte of the name. One above endToken is escapeToken plus a number of bytes
// that follow, of which each stands for two hexadecimal digits.
const (
	escapeToken = 0x80 // the next byte is a byte of the name
	endToken    = 0x81
	minHexBytes = 2
	maxHexBytes = 0x7f
)

// PackedBytes returns an upper bound for the size of packed metadata whose entries have the given
// names in that order, without the data after them.
func PackedBytes(names []string) int {
	// `moldau streams accept` later inserts one byte after the CheckpointPrefix of names, and the
	// result must still fit. Those names are adjacent, so the byte is part of the shared prefix and
	// takes no room. The exceptions are the first of them and the neighbours of MarkerEntry, which
	// keeps its name.
	const acceptBytes = 8
	size := headerBytes + len(packedMarker) + 2*binary.MaxVarintLen16 + acceptBytes
	var previous string
	var packed []byte
	for _, name := range names {
		packed = appendName(packed[:0], name, previous)
		size += len(packed) + valueBytes
		previous = name
	}
	return size
}

// pack converts the plain form of version 2: the header, a count, the entries and any further data.
func pack(plain []byte) []byte {
	var entries []byte
	var previous string
	var total uint64
	rest := plain[headerBytes+countBytes:]
	for {
		name, size, ok := firstEntry(rest)
		if !ok {
			break
		}
		entries = appendName(entries, name, previous)
		entries = append(entries, rest[size-valueBytes:size]...)
		rest = rest[size:]
		previous = name
		total++
	}
	b := append(bytes.Clone(plain[:headerBytes]), packedMarker...)
	b = binary.AppendUvarint(b, uint64(binary.BigEndian.Uint32(plain[headerBytes:])))
	b = binary.AppendUvarint(b, total)
	b = append(b, entries...)
	return append(b, rest...)
}

func appendName(b []byte, name, previous string) []byte {
	shared := 0
	for shared < min(len(name), len(previous)) && name[shared] == previous[shared] {
		shared++
	}
	b = binary.AppendUvarint(b, uint64(shared))
	for rest := name[shared:]; rest != ""; {
		digits := len(rest) - len(strings.TrimLeft(rest, "0123456789abcdef"))
		if size := min(digits/2, maxHexBytes); size >= minHexBytes {
			b = append(b, byte(escapeToken+size))
			b, _ = hex.AppendDecode(b, []byte(rest[:2*size])) // they are all digits
			rest = rest[2*size:]
			continue
		}
		if rest[0] >= escapeToken {
			b = append(b, escapeToken)
		}
		b = append(b, rest[0])
		rest = rest[1:]
	}
	return append(b, endToken)
}

// unpack reverses pack. It returns b if that is not packed, and nil if it is malformed.
func unpack(b []byte) []byte {
	packed, isPacked := bytes.CutPrefix(b[headerBytes:], []byte(packedMarker))
	if !isPacked {
		return b
	}
	rest := bytes.NewBuffer(packed)
	counted, err := binary.ReadUvarint(rest)
	if err != nil {
		return nil
	}
	total, err := binary.ReadUvarint(rest)
	if err != nil {
		return nil
	}
	plain := binary.BigEndian.AppendUint32(bytes.Clone(b[:headerBytes]), uint32(counted))
	var name []byte
	for range total {
		var ok bool
		name, ok = readName(rest, name)
		if !ok || rest.Len() < valueBytes {
			return nil
		}
		plain = binary.BigEndian.AppendUint32(plain, uint32(len(name)))
		plain = append(plain, name...)
		plain = append(plain, rest.Next(valueBytes)...)
	}
	return append(plain, rest.Bytes()...)
}

// readName reverses appendName. It overwrites previous.
func readName(from *bytes.Buffer, previous []byte) (name []byte, ok bool) {
	shared, err := binary.ReadUvarint(from)
	if err != nil || shared > uint64(len(previous)) {
		return nil, false
	}
	name = previous[:shared]
	for len(name) <= MaxBytes {
		token, err := from.ReadByte()
		switch {
		case err != nil:
			return nil, false
		case token == endToken:
			return name, true
		case token == escapeToken:
			name = append(name, from.Next(1)...)
		case token > endToken:
			name = hex.AppendEncode(name, from.Next(int(token-escapeToken)))
		default:
			name = append(name, token)
		}
	}
	return nil, false
}
