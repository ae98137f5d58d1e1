package commitlog

import (
	"encoding/binary"
	"math/rand/v2"
	"testing"

	"github.com/moldau/moldau"
)

// The offset map agrees with a Go map. Once full, it rejects new keys but still updates known ones.
func TestOffsetMap(t *testing.T) {
	for _, slots := range []int64{1, 10, 500, 5000} {
		m := newOffsetMap((slots+overflowSlots)*slotLen, 0.9, 1<<40, [keySecretLen]byte{1})
		defer m.free()
		want := map[uint64]moldau.Offset{}
		r := rand.New(rand.NewPCG(uint64(slots), 3))
		key := func(k uint64) []byte { return binary.AppendUvarint(nil, k) }
		rejected := false
		for o := range moldau.Offset(3 * slots) {
			k := r.Uint64N(uint64(2*slots) + 2)
			_, known := want[k]
			if ok := m.put(key(k), o); ok {
				want[k] = o
			} else if rejected = true; known || m.entries < m.limit {
				t.Fatalf("%d slots: key %d was rejected with %d of %d entries", slots, k, m.entries, m.limit)
			}
		}
		if !rejected {
			t.Errorf("the map with %d slots never filled up", slots)
		}
		for k := range uint64(2*slots) + 2 {
			o, ok := want[k]
			if !ok {
				o = noOffset
			}
			if got := m.latestOffset(key(k)); got != o {
				t.Fatalf("%d slots: key %d has offset %d, want %d", slots, k, got, o)
			}
		}
	}
}

func TestOffsetMapDoesNotAllocate(t *testing.T) {
	m := newOffsetMap(1<<20, 0.9, 1<<40, [keySecretLen]byte{})
	defer m.free()
	key, o := []byte("a key of some length"), moldau.Offset(0)
	if n := testing.AllocsPerRun(100, func() { o++; key[0]++; m.put(key, o); m.latestOffset(key) }); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// BenchmarkOffsetMap fills a 256 MiB map, which holds ten million keys, and looks each key up.
func BenchmarkOffsetMap(b *testing.B) {
	key := make([]byte, 16)
	for b.Loop() {
		m := newOffsetMap(256<<20, 0.9, 1<<40, [keySecretLen]byte{1})
		n := uint64(0)
		for ; ; n++ {
			binary.BigEndian.PutUint64(key, n)
			if !m.put(key, moldau.Offset(n)) {
				break
			}
		}
		for k := range n {
			binary.BigEndian.PutUint64(key, k)
			if m.latestOffset(key) != moldau.Offset(k) {
				b.Fatal(k)
			}
		}
		m.free()
		b.ReportMetric(float64(n), "keys")
		b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(2*n), "ns/op-key")
	}
}
