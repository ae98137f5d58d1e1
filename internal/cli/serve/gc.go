package serve

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"

	"github.com/moldau/moldau/internal/cli/command"
)

// The heap may grow by between gcPercentMin and gcPercentMax percent before the next collection.
const (
	gcPercentMin, gcPercentMax = 25, 200
	// gcHeadroomBytes is the growth that the heap is allowed however few pointers it has, up to
	// gcPercentMax.
	gcHeadroomBytes = 8 << 20
)

// tuneGC chooses the frequency of garbage collection until ctx ends, unless GOGC is set.
func tuneGC(ctx context.Context, c *command.CLI) {
	if c.Env.Get("GOGC") == "" {
		setGCPercent(ctx, 0 /* current */)
	}
}

// setGCPercent applies gcPercent now and after every collection. current is the percentage that it
// set last, or 0 at first.
func setGCPercent(ctx context.Context, current int) {
	if ctx.Err() != nil {
		return
	}
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}}
	metrics.Read(samples)
	percent := gcPercent(samples[0].Value.Uint64(), samples[1].Value.Uint64())
	if percent != current { // the call stops the world
		debug.SetGCPercent(percent)
	}
	// The new object is garbage at once, so its cleanup runs after the next collection.
	runtime.AddCleanup(new(*byte), func(int) { setGCPercent(ctx, percent) }, 0)
}

// gcPercent returns GOGC for a live heap of which scannableBytes contain pointers. Rare collections
// save CPU, and the broker's heap is usually small compared with the page cache. Only the scannable
// part makes a collection expensive, though. Buffers, such as those that crypto/tls keeps for every
// connection, therefore earn less headroom.
func gcPercent(liveBytes, scannableBytes uint64) int {
	headroom := max(scannableBytes*gcPercentMax/100, gcHeadroomBytes)
	return int(min(max(100*headroom/max(liveBytes, 1), gcPercentMin), gcPercentMax))
}
