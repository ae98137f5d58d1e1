package tier

import (
	"context"
	"io"
	"io/fs"
	"sync"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/throttle"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// segmentReader reads a segment for an upload without disturbing clients. It yields the CPU while the
// broker serves requests. A segment that has left the page cache is read with direct I/O, so that a
// backlog does not evict the data that consumers are reading (docs/internals/storage.md).
type segmentReader struct {
	ctx     context.Context
	region  commitlog.Region
	buffers *directBuffers

	// turn has one slot and guards the other fields. It is held during a sleep, and waiting for a
	// mutex would stop the virtual clock of testing/synctest. An HTTP client may still read the
	// body of a request after the request has failed.
	turn     chan struct{}
	closed   bool
	yielder  *throttle.CPUYielder
	direct   *env.DirectBuffer // nil if reads use the page cache
	window   []byte            // the content of direct
	windowAt int64             // its position in the region
}

func (m *Manager) newSegmentReader(ctx context.Context, region commitlog.Region) *segmentReader {
	r := &segmentReader{
		ctx:     ctx,
		region:  region,
		buffers: &m.buffers,
		turn:    make(chan struct{}, 1),
		yielder: throttle.NewCPUYielder(m.Env.Clock, m.Requests),
	}
	if region.Len > 0 && !env.Resident(region.File(), region.Pos, region.Len) { // not in the page cache
		r.direct = m.buffers.get()
	}
	return r
}

// ReadAt implements io.ReaderAt. It fails once the reader's context has ended.
func (r *segmentReader) ReadAt(p []byte, off int64) (n int, err error) {
	r.turn <- struct{}{}
	defer func() { <-r.turn }()
	if r.closed {
		return 0, fs.ErrClosed
	}
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	if err := r.yielder.MaybeSleep(r.ctx); err != nil {
		return 0, err
	}
	for r.direct != nil && n < len(p) {
		at := off + int64(n)
		if at >= int64(r.region.Len) {
			return n, io.EOF
		}
		if at >= r.windowAt && at < r.windowAt+int64(len(r.window)) {
			n += copy(p[n:], r.window[at-r.windowAt:])
			continue
		}
		r.windowAt = at
		r.window, err = r.direct.Load(r.region.File(), r.region.Pos+at, r.region.Len-int(at))
		if err != nil { // also io.EOF for a short file, so a window is never empty
			r.releaseBuffer() // direct I/O is unsupported, or the error recurs below
		}
	}
	if n == len(p) {
		return n, nil
	}
	rest, err := r.region.ReadAt(p[n:], off+int64(n))
	return n + rest, err
}

// close makes later reads fail. The caller may then release the region.
func (r *segmentReader) close() {
	r.turn <- struct{}{}
	defer func() { <-r.turn }()
	r.closed = true
	r.releaseBuffer()
}

func (r *segmentReader) releaseBuffer() {
	if r.direct != nil {
		r.buffers.put(r.direct)
		r.direct, r.window = nil, nil
	}
}

// directBuffers is a pool that has at most one buffer for each concurrent upload.
type directBuffers struct {
	mu   sync.Mutex
	idle []*env.DirectBuffer
}

func (d *directBuffers) get() *env.DirectBuffer {
	d.mu.Lock()
	defer d.mu.Unlock()
	last := len(d.idle) - 1
	if last < 0 {
		return new(env.DirectBuffer)
	}
	b := d.idle[last]
	d.idle = d.idle[:last]
	return b
}

func (d *directBuffers) put(b *env.DirectBuffer) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.idle = append(d.idle, b)
}
