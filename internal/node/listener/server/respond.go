package server

import (
	"fmt"
	"net"
	"time"

	"github.com/moldau/moldau/internal/proto/wire"
)

const (
	// parkedMax limits the delayed responses queued per connection. At the limit, the connection
	// stops reading requests.
	parkedMax = 64
	// flushThreshold is how many response bytes are buffered while further requests are ready to
	// serve.
	flushThreshold    = 32 << 10
	replyInitialBytes = 4 << 10
)

// pendingResponse is a Pending with the header fields and timings of its request.
type pendingResponse struct {
	Pending
	key          wire.Key
	version      int16
	correlation  int32
	raw          bool // a SASL token, which has no response header
	internal     bool // the request came from another node
	size         int  // of the request, in bytes
	responseSize int  // set by the writer
	arrived      time.Time
	memoryWait   time.Duration // wait for the memory budget
	parkedAt     time.Time     // when it was given to the writer
	waited       time.Duration // wait for its condition and for earlier responses
	muted        time.Duration // throttle time after the response
}

// isReady reports whether the response can be encoded without waiting. A delayed one has either
// ready, a channel that is closed when the wait ends, or poll, a function that blocks until then.
func (p *pendingResponse) isReady() bool { return p.ready == nil && p.poll == nil }

// hasBecomeReady is like isReady, but also looks whether the wait has ended.
func (p *pendingResponse) hasBecomeReady() bool {
	select {
	case <-p.ready:
		return true
	default:
		return p.isReady()
	}
}

// awaitInline waits for a response on the reader goroutine, so that the next request does not start
// before it.
func (c *conn) awaitInline(p *pendingResponse) error {
	begun := c.srv.opt.Env.Clock.Now()
	err := c.flush()
	if err == nil {
		err = c.await(p)
	}
	if err != nil {
		c.discard(p)
		return err
	}
	p.waited = c.srv.opt.Env.Clock.Now().Sub(begun)
	p.ready, p.poll = nil, nil
	return nil
}

// await waits until p can be encoded. It returns an error if the connection closes first or p.poll
// panics.
func (c *conn) await(p *pendingResponse) error {
	if p.poll != nil {
		if err := c.runWithRecover(p, func() { p.poll(c.closed) }); err != nil {
			return err
		}
	}
	select {
	case <-c.closed:
		return net.ErrClosed
	default:
	}
	if p.ready == nil {
		return nil
	}
	select {
	case <-p.ready:
		return nil
	case <-c.closed:
		return net.ErrClosed
	}
}

// respondInline encodes a ready response on the reader goroutine. Small responses are buffered
// while further requests are ready to serve.
func (c *conn) respondInline(p pendingResponse) error {
	if c.out.Buf == nil {
		c.out.Buf = buffers.get(replyInitialBytes)[:0]
	}
	start := len(c.out.Buf)
	if err := c.encode(&p, &c.out); err != nil {
		return err
	}
	size := c.out.Size() - start // of this response; c.out may also hold earlier ones
	if !c.out.mayShareWrite() || !c.hasBufferedRequest() {
		p.muted = c.out.mute
		if err := c.flush(); err != nil {
			return err
		}
	}
	c.recordSent(&p, size)
	return nil
}

// encode appends a response to r. On failure it discards the partial response, and the caller must
// close the connection.
func (c *conn) encode(p *pendingResponse, r *Reply) error {
	before := r.Buf
	err := c.runWithRecover(p, func() {
		r.Buf = append(r.Buf, 0, 0, 0, 0) // the length, which writeLength fills in
		if !p.raw {
			r.Buf = wire.AppendResponseHeader(r.Buf, p.key, p.version, p.correlation)
		}
		r.counts = c.srv.metrics.Request(p.key)
		r.Mute(p.throttle)
		if p.encoded == nil {
			p.write(r)
			return
		}
		start := c.srv.opt.Env.Clock.Now()
		p.write(r)
		p.encoded(c.srv.opt.Env.Clock.Now().Sub(start))
	})
	if err == nil {
		err = r.failed
	}
	if err == nil && r.Buf == nil { // kmsg reports this by returning nil
		err = fmt.Errorf("a field of the %s response is too long for version %d", p.key, p.version)
	}
	if err != nil {
		r.releaseRegions()
		r.Buf, r.failed = before, nil
		return err
	}
	r.writeLength(len(before))
	return nil
}

// recordSent updates the idle time and metrics for a completed response.
func (c *conn) recordSent(p *pendingResponse, size int) {
	now := c.srv.opt.Env.Clock.Now()
	c.usedAt.Store(now.UnixNano())
	c.srv.metrics.observe(p, now)
	c.srv.metrics.BytesOut.Add(int64(size))
	c.traffic.bytesOut.Add(int64(size))
}

// flush writes the buffered responses.
func (c *conn) flush() error {
	if len(c.out.Buf) == 0 {
		return nil
	}
	err := c.send(&c.out)
	c.recycle(&c.out)
	return err
}

// recycle resets r for reuse, returning an oversized buffer to the pool.
func (c *conn) recycle(r *Reply) {
	r.releaseRegions()
	r.mute = 0
	if cap(r.Buf) > flushThreshold*2 {
		buffers.put(r.Buf)
		r.Buf = nil
		return
	}
	r.Buf = r.Buf[:0]
}

// park queues a delayed response for the writer goroutine, which it starts if necessary.
func (c *conn) park(p pendingResponse) error {
	if err := c.flush(); err != nil {
		c.discard(&p)
		return err
	}
	if c.queue == nil {
		c.queue = make(chan pendingResponse, parkedMax)
		queue := c.queue
		// The goroutine exits when stopWriter closes the queue.
		c.srv.opt.Env.Spawn(&c.writing, "server responses", func() { c.writeLoop(queue) })
	}
	c.countParked(p.key, 1)
	p.parkedAt = c.srv.opt.Env.Clock.Now()
	select {
	case c.queue <- p:
		return nil
	case <-c.closed:
		c.countParked(p.key, -1)
		c.discard(&p)
		return net.ErrClosed
	}
}

// countParked adjusts the counts of responses owned by the writer goroutine.
func (c *conn) countParked(key wire.Key, by int32) {
	c.waiting.Add(by)
	if key == wire.Produce {
		c.produces.Add(int(by))
	}
	c.srv.metrics.Parked.Add(int64(by))
	c.srv.metrics.Request(key).Parked.Add(int64(by))
}

// writeLoop writes responses first in, first out, each when it is ready. Small ones that are ready together, such as
// those of a producer's batches after one sync, share a write.
func (c *conn) writeLoop(queue <-chan pendingResponse) {
	w := writer{conn: c, reply: Reply{Buf: buffers.get(replyInitialBytes)[:0]}}
	for p := range queue {
		if !p.hasBecomeReady() {
			w.flush()
		}
		w.add(p)
		if len(queue) == 0 || !w.reply.mayShareWrite() {
			w.flush()
		}
	}
	buffers.put(w.reply.Buf)
}

// writer is the state of a connection's writer goroutine.
type writer struct {
	conn    *conn
	reply   Reply
	encoded []pendingResponse // those in reply
}

// add waits until p is ready, and encodes it.
func (w *writer) add(p pendingResponse) {
	if err := w.encode(&p); err != nil {
		w.flush() // the earlier responses are still due
		w.fail(err)
		w.conn.countParked(p.key, -1)
		return
	}
	w.encoded = append(w.encoded, p)
}

func (w *writer) encode(p *pendingResponse) error {
	c := w.conn
	if err := c.await(p); err != nil {
		c.discard(p)
		return err
	}
	p.waited += c.srv.opt.Env.Clock.Now().Sub(p.parkedAt)
	start := w.reply.Size()
	err := c.encode(p, &w.reply)
	p.responseSize = w.reply.Size() - start
	p.muted = w.reply.mute
	return err
}

// flush sends the encoded responses.
func (w *writer) flush() {
	if len(w.encoded) == 0 {
		return
	}
	c := w.conn
	err := c.send(&w.reply)
	c.recycle(&w.reply)
	if err != nil {
		w.fail(err)
	}
	for i := range w.encoded {
		p := &w.encoded[i]
		if err == nil {
			c.recordSent(p, p.responseSize)
		}
		c.countParked(p.key, -1)
	}
	clear(w.encoded)
	w.encoded = w.encoded[:0]
}

func (w *writer) fail(err error) {
	if isDisconnect(err) {
		err = nil // a normal disconnect is not logged
	}
	w.conn.closeWithError(err)
}

// discard releases the resources of a response whose connection has closed. A delayed response that
// holds any, such as regions, must have a cancel function.
func (c *conn) discard(p *pendingResponse) {
	switch {
	case p.cancel != nil:
		p.cancel()
	case p.isReady():
		var r Reply
		_ = c.encode(p, &r) // encoding is the only way to obtain the regions to release
		r.releaseRegions()
	}
}
