package env

import (
	"errors"
	"io"
	"runtime"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"
)

// directAlign is the alignment of buffers and offsets for O_DIRECT. It suffices for all common
// devices.
const directAlign = 4096

// DirectReader returns a reader of f that bypasses the page cache (O_DIRECT) if the file system
// supports it. Such reads evict no cached pages and return the bytes on the device. Afterwards, f
// must be read only through the returned reader, by one goroutine.
func DirectReader(f File) io.ReaderAt {
	of, ok := osFile(f)
	if !ok {
		return f
	}
	if setDirect(of, true) != nil {
		return f
	}
	return &directFile{file: of}
}

// BypassPageCache makes reads and writes of f bypass the page cache, if the file system allows that in blocks of 4 KiB.
// Their positions and lengths must then be multiples of that size, in memory from DirectMemory. A write still needs
// a Sync. f must have at least two blocks, and no other user.
func BypassPageCache(f File) {
	of, ok := osFile(f)
	if !ok || setDirect(of, true) != nil {
		return
	}
	// Some file systems accept the flag and then refuse the access, or demand larger blocks.
	block := allocAligned(directAlign, directAlign)
	_, err := of.ReadAt(block, directAlign)
	if err == nil {
		_, err = of.WriteAt(block, directAlign)
	}
	if err != nil { // a fault of the disk recurs with the first write
		_ = setDirect(of, false) // removing the flag cannot fail
	}
}

func setDirect(f OSFile, isDirect bool) error {
	return withDescriptor(f.File, "set direct access", func(fd int) error {
		flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
		if err != nil {
			return err
		}
		flags &^= unix.O_DIRECT
		if isDirect {
			flags |= unix.O_DIRECT
		}
		_, err = unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags)
		return err
	})
}

// osFile unwraps f to its underlying OSFile, if it has one.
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
	buf      []byte
	buffered bool // O_DIRECT failed, so reads use the page cache
}

func (f *directFile) ReadAt(p []byte, off int64) (int, error) {
	if f.buffered {
		return f.file.ReadAt(p, off)
	}
	if need := len(p) + 2*directAlign; len(f.buf) < need {
		f.buf = allocAligned(need, directAlign)
	}
	b, err := readDirect(int(f.file.Fd()), f.buf, off, len(p))
	if errors.Is(err, unix.EINVAL) { // fcntl accepted O_DIRECT but the file system does not
		_ = setDirect(f.file, false) // removing the flag cannot fail
		f.buffered = true
		return f.file.ReadAt(p, off)
	}
	return copy(p, b), err
}

// readDirect reads n bytes at off and returns them as a slice of buf, which must be aligned and
// hold n+2*directAlign bytes. A short read returns io.EOF.
func readDirect(fd int, buf []byte, off int64, n int) ([]byte, error) {
	from := off &^ (directAlign - 1) // rounded down; the length below is rounded up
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

// allocAligned allocates n bytes at an address that is a multiple of align, a power of two.
func allocAligned(n, align int) []byte { return alignedPart(make([]byte, n+align), n, align) }

// alignedPart returns the first n bytes of b that begin at a multiple of align.
func alignedPart(b []byte, n, align int) []byte {
	at := -int(uintptr(unsafe.Pointer(&b[0]))) & (align - 1) // the distance to the next multiple
	return b[at : at+n]
}

// hugePage is the huge page size of common processors.
const hugePage = 2 << 20

// DirectMemory returns n bytes that are aligned for direct access, and a function that frees them. From 1 MiB on,
// they lie in huge pages if possible, and outside the heap, whose target their padding would raise.
func DirectMemory(n int) (b []byte, free func()) {
	if n < hugePage/2 {
		return allocAligned(n, directAlign), func() {}
	}
	size := max(n, hugePage)
	padded, free := OffHeap[byte](size + hugePage)
	return useHugePages(alignedPart(padded, size, hugePage))[:n], free
}

// useHugePages lets a device transfer b as one contiguous piece of memory instead of hundreds of small pages. b must
// be aligned to them, and loses its content.
func useHugePages(b []byte) []byte {
	_ = unix.Madvise(b, unix.MADV_HUGEPAGE) // a hint
	_ = unix.Madvise(b, unix.MADV_DONTNEED) // the heap may have had small pages there
	return b
}

// DirectBuffer reads from a file with O_DIRECT while other readers keep using the page cache. The
// zero value is ready to use and allocates 2 MiB on first use.
type DirectBuffer struct{ page []byte }

// Load reads n bytes of f at off, or as many as fit in the buffer. The result is valid until the
// next call. Load returns io.EOF if the file is too short, and other errors if direct I/O is
// unsupported or no file descriptor is available.
func (d *DirectBuffer) Load(f File, off int64, n int) (b []byte, err error) {
	of, ok := osFile(f)
	if !ok {
		return nil, errors.ErrUnsupported
	}
	if d.page == nil {
		d.page = useHugePages(allocAligned(hugePage, hugePage))
	}
	// A goroutine woken by the network poller runs on the polling thread. If that thread blocks on
	// the disk, all connections stall. Yielding makes the runtime start another thread.
	runtime.Gosched()
	err = withDescriptor(of.File, "read past the page cache", func(shared int) error {
		// Reopen the file, because O_DIRECT would affect all users of the shared descriptor. Use
		// /proc, because the path may name another file by now.
		fd, err := unix.Open("/proc/self/fd/"+strconv.Itoa(shared), unix.O_RDONLY|unix.O_DIRECT|unix.O_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		b, err = readDirect(fd, d.page, off, min(n, hugePage-2*directAlign))
		return err
	})
	return b, err
}
