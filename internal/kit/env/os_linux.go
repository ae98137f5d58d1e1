package env

import (
	"errors"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// syncContent uses fdatasync, which avoids a journal commit if only timestamps changed.
func syncContent(f *os.File) error { return withDescriptor(f, "fdatasync", unix.Fdatasync) }

// withDescriptor calls fn with f's descriptor and retries on EINTR.
func withDescriptor(f *os.File, op string, fn func(fd int) error) error {
	c, err := f.SyscallConn()
	if err != nil {
		return err
	}
	controlErr := c.Control(func(fd uintptr) {
		for err = fn(int(fd)); errors.Is(err, unix.EINTR); {
			err = fn(int(fd))
		}
	})
	if controlErr != nil { // Control fails only for a closed file
		err = fs.ErrClosed
	}
	if err != nil {
		return &fs.PathError{Op: op, Path: f.Name(), Err: err}
	}
	return nil
}

// syncfsFileSystems lists the file systems on which syncfs is as durable as fsync and reports
// errors. FUSE and network file systems do not forward syncfs to their backing store.
var syncfsFileSystems = [...]int64{unix.EXT4_SUPER_MAGIC, unix.XFS_SUPER_MAGIC, unix.BTRFS_SUPER_MAGIC}

// volume keeps a directory descriptor open, because syncfs reports only errors since the descriptor
// was opened.
type volume struct{ dir, meminfo *os.File }

func openVolume(dir string) (Volume, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return nil, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	known := false
	for _, magic := range syncfsFileSystems {
		known = known || int64(st.Type) == magic
	}
	if !known || !syncfsReportsErrors() {
		return nil, &fs.PathError{Op: "syncfs", Path: dir, Err: errors.ErrUnsupported}
	}
	meminfo, err := os.Open("/proc/meminfo")
	if err != nil {
		return nil, errors.Join(errors.ErrUnsupported, err)
	}
	d, err := os.Open(dir)
	if err != nil {
		return nil, errors.Join(err, meminfo.Close())
	}
	return volume{dir: d, meminfo: meminfo}, nil
}

// syncfsReportsErrors reports whether syncfs returns writeback errors, as it does since Linux 5.8.
func syncfsReportsErrors() bool {
	var u unix.Utsname
	if unix.Uname(&u) != nil {
		return false
	}
	// A release looks like "5.15.0-91-generic".
	majorText, rest, _ := strings.Cut(unix.ByteSliceToString(u.Release[:]), ".")
	numbers := strings.FieldsFunc(rest, func(r rune) bool { return r < '0' || r > '9' })
	major, err := strconv.Atoi(majorText)
	if err != nil || len(numbers) == 0 {
		return false
	}
	minor, err := strconv.Atoi(numbers[0])
	return err == nil && (major > 5 || (major == 5 && minor >= 8))
}

// StartWriteback starts asynchronous writeback of f, so that many files are written in parallel before a
// volume sync. It does not make anything durable.
func StartWriteback(f File) {
	of, ok := osFile(f)
	if !ok {
		return
	}
	_ = withDescriptor(of.File, "write back", func(fd int) error { // the later sync reports any error
		// An offset and a length of 0 select the whole file.
		return unix.SyncFileRange(fd, 0, 0, unix.SYNC_FILE_RANGE_WRITE)
	})
}

func (v volume) Sync() error  { return withDescriptor(v.dir, "syncfs", unix.Syncfs) }
func (v volume) Close() error { return errors.Join(v.dir.Close(), v.meminfo.Close()) }

func (volume) WriteBack(name string, off, n int64) { writeBackAndWait(name, off, n) }

// writeBackAndWait opens the file again. Linux reports a write error once to each descriptor, also in this
// call, so using the writer's descriptor would hide the error from its next sync.
func writeBackAndWait(name string, off, n int64) {
	f, err := os.Open(name)
	if err != nil {
		return // the next sync writes the pages
	}
	defer f.Close()
	_ = withDescriptor(f, "write back", func(fd int) error {
		return unix.SyncFileRange(fd, off, n, unix.SYNC_FILE_RANGE_WRITE|unix.SYNC_FILE_RANGE_WAIT_AFTER)
	})
}

func (v volume) DirtyBytes() int64 {
	var text [1024]byte                  // the wanted lines end after about 600 bytes
	n, _ := v.meminfo.ReadAt(text[:], 0) // too little text means that the amount is unknown
	return parseDirtyBytes(text[:n])
}

// blockBytes returns the unit of the block counts in st. Bsize is the preferred size of a transfer,
// which is far larger on some file systems, such as virtiofs.
func blockBytes(st *unix.Statfs_t) int64 { return int64(st.Frsize) }

// Preallocates reports whether the file system of dir reserves space beyond the ends of growing files,
// counts that as used, and frees it when a write finds no other. XFS does ("speculative preallocation").
func Preallocates(dir string) bool {
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && st.Type == unix.XFS_SUPER_MAGIC
}

func isInMemory(dir string) bool {
	var st unix.Statfs_t
	return unix.Statfs(dir, &st) == nil && (st.Type == unix.TMPFS_MAGIC || uint32(st.Type) == unix.RAMFS_MAGIC)
}

// Preallocated returns the bytes that a file occupies beyond its end, apart from the rest of its last
// block.
func Preallocated(info fs.FileInfo) int64 {
	const (
		blockUnit = 512      // of Stat_t.Blocks
		blockMax  = 64 << 10 // the largest block size of XFS
	)
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0
	}
	return max(st.Blocks*blockUnit-st.Size-blockMax, 0)
}
