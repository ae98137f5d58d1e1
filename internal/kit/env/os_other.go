//go:build unix && !linux

package env

import "golang.org/x/sys/unix"

// setLock takes a per-process fcntl lock.
const setLock = unix.F_SETLK
