package subject

import (
	"io"
	"net"
	"sync"
)

// Proxy forwards TCP connections on the loopback interface, as a sidecar does.
type Proxy struct {
	address, target string
	running         sync.WaitGroup
	// gate is read-locked to forward bytes, and write-locked while the proxy is silent.
	gate sync.RWMutex

	mu struct {
		sync.Mutex
		listener net.Listener // nil while the proxy is stopped
		conns    []net.Conn   // all that were opened since the start
	}
}

// Start accepts connections until Stop is called.
func (p *Proxy) Start() error {
	listener, err := net.Listen("tcp", p.address)
	if err != nil {
		return err
	}
	p.mu.Lock()
	p.mu.listener = listener
	p.mu.Unlock()
	p.running.Go(func() {
		for {
			in, err := listener.Accept()
			if err != nil {
				return
			}
			p.forward(in)
		}
	})
	return nil
}

func (p *Proxy) forward(in net.Conn) {
	out, err := net.Dial("tcp", p.target)
	if err != nil {
		_ = in.Close() // the caller sees the failure as a closed connection
		return
	}
	closeBoth := func() {
		_ = in.Close() // either may be closed already
		_ = out.Close()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.listener == nil {
		closeBoth()
		return
	}
	p.mu.conns = append(p.mu.conns, in, out)
	for _, pair := range [][2]net.Conn{{in, out}, {out, in}} {
		p.running.Go(func() {
			defer closeBoth()
			_, _ = io.Copy(gatedWriter{pair[0], &p.gate}, pair[1]) // ends when either side closes
		})
	}
}

// Stop closes the port and all connections. The proxy must not be silent.
func (p *Proxy) Stop() {
	p.mu.Lock()
	if p.mu.listener != nil {
		_ = p.mu.listener.Close() // nothing is buffered
	}
	for _, conn := range p.mu.conns {
		_ = conn.Close() // it may be closed already
	}
	p.mu.listener = nil
	p.mu.conns = nil
	p.mu.Unlock()
	p.running.Wait()
}

// Silence forwards nothing until resume is called. It first waits for the writes in progress, so
// the peers must be reading. A connection stays open unless one of its peers closes it.
func (p *Proxy) Silence() (resume func()) {
	p.gate.Lock()
	return p.gate.Unlock
}

// gatedWriter waits for the gate before each write.
type gatedWriter struct {
	out  io.Writer
	gate *sync.RWMutex
}

func (w gatedWriter) Write(b []byte) (int, error) {
	w.gate.RLock()
	defer w.gate.RUnlock()
	return w.out.Write(b)
}
