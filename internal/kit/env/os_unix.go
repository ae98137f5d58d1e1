//go:build unix

package env

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"

	"golang.org/x/sys/unix"
)

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// lockFile takes both a flock and an fcntl lock, which are independent. The flock also excludes
// other Lock calls in this process. The fcntl lock excludes Java programs such as Apache Kafka.
func lockFile(f *os.File) error {
	err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if errors.Is(err, unix.EWOULDBLOCK) {
		return ErrLocked
	}
	if err != nil {
		return fmt.Errorf("flock %s: %w", f.Name(), err)
	}
	// setLock is the platform's fcntl command that takes a lock without waiting.
	err = unix.FcntlFlock(f.Fd(), setLock, &unix.Flock_t{Type: unix.F_WRLCK, Whence: io.SeekStart})
	if errors.Is(err, unix.EBADF) { // f is read-only; a read lock still excludes writers
		err = unix.FcntlFlock(f.Fd(), setLock, &unix.Flock_t{Type: unix.F_RDLCK, Whence: io.SeekStart})
	}
	if errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EACCES) {
		return ErrLocked
	}
	if err != nil {
		return fmt.Errorf("lock %s: %w", f.Name(), err)
	}
	return nil
}

// NoSpace reports whether err indicates a full volume or an exceeded quota. The disk is healthy,
// and a retry may succeed once space is freed.
func NoSpace(err error) bool {
	return errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT)
}

// TooManyFiles reports whether err indicates that the process or system is out of file descriptors.
// A retry may succeed once a file is closed.
func TooManyFiles(err error) bool {
	return errors.Is(err, unix.EMFILE) || errors.Is(err, unix.ENFILE)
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
	return int64(st.Blocks) * blockBytes(&st), int64(st.Bavail) * blockBytes(&st), nil
}

// Refused reports whether err means that the remote host is up and nothing listens on the port.
func Refused(err error) bool { return errors.Is(err, unix.ECONNREFUSED) }
