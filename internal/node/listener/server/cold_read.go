package server

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/wire"
)

const (
	// coldReadMinBytes is the smallest region that may bypass the page cache. Smaller reads depend
	// on kernel readahead.
	coldReadMinBytes = 128 << 10
	// readAheadMax is an upper bound on the kernel's readahead window.
	readAheadMax = 64 << 20
	// coldWriteChunkBytes is the size of one socket write, which takes tens of microseconds.
	coldWriteChunkBytes = 64 << 10
	// A connection pauses for coldPause after every coldBurstBytes if producers were active.
	coldPause      = time.Millisecond
	coldBurstBytes = 768 << 10
	// coldBufferBytes is the size of an env.DirectBuffer.
	coldBufferBytes = 2 << 20
)

// isColdRead reports whether region belongs to a lone consumer catching up on old data: the file
// beyond the readahead window is not cached, and no other consumer has read the region recently.
// Caching such data would evict pages that other consumers need (docs/internals/storage.md).
func (c *conn) isColdRead(region Region) bool {
	// Reads tracks the recent readers of a file. It is nil for an active segment, which many
	// consumers read.
	if region.Reads == nil || region.Len < coldReadMinBytes {
		return false
	}
	size, err := region.File.Size()
	if err != nil {
		return false
	}
	// The region itself may be cached only because of the kernel's readahead. The test therefore looks
	// further on, at a range of the same length that still lies within the file.
	beyondReadAhead := max(min(region.Pos+readAheadMax, size-int64(region.Len)), 0)
	if env.Resident(region.File, beyondReadAhead, region.Len) {
		return false
	}
	// RecordRead reports whether no recent read has reached this position or a later one.
	return region.Reads.RecordRead(region.Pos, region.Len, c.srv.opt.Env.Clock.Now())
}

// sendCold passes as much of region as it can to write while bypassing the page cache, and returns
// the remainder. It returns no error of reading the file, because that recurs when the caller
// sends the remainder.
func (c *conn) sendCold(region Region, write func([]byte) error) (left Region, err error) {
	buffer := c.srv.coldBuffers.get()
	if buffer == nil {
		return region, nil
	}
	defer c.srv.coldBuffers.put(buffer)
	for region.Len > 0 {
		var b []byte
		var readErr error
		err := c.readInTurn(region.File, func() {
			b, readErr = buffer.Load(region.File, region.Pos, min(region.Len, diskReadBytes))
		})
		if err != nil {
			return region, err
		}
		if readErr != nil {
			return region, nil
		}
		for piece := range slices.Chunk(b, coldWriteChunkBytes) {
			if err := region.verify(piece); err != nil { // the write then finds it in the processor's cache
				return region, err
			}
			if err := write(piece); err != nil {
				return region, err
			}
			// Linux may otherwise leave a newly woken thread waiting for several milliseconds.
			env.YieldProcessor()
		}
		region.Pos += int64(len(b))
		region.Len -= len(b)
		c.srv.metrics.ColdBytesOut.Add(int64(len(b)))
		c.throttleColdRead(len(b))
	}
	return region, nil
}

// coldBurst tracks the cold bytes that a connection has sent since it last considered pausing.
type coldBurst struct {
	bytes    int
	produced int64 // Produce request count at the end of the previous burst, or 0
}

// throttleColdRead pauses after each burst to leave disk and CPU to producers and tailing
// consumers. It does not pause if no Produce request completed since the connection's previous
// burst. It never pauses a follower, which must read faster than producers write; the replication
// throttle limits those.
func (c *conn) throttleColdRead(bytes int) {
	c.coldBurst.bytes += bytes
	if c.internal.Load() || c.coldBurst.bytes < coldBurstBytes {
		return
	}
	before := c.coldBurst.produced
	c.coldBurst = coldBurst{produced: c.srv.metrics.Request(wire.Produce).TotalTime.Count()}
	if c.coldBurst.produced != before {
		_ = env.Sleep(c.srv.ctx, c.srv.opt.Env.Clock, coldPause) // on shutdown, the next write fails
	}
}

// coldBuffers is a pool of lazily allocated buffers. If all are in use, further reads go through the
// page cache instead of waiting.
type coldBuffers struct {
	limit int64
	used  *atomic.Int64
	mu    struct {
		sync.Mutex
		idle []*env.DirectBuffer
	}
}

// get returns a buffer, or nil if all are in use.
func (c *coldBuffers) get() *env.DirectBuffer {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.used.Load() == c.limit {
		return nil
	}
	c.used.Add(1)
	last := len(c.mu.idle) - 1
	if last < 0 {
		return new(env.DirectBuffer)
	}
	b := c.mu.idle[last]
	c.mu.idle = c.mu.idle[:last]
	return b
}

func (c *coldBuffers) put(b *env.DirectBuffer) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.used.Add(-1)
	c.mu.idle = append(c.mu.idle, b)
}
