//go:build !linux

package env

import "runtime"

// YieldProcessor lets others run that wait for the caller's processor; here, goroutines alone.
func YieldProcessor() { runtime.Gosched() }
