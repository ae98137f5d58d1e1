package command

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// GCPolicy returns GOGC for a live heap of which scannableBytes contain pointers.
type GCPolicy func(liveBytes, scannableBytes uint64) int

// TuneGC lets policy choose the frequency of garbage collection until ctx ends, unless GOGC is set.
func TuneGC(ctx context.Context, c *CLI, policy GCPolicy) {
	if c.Env.Get("GOGC") == "" {
		setGCPercent(ctx, policy, 0 /* current */)
	}
}

// TuneGCForRecords is for a command that passes records on. It keeps little and allocates much, so by
// default it would collect after every few megabytes.
func TuneGCForRecords(ctx context.Context, c *CLI) {
	const (
		headroomBytes = 24 << 20
		leastBytes    = 4 << 20 // the runtime takes a smaller heap for this size
		percentMin    = 50
	)
	TuneGC(ctx, c, func(liveBytes, _ uint64) int {
		return int(max(100*headroomBytes/max(liveBytes, leastBytes), percentMin))
	})
}

// setGCPercent applies policy now and after every collection. current is the percentage that it
// set last, or 0 at first.
func setGCPercent(ctx context.Context, policy GCPolicy, current int) {
	if ctx.Err() != nil {
		return
	}
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}}
	metrics.Read(samples)
	percent := policy(samples[0].Value.Uint64(), samples[1].Value.Uint64())
	if percent != current { // the call stops the world
		debug.SetGCPercent(percent)
	}
	// The new object is garbage at once, so its cleanup runs after the next collection.
	runtime.AddCleanup(new(*byte), func(int) { setGCPercent(ctx, policy, percent) }, 0)
}
