// Package race tells a test whether it runs with the race detector. The detector causes additional
// allocations, and makes sync.Pool drop items at random, so a test cannot count allocations with it.
package race

import (
	"runtime/debug"
	"slices"
)

// IsEnabled reports whether the program was built with -race.
func IsEnabled() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}
