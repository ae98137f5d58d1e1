package deepcopy

import (
	"maps"
	"math"
	"math/big"
	"reflect"
	"slices"
	"time"
)

// This file compares a map with its copy that a serde has encoded and decoded. A map finds its keys
// with ==, which is too strict here: a decoded key is not equal to the original if it contains a
// time, a pointer or NaN. Such keys are matched by comparing them.

type mapEntry struct{ key, value reflect.Value }

// compareEntries compares the original a with the decoded b, which has the same size. It returns
// the path to a difference with a description, or "" if there is none.
func (f *changeFinder) compareEntries(a, b reflect.Value) string {
	var unequal map[uint64][]mapEntry // the entries of b that have no match yet, by hashKey
	for key, value := range a.Seq2() {
		if other := b.MapIndex(key); other.IsValid() {
			if change := f.compare(value, other); change != "" {
				return "[key]" + change
			}
			continue
		}
		if unequal == nil {
			unequal = entriesMissingIn(a, b)
		}
		hash := hashKey(key, maxHashedDepth)
		at, change := f.findEntry(mapEntry{key, value}, unequal[hash])
		if change != "" {
			return change
		}
		unequal[hash] = slices.Delete(unequal[hash], at, at+1)
	}
	return ""
}

// entriesMissingIn returns the entries of b whose keys a does not find, by hashKey.
func entriesMissingIn(a, b reflect.Value) map[uint64][]mapEntry {
	missing := make(map[uint64][]mapEntry)
	for key, value := range b.Seq2() {
		if !a.MapIndex(key).IsValid() {
			hash := hashKey(key, maxHashedDepth)
			missing[hash] = append(missing[hash], mapEntry{key, value})
		}
	}
	return missing
}

// findEntry returns the index of a candidate that has the key and the value of e, or else a difference.
func (f *changeFinder) findEntry(e mapEntry, candidates []mapEntry) (at int, change string) {
	change = " loses a key"
	for at, candidate := range candidates {
		// The pointers that a failed comparison has visited must not count as compared.
		trial := changeFinder{depth: f.depth, seen: maps.Clone(f.seen)}
		if trial.compare(e.key, candidate.key) != "" {
			continue
		}
		valueChange := trial.compare(e.value, candidate.value)
		if valueChange == "" {
			*f = trial
			return at, ""
		}
		change = "[key]" + valueChange
	}
	return -1, change
}

// maxHashedDepth limits the pointers that hashKey follows, because they may form a cycle.
const maxHashedDepth = 2

// hashKey spares compareEntries most comparisons. Keys without a change have the same hash.
func hashKey(v reflect.Value, depth int) (hash uint64) {
	kind := v.Kind()
	switch {
	case v.CanInt():
		return uint64(v.Int())
	case v.CanUint():
		return v.Uint()
	case v.CanFloat() && v.Float() != 0 && !math.IsNaN(v.Float()): // those have several representations
		return math.Float64bits(v.Float())
	case kind == reflect.String:
		for _, c := range []byte(v.String()) {
			hash = mixHash(hash, uint64(c))
		}
	case kind == reflect.Array:
		for i := range v.Len() {
			hash = mixHash(hash, hashKey(v.Index(i), depth))
		}
	case kind == reflect.Struct:
		return hashStruct(addressable(v), depth)
	case (kind == reflect.Pointer || kind == reflect.Interface) && depth > 0:
		return hashKey(v.Elem(), depth-1)
	}
	return hash
}

func hashStruct(v reflect.Value, depth int) (hash uint64) {
	switch x := v.Addr().Interface().(type) {
	case *time.Time:
		return uint64(x.UnixNano())
	case *big.Rat, *big.Float:
		return 0 // equal numbers may have different fields
	}
	rule := structRuleOf(v.Type())
	if rule.equalMethod.IsValid() {
		return 0 // the type's Equal method may accept values with different fields
	}
	for _, i := range rule.fields {
		hash = mixHash(hash, hashKey(readableField(v, i), depth))
	}
	return hash
}

func mixHash(hash, next uint64) uint64 {
	const fnvPrime = 1099511628211
	return (hash ^ next) * fnvPrime
}
