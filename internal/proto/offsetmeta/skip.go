package offsetmeta

import (
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"strings"
)

// SkipPrefix starts the name of an entry that lets the application skip one record of the partition
// if that record fails. The value is the record's offset. A task commits the entry again until it has
// passed the record.
//
// Moving the committed offset cannot replace this. A task may have processed records after that
// offset, for example those of other upstream tasks in a repartition topic.
const SkipPrefix = "~x"

// SkipRangePrefix is like SkipPrefix for all failing records of a range. The rest of the name is its first
// offset, and the value is its end.
const SkipRangePrefix = "~y"

// SkipRange is a range of offsets whose records may be skipped. End is exclusive.
type SkipRange struct{ Start, End int64 }

// Entry returns the name and the value of the entry for r.
func (r SkipRange) Entry() (name string, value int64) {
	start := strconv.FormatInt(r.Start, 10)
	if r.End == r.Start+1 {
		return SkipPrefix + start, r.Start
	}
	return SkipRangePrefix + start, r.End
}

// Skips returns the ranges in the metadata of an offset. It ignores them after Move.
//
// A partition for which no task has committed has them with the offset -1, which Kafka clients take for none.
func Skips(offset int64, metadata string) (all []SkipRange) {
	if offset >= 0 && !HasMarker(metadata) {
		return nil
	}
	hasEntry(metadata, func(name string, value uint64) bool {
		if strings.HasPrefix(name, SkipPrefix) {
			all = append(all, SkipRange{Start: int64(value), End: int64(value) + 1})
		}
		digits, isRange := strings.CutPrefix(name, SkipRangePrefix)
		start, err := strconv.ParseInt(digits, 10, 64)
		if isRange && err == nil {
			all = append(all, SkipRange{Start: start, End: int64(value)})
		}
		return false
	})
	return all
}

// AddSkip returns metadata with the entry for r. metadata must have MarkerEntry, or belong to the offset -1.
func AddSkip(metadata string, r SkipRange) string {
	name, value := r.Entry()
	return setEntry(metadata, name, value)
}

// setEntry returns metadata with an entry added or replaced.
func setEntry(metadata, name string, value int64) string {
	if hasEntry(metadata, func(other string, _ uint64) bool { return other == name }) {
		return replaceValues(metadata, func(other string, old uint64) uint64 {
			if other == name {
				return uint64(value)
			}
			return old
		})
	}
	plain := Decode(metadata)
	if len(plain) < headerBytes+countBytes {
		plain = binary.BigEndian.AppendUint64([]byte{2}, math.MaxUint64) // version 2, with the time unknown
		plain = binary.BigEndian.AppendUint32(plain, 0)
	}
	entry := binary.BigEndian.AppendUint32(nil, uint32(len(name)))
	entry = append(entry, name...)
	entry = binary.BigEndian.AppendUint64(entry, uint64(value))
	return Encode(slices.Insert(plain, headerBytes+countBytes, entry...)) // Encode corrects the count
}
