package source

import (
	"math"
	"testing"
)

func TestVisibilityAcrossAWraparound(t *testing.T) {
	t.Parallel()
	v := visibility{end: 1<<32 + 5, running: []int64{math.MaxUint32, 1<<32 + 3}}
	isVisible := map[uint32]bool{math.MaxUint32 - 1: true, math.MaxUint32: false, 3: false, 4: true, 5: false}
	for xid, want := range isVisible {
		if got := v.includes(xid); got != want {
			t.Errorf("transaction %d: got %t", xid, got)
		}
	}
}
