package env

import (
	"time"

	"golang.org/x/sys/unix"
)

// YieldProcessor yields the CPU to other runnable threads of any process. Without it, Linux may
// leave a newly woken thread waiting for a time slice of several milliseconds.
func YieldProcessor() { _, _, _ = unix.Syscall(unix.SYS_SCHED_YIELD, 0, 0, 0) } // it cannot fail

// Pause blocks the thread for about d, in real time. A timer of an idle process would take a whole millisecond.
func Pause(d time.Duration) {
	t := unix.NsecToTimespec(d.Nanoseconds())
	_ = unix.Nanosleep(&t, nil) // a signal may shorten it
}
