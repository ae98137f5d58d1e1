package env

import (
	"errors"
	"io"
	"os"
	"runtime"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"
)

// directAlign is what direct reads are aligned to, in memory and in the file: enough for every common device.
const directAlign = 4096

// DirectReader returns a reader of f that goes past the page cache (O_DIRECT) where the file system allows it: a long read of old data
// pushes nothing out that others use, and sees what is on the device, not what was once read from it. f is to be read through
// nothing else from then on, and by one goroutine.
func DirectReader(f File) io.ReaderAt {
	of, ok := osFile(f)
	if !ok {
		return f
	}
	flags, err := unix.FcntlInt(of.Fd(), unix.F_GETFL, 0)
	if err == nil {
		_, err = unix.FcntlInt(of.Fd(), unix.F_SETFL, flags|unix.O_DIRECT)
	}
	if err != nil {
		return f
	}
	return &directFile{file: of, flags: flags}
}

// osFile is the file of the operating system behind f, if there is one.
func osFile(f File) (OSFile, bool) {
	for {
		switch x := f.(type) {
		case OSFile:
			return x, true
		case interface{ Unwrap() File }:
			f = x.Unwrap()
		default:
			return OSFile{}, false
		}
	}
}

type directFile struct {
	file     OSFile
	flags    int // without O_DIRECT
	buf      []byte
	buffered bool // direct reads have failed
}

func (c *directFile) ReadAt(p []byte, off int64) (int, error) {
	if c.buffered {
		return c.file.ReadAt(p, off)
	}
	if need := len(p) + 2*directAlign; len(c.buf) < need {
		c.buf = allocAligned(need, directAlign)
	}
	b, err := readDirect(int(c.file.Fd()), c.buf, off, len(p))
	if errors.Is(err, unix.EINVAL) { // taken by fcntl and not by the file system
		_, _ = unix.FcntlInt(c.file.Fd(), unix.F_SETFL, c.flags)
		c.buffered = true
		return c.file.ReadAt(p, off)
	}
	return copy(p, b), err
}

// readDirect reads n bytes at off by means of buf, which is aligned and has n and twice directAlign bytes, and returns them.
// Fewer come with io.EOF.
func readDirect(fd int, buf []byte, off int64, n int) ([]byte, error) {
	from := off &^ (directAlign - 1)
	skip := int(off - from)
	b := buf[:(skip+n+directAlign-1)&^(directAlign-1)]
	got := 0
	for got < skip+n {
		m, err := unix.Pread(fd, b[got:], from+int64(got))
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return nil, err
		}
		got += m
		if m == 0 || got%directAlign != 0 { // the end of the file
			break
		}
	}
	if got < skip+n {
		return b[min(skip, got):got], io.EOF
	}
	return b[skip : skip+n], nil
}

// allocAligned returns n bytes of memory that begin at a multiple of to, a power of two.
func allocAligned(n, align int) []byte {
	b := make([]byte, n+align)
	at := -int(uintptr(unsafe.Pointer(&b[0]))) & (align - 1)
	return b[at : at+n]
}

// hugePage is the size of one on common processors.
const hugePage = 2 << 20

// DirectBuffer is memory into which files are read past the page cache while others read them through it. Its zero value is ready, and takes
// 2 MiB when it is first used: one huge page if the system has one, so that the device gets one piece to fill and not 512.
type DirectBuffer struct{ page []byte }

// Load returns the n bytes at off of f, or the first of them if it has no room for all. They are valid until the next call.
// Errors: io.EOF where the file ends before; others also where the file system cannot do it, or no descriptor is left.
func (c *DirectBuffer) Load(f File, off int64, n int) (b []byte, err error) {
	of, ok := osFile(f)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	if c.page == nil {
		c.page = allocAligned(hugePage, hugePage)
		_ = unix.Madvise(c.page, unix.MADV_HUGEPAGE) // a hint
		_ = unix.Madvise(c.page, unix.MADV_DONTNEED) // the heap may have had small pages there
	}
	// A goroutine that the network has woken runs on the thread that was watching the network. If that waits for the disk nobody watches, and
	// all connections wait with it; this has the runtime wake another.
	runtime.Gosched()
	err = withDescriptor(of.File, "read past the page cache", func(shared int) error {
		// O_DIRECT holds for all who use a descriptor, and the file's name may be another's by now.
		fd, err := unix.Open("/proc/self/fd/"+strconv.Itoa(shared), unix.O_RDONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		b, err = readDirect(fd, c.page, off, min(n, hugePage-2*directAlign))
		return err
	})
	return b, err
}

// Resident reports whether at least half of the n bytes at off of f are in the page cache, and true where that cannot be told: before
// Linux 6.5. It reads nothing.
func Resident(f File, off int64, n int) bool {
	of, ok := osFile(f)
	if !ok {
		return true
	}
	var found unix.Cachestat_t
	err := withDescriptor(of.File, "look at", func(fd int) error {
		return unix.Cachestat(uint(fd), &unix.CachestatRange{Off: uint64(off), Len: uint64(n)}, &found, 0)
	})
	return err != nil || 2*found.Cache*uint64(os.Getpagesize()) >= uint64(n)
}
