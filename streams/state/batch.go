package state

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"iter"
	"math"
	"slices"
)

// Batch is an ordered list of changes that an Engine applies atomically. The zero value is empty. A
// Batch can be reused after Reset.
type Batch struct {
	changes []change
	bytes   []byte // all keys and values, concatenated
	ranges  bool   // it has a DeleteRange
}

// Op is the kind of a change.
type Op uint8

// The kinds of changes.
const (
	Set         Op = iota // sets Key to Value
	Delete                // deletes Key, which need not exist
	DeleteRange           // deletes the keys in [Key, Value)
)

// change locates a change in Batch.bytes. Its key starts where the previous change ends, and its
// value follows the key.
type change struct {
	end     int
	keySize int32
	op      Op
}

// Change is one change of a batch. Key and Value alias the batch's memory.
type Change struct {
	Op         Op
	Key, Value []byte
}

// Set sets key to value. Like all Batch methods, it copies its arguments.
func (b *Batch) Set(key, value []byte) { b.add(Set, key, value) }

// Delete deletes key.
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
func (b *Batch) Reset() {
	b.changes = b.changes[:0]
	b.bytes = b.bytes[:0]
	b.ranges = false
}

// Len is the number of changes.
func (b *Batch) Len() int { return len(b.changes) }

// Size is the number of bytes of all keys and values.
func (b *Batch) Size() int { return len(b.bytes) }

// HasRanges reports whether the batch contains a DeleteRange.
func (b *Batch) HasRanges() bool { return b.ranges }

// All iterates over the changes in insertion order.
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
	c := &b.changes[i]
	key := b.key(i)
	valueOffset := b.keyOffset(i) + len(key)
	return Change{c.op, key, b.bytes[valueOffset:c.end:c.end]}
}

// keyOffset returns the position of change i's key in b.bytes.
func (b *Batch) keyOffset(i int) int {
	if i == 0 {
		return 0
	}
	return b.changes[i-1].end
}

// Steps iterates over the batch in groups that are cheap to apply. A group is either a single
// DeleteRange, or point changes in key order with only the last change of each key. Changes that
// were added in key order are not sorted again. A group is valid until the next one is
// yielded.
func (b *Batch) Steps() iter.Seq[[]Change] {
	return func(yield func([]Change) bool) {
		step := make([]Change, 0, len(b.changes))
		from := 0
		for i, c := range b.changes {
			if c.op != DeleteRange {
				continue
			}
			if from < i && !yield(b.appendSorted(step, from, i)) {
				return
			}
			if !yield([]Change{b.at(i)}) {
				return
			}
			from = i + 1
		}
		if from < len(b.changes) {
			yield(b.appendSorted(step, from, len(b.changes)))
		}
	}
}

// appendSorted appends the last change of each key in [from, end) to step, in key order.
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
		isLastOfKey := i+1 == len(order) ||
			p.abbreviation != order[i+1].abbreviation ||
			!bytes.Equal(b.key(int(p.index)), b.key(int(order[i+1].index)))
		if isLastOfKey {
			step = append(step, b.at(int(p.index)))
		}
	}
	return step
}

// sortKey stands for a change while sorting.
type sortKey struct {
	abbreviation uint64 // the 8 key bytes after the common prefix, which decide most comparisons
	index        int32
}

// sortKeys returns a sortKey for each change in [from, end), and reports whether they are already
// in order. It estimates the common prefix from a sample. A key that lacks that prefix gets the
// abbreviation 0 or MaxUint64, depending on its side of the prefix.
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
	order = make([]sortKey, end-from)
	sorted = true
	for i := range order {
		key := b.key(from + i)
		sorted = sorted && (i == 0 || bytes.Compare(b.key(from+i-1), key) <= 0)
		p := sortKey{index: int32(from + i)}
		if rest, ok := bytes.CutPrefix(key, common); ok {
			var buf [8]byte
			copy(buf[:], rest)
			p.abbreviation = binary.BigEndian.Uint64(buf[:])
		} else if bytes.Compare(key, common) > 0 { // sorts after all keys with the common prefix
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
