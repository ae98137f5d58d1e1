//go:build !linux

package compare

import "time"

// syncDisks only pauses between measurements. On Linux it also waits for the writeback of dirty
// pages.
func syncDisks() { time.Sleep(200 * time.Millisecond) }
