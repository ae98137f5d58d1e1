//go:build !linux

package subject

import (
	"errors"
	"fmt"
	"os"
	"time"
)

func cpuTime(pid int) (time.Duration, error) {
	return 0, fmt.Errorf("CPU time of process %d: %w", pid, errors.ErrUnsupported)
}

// PeakBytes returns 0, because it is known only on Linux.
func PeakBytes(*os.ProcessState) int64 { return 0 }

// CongestionControl knows only that of Linux.
func CongestionControl() (string, error) { return "unknown", nil }
