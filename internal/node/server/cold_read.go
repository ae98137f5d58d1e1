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
	// coldReadMinBytes is the size from which a region may go past the page cache; the reader of smaller ones needs the kernel to read ahead.
	coldReadMinBytes = 128 << 10
	// readAheadMax is more than the kernel reads ahead of a reader.
	readAheadMax = 64 << 20
	// coldWriteChunkBytes is how much is copied to a socket at once: some tens of microseconds.
	coldWriteChunkBytes = 64 << 10
	// coldPause is how long a connection rests after each coldBurstBytes bytes, if records were produced meanwhile.
	coldPause      = time.Millisecond
	coldBurstBytes = 768 << 10
	// ColdBuffersMax is how many regions go past the page cache at a time. Others do not wait for that, and go through it.
	ColdBuffersMax = 16
)

// isColdRead reports whether the reader of g catches up over old data, alone: what lies further on in the file is not in the page cache, and nobody else
// has asked for it lately. He would fill the memory with what he does not read again, and push out what others do (ADR 0014).
func (c *conn) isColdRead(g Region) bool {
	if g.Reads == nil || g.Len < coldReadMinBytes {
		return false
	}
	size, err := g.File.Size()
	if err != nil || env.Resident(g.File, max(min(g.Pos+readAheadMax, size-int64(g.Len)), 0), g.Len) {
		return false
	}
	return g.Reads.RecordRead(g.Pos, g.Len, c.srv.opt.Env.Clock.Now())
}

// sendCold sends g past the page cache as far as that can be done, and returns what is left to be sent in the usual way. Errors are those of
// the connection: one of the file shows again then.
func (c *conn) sendCold(g Region) (left Region, err error) {
	buffer := c.srv.coldBuffers.get()
	if buffer == nil {
		return g, nil
	}
	defer c.srv.coldBuffers.put(buffer)
	for g.Len > 0 {
		b, err := buffer.Load(g.File, g.Pos, g.Len)
		if err != nil {
			return g, nil
		}
		for piece := range slices.Chunk(b, coldWriteChunkBytes) {
			if err := c.write(piece); err != nil {
				return g, err
			}
			env.YieldProcessor()
		}
		g.Pos, g.Len = g.Pos+int64(len(b)), g.Len-len(b)
		c.srv.metrics.ColdBytesOut.Add(int64(len(b)))
		c.throttleColdRead(len(b))
	}
	return g, nil
}

// coldBurst is what a connection has sent of old data since it last could have rested.
type coldBurst struct {
	bytes    int
	produced int64 // requests to produce that the server had answered then
}

// throttleColdRead leaves disk and processor to producers, and to those who wait for their records. Where there are none it does nothing.
func (c *conn) throttleColdRead(bytes int) {
	if c.coldBurst.bytes += bytes; c.coldBurst.bytes < coldBurstBytes {
		return
	}
	before := c.coldBurst.produced
	if c.coldBurst = (coldBurst{produced: c.srv.metrics.Request(wire.Produce).TotalTime.Count()}); c.coldBurst.produced != before {
		_ = env.Sleep(c.srv.ctx, c.srv.opt.Env.Clock, coldPause) // cut short where the server closes, which the next write tells
	}
}

// coldBuffers are made when they are first needed, and kept.
type coldBuffers struct {
	used *atomic.Int64
	mu   struct {
		sync.Mutex
		idle []*env.DirectBuffer
	}
}

// get returns nil where all are in use.
func (p *coldBuffers) get() *env.DirectBuffer {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.used.Load() == ColdBuffersMax {
		return nil
	}
	p.used.Add(1)
	last := len(p.mu.idle) - 1
	if last < 0 {
		return new(env.DirectBuffer)
	}
	b := p.mu.idle[last]
	p.mu.idle = p.mu.idle[:last]
	return b
}

func (p *coldBuffers) put(b *env.DirectBuffer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.used.Add(-1)
	p.mu.idle = append(p.mu.idle, b)
}
