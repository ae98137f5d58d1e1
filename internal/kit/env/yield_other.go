//go:build !linux

package env

import (
	"runtime"
	"time"
)

// YieldProcessor yields the CPU. On this platform it yields only to other goroutines.
func YieldProcessor() { runtime.Gosched() }

// Pause blocks for about d.
func Pause(d time.Duration) { time.Sleep(d) }
