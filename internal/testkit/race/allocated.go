package race

import (
	"math"
	"runtime"
	"testing"
)

// BytesPerRun returns the fewest bytes that the process allocates during one of runs calls of f.
// The minimum leaves out the filling of pools, and most work of other goroutines. It skips the test
// under the race detector.
func BytesPerRun(t testing.TB, runs int, f func()) int {
	if IsEnabled() {
		t.Skip("the race detector changes allocations")
	}
	least := math.MaxInt
	for range runs {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f()
		runtime.ReadMemStats(&after)
		least = min(least, int(after.TotalAlloc-before.TotalAlloc))
	}
	return least
}
