// Package memnet is an in-memory TCP network with several hosts, for tests that inject faults.
//
// A [Process] implements env.Net for one process on one host. Killing it closes its sockets, as the
// operating system would. A blocked link holds data back until it is unblocked, as TCP's
// retransmission would; a host that has lost power is a killed process behind blocked links.
//
// All waiting uses package time and sync.Cond, so the network works inside testing/synctest.
package memnet

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"
)

// firstEphemeralPort is the first port that is assigned automatically.
const firstEphemeralPort = 32768

// Network connects hosts, which are named by IP address. It is safe for concurrent use.
type Network struct {
	mu        sync.Mutex // guards the network and all its processes, listeners and connections
	changed   sync.Cond  // signaled when a link is unblocked or a listener changes
	listeners map[netip.AddrPort]*listener
	conns     map[*conn]struct{}
	blocked   map[link]bool
	delays    map[link]time.Duration
	lastPort  uint16 // the port that was last assigned automatically
}

// link is one direction between two hosts.
type link struct{ from, to netip.Addr }

// New returns a network without faults.
func New() *Network {
	n := &Network{
		listeners: make(map[netip.AddrPort]*listener),
		conns:     make(map[*conn]struct{}),
		blocked:   make(map[link]bool),
		delays:    make(map[link]time.Duration),
		lastPort:  firstEphemeralPort - 1,
	}
	n.changed.L = &n.mu
	return n
}

func parseLink(from, to string) link { return link{netip.MustParseAddr(from), netip.MustParseAddr(to)} }

// Block stops the delivery of data from one host to another. The opposite direction keeps working
// on existing connections; new connections wait.
func (n *Network) Block(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.blocked[parseLink(from, to)] = true
}

// Delay makes data that is written from now on take d from one host to another.
func (n *Network) Delay(from, to string, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delays[parseLink(from, to)] = d
}

// Heal removes all blocks and delays.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.blocked)
	clear(n.delays)
	n.changed.Broadcast()
	for c := range n.conns {
		c.wakeLocked()
	}
}

// Reset aborts the connections between two hosts and discards the data in flight.
func (n *Network) Reset(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.in.link == parseLink(a, b) {
			c.in.resetLocked()
			c.out.resetLocked()
		}
	}
}

// Process is a process on a host. It implements env.Net.
type Process struct {
	net    *Network
	host   netip.Addr
	killed bool
}

// NewProcess returns a new process on the host with the given IP address.
func (n *Network) NewProcess(host string) *Process {
	return &Process{net: n, host: netip.MustParseAddr(host)}
}

// Kill closes the listeners and connections of the process and makes its later calls fail.
func (p *Process) Kill() {
	n := p.net
	n.mu.Lock()
	defer n.mu.Unlock()
	p.killed = true
	for _, l := range n.listeners {
		if l.owner == p {
			l.closeLocked()
		}
	}
	for c := range n.conns {
		if c.owner == p {
			c.closeLocked()
		}
	}
	n.changed.Broadcast()
}

// resolve parses host:port. An empty, unspecified or loopback host is the process's own.
func (p *Process) resolve(address string) (netip.AddrPort, error) {
	host, portText, err := net.SplitHostPort(address)
	if err != nil {
		return netip.AddrPort{}, err
	}
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("address %s: %w", address, err)
	}
	ip := p.host
	if host != "" && host != "localhost" {
		if ip, err = netip.ParseAddr(host); err != nil {
			return netip.AddrPort{}, fmt.Errorf("lookup %s: no such host", host)
		}
	}
	if ip.IsUnspecified() || ip.IsLoopback() {
		ip = p.host
	}
	return netip.AddrPortFrom(ip, uint16(port)), nil
}

// ephemeralLocked returns host with the next automatic port on which nothing listens.
func (n *Network) ephemeralLocked(host netip.Addr) netip.AddrPort {
	for {
		n.lastPort = max(n.lastPort+1, firstEphemeralPort) // starts over when the uint16 wraps
		if addr := netip.AddrPortFrom(host, n.lastPort); n.listeners[addr] == nil {
			return addr
		}
	}
}

// Listen implements env.Net. Port 0 selects a free port.
func (p *Process) Listen(_ context.Context, address string) (net.Listener, error) {
	addr, err := p.resolve(address)
	if err != nil {
		return nil, err
	}
	n := p.net
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case p.killed:
		return nil, net.ErrClosed
	case addr.Addr() != p.host:
		return nil, opError("listen", addr, syscall.EADDRNOTAVAIL)
	case n.listeners[addr] != nil:
		return nil, opError("listen", addr, syscall.EADDRINUSE)
	case addr.Port() == 0:
		addr = n.ephemeralLocked(p.host)
	}
	l := &listener{owner: p, addr: addr}
	n.listeners[addr] = l
	return l, nil
}

// Dial implements env.Net. It waits while either direction is blocked, and fails with ECONNREFUSED if
// nothing listens at address.
func (p *Process) Dial(ctx context.Context, address string) (net.Conn, error) {
	addr, err := p.resolve(address)
	if err != nil {
		return nil, err
	}
	n := p.net
	defer context.AfterFunc(ctx, func() { n.broadcast(&n.changed) })()
	n.mu.Lock()
	defer n.mu.Unlock()
	out := link{p.host, addr.Addr()}
	back := link{addr.Addr(), p.host}
	for (n.blocked[out] || n.blocked[back]) && ctx.Err() == nil && !p.killed {
		n.changed.Wait()
	}
	l := n.listeners[addr]
	switch {
	case p.killed:
		return nil, opError("dial", addr, net.ErrClosed)
	case ctx.Err() != nil:
		return nil, opError("dial", addr, ctx.Err())
	case l == nil:
		return nil, opError("dial", addr, syscall.ECONNREFUSED)
	}
	local := n.ephemeralLocked(p.host)
	requests := n.newPipe(out)
	responses := n.newPipe(back)
	client := &conn{owner: p, local: local, remote: addr, in: responses, out: requests}
	server := &conn{owner: l.owner, local: addr, remote: local, in: requests, out: responses}
	n.conns[client], n.conns[server] = struct{}{}, struct{}{}
	l.backlog = append(l.backlog, server)
	n.changed.Broadcast()
	return client, nil
}

// broadcast wakes the waiters of c. It takes the lock, so that a goroutine that is about to wait
// does not miss the signal.
func (n *Network) broadcast(c *sync.Cond) {
	n.mu.Lock()
	defer n.mu.Unlock()
	c.Broadcast()
}

// opError wraps err as package net does. Clients decide by these types whether to retry.
func opError(op string, addr netip.AddrPort, err error) error {
	if _, ok := err.(syscall.Errno); ok {
		err = os.NewSyscallError(op, err)
	}
	return &net.OpError{Op: op, Net: "tcp", Addr: net.TCPAddrFromAddrPort(addr), Err: err}
}

type listener struct {
	owner   *Process
	addr    netip.AddrPort
	backlog []*conn
	closed  bool
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

func (l *listener) Accept() (net.Conn, error) {
	n := l.owner.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for len(l.backlog) == 0 {
		if l.closed {
			return nil, opError("accept", l.addr, net.ErrClosed)
		}
		n.changed.Wait()
	}
	c := l.backlog[0]
	l.backlog = l.backlog[1:]
	return c, nil
}

func (l *listener) Close() error {
	l.owner.net.mu.Lock()
	defer l.owner.net.mu.Unlock()
	l.closeLocked()
	return nil
}

func (l *listener) closeLocked() {
	if l.closed {
		return
	}
	for _, c := range l.backlog {
		c.closeLocked()
	}
	l.closed, l.backlog = true, nil
	delete(l.owner.net.listeners, l.addr)
	l.owner.net.changed.Broadcast()
}
