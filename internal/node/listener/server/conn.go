package server

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/node/listener/prelogin"
	"github.com/moldau/moldau/internal/proto/wire"
)

// conn is an accepted connection. Its reader is the goroutine that runs serve and the handlers.
type conn struct {
	srv      *Server
	nc       net.Conn        // the socket; closing it never blocks, unlike closing tls
	stream   io.ReadWriter   // carries the requests and responses: nc or tls
	raw      syscall.RawConn // nil if nc is not an OS socket, or if the stream is encrypted
	listener Listener
	ip       string
	peer     Peer
	budget   *Budget                        // for request frames; owned by the reader
	internal atomic.Bool                    // the caller is another node
	node     atomic.Pointer[wire.Identity]  // copy of Peer.Node
	software atomic.Pointer[clientSoftware] // copy of Peer's software name and version, for metrics

	traffic connTraffic
	// idleAllowed extends connections.max.idle.ms for this connection, in nanoseconds.
	idleAllowed atomic.Int64

	// prelogin counts the connection among those that have not logged in, whose number and time are
	// limited. It is nil on a listener that needs no login, and its methods then do nothing.
	prelogin *prelogin.Conn

	// Set by the handshake on a TLS listener.
	tls       *tls.Conn
	tlsSocket *tlsSocket

	// Read side, touched by the reader only.
	in             []byte // in[inStart:inEnd] has been read from the socket and not yet consumed
	inStart, inEnd int
	largestRequest int                 // in bytes; sizes the first buffer of the next request
	memoryWait     time.Duration       // time the current request waited for the budget
	hadRequest     bool                // it has sent one that is not part of a login
	isLargeLogin   bool                // the current request is large, and precedes the login
	session        Session             // nil without SASL
	onClose        map[wire.Key]func() // called after the close; at most one for each API key
	call           Call
	clientID       []byte // of the latest request, so that an unchanged one needs no new string
	out            Reply  // finished responses that are not written yet; empty while the writer has any

	// The writer goroutine and its queue are created for the first delayed response.
	queue    chan pendingResponse
	waiting  atomic.Int32   // responses queued or being written
	produces sync.WaitGroup // those of the waiting responses that belong to Produce requests
	writing  sync.WaitGroup

	// coldBurst counts the bytes that were sent from the disk and not from the page cache, so that
	// the connection can pause now and then in favor of producers. The goroutine that is sending
	// owns it.
	coldBurst coldBurst

	usedAt        atomic.Int64 // Unix nanoseconds of the last request or response
	mutedUntil    atomic.Int64 // Unix nanoseconds before which no further request is served; 0 for none
	loggingIn     atomic.Bool  // the TLS handshake or the SASL login is incomplete
	readDeadline  ioDeadline   // for receiving the rest of a request
	writeDeadline ioDeadline   // for sending the current response
	receivedData  atomic.Bool  // the client has sent something
	busy          atomic.Bool  // a request is being served

	// progressDeadline is for the next part of a request that holds memory of the listener's budget.
	progressDeadline ioDeadline

	closed   chan struct{}
	closing  sync.Once
	closeErr error // set before closed is closed
}

func newConn(s *Server, nc net.Conn, l Listener, ip string) *conn {
	c := &conn{
		srv:      s,
		nc:       nc,
		stream:   nc,
		listener: l,
		budget:   l.Budget,
		ip:       ip,
		closed:   make(chan struct{}),
	}
	c.peer = Peer{Listener: &c.listener, Remote: ip, Principal: Anonymous, awaitsLogin: l.NewSession != nil}
	if l.NewSession != nil {
		c.session = l.NewSession()
	}
	c.call.Peer, c.call.conn = &c.peer, c
	c.peer.UnusedSince = s.opt.Env.Clock.Now()
	c.usedAt.Store(c.peer.UnusedSince.UnixNano())
	c.loggingIn.Store(l.TLS != nil || c.session != nil)
	if sc, ok := nc.(syscall.Conn); ok && l.TLS == nil {
		c.raw, _ = sc.SyscallConn() // without it responses take the portable path
	}
	return c
}

// setSocketBuffers applies the configured buffer sizes to a client's connection. Connections from
// other nodes keep the operating system's automatic sizing, which cannot be turned on again: with
// Kafka's default of 100 KiB, every replica fetch would be sent in many steps.
func (c *conn) setSocketBuffers() {
	tc, ok := c.nc.(*net.TCPConn)
	if !ok {
		return
	}
	if n := c.srv.opt.Limits.SocketSendBytes; n > 0 {
		_ = tc.SetWriteBuffer(n) // a hint
	} else {
		limitUnsentBytes(tc)
	}
	if n := c.srv.opt.Limits.SocketReceiveBytes; n > 0 {
		_ = tc.SetReadBuffer(n) // a hint
	}
}

// closeWithError closes the connection. Only the first call has an effect. A non-nil cause is
// logged by serve.
func (c *conn) closeWithError(cause error) {
	c.closing.Do(func() {
		c.closeErr = cause
		close(c.closed)
		_ = c.nc.Close() // the reader and the writer notice
	})
}

// serve reads requests until the connection ends.
func (c *conn) serve() {
	c.in = buffers.get(readAhead)
	err := c.readLoop()
	c.srv.removeLargeLogin(c) // frees its share of the memory for large requests before a login
	switch {
	case isDisconnect(err), errors.Is(err, errHandshake):
		err = nil // a normal disconnect is not logged
	case errors.Is(err, errReset): // a handler wants a TCP reset, which a linger time of 0 causes
		if tcp, ok := c.nc.(interface{ SetLinger(seconds int) error }); ok {
			_ = tcp.SetLinger(0) // on failure the connection is merely closed
		}
		err = nil
	case errors.Is(err, io.ErrUnexpectedEOF): // the client left in the middle of a request
	default:
		// The server is closing the connection. First send the responses to earlier requests, as if
		// they had been served one at a time (W-5). Otherwise a producer would resend batches that
		// were already appended.
		_ = c.flush()
		c.stopWriter()
		if errors.As(err, new(respondedError)) {
			c.linger()
		} else if c.isLoggingIn() {
			// This counts as a failed login, whose outcome is delayed while failures are frequent.
			c.srv.opt.Prelogin.DelayFailure(ContextUntil(c.closed), c.srv.opt.Env.Clock, 0 /* usual delay */)
		}
	}
	c.closeWithError(err)
	for _, f := range c.onClose {
		f()
	}
	c.stopWriter()
	c.out.releaseRegions()
	buffers.put(c.out.Buf)
	buffers.put(c.in)
	if c.closeErr != nil {
		c.srv.metrics.ConnectionsFailed.Add(1)
		c.logFailure(c.closeErr)
	}
}

// lingerTimeout is how long a connection stays open after a response that ends it.
const lingerTimeout = time.Second

// linger gives the client time to read the last response and to close the connection first.
// kafka-python 3.0.13 discards a response if it reads the end of the stream together with it, and
// would not report a wrong password (findings/kafka-python-loses-the-login-error.sh).
func (c *conn) linger() {
	if c.nc.SetReadDeadline(c.srv.opt.Env.Clock.Now().Add(lingerTimeout)) == nil {
		_, _ = io.CopyN(io.Discard, c.nc, readAhead) // any outcome ends the connection
	}
}

// logFailure logs why the connection was closed. Anybody can cause failures, so their rate is limited,
// and those before a login cannot hide those of clients.
func (c *conn) logFailure(cause error) {
	limiter := c.srv.clientLog
	if c.isLoggingIn() {
		limiter = c.srv.loginLog
	}
	if !c.internal.Load() && !limiter.AllowN(c.srv.opt.Env.Clock.Now(), 1) {
		return
	}
	if unsupported, ok := errors.AsType[*UnsupportedVersionError](cause); ok {
		c.logUnsupportedVersion(unsupported)
		return
	}
	c.srv.opt.Logger.Warn("connection closed", "listener", c.listener.Name, "remote", c.nc.RemoteAddr().String(),
		"client", fmt.Sprintf("%.*s", loggedClientIDMax, c.call.ClientID), "reason", cause.Error())
}

// isDisconnect reports whether err means that the connection was closed or reset.
func isDisconnect(err error) bool {
	return err == io.EOF || errors.Is(err, net.ErrClosed) || errors.Is(err, io.ErrClosedPipe) || env.ClosedByPeer(err)
}

// stopWriter closes the response queue and waits for the writer goroutine to drain it.
func (c *conn) stopWriter() {
	if c.queue != nil {
		close(c.queue)
		c.queue = nil
		c.writing.Wait()
	}
}

func (c *conn) readLoop() error {
	if err := c.waitUntilUnmuted(); err != nil { // the address may be over its connection rate quota
		return err
	}
	if c.listener.TLS != nil {
		if err := c.handshake(); err != nil {
			return err
		}
	}
	for {
		frame, err := c.readFrame()
		if err != nil {
			return err
		}
		if c.isLoggingIn() {
			// A flood of idle connections then cannot evict this login.
			c.prelogin.MarkActive()
		}
		c.busy.Store(true)
		err = c.handle(frame)
		c.busy.Store(false)
		if !c.srv.spareFrames.keep(frame) {
			frame.release()
		}
		c.srv.removeLargeLogin(c)
		if err != nil {
			return err
		}
	}
}

// handle routes one request, runs its handler, and writes or queues the response.
func (c *conn) handle(f *requestFrame) error {
	now := c.srv.opt.Env.Clock.Now()
	c.usedAt.Store(now.UnixNano())
	raw := c.session != nil && c.session.ExpectsRawToken()
	head, body, err := c.parseHeader(f, raw)
	if err != nil {
		return fmt.Errorf("malformed request header: %w", err)
	}
	if err := c.checkAuthenticated(head.Key); err != nil {
		return err
	}
	if !c.hadRequest && !isLoginRequest(head.Key) {
		c.hadRequest = true
		if head.Key != wire.Hello { // other nodes begin with Hello
			c.setSocketBuffers()
		}
	}
	if !precedesMembership(head.Key) {
		c.peer.UnusedSince = time.Time{}
	}
	call := &c.call
	call.Key = head.Key
	call.Version = head.Version
	call.Arrived = now
	call.Body = body
	call.BlockedAt = time.Time{}
	call.Operation = ""
	if string(c.clientID) != string(head.ClientID) {
		c.clientID = append(c.clientID[:0], head.ClientID...)
		call.ClientID = string(c.clientID)
	}
	p := pendingResponse{
		key:         head.Key,
		version:     head.Version,
		correlation: head.CorrelationID,
		size:        len(f.bytes),
		arrived:     now,
		memoryWait:  c.memoryWait,
	}
	p.raw = raw
	p.internal = call.Internal()
	c.memoryWait = 0
	if err := c.runWithRecover(&p, func() { p.Pending = c.dispatch(call) }); err != nil {
		return err
	}
	c.traffic.countRequest(call, p.size)
	if p.write == nil && p.closeErr != nil {
		return p.closeErr
	}
	if p.write == nil { // no response, as for acks=0
		c.mute(p.throttle)
		c.srv.metrics.observe(&p, c.srv.opt.Env.Clock.Now())
		return nil
	}
	if !p.overlap && !p.isReady() { // the next request must not start before this response
		if err := c.awaitInline(&p); err != nil {
			return err
		}
	}
	if p.isReady() && c.waiting.Load() == 0 {
		return cmp.Or(c.respondInline(p), p.closeErr)
	}
	return cmp.Or(c.park(p), p.closeErr) // the writer goroutine sends it
}

// parseHeader splits a frame into header and body. A raw SASL token has no header.
func (c *conn) parseHeader(f *requestFrame, raw bool) (wire.Header, []byte, error) {
	if raw {
		return wire.Header{Key: wire.SaslAuthenticate, ClientID: c.clientID}, f.bytes, nil
	}
	return wire.ParseHeader(f.bytes)
}

// dispatch passes a request to the SASL session or to its handler.
func (c *conn) dispatch(call *Call) Pending {
	if c.session != nil {
		if p, handled := c.session.Intercept(call); handled {
			return p
		}
	}
	route, err := c.srv.opt.Router.Route(call.Key, call.Version, c.listener.Kind)
	if err != nil {
		return CloseConnection(err)
	}
	p := route.Handle(call)
	p.overlap = p.overlap || route.Overlap
	return p
}

// runWithRecover runs fn on behalf of p. It converts a panic into an error, so that a handler bug
// closes only this connection.
func (c *conn) runWithRecover(p *pendingResponse, fn func()) (err error) {
	defer func() {
		if r := recover(); r != nil {
			c.srv.metrics.Panics.Add(1)
			c.srv.opt.Logger.Error("a request handler panicked; its connection is closed", "key", p.key.String(),
				"version", p.version, "panic", fmt.Sprint(r), "stack", string(debug.Stack()))
			err = fmt.Errorf("internal error while serving %s", p.key)
		}
	}()
	fn()
	return nil
}

// osFile unwraps f to its underlying *os.File, if it has one.
func osFile(f env.File) (*os.File, bool) {
	for {
		switch x := f.(type) {
		case env.OSFile:
			return x.File, true
		case interface{ Unwrap() env.File }:
			f = x.Unwrap()
		default:
			return nil, false
		}
	}
}
