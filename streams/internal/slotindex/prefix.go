package slotindex

import (
	"cmp"
	"encoding/binary"
)

// PrefixBytes is the size of a Prefix.
const PrefixBytes = 16

// Prefix has the first bytes of a key, padded with zeros. An entry that includes it can decide most comparisons
// without the CPU cache miss for the key itself.
type Prefix struct{ high, low uint64 }

// PrefixOf returns the prefix of key.
func PrefixOf[T string | []byte](key T) Prefix {
	var padded [PrefixBytes]byte
	copy(padded[:], key)
	return Prefix{high: binary.BigEndian.Uint64(padded[:8]), low: binary.BigEndian.Uint64(padded[8:])}
}

// Compare orders prefixes like their keys. If it returns 0, the keys may still differ.
func (p Prefix) Compare(other Prefix) int {
	if p.high != other.high {
		return cmp.Compare(p.high, other.high)
	}
	return cmp.Compare(p.low, other.low)
}
