package cluster

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
)

// sockets is the network of one process. It tracks the open sockets, so that a kill can close them.
type sockets struct {
	net env.Net
	mu  struct {
		sync.Mutex
		open map[io.Closer]bool // nil after Kill
	}
}

func newSockets(network env.Net) *sockets {
	s := &sockets{net: network}
	s.mu.open = make(map[io.Closer]bool)
	return s
}

// Listen retries for a while. If the test is starting a child process, that process holds a copy of
// the port's previous listener between its fork and its exec.
func (s *sockets) Listen(ctx context.Context, address string) (net.Listener, error) {
	deadline := time.Now().Add(10 * time.Second)
	for {
		l, err := s.listenOnce(ctx, address)
		if err == nil || s.isClosed() || time.Now().After(deadline) {
			return l, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(5 * time.Millisecond):
		}
	}
}

func (s *sockets) listenOnce(ctx context.Context, address string) (net.Listener, error) {
	// The lock is held while binding, so that a killed process never takes its successor's port.
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.open == nil {
		return nil, net.ErrClosed
	}
	l, err := s.net.Listen(ctx, address)
	if err != nil {
		return nil, err
	}
	s.mu.open[l] = true
	return listener{l, s}, nil
}

func (s *sockets) Dial(ctx context.Context, address string) (net.Conn, error) {
	if s.isClosed() {
		return nil, net.ErrClosed
	}
	return s.track(s.net.Dial(ctx, address))
}

// track takes the result of a dial or an accept.
func (s *sockets) track(c net.Conn, err error) (net.Conn, error) {
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.open == nil {
		_ = c.Close() // the connection was never used
		return nil, net.ErrClosed
	}
	s.mu.open[c] = true
	return conn{c, s}, nil
}

func (s *sockets) isClosed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.open == nil
}

// Kill closes the open sockets and prevents new ones.
func (s *sockets) Kill() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for socket := range s.mu.open {
		_ = socket.Close() // fails only if it is closed already
	}
	s.mu.open = nil
}

// listener stays in sockets.mu.open after it is closed. Unlike connections, a process has only a
// few.
type listener struct {
	net.Listener
	sockets *sockets
}

func (l listener) Accept() (net.Conn, error) { return l.sockets.track(l.Listener.Accept()) }

type conn struct {
	net.Conn
	sockets *sockets
}

func (c conn) Close() error {
	c.sockets.mu.Lock()
	delete(c.sockets.mu.open, c.Conn)
	c.sockets.mu.Unlock()
	return c.Conn.Close()
}

// port is a reserved loopback port. An idle connection to it keeps the operating system from
// assigning it to another socket while its broker is down, but does not prevent listening on it.
type port struct {
	address string
	ends    [2]net.Conn
}

func reservePort() (*port, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("reserve a port: %w", err)
	}
	defer l.Close()
	p := &port{address: l.Addr().String()}
	if p.ends[0], err = net.Dial("tcp", p.address); err == nil {
		p.ends[1], err = l.Accept()
	}
	if err != nil {
		p.release()
		return nil, fmt.Errorf("reserve a port: %w", err)
	}
	return p, nil
}

func (p *port) release() {
	for _, end := range p.ends {
		if end != nil {
			_ = end.Close() // nothing was written
		}
	}
}
