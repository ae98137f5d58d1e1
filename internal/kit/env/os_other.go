//go:build unix && !linux

package env

import "golang.org/x/sys/unix"

// setLock is the fcntl command that locks a file without waiting. The lock belongs to the process.
const setLock = unix.F_SETLK

func blockBytes(st *unix.Statfs_t) int64 { return int64(st.Bsize) }
