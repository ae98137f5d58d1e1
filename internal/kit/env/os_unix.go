//go:build unix

package env

import (
	"errors"
	"fmt"
	"math"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

func openFile(name string, flag int) (*os.File, error) { return os.OpenFile(name, flag, 0o600) }

func rename(from, to string) error { return os.Rename(from, to) }

// lockFile takes a flock, which also excludes other Lock calls in this process. It must not add an
// fcntl lock, because on macOS the two kinds conflict even within one process.
func lockFile(f *os.File) error {
	err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return ErrLocked
	}
	if err != nil {
		return fmt.Errorf("flock %s: %w", f.Name(), err)
	}
	return nil
}

// filesMax is the soft limit, which package os has raised to the hard one when the process started.
func filesMax() int {
	var limit unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &limit); err != nil {
		return 0
	}
	return int(min(uint64(limit.Cur), math.MaxInt32))
}

func space(dir string) (total, free int64, err error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, 0, &os.PathError{Op: "statfs", Path: dir, Err: err}
	}
	total, free = usableBlocks(&st)
	return total * blockBytes(&st), free * blockBytes(&st), nil
}

// usableBlocks leaves out the free blocks that are reserved for root, as the percentage of df does.
// They would otherwise count as used.
func usableBlocks(st *unix.Statfs_t) (total, free int64) {
	free = int64(st.Bavail)
	reserved := max(int64(st.Bfree)-free, 0)
	return int64(st.Blocks) - reserved, free
}

// counterparts returns nothing, because Unix has the POSIX errors themselves.
func counterparts(syscall.Errno) []syscall.Errno { return nil }
