package env

import "golang.org/x/sys/unix"

// YieldProcessor lets threads run that wait for the caller's processor, of any process. Linux may put one that it wakes behind one that runs,
// for up to a time slice of some milliseconds.
func YieldProcessor() { _, _, _ = unix.Syscall(unix.SYS_SCHED_YIELD, 0, 0, 0) } // it cannot fail
