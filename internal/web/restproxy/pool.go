package restproxy

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/kit/fair"
)

const (
	// clientWaitMax is how long a request waits for one of the clients to become free.
	clientWaitMax = 5 * time.Second
	// clientIdleMax is how long an unused client stays connected.
	clientIdleMax = time.Minute
)

// pool lends Kafka clients, each to one request at a time. Busy and idle ones together are at most
// Options.RequestsMax.
type pool struct {
	opt    *Options
	limits *limits
	turns  *fair.Turns // a semaphore that is fair among users; each busy client holds it once

	mu struct {
		sync.Mutex
		busy int
		idle []*client // the least recently used is first
	}
}

func newPool(opt *Options, l *limits) *pool {
	return &pool{opt: opt, limits: l, turns: fair.NewTurns(opt.RequestsMax)}
}

// get returns a client with a login. The caller must pass it to put.
func (p *pool) get(ctx context.Context, l login) (*client, error) {
	ctx, cancel := context.WithTimeout(ctx, clientWaitMax)
	defer cancel()
	if err := p.turns.Acquire(ctx, l.user); err != nil {
		return nil, errorf(codeUnavailable, "this node is serving too many requests; "+
			"try again, or raise moldau.rest.max.concurrent.requests")
	}
	c, evicted := p.take(l)
	if evicted != nil {
		evicted.kafka.Close()
	}
	if c == nil {
		c = &client{login: l, opt: p.opt, limits: p.limits}
	}
	if c.kafka == nil {
		if err := c.connect(); err != nil {
			p.put(c)
			return nil, err
		}
	}
	return c, nil
}

// take counts one more busy client, and returns an idle one with the login if there is any. Otherwise it
// makes room for a new one.
func (p *pool) take(l login) (found, evicted *client) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.busy++
	for i, c := range slices.Backward(p.mu.idle) {
		if c.login == l {
			return p.removeIdleLocked(i), nil
		}
	}
	if p.mu.busy+len(p.mu.idle) > p.opt.RequestsMax {
		return nil, p.removeIdleLocked(0)
	}
	return nil, nil
}

func (p *pool) removeIdleLocked(i int) *client {
	c := p.mu.idle[i]
	c.expiry.Stop()
	p.mu.idle = slices.Delete(p.mu.idle, i, i+1)
	return c
}

// put takes a client back. It drops one that has failed to connect.
func (p *pool) put(c *client) {
	p.mu.Lock()
	p.mu.busy--
	if c.kafka != nil {
		c.expiry = time.AfterFunc(clientIdleMax, func() { p.expire(c) })
		p.mu.idle = append(p.mu.idle, c)
	}
	p.mu.Unlock()
	p.turns.Release()
}

func (p *pool) expire(c *client) {
	p.mu.Lock()
	i := slices.Index(p.mu.idle, c)
	if i >= 0 {
		p.removeIdleLocked(i)
	}
	p.mu.Unlock()
	if i >= 0 {
		c.kafka.Close()
	}
}

// close closes all clients. None may be busy.
func (p *pool) close() {
	p.mu.Lock()
	idle := slices.Clone(p.mu.idle)
	p.mu.Unlock()
	for _, c := range idle {
		p.expire(c)
	}
}

func (p *pool) size() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.busy + len(p.mu.idle)
}
