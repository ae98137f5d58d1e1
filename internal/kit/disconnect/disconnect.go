// Package disconnect lets a test show a Kafka client what it sees of a broker that dies: a
// connection that closes in place of a response.
package disconnect

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"sync/atomic"

	"github.com/moldau/moldau/internal/kit/env"
)

// lossesPerKey is how many responses are lost for each API key. After the first loss, the client
// repeats the request on a new connection. The second loss closes that connection before it has
// delivered any response, a case that clients treat specially.
const lossesPerKey = 2

// Dialer opens plaintext connections that lose the responses to the first two requests of each API
// key. The broker executes those requests. The zero value is ready for concurrent use.
type Dialer struct {
	mu struct {
		sync.Mutex
		losses map[int16]int
	}
}

// Dial connects to address. The client must send each request with one Write, as franz-go does.
func (d *Dialer) Dial(ctx context.Context, _, address string) (net.Conn, error) {
	c, err := env.Real().Net.Dial(ctx, address)
	if err != nil {
		return nil, err
	}
	return &conn{Conn: c, dialer: d}, nil
}

// Losses returns the number of lost responses to requests with the API key.
func (d *Dialer) Losses(key int16) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.losses[key]
}

// maybeLose reports whether to lose the response to the next request with the API key.
func (d *Dialer) maybeLose(key int16) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.losses[key] == lossesPerKey {
		return false
	}
	if d.mu.losses == nil {
		d.mu.losses = make(map[int16]int)
	}
	d.mu.losses[key]++
	return true
}

type conn struct {
	net.Conn
	dialer *Dialer
	lost   atomic.Bool // a response is to be lost, so every read now ends with io.EOF
}

func (c *conn) Write(request []byte) (int, error) {
	const sizeLen = 4
	// The API key follows the size of the request.
	if c.dialer.maybeLose(int16(binary.BigEndian.Uint16(request[sizeLen:]))) {
		c.lost.Store(true)
	}
	return c.Conn.Write(request)
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.lost.Load() {
		return 0, io.EOF
	}
	return n, err
}
