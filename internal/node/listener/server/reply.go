package server

import (
	"context"
	"encoding/binary"
	"errors"
	"net"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// Region is a byte range of a file, or of another source, that is sent verbatim. Release is called
// once it has been sent or discarded.
type Region struct {
	File   env.File
	Source Source // replaces File and Pos if it is not nil
	Pos    int64
	Len    int
	// Reads tracks the file's recent readers. Old data that only one consumer reads is sent without
	// caching it, so that it evicts nothing from the page cache. If Reads is nil, the page cache is
	// always used.
	Reads   *env.ReadTracker
	Release func()
	Check   Check // nil if the recipient verifies the bytes of File
	// Owner, if not nil, is told when the bytes cannot be read. The response is already under way by
	// then, so the client only sees its connection close.
	Owner interface{ ReportCorruption(error) }
}

// Check verifies the bytes of a region before they are sent.
type Check interface {
	// IsRecent reports whether the bytes were just written, and so need no check while they are in the page cache.
	IsRecent() bool
	// NoteEvicted records that recent bytes have left the page cache.
	NoteEvicted()
	// Verify takes the next bytes, which must not be sent if it fails.
	Verify([]byte) error
}

// Source supplies the bytes of a region that is not in a file, such as records from tiered storage.
type Source interface {
	// Send passes all bytes to write, which does not retain them. It may wait until ctx ends.
	Send(ctx context.Context, write func([]byte) error) error
}

// Buffer is pooled memory for bytes that a response only passes on.
type Buffer []byte

// BorrowBuffer returns a Buffer of n arbitrary bytes.
func BorrowBuffer(n int) Buffer { return buffers.get(n) }

// Region returns b as a region, whose release returns b to the pool.
func (b Buffer) Region() Region {
	return Region{Source: b, Len: len(b), Release: func() { buffers.put(b) }}
}

// Send implements Source.
func (b Buffer) Send(_ context.Context, write func([]byte) error) error { return write(b) }

// Reply is a response being built: encoded bytes interleaved with file regions.
type Reply struct {
	// Buf holds the encoded bytes, starting with the frame length and the response header. Encoders
	// append to it.
	Buf []byte

	splices     []splice
	regionBytes int
	failed      error              // set by Fail
	mute        time.Duration      // set by Mute
	counts      *RequestMetrics    // for the response's API key; may be nil
	onError     func(errcode.Code) // may be nil

	batch writeBatch // memory that the sender reuses for its vectored writes
}

// Fail abandons the response and closes the connection with the given cause.
func (r *Reply) Fail(cause error) { r.failed = cause }

// CountErrorCode adds the code of one topic, partition or other resource to the metrics (O-22).
func (r *Reply) CountErrorCode(code errcode.Code) {
	if r.onError != nil && code != errcode.None {
		r.onError(code)
	}
	if r.counts != nil {
		r.counts.codeCounter(code).Add(1)
	}
}

// Mute throttles the connection: no request is served for d after the response is sent (W-6).
func (r *Reply) Mute(d time.Duration) { r.mute = max(r.mute, d) }

// ThrottleMillis returns the throttle time so far, for the response's throttle_time_ms.
func (r *Reply) ThrottleMillis() int32 { return int32(r.mute.Milliseconds()) }

type splice struct {
	at     int // the region is inserted before Buf[at]
	region Region
}

// SpliceAt inserts a region before Buf[at]. Calls must be in ascending order of at.
func (r *Reply) SpliceAt(at int, region Region) {
	r.splices = append(r.splices, splice{at, region})
	r.regionBytes += region.Len
}

// Size is the number of bytes that the response has on the wire.
func (r *Reply) Size() int { return len(r.Buf) + r.regionBytes }

// mayShareWrite reports whether r can wait for the next response, because it is small and has neither regions nor a
// throttle time.
func (r *Reply) mayShareWrite() bool {
	return len(r.splices) == 0 && r.Size() <= flushThreshold && r.mute <= 0
}

// writeLength fills in the length of the frame that starts at Buf[start].
func (r *Reply) writeLength(start int) {
	binary.BigEndian.PutUint32(r.Buf[start:], uint32(len(r.Buf)-start-lengthBytes+r.regionBytes))
}

func (r *Reply) releaseRegions() {
	for i := range r.splices {
		r.splices[i].region.Release()
		r.splices[i] = splice{}
	}
	r.splices, r.regionBytes = r.splices[:0], 0
}

// Pending is a response that may not be ready yet. The zero value sends no response, as for acks=0
// (W-7).
type Pending struct {
	ready    <-chan struct{}
	poll     func(closed <-chan struct{})
	write    func(*Reply)
	cancel   func()
	overlap  bool  // the next request may start before this response is ready
	closeErr error // closes the connection, after the response if there is one

	throttle time.Duration
	encoded  func(took time.Duration)
}

// Now returns a response that is ready to encode. write is called even if the connection closes
// first, so that its regions are released.
func Now(write func(*Reply)) Pending { return Pending{write: write} }

// Later returns a response that write encodes once ready is closed. If the connection closes first,
// cancel is called instead of write so that the waiter can be unregistered. cancel may be nil.
func Later(ready <-chan struct{}, write func(*Reply), cancel func()) Pending {
	return Pending{ready: ready, write: write, cancel: cancel}
}

// Poll returns a response for which the connection waits by calling poll. poll must return when the
// response is ready or closed is closed. If the connection closes first, cancel is called instead
// of write.
func Poll(poll func(closed <-chan struct{}), write func(*Reply), cancel func()) Pending {
	return Pending{poll: poll, write: write, cancel: cancel}
}

// Overlapping returns p with permission for the next request to start before p is ready.
func (p Pending) Overlapping() Pending {
	p.overlap = true
	return p
}

// Throttled returns p with a throttle time of at least d, for which no request is served after the
// response. Without a response, the connection is muted at once.
func (p Pending) Throttled(d time.Duration) Pending {
	p.throttle = max(p.throttle, d)
	return p
}

// AfterEncoding returns p with a function that receives the time taken to encode the response.
func (p Pending) AfterEncoding(report func(took time.Duration)) Pending {
	p.encoded = report
	return p
}

// OnError returns p, which must have a response, with a function that receives each of its error codes.
func (p Pending) OnError(report func(errcode.Code)) Pending {
	write := p.write
	p.write = func(r *Reply) {
		r.onError = report
		write(r)
		r.onError = nil
	}
	return p
}

// ThenClose returns p, which must be ready, with the connection closing after the response.
func (p Pending) ThenClose(cause error) Pending {
	p.closeErr = respondedError{cause}
	return p
}

// respondedError is a reason to close a connection that the last response has told the client.
type respondedError struct{ error }

func (e respondedError) Unwrap() error { return e.error }

// HasResponse reports whether p sends a response.
func (p Pending) HasResponse() bool { return p.write != nil }

// NoResponse returns a Pending that sends nothing.
func NoResponse() Pending { return Pending{} }

// CloseConnection returns a Pending that closes the connection without a response.
func CloseConnection(cause error) Pending { return Pending{closeErr: cause} }

// errReset is the cause of ResetConnection.
var errReset = errors.New("the connection is reset")

// ResetConnection returns a Pending that aborts the connection with a TCP reset and logs nothing.
// Clients retry after a reset, whereas franz-go fails its records if a connection is closed in the
// orderly way before the first response, which it takes for a TLS or SASL mistake.
func ResetConnection() Pending { return Pending{closeErr: errReset} }

// Await waits for the response and returns its body, including the contents of its regions, or nil
// if there is no response. It lets the node itself and tests call handlers without a connection.
// Unlike a connection, it encodes a response from Poll even if closed has ended the wait, because
// the caller can still use the error in it.
func (p Pending) Await(closed <-chan struct{}) ([]byte, error) {
	if p.write == nil {
		return nil, p.closeErr
	}
	if p.poll != nil {
		p.poll(closed)
	}
	if p.ready != nil {
		select {
		case <-p.ready:
		case <-closed:
			if p.cancel != nil {
				p.cancel()
			}
			return nil, net.ErrClosed
		}
	}
	r := Reply{mute: p.throttle}
	defer r.releaseRegions()
	p.write(&r)
	if r.failed != nil {
		return nil, r.failed
	}
	var body []byte
	from := 0
	for _, splice := range r.splices {
		body = append(body, r.Buf[from:splice.at]...)
		from = splice.at
		var err error
		if body, err = splice.region.appendTo(body, closed); err != nil {
			return nil, err
		}
	}
	return append(body, r.Buf[from:]...), nil
}

func (r Region) appendTo(dst []byte, closed <-chan struct{}) ([]byte, error) {
	if r.Source != nil {
		err := r.Source.Send(ContextUntil(closed), func(b []byte) error {
			dst = append(dst, b...)
			return nil
		})
		return dst, err
	}
	b := make([]byte, r.Len)
	err := r.read(b, 0 /* at */)
	return append(dst, b...), r.reportIfUnreadable(err)
}
