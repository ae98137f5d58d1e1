//go:build !linux

package compare

import "time"

func syncDisks() { time.Sleep(200 * time.Millisecond) }
