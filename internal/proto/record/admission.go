package record

import (
	"runtime"
	"sync"
)

// admit waits until b may be decompressed for a client, and returns the semaphore that the caller
// must release. It bounds the memory of decompression independently of the number of connections.
// Batches whose buffer or window needs more than pooledBytesMax (about 8 MiB) are processed one at
// a time, in their own queue, so that they do not delay the others. The caller must not hold
// another slot.
func (c *Codecs) admit(b Batch) *semaphore {
	if decompressionMemory(b.Codec(), b.payload()) > pooledBytesMax {
		c.largeSlots.acquire(1 /* slots */)
		return &c.largeSlots
	}
	c.slotCountOnce.Do(func() { c.slotCount = max(minSlots, runtime.GOMAXPROCS(0)) })
	c.slots.acquire(c.slotCount)
	return &c.slots
}

// minSlots keeps a few slow batches from occupying every slot on a machine with few processors.
const minSlots = 8

// semaphore counts the slots in use. The zero value is ready to use.
type semaphore struct {
	mu struct {
		sync.Mutex
		used  int
		freed sync.Cond
	}
}

// acquire takes one slot, and waits while all of the given number are in use.
func (s *semaphore) acquire(slots int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.freed.L == nil {
		s.mu.freed.L = &s.mu.Mutex
	}
	for s.mu.used >= slots {
		s.mu.freed.Wait()
	}
	s.mu.used++
}

func (s *semaphore) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.used--
	s.mu.freed.Signal()
}
