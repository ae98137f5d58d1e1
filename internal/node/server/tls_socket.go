package server

import (
	"fmt"
	"net"
	"sync/atomic"
)

const (
	// socketBatchBytes is the most that one system call transfers for a TLS connection.
	socketBatchBytes = 256 << 10
	// handshakeBytesMax limits what a client may send during the handshake, and thereby the memory
	// that crypto/tls holds for it. A chain of five RSA-4096 certificates needs a quarter of it.
	handshakeBytesMax = 32 << 10
)

// tlsSocket is the connection under crypto/tls, which by itself makes one or two system calls for
// every record of 16 KiB. tlsSocket transfers many records at once, in buffers that it holds only
// during a large request or response. It also bounds the cost of the handshake.
//
// It must not expose the file descriptor: sendfile would bypass the encryption.
type tlsSocket struct {
	net.Conn
	closed <-chan struct{}
	heard  *atomic.Bool // set once the client has sent something

	// slots is not nil during the handshake, which holds a slot while it computes but not while it
	// waits for the client. A burst of handshakes then leaves CPU to the established connections, and
	// a slow client delays nobody.
	slots          chan struct{}
	hasSlot        bool
	handshakeBytes int

	// Owned by the reader.
	expected int    // plaintext bytes that are missing from the current request
	in       []byte // pooled; nil unless unread is not empty
	unread   []byte

	// toBatch is the number of bytes after which Write sends what it has collected.
	toBatch atomic.Int64
	out     []byte // pooled; guarded by the write lock of the tls.Conn
}

// runHandshake calls handshake, which begins by reading, within the limits for handshakes.
func (s *tlsSocket) runHandshake(handshake func() error) error {
	err := handshake()
	s.releaseSlot()
	s.slots = nil
	return err
}

// withoutSlot runs a system call of the handshake, and then waits for the turn to compute.
func (s *tlsSocket) withoutSlot(transfer func([]byte) (int, error), p []byte) (int, error) {
	s.releaseSlot()
	n, err := transfer(p)
	if err != nil {
		return n, err
	}
	select {
	case s.slots <- struct{}{}:
		s.hasSlot = true
		return n, nil
	case <-s.closed:
		return 0, net.ErrClosed
	}
}

func (s *tlsSocket) releaseSlot() {
	if s.hasSlot {
		s.hasSlot = false
		<-s.slots
	}
}

// Read implements net.Conn.
func (s *tlsSocket) Read(p []byte) (int, error) {
	if s.slots != nil {
		if s.handshakeBytes >= handshakeBytesMax {
			return 0, fmt.Errorf("the client has sent more than %d bytes during the handshake", handshakeBytesMax)
		}
		n, err := s.withoutSlot(s.Conn.Read, p)
		s.handshakeBytes += n
		s.heard.Store(s.handshakeBytes > 0)
		return n, err
	}
	if len(s.unread) == 0 {
		if s.expected <= recordBytes {
			return s.Conn.Read(p)
		}
		s.in = buffers.get(capacity(min(s.expected, socketBatchBytes)))
		n, err := s.Conn.Read(s.in)
		if s.unread = s.in[:n]; n == 0 {
			s.releaseInput()
			return 0, err
		}
	}
	n := copy(p, s.unread)
	if s.unread = s.unread[n:]; len(s.unread) == 0 {
		s.releaseInput()
	}
	return n, nil
}

func (s *tlsSocket) releaseInput() {
	buffers.put(s.in)
	s.in, s.unread = nil, nil
}

// batchWrites announces that n bytes of plaintext, at most encryptBatchBytes, are about to be written
// to the tls.Conn. A record is longer than its plaintext, so Write sends the batch with the last
// record at the latest. It thus runs under the tls.Conn's lock, in order with any alert.
func (s *tlsSocket) batchWrites(n int) { s.toBatch.Store(int64(n)) }

// Write implements net.Conn.
func (s *tlsSocket) Write(p []byte) (int, error) {
	if s.slots != nil {
		return s.withoutSlot(s.Conn.Write, p)
	}
	more := s.toBatch.Add(-int64(len(p))) > 0
	if s.out == nil {
		if !more {
			return s.Conn.Write(p)
		}
		s.out = buffers.get(socketBatchBytes)[:0]
	}
	if s.out = append(s.out, p...); more {
		return len(p), nil
	}
	_, err := s.Conn.Write(s.out)
	buffers.put(s.out)
	s.out = nil
	return len(p), err
}
