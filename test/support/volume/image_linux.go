package volume

import (
	"bytes"
	"context"
	"iter"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

const (
	imageBytes = 12 << 30
	blockBytes = 4096
)

// image is a file in memory whose operations keep to the limits.
type image struct {
	fs.Inode
	content []byte
	// hasData tells the blocks that may hold other bytes than zeros. The others take no memory.
	hasData []atomic.Bool
	zeros   [blockBytes]byte
	limits  atomic.Pointer[Limits]

	mu struct {
		sync.Mutex
		freeAt time.Time // when the device has had the capacity for all operations so far
	}
}

func newImage() (*image, error) {
	size := int64(imageBytes) // a constant would not compile for 32 bits
	content, err := unix.Mmap(-1, 0, int(size), unix.PROT_READ|unix.PROT_WRITE,
		unix.MAP_ANON|unix.MAP_PRIVATE|unix.MAP_NORESERVE)
	im := &image{content: content, hasData: make([]atomic.Bool, imageBytes/blockBytes)}
	im.limits.Store(new(Limits))
	return im, err
}

// schedule returns the time at which a read or write of n bytes completes.
func (im *image) schedule(n int) time.Time {
	l := im.limits.Load()
	for l.Hangs {
		time.Sleep(50 * time.Millisecond)
		l = im.limits.Load()
	}
	now := time.Now()
	if l.IOPS == 0 {
		return now.Add(l.Latency)
	}
	cost := time.Duration(max(float64(n)/l.BytesPerSecond, 1/l.IOPS) * float64(time.Second))
	im.mu.Lock()
	defer im.mu.Unlock()
	im.mu.freeAt = later(im.mu.freeAt, now.Add(-l.Burst)).Add(cost)
	return later(im.mu.freeAt, now.Add(l.Latency))
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// sleepUntil sleeps in the kernel, because Go's timers can be a millisecond late.
func sleepUntil(t time.Time) {
	for d := time.Until(t); d > 0; d = time.Until(t) {
		_ = unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0) // 1 ns, for whichever thread this is
		remaining := unix.NsecToTimespec(int64(d))
		_ = unix.Nanosleep(&remaining, nil) // the loop resumes an interrupted sleep
	}
}

// pieces divides a range of the image at the boundaries of blocks, and yields each start and end.
func pieces(start, length int64) iter.Seq2[int64, int64] {
	return func(yield func(int64, int64) bool) {
		for at := start; at < start+length; {
			end := min(at-at%blockBytes+blockBytes, start+length)
			if !yield(at, end) {
				return
			}
			at = end
		}
	}
}

func (im *image) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Size = imageBytes
	return 0
}

func (im *image) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO, 0
}

func (im *image) Read(_ context.Context, _ fs.FileHandle, b []byte, off int64) (fuse.ReadResult, syscall.Errno) {
	defer sleepUntil(im.schedule(len(b)))
	return fuse.ReadResultData(b[:copy(b, im.content[off:])]), 0
}

func (im *image) Write(_ context.Context, _ fs.FileHandle, b []byte, off int64) (uint32, syscall.Errno) {
	defer sleepUntil(im.schedule(len(b)))
	for at, end := range pieces(off, int64(len(b))) {
		piece, hasData := b[at-off:end-off], &im.hasData[at/blockBytes]
		if hasData.Load() || !bytes.Equal(piece, im.zeros[:len(piece)]) {
			hasData.Store(true)
			copy(im.content[at:], piece)
		}
	}
	return uint32(len(b)), 0
}

// Fsync is a flush of the write cache.
func (im *image) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	sleepUntil(time.Now().Add(im.limits.Load().Latency))
	return 0
}

// Allocate serves the discards of whole pages, which free their memory.
func (im *image) Allocate(_ context.Context, _ fs.FileHandle, off, size uint64, mode uint32) syscall.Errno {
	if mode&unix.FALLOC_FL_PUNCH_HOLE == 0 || (off|size)%uint64(unix.Getpagesize()) != 0 {
		return syscall.EOPNOTSUPP
	}
	defer sleepUntil(im.schedule(0))
	clear(im.hasData[off/blockBytes : (off+size)/blockBytes])
	return fs.ToErrno(unix.Madvise(im.content[off:off+size], unix.MADV_DONTNEED))
}
