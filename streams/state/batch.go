package state

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"iter"
	"math"
	"slices"
)

// Batch is a list of changes, each of which sees those before it. It may be used again after a Reset.
type Batch struct {
	changes []change
	bytes   []byte // keys and values, one after another
	ranges  bool
}

// Op is what a change does.
type Op uint8

// The changes that there are.
const (
	Set         Op = iota // key has value from now on
	Delete                // key has no row; it is no error if it had none
	DeleteRange           // no row is left with key <= its key < value
)

// change is one of them. Its key begins where the one before it ends, and the value follows.
type change struct {
	end     int
	keySize int32
	op      Op
}

// Change is one change of a batch, in bytes that belong to the batch.
type Change struct {
	Op         Op
	Key, Value []byte
}

// Set gives key the value. Both are copied, here and below.
func (b *Batch) Set(key, value []byte) { b.add(Set, key, value) }

// Delete removes the row of key.
func (b *Batch) Delete(key []byte) { b.add(Delete, key, nil) }

// DeleteRange removes all rows with low <= key < high.
func (b *Batch) DeleteRange(low, high []byte) {
	if bytes.Compare(low, high) < 0 {
		b.add(DeleteRange, low, high)
		b.ranges = true
	}
}

func (b *Batch) add(op Op, key, value []byte) {
	b.bytes = append(append(b.bytes, key...), value...)
	b.changes = append(b.changes, change{len(b.bytes), int32(len(key)), op})
}

// Reset empties the batch and keeps its memory.
func (b *Batch) Reset() { b.changes, b.bytes, b.ranges = b.changes[:0], b.bytes[:0], false }

// Len is the number of changes.
func (b *Batch) Len() int { return len(b.changes) }

// Size is the number of bytes of all keys and values.
func (b *Batch) Size() int { return len(b.bytes) }

// HasRanges reports whether one of the changes is a DeleteRange.
func (b *Batch) HasRanges() bool { return b.ranges }

// All are the changes in their order.
func (b *Batch) All() iter.Seq[Change] {
	return func(yield func(Change) bool) {
		for i := range b.changes {
			if !yield(b.at(i)) {
				return
			}
		}
	}
}

func (b *Batch) at(i int) Change {
	c, key := &b.changes[i], b.key(i)
	value := b.keyOffset(i) + len(key)
	return Change{c.op, key, b.bytes[value:c.end:c.end]}
}

// keyOffset is where the key of a change begins.
func (b *Batch) keyOffset(i int) int {
	if i == 0 {
		return 0
	}
	return b.changes[i-1].end
}

// Steps are the changes in a form that is quick to apply: either one DeleteRange alone, or changes of single keys that
// ascend, where only the last one of a key is left. Changes that were made in the order of their keys are not sorted
// again. (P-4)
func (b *Batch) Steps() iter.Seq[[]Change] {
	return func(yield func([]Change) bool) {
		step := make([]Change, 0, len(b.changes))
		from := 0
		for i, c := range b.changes {
			if c.op != DeleteRange {
				continue
			}
			if from < i && !yield(b.appendSorted(step, from, i)) || !yield([]Change{b.at(i)}) {
				return
			}
			from = i + 1
		}
		if from < len(b.changes) {
			yield(b.appendSorted(step, from, len(b.changes)))
		}
	}
}

// appendSorted appends the last changes of each key to step, of those from one to another.
func (b *Batch) appendSorted(step []Change, from, end int) []Change {
	order, sorted := b.sortKeys(from, end)
	if !sorted {
		slices.SortFunc(order, func(x, y sortKey) int {
			if x.abbreviation != y.abbreviation {
				return cmp.Compare(x.abbreviation, y.abbreviation)
			}
			return cmp.Or(bytes.Compare(b.key(int(x.index)), b.key(int(y.index))), cmp.Compare(x.index, y.index))
		})
	}
	for i, p := range order {
		if i+1 == len(order) || p.abbreviation != order[i+1].abbreviation || !bytes.Equal(b.key(int(p.index)), b.key(int(order[i+1].index))) {
			step = append(step, b.at(int(p.index)))
		}
	}
	return step
}

// sortKey is where a change comes in the order of the keys.
type sortKey struct {
	abbreviation uint64 // of the key, behind what most keys have in common: so few are looked up to be compared
	index        int32
}

// sortKeys lists changes as they come, and tells whether their keys ascend.
func (b *Batch) sortKeys(from, end int) (order []sortKey, sorted bool) {
	const samples = 8
	common := b.key(from)
	for i := from; i < end; i += 1 + (end-from)/samples {
		key := b.key(i)
		n := 0
		for n < min(len(common), len(key)) && common[n] == key[n] {
			n++
		}
		common = common[:n]
	}
	order, sorted = make([]sortKey, end-from), true
	for i := range order {
		key := b.key(from + i)
		sorted = sorted && (i == 0 || bytes.Compare(b.key(from+i-1), key) <= 0)
		p := sortKey{index: int32(from + i)}
		if rest, ok := bytes.CutPrefix(key, common); ok {
			var buf [8]byte
			copy(buf[:], rest)
			p.abbreviation = binary.BigEndian.Uint64(buf[:])
		} else if bytes.Compare(key, common) > 0 { // it is behind all that have it
			p.abbreviation = math.MaxUint64
		}
		order[i] = p
	}
	return order, sorted
}

func (b *Batch) key(i int) []byte {
	begin := b.keyOffset(i)
	end := begin + int(b.changes[i].keySize)
	return b.bytes[begin:end:end]
}
