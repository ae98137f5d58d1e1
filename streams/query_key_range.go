package streams

import (
	"fmt"
	"iter"
	"slices"

	"github.com/moldau/moldau/streams/serde"
)

// ScanOption is an option of the methods that iterate over a store or a table: [Reverse].
type ScanOption struct{ reverse bool }

// Reverse makes an iteration run in the opposite order (KIP-617). Its bounds keep their meaning. A
// scan of keys reads only as far as the loop goes. A fetch reads all selected windows of its key
// first.
func Reverse() ScanOption { return ScanOption{reverse: true} }

func isReverse(opts []ScanOption) bool { return slices.Contains(opts, Reverse()) }

// keyRange selects the keys in [low, high), or those with a prefix. Absent fields select all keys.
type keyRange[K any] struct {
	low, high Opt[K]
	prefix    Opt[K]
	reverse   bool
}

func allKeys[K any](opts []ScanOption) keyRange[K] { return keyRange[K]{reverse: isReverse(opts)} }

func keysBetween[K any](low, high K, opts []ScanOption) keyRange[K] {
	return keyRange[K]{low: Some(low), high: Some(high), reverse: isReverse(opts)}
}

func keysWithPrefix[K any](prefix K, opts []ScanOption) keyRange[K] {
	return keyRange[K]{prefix: Some(prefix), reverse: isReverse(opts)}
}

func (r keyRange[K]) hasBounds() bool { return r.low.ok || r.high.ok || r.prefix.ok }

// encode returns the range of the serialized keys.
func (r keyRange[K]) encode(keys serde.Serde[K]) (rawRange, error) {
	if r.hasBounds() && !serde.KeepsOrder(keys) {
		return rawRange{}, fmt.Errorf("range queries are not supported for these keys: serde %T does not preserve "+
			"order; for integers use serde.SortedInt64", keys)
	}
	var encoded [3][]byte
	for i, key := range []Opt[K]{r.low, r.high, r.prefix} {
		if !key.ok {
			continue
		}
		var err error
		if encoded[i], err = keys.Append([]byte{}, key.value); err != nil {
			return rawRange{}, fmt.Errorf("serialize key: %w", err)
		}
	}
	raw := rawRange{low: encoded[0], high: encoded[1]}
	if r.prefix.ok {
		raw = prefixRange(encoded[2])
	}
	raw.reverse = r.reverse
	return raw, nil
}

// rawRange selects the serialized keys in [low, high). A nil high means no upper bound.
type rawRange struct {
	low, high []byte
	reverse   bool
}

func (r rawRange) isEmpty() bool { return r.high != nil && string(r.low) >= string(r.high) }

// splitAt returns the parts of r that a scan reaches before and after one of its keys.
func (r rawRange) splitAt(key string) (before, after rawRange) {
	lower := rawRange{low: r.low, high: []byte(key), reverse: r.reverse}
	higher := rawRange{low: []byte(key + "\x00"), high: r.high, reverse: r.reverse}
	if r.reverse {
		return higher, lower
	}
	return lower, higher
}

// withPrefix returns the range of the keys that consist of prefix and a key in r.
func (r rawRange) withPrefix(prefix []byte) rawRange {
	high := prefixRange(prefix).high
	if r.high != nil {
		high = slices.Concat(prefix, r.high)
	}
	return rawRange{low: slices.Concat(prefix, r.low), high: high, reverse: r.reverse}
}

// prefixRange returns the range of the keys that start with prefix.
func prefixRange(prefix []byte) rawRange {
	for i, b := range slices.Backward(prefix) {
		if b != 0xff {
			return rawRange{low: prefix, high: append(slices.Clone(prefix[:i]), b+1)}
		}
	}
	return rawRange{low: prefix}
}

// comesBefore reports whether a scan in the given direction reaches the key a before b.
func comesBefore[T string | []byte](a, b T, reverse bool) bool {
	if reverse {
		return string(a) > string(b)
	}
	return string(a) < string(b)
}

// inScanOrder returns rows, or collects and reverses them if opts say so.
func inScanOrder[T any](rows iter.Seq2[T, error], opts []ScanOption) iter.Seq2[T, error] {
	if !isReverse(opts) {
		return rows
	}
	return func(yield func(T, error) bool) {
		var all []T
		for row, err := range rows {
			if err != nil {
				yield(row, err)
				return
			}
			all = append(all, row)
		}
		for _, row := range slices.Backward(all) {
			if !yield(row, nil) {
				return
			}
		}
	}
}
