//go:build !linux

package env

import "runtime"

// YieldProcessor yields the CPU. On this platform it yields only to other goroutines.
func YieldProcessor() { runtime.Gosched() }
