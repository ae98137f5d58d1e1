package memnet

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

// windowBytes is how much unread data a connection holds in each direction before writes block.
const windowBytes = 256 << 10

// pipe is one direction of a connection.
type pipe struct {
	net      *Network
	link     link // the sending and the receiving host
	changed  sync.Cond
	segments []segment
	buffered int // bytes in segments

	writerClosed, readerClosed, reset bool
}

// segment is the data of one write and the time at which it reaches the reader.
type segment struct {
	data    []byte
	arrival time.Time
}

func (n *Network) newPipe(l link) *pipe {
	p := &pipe{net: n, link: l}
	p.changed.L = &n.mu
	return p
}

func (p *pipe) resetLocked() {
	p.reset = true
	p.segments = nil
	p.buffered = 0
	p.changed.Broadcast()
}

// waitLocked waits for a change of the pipe, or until the earliest of the times that are not zero.
func (p *pipe) waitLocked(until ...time.Time) {
	for _, t := range until {
		if !t.IsZero() {
			defer time.AfterFunc(time.Until(t), func() { p.net.broadcast(&p.changed) }).Stop()
		}
	}
	p.changed.Wait()
}

// conn is one end of a connection. The mutex of the Network, owner.net.mu, guards it and its pipes.
type conn struct {
	owner                       *Process
	local, remote               netip.AddrPort
	in, out                     *pipe
	readDeadline, writeDeadline time.Time
	resetOnClose                bool
}

func expired(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }

func (c *conn) Read(b []byte) (int, error) {
	n, p := c.owner.net, c.in
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		var arrival time.Time
		switch {
		case p.readerClosed:
			return 0, opError("read", c.remote, net.ErrClosed)
		case p.reset:
			return 0, opError("read", c.remote, syscall.ECONNRESET)
		case expired(c.readDeadline):
			return 0, opError("read", c.remote, os.ErrDeadlineExceeded)
		case n.blocked[p.link]: // nothing arrives, not even the end of the stream
		case len(p.segments) == 0:
			if p.writerClosed {
				return 0, io.EOF
			}
		case expired(p.segments[0].arrival): // the first segment has arrived
			return p.takeLocked(b), nil
		default:
			arrival = p.segments[0].arrival
		}
		p.waitLocked(arrival, c.readDeadline)
	}
}

// takeLocked moves the segments that have arrived into b and returns the number of bytes.
func (p *pipe) takeLocked(b []byte) (taken int) {
	for taken < len(b) && len(p.segments) > 0 && expired(p.segments[0].arrival) {
		s := &p.segments[0]
		n := copy(b[taken:], s.data)
		taken += n
		s.data = s.data[n:]
		if len(s.data) == 0 {
			p.segments = p.segments[1:]
		}
	}
	p.buffered -= taken
	p.changed.Broadcast()
	return taken
}

func (c *conn) Write(b []byte) (written int, err error) {
	n, p := c.owner.net, c.out
	n.mu.Lock()
	defer n.mu.Unlock()
	for written < len(b) {
		switch {
		case p.writerClosed:
			return written, opError("write", c.remote, net.ErrClosed)
		// A closed peer responds with a reset, which arrives only if the link back is not blocked.
		case p.reset, p.readerClosed && !n.blocked[c.in.link]:
			return written, opError("write", c.remote, syscall.ECONNRESET)
		case expired(c.writeDeadline):
			return written, opError("write", c.remote, os.ErrDeadlineExceeded)
		case p.buffered >= windowBytes:
			p.waitLocked(c.writeDeadline)
			continue
		}
		data := bytes.Clone(b[written:min(len(b), written+windowBytes-p.buffered)])
		p.segments = append(p.segments, segment{data, time.Now().Add(n.delays[p.link])})
		p.buffered += len(data)
		written += len(data)
		p.changed.Broadcast()
	}
	return written, nil
}

func (c *conn) Close() error {
	c.owner.net.mu.Lock()
	defer c.owner.net.mu.Unlock()
	c.closeLocked()
	return nil
}

// SetLinger with 0 seconds makes Close reset the connection, as net.TCPConn.SetLinger does.
func (c *conn) SetLinger(seconds int) error {
	c.owner.net.mu.Lock()
	defer c.owner.net.mu.Unlock()
	c.resetOnClose = seconds == 0
	return nil
}

func (c *conn) closeLocked() {
	if c.resetOnClose {
		c.in.resetLocked()
		c.out.resetLocked()
	}
	c.in.readerClosed, c.out.writerClosed = true, true
	c.wakeLocked()
	delete(c.owner.net.conns, c)
}

func (c *conn) wakeLocked() {
	c.in.changed.Broadcast()
	c.out.changed.Broadcast()
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

func (c *conn) SetDeadline(t time.Time) error {
	return c.setDeadlines(t, &c.readDeadline, &c.writeDeadline)
}
func (c *conn) SetReadDeadline(t time.Time) error  { return c.setDeadlines(t, &c.readDeadline) }
func (c *conn) SetWriteDeadline(t time.Time) error { return c.setDeadlines(t, &c.writeDeadline) }

func (c *conn) setDeadlines(t time.Time, deadlines ...*time.Time) error {
	c.owner.net.mu.Lock()
	defer c.owner.net.mu.Unlock()
	for _, d := range deadlines {
		*d = t
	}
	c.wakeLocked()
	return nil
}
