package peer

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/security/tlsconfig"
)

const (
	// readBufferBytes holds a small response, so that it takes one system call. Of a large response,
	// only this much is copied.
	readBufferBytes = 4 << 10
	// coalesceBytesMax is the largest body that is copied behind its header, so that both share one
	// TLS record.
	coalesceBytesMax = 8 << 10
	// responseBytesMax rejects a length that cannot be a response, before memory is allocated for it.
	responseBytesMax = 1 << 30
)

// Conn is a connection to another node. Requests are pipelined, and the other node responds in order. It is safe
// for concurrent use, unless it is from DialExclusive.
type Conn struct {
	socket           net.Conn // closing it never blocks, unlike closing a TLS connection
	stream           net.Conn // socket, or the TLS connection over it
	addr             string
	clientID         string
	remote           Identity
	isClusterChecked bool // both nodes knew their cluster ID when the connection was opened
	clock            env.Clock

	reads atomic.Uint64 // the number of reads that returned bytes of a response, other than a probe's

	writing chan struct{} // one slot; held while a request is written
	header  []byte        // guarded by writing

	mu struct {
		sync.Mutex
		calls       []*call // requests that await their response, oldest first
		correlation int32
		err         error // why the connection was closed
		roundTrips  roundTrips
	}
	done chan struct{} // closed with the socket

	in       *bufio.Reader
	isShared bool           // a goroutine of its own reads the responses
	reading  sync.WaitGroup // that goroutine
}

// call is a request that awaits its response.
type call struct {
	correlation int32
	flexible    bool      // the response header has tagged fields
	body        []byte    // the caller's buffer, and then the response
	probedAt    time.Time // when it was sent, if it only measures the round trip
	err         error
	done        chan struct{}
}

// newConn returns an exclusive connection.
func newConn(e env.Env, socket, stream net.Conn, addr, clientID string) *Conn {
	return &Conn{
		socket:   socket,
		stream:   stream,
		addr:     addr,
		clientID: clientID,
		clock:    e.Clock,
		writing:  make(chan struct{}, 1),
		done:     make(chan struct{}),
		in:       bufio.NewReaderSize(stream, readBufferBytes),
	}
}

// share lets several goroutines await responses.
func (c *Conn) share(e env.Env) {
	c.isShared = true
	e.Spawn(&c.reading, "peer connection", func() { // ends when the socket is closed
		for c.receive() {
		}
	})
}

// Remote returns the identity that the other node stated when the connection was opened.
func (c *Conn) Remote() Identity { return c.remote }

// Reads returns a number that grows whenever bytes of a response arrive, even if they do not complete it.
func (c *Conn) Reads() uint64 { return c.reads.Load() }

// Done returns a channel that is closed once either side has closed the connection, even if it was
// idle.
func (c *Conn) Done() <-chan struct{} { return c.done }

func (c *Conn) isClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.err != nil
}

// Close closes the connection and fails the requests in flight. It is idempotent.
func (c *Conn) Close() {
	c.fail(net.ErrClosed)
	c.reading.Wait()
}

// fail closes the socket. Only the first cause is kept.
func (c *Conn) fail(cause error) {
	c.mu.Lock()
	if c.mu.err == nil {
		c.mu.err = fmt.Errorf("connection to %s: %w", c.addr, cause)
		close(c.done)
	}
	c.mu.Unlock()
	_ = c.socket.Close() // it may be closed already
}

// Request sends req, whose version the caller has set, and returns the response. Errors are as for
// RoundTrip.
func (c *Conn) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	body, err := c.RoundTrip(ctx, wire.Key(req.Key()), req.GetVersion(), req.AppendTo(nil), nil /* buf */)
	if err != nil {
		return nil, err
	}
	return decodeResponse(req, body, c.addr)
}

func decodeResponse(req kmsg.Request, body []byte, addr string) (kmsg.Response, error) {
	resp := req.ResponseKind()
	resp.SetVersion(req.GetVersion())
	if err := resp.ReadFrom(body); err != nil {
		return nil, fmt.Errorf("malformed %s response from %s: %w", wire.Key(req.Key()), addr, err)
	}
	return resp, nil
}

// RoundTrip sends a request body and returns the response body. The response is read into buf if its
// capacity suffices; buf may be nil. Neither slice is retained.
//
// If ctx ends first, the connection is closed, which also fails the other requests in flight. An
// error that does not wrap ErrNotSent leaves the outcome of the request unknown.
func (c *Conn) RoundTrip(ctx context.Context, key wire.Key, version int16, body, buf []byte) ([]byte, error) {
	// The response header of ApiVersions has no tagged fields in any version.
	r := &call{flexible: key.Flexible(version) && key != wire.ApiVersions, body: buf, done: make(chan struct{})}
	if err := c.send(ctx, key, version, body, r); err != nil {
		return nil, err
	}
	if !c.isShared {
		c.receiveAll(ctx)
		return r.body, r.err
	}
	select {
	case <-r.done:
	case <-ctx.Done():
		c.fail(context.Cause(ctx))
		<-r.done // the reader may still be writing to buf
	}
	return r.body, r.err
}

// Send sends a request that has no response. A nil error means only that the operating system has
// accepted the bytes.
func (c *Conn) Send(ctx context.Context, key wire.Key, version int16, body []byte) error {
	return c.send(ctx, key, version, body, nil /* call */)
}

// send writes one request. If r is not nil, it is queued for the reader, which then also reports a
// write error.
func (c *Conn) send(ctx context.Context, key wire.Key, version int16, body []byte, r *call) error {
	if ctx.Err() != nil {
		return notSentError{context.Cause(ctx)}
	}
	select {
	case c.writing <- struct{}{}:
		defer func() { <-c.writing }()
	case <-ctx.Done():
		return notSentError{context.Cause(ctx)}
	}
	correlation, err := c.enqueue(r)
	if err != nil {
		return notSentError{err}
	}
	c.header = appendRequestHeader(c.header[:0], key, version, correlation, c.clientID, len(body))
	stop := context.AfterFunc(ctx, func() { c.fail(context.Cause(ctx)) })
	if len(body) <= coalesceBytesMax {
		c.header = append(c.header, body...)
		_, err = c.stream.Write(c.header)
	} else {
		_, err = (&net.Buffers{c.header, body}).WriteTo(c.stream)
	}
	stop()
	if err == nil {
		return nil
	}
	c.fail(err)
	if r != nil {
		return nil
	}
	return fmt.Errorf("connection to %s: %w", c.addr, err)
}

// enqueue assigns the next correlation ID and queues r, unless it is nil.
func (c *Conn) enqueue(r *call) (correlation int32, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.err != nil {
		return 0, c.mu.err
	}
	c.mu.correlation++
	if r != nil {
		r.correlation = c.mu.correlation
		c.mu.calls = append(c.mu.calls, r)
	}
	return c.mu.correlation, nil
}

// appendRequestHeader appends the frame length and the request header for a body of bodyLen bytes.
func appendRequestHeader(
	dst []byte, key wire.Key, version int16, correlation int32, clientID string, bodyLen int,
) []byte {
	dst = append(dst, 0, 0, 0, 0) // the length, which is filled in below
	dst = binary.BigEndian.AppendUint16(dst, uint16(key))
	dst = binary.BigEndian.AppendUint16(dst, uint16(version))
	dst = binary.BigEndian.AppendUint32(dst, uint32(correlation))
	dst = binary.BigEndian.AppendUint16(dst, uint16(len(clientID)))
	dst = append(dst, clientID...)
	if key.Flexible(version) {
		dst = append(dst, 0) // no tagged fields
	}
	binary.BigEndian.PutUint32(dst, uint32(len(dst)-4+bodyLen)) // the length does not count itself
	return dst
}

// receiveAll completes the calls of an exclusive connection. A probe may precede that of the caller.
func (c *Conn) receiveAll(ctx context.Context) {
	defer context.AfterFunc(ctx, func() { c.fail(context.Cause(ctx)) })()
	for c.oldestCall() != nil {
		c.receive()
	}
}

// receive completes the oldest call. If the connection fails, it fails all calls and returns false.
func (c *Conn) receive() (ok bool) {
	err := c.readResponse(c.in)
	if err == nil {
		return true
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errors.New("closed by the other side")
	}
	c.fail(tlsconfig.Explain(err))
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.mu.calls {
		r.body, r.err = nil, c.mu.err
		close(r.done)
	}
	c.mu.calls = nil
	return false
}

// readResponse reads the response to the oldest call and completes that call.
func (c *Conn) readResponse(in *bufio.Reader) error {
	const headBytes = 8 // the length, and the correlation ID, which the length includes
	head, err := in.Peek(headBytes)
	if err != nil {
		return err
	}
	size := int(int32(binary.BigEndian.Uint32(head))) - 4 // without the correlation ID
	correlation := int32(binary.BigEndian.Uint32(head[4:]))
	_, _ = in.Discard(headBytes) // the bytes are buffered
	r := c.oldestCall()
	isExpected := r != nil && r.correlation == correlation
	if !isExpected || size < 0 || size > responseBytesMax {
		return fmt.Errorf("unexpected response of %d bytes with correlation ID %d", size, correlation)
	}
	if r.flexible {
		// Neither Moldau nor Kafka defines tagged fields for the response header.
		if tags, err := in.ReadByte(); err != nil || tags != 0 || size == 0 {
			return errors.Join(errors.New("malformed response header"), err)
		}
		size--
	}
	if cap(r.body) < size {
		r.body = make([]byte, size, size+cap(r.body)/8) // a reused buffer must not grow in tiny steps
	}
	r.body = r.body[:size]
	if err := c.readBody(in, r); err != nil {
		return err
	}
	c.mu.Lock()
	c.mu.calls = append(c.mu.calls[:0], c.mu.calls[1:]...)
	c.mu.Unlock()
	close(r.done)
	return nil
}

// readBody fills r.body.
func (c *Conn) readBody(in io.Reader, r *call) error {
	isProbe := !r.probedAt.IsZero()
	if isProbe {
		c.recordRoundTrip(r.probedAt)
	}
	for rest := r.body; len(rest) > 0; {
		n, err := in.Read(rest)
		rest = rest[n:]
		if err != nil && len(rest) > 0 {
			return err
		}
		if !isProbe {
			c.reads.Add(1)
		}
	}
	return nil
}

func (c *Conn) oldestCall() *call {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.mu.calls) == 0 {
		return nil
	}
	return c.mu.calls[0]
}
