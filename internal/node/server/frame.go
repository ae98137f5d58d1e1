package server

import (
	"math/bits"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau/internal/kit/must"
)

// Frame holds the bytes of one request. It is pooled and reference counted. The connection holds
// one reference while the handler runs; a handler that needs the bytes longer must call Retain and
// later Release.
type Frame struct {
	bytes   []byte
	budget  *Budget
	charged int // bytes acquired from budget
	refs    atomic.Int32
}

// Retain adds a reference.
func (f *Frame) Retain() { f.refs.Add(1) }

// Release drops a reference. The last one returns the memory to the pool and to the listener's
// budget.
func (f *Frame) Release() {
	left := f.refs.Add(-1)
	must.True(left >= 0, "a request's frame was released more often than it was retained")
	if left > 0 {
		return
	}
	f.budget.release(f.charged)
	f.budget, f.charged = nil, 0
	f.recycle()
}

// recycle pools the frame together with its buffer, which saves an allocation per request.
func (f *Frame) recycle() {
	if class, ok := classOf(cap(f.bytes)); ok {
		frames[class].Put(f)
	}
}

// newFrame returns a frame of n bytes. The caller must have acquired capacity(n) bytes from budget.
func newFrame(n int, budget *Budget) *Frame {
	f := pooledFrame(n)
	f.budget, f.charged = budget, capacity(n)
	f.refs.Store(1)
	return f
}

func pooledFrame(n int) *Frame {
	if class := classFor(n); class < len(frames) {
		if f, ok := frames[class].Get().(*Frame); ok {
			f.bytes = f.bytes[:n]
			return f
		}
	}
	return &Frame{bytes: make([]byte, n, capacity(n))}
}

// grow extends the frame to n bytes. The caller must have acquired the additional capacity from the
// budget.
func (f *Frame) grow(n int) {
	bigger := pooledFrame(n)
	copy(bigger.bytes, f.bytes)
	f.bytes, bigger.bytes = bigger.bytes, f.bytes // swap, so that the old buffer is recycled
	f.charged = capacity(n)
	bigger.recycle()
}

// Memory is pooled in powers of two from 512 bytes to 2 MiB; larger pieces are left to the garbage
// collector.
const (
	minBufferBits = 9
	maxBufferBits = 21
)

type pools [maxBufferBits - minBufferBits + 1]sync.Pool

var (
	frames  pools      // of *Frame
	buffers bufferPool // of *[]byte
)

// capacity returns the size of the allocation that backs a buffer of n bytes.
func capacity(n int) int {
	if class := classFor(n); class < len(frames) {
		return 1 << (class + minBufferBits)
	}
	return n
}

// classFor returns the size class for n bytes: 0 up to 512 bytes, 1 up to 1 KiB, and so on. Classes
// beyond the last pool are not pooled.
func classFor(n int) int {
	return max(bits.Len(uint(max(n, 1)-1)), minBufferBits) - minBufferBits
}

// classOf returns the size class of a buffer with capacity c, if it can be pooled.
func classOf(c int) (class int, ok bool) {
	class = bits.Len(uint(c)) - 1 - minBufferBits
	isPowerOfTwo := c&(c-1) == 0
	return class, isPowerOfTwo && class >= 0 && class <= maxBufferBits-minBufferBits
}

type bufferPool pools

// get returns a buffer of length n; its capacity is a power of two where it is pooled.
func (p *bufferPool) get(n int) []byte {
	class := classFor(n)
	if class >= len(p) {
		return make([]byte, n)
	}
	if b, ok := p[class].Get().(*[]byte); ok {
		return (*b)[:n]
	}
	return make([]byte, n, 1<<(class+minBufferBits))
}

func (p *bufferPool) put(b []byte) {
	if class, ok := classOf(cap(b)); ok {
		b = b[:0]
		p[class].Put(&b)
	}
}
