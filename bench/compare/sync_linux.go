package compare

import (
	"time"

	"golang.org/x/sys/unix"
)

// syncDisks waits for earlier writes to reach the disk, so that their writeback does not affect the
// next measurement.
func syncDisks() {
	unix.Sync()
	time.Sleep(200 * time.Millisecond) // a rough margin for the machine to become idle
}
