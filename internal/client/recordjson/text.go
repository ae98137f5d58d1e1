package recordjson

import (
	"encoding/binary"
	"unicode"
	"unicode/utf8"
)

// These functions see every byte that is consumed or searched. They take ASCII eight bytes at a time,
// also after another letter, where those of package bytes decode the whole rest.

const (
	wordBytes = 8
	eachByte  = 0x0101010101010101 // times a byte gives a word of eight such bytes
	highBits  = 0x80 * eachByte
)

// IsText reports whether b is UTF-8 without control characters other than white space.
func IsText(b []byte) bool {
	for len(b) > 0 {
		if len(b) >= wordBytes && isPrintableASCII(binary.LittleEndian.Uint64(b)) {
			b = b[wordBytes:]
			continue
		}
		r, size := utf8.DecodeRune(b)
		isInvalid := r == utf8.RuneError && size == 1
		if isInvalid || (unicode.IsControl(r) && !unicode.IsSpace(r)) {
			return false
		}
		b = b[size:]
	}
	return true
}

// isPrintableASCII reports whether each byte is between 0x20 and 0x7e. Any other one sets its high bit in
// one of the three terms.
func isPrintableASCII(word uint64) bool {
	return ((word-' '*eachByte)|(word+eachByte)|word)&highBits == 0
}

// appendLower appends what bytes.ToLower returns.
func appendLower(dst, b []byte) []byte {
	for len(b) > 0 {
		if len(b) >= wordBytes && binary.LittleEndian.Uint64(b)&highBits == 0 {
			word := binary.LittleEndian.Uint64(b)
			fromA := word + (0x80-'A')*eachByte
			beyondZ := word + (0x80-'Z'-1)*eachByte
			capitals := fromA &^ beyondZ & highBits
			dst = binary.LittleEndian.AppendUint64(dst, word|capitals>>2) // 0x20 tells 'a' from 'A'
			b = b[wordBytes:]
			continue
		}
		r, size := utf8.DecodeRune(b)
		dst = utf8.AppendRune(dst, unicode.ToLower(r))
		b = b[size:]
	}
	return dst
}
