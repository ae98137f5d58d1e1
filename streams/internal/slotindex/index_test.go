package slotindex

import (
	"cmp"
	"math/rand/v2"
	"strconv"
	"testing"
)

func keyOf(slot int32) string { return strconv.Itoa(int(slot)) }

func find(x *Index, slot int32) (int32, bool) {
	return x.Find([]byte(keyOf(slot)), func(other int32) bool { return other == slot })
}

func TestPrefixesAreOrderedLikeTheirKeys(t *testing.T) {
	sorted := []string{"", "\x01", "abcdefgh", "abcdefgh\x01", "abcdefghijklmnop", "abcdefghijklmno\xff!", "b", "\xff"}
	for i, a := range sorted {
		for j, b := range sorted {
			if got := PrefixOf(a).Compare(PrefixOf([]byte(b))); got != cmp.Compare(i, j) {
				t.Errorf("the order of %q and %q is %d", a, b, got)
			}
		}
	}
}

func TestIndexAgreesWithAMap(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 0))
	for keys := int32(1); keys < 200; keys++ {
		x := New()
		want := make(map[int32]bool)
		for range 2000 {
			slot := random.Int32N(keys)
			got, ok := find(&x, slot)
			hasWrongSlot := ok && got != slot
			if ok != want[slot] || hasWrongSlot || x.Len() != len(want) {
				t.Fatalf("slot %d: found %d, %t among %d; want %t among %d",
					slot, got, ok, x.Len(), want[slot], len(want))
			}
			action := random.IntN(1000)
			switch {
			case action == 0:
				x.Clear()
				clear(want)
			case action < 300:
				x.Remove(keyOf(slot), slot)
				delete(want, slot)
			case !ok:
				x.Add(keyOf(slot), slot)
				want[slot] = true
			}
		}
	}
}

func TestKeysWithEqualHashes(t *testing.T) {
	x := New()
	seen := make(map[uint32]int32)
	var pair []int32
	for slot := int32(0); pair == nil; slot++ {
		hash := x.bucketFor(keyOf(slot), slot).hash
		if other, ok := seen[hash]; ok {
			pair = []int32{other, slot}
		}
		seen[hash] = slot
	}
	for _, slot := range pair {
		x.Add(keyOf(slot), slot)
	}
	x.Remove(keyOf(pair[1]), pair[1])
	for _, slot := range pair {
		if _, ok := find(&x, slot); ok != (slot == pair[0]) {
			t.Errorf("slot %d of %v is found: %t", slot, pair, ok)
		}
	}
}
