package commitlog

import (
	"crypto/sha256"
	"encoding/binary"
	"math/bits"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
)

// offsetMap maps each key in a range of the log to its latest offset (L-61). It stores a keyed
// 128-bit hash instead of the key, so every entry takes 24 bytes. Accidental collisions are too
// unlikely to matter, and the secret prevents deliberate ones (docs/internals/storage.md).
//
// The table uses linear probing and is kept sorted by hash: an entry's home slot is proportional to
// its hash. A lookup of a missing key stops at the first larger hash, so it stays fast at a load
// factor of 0.9.
type offsetMap struct {
	slots     []slotEntry // allocated off the Go heap
	free      func()      // frees slots
	homeSlots uint64      // the slots after these take overflow
	limit     int         // maximum number of entries
	entries   int
	buf       []byte // hash input: the secret followed by the key
}

// slotEntry holds the hash of a key and its offset plus one, so that 0 marks an empty slot.
type slotEntry struct {
	hi, lo uint64
	offset int64
}

// slotLen is the size of a slot in bytes.
const slotLen = 24

// keySecretLen is the length of the hash secret in bytes.
const keySecretLen = 16

// overflowSlots is the number of extra slots after the last home slot.
const overflowSlots = 512

// newOffsetMap allocates a map of at most memory bytes with the given maximum load factor, but no
// larger than keysMax keys need. The caller must call free.
func newOffsetMap(memory int64, load float64, keysMax int64, secret [keySecretLen]byte) *offsetMap {
	homeSlots := max(memory/slotLen-overflowSlots, 1)
	const loadMin = 0.01
	load = min(max(load, loadMin), 1)
	if float64(homeSlots)*load > float64(keysMax) {
		homeSlots = int64(float64(keysMax)/load) + 1
	}
	m := &offsetMap{
		homeSlots: uint64(homeSlots),
		limit:     max(int(float64(homeSlots)*load), 1),
		buf:       make([]byte, keySecretLen, 256), // grows for longer keys
	}
	m.slots, m.free = env.OffHeap[slotEntry](int(homeSlots + overflowSlots))
	copy(m.buf, secret[:])
	return m
}

// hash returns the first 128 bits of the SHA-256 of the secret and the key.
func (m *offsetMap) hash(key []byte) (hi, lo uint64) {
	m.buf = append(m.buf[:keySecretLen], key...)
	sum := sha256.Sum256(m.buf)
	return binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:])
}

// find returns the slot that holds the hash, or the slot where it would be inserted.
func (m *offsetMap) find(hi, lo uint64) (at uint64, found bool) {
	at, _ = bits.Mul64(hi, m.homeSlots) // the home slot: hi * homeSlots / 2⁶⁴
	for ; at < uint64(len(m.slots)); at++ {
		switch s := &m.slots[at]; {
		case s.offset == 0 || s.hi > hi || (s.hi == hi && s.lo > lo):
			return at, false
		case s.hi == hi && s.lo == lo:
			return at, true
		}
	}
	return at, false
}

// put records offset as the latest offset of key. Offsets must not decrease. put returns false if
// the key is new and the map is full.
func (m *offsetMap) put(key []byte, offset moldau.Offset) bool {
	hi, lo := m.hash(key)
	at, found := m.find(hi, lo)
	if found {
		m.slots[at].offset = int64(offset) + 1
		return true
	}
	if m.entries >= m.limit {
		return false
	}
	end := at
	for end < uint64(len(m.slots)) && m.slots[end].offset != 0 {
		end++
	}
	if end == uint64(len(m.slots)) {
		return false // the probe sequence reached the end of the table
	}
	copy(m.slots[at+1:end+1], m.slots[at:end])
	m.slots[at] = slotEntry{hi, lo, int64(offset) + 1}
	m.entries++
	return true
}

// latestOffset returns the latest offset of key, or noOffset.
func (m *offsetMap) latestOffset(key []byte) moldau.Offset {
	at, found := m.find(m.hash(key))
	if !found {
		return noOffset
	}
	return moldau.Offset(m.slots[at].offset - 1)
}
