package kerberos

import (
	"crypto/sha256"
	"errors"
	"slices"
	"sync"
	"time"
)

const (
	// A client may fill replaysPerClientMax entries. Once the cache has replaysMax, it may fill only
	// replaysPerClientMin. Only the KDC can create clients.
	replaysPerClientMin = 32
	replaysPerClientMax = 10_000
	replaysMax          = 250_000 // of 24 bytes each

	replaySweepInterval = time.Minute
)

var (
	errReplay = errors.New("the login is a replay")
	// ErrUncertain rejects a login that is older than what the ReplayCache remembers. A new attempt
	// succeeds once the client's clock has passed that time.
	ErrUncertain = errors.New("the login could be a replay, because its time is before the node's start or before " +
		"the oldest login that the node remembers; check the client's clock")
)

// A ReplayCache admits each authenticator once. Whenever it forgets one, it rejects all of that client
// that are not newer. A flood of logins therefore allows no replay, and affects no other client. It is
// safe for concurrent use.
type ReplayCache struct {
	mu struct {
		sync.Mutex
		clients map[string]*clientHistory // by principal
		entries int
		floor   int64 // as in clientHistory, for all clients
		sweptAt time.Time
	}
}

type clientHistory struct {
	seen  []seenAuthenticator // oldest first
	floor int64               // authenticators up to this time may have been forgotten
}

type seenAuthenticator struct {
	micros int64 // the client's time
	// hash covers the ciphertext, because concurrent logins can have the same time.
	hash [16]byte
}

// NewReplayCache returns the cache of a process that starts now. It rejects older authenticators,
// which an earlier process may have admitted.
func NewReplayCache(now time.Time) *ReplayCache {
	c := &ReplayCache{}
	c.mu.clients = map[string]*clientHistory{}
	c.mu.floor = now.UnixMicro() - 1
	return c
}

// Len returns the number of authenticators in the cache.
func (c *ReplayCache) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.entries
}

// admit records an authenticator that the client has created at the given time.
func (c *ReplayCache) admit(client string, ciphertext []byte, created, now time.Time) error {
	hash := sha256.Sum256(ciphertext)
	entry := seenAuthenticator{micros: created.UnixMicro(), hash: [16]byte(hash[:])}
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.mu.sweptAt) >= replaySweepInterval {
		c.sweepLocked(now)
	}
	h := c.mu.clients[client]
	if h == nil {
		h = &clientHistory{}
		c.mu.clients[client] = h
	}
	if entry.micros <= max(h.floor, c.mu.floor) {
		return ErrUncertain
	}
	start, end := h.countUpTo(entry.micros-1), h.countUpTo(entry.micros)
	if slices.Contains(h.seen[start:end], entry) {
		return errReplay
	}
	h.seen = slices.Insert(h.seen, end, entry)
	c.mu.entries++
	limit := replaysPerClientMax
	if c.mu.entries > replaysMax {
		limit = replaysPerClientMin
	}
	if len(h.seen) > limit {
		h.floor = h.seen[0].micros
		h.seen = h.seen[1:]
		c.mu.entries--
	}
	return nil
}

// sweepLocked forgets the authenticators that are too old to be accepted. It raises the floor to the
// newest of them, in case the clock is set back.
func (c *ReplayCache) sweepLocked(now time.Time) {
	c.mu.sweptAt = now
	expired := now.Add(-clockSkewMax).UnixMicro()
	for client, h := range c.mu.clients {
		if n := h.countUpTo(expired); n > 0 {
			c.mu.floor = max(c.mu.floor, h.seen[n-1].micros)
			c.mu.entries -= n
			h.seen = slices.Clone(h.seen[n:])
		}
		if len(h.seen) == 0 {
			delete(c.mu.clients, client)
		}
	}
}

// countUpTo returns the number of authenticators whose time is at most micros.
func (h *clientHistory) countUpTo(micros int64) int {
	n, _ := slices.BinarySearchFunc(h.seen, micros, func(s seenAuthenticator, micros int64) int {
		if s.micros <= micros {
			return -1
		}
		return 1
	})
	return n
}
