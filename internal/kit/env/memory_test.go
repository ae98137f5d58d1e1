//go:build unix

package env

import (
	"runtime"
	"testing"
)

// TestOffHeap checks that the items do not grow the Go heap.
func TestOffHeap(t *testing.T) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	items, free := OffHeap[[3]uint64](10 << 20)
	runtime.ReadMemStats(&after)
	if grown := after.HeapSys - before.HeapSys; grown > 16<<20 {
		t.Errorf("the heap has grown by %d MiB", grown>>20)
	}
	for at := 0; at < len(items); at += 4097 {
		if items[at] != ([3]uint64{}) {
			t.Fatalf("item %d is %v", at, items[at])
		}
		items[at][2] = uint64(at)
	}
	if last := &items[len(items)-1]; last[0] != 0 || len(items) != 10<<20 {
		t.Errorf("%d items end with %v", len(items), *last)
	}
	free()
}
