package streams

import (
	"strings"
	"testing"
)

func TestKeyTimesDoNotAllocate(t *testing.T) {
	times := newKeyTimes(0)
	key := strings.Repeat("k", 100)
	raise := func() { times.raise([]byte(key), times.get([]byte(key))+1) }
	if allocs := testing.AllocsPerRun(10, raise); allocs > 0 {
		t.Errorf("got %v allocations, want none", allocs)
	}
}
