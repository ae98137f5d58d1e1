package server

import (
	"net"
	"sync"
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/fair"
)

const (
	// diskReadBytes is how much a connection reads from a disk in one turn.
	diskReadBytes = 1 << 20
	// prefetchBytesMin is the default readahead of Linux, which a prefetch replaces.
	prefetchBytesMin = 128 << 10
	// The number of concurrent reads of a disk rises by one after a read within diskLatencyTarget, and is
	// halved after a slower one. A fast disk thus gets the deep queue that it needs.
	diskReadsMin, diskReadsMax = 2, 16
	diskLatencyTarget          = 100 * time.Millisecond
)

// diskQueues makes consumers of old data wait in the broker instead of in the queue of a device, where
// every write and sync would wait behind them (docs/internals/storage.md). The zero value is ready to use.
type diskQueues struct {
	mu struct {
		sync.Mutex
		byDevice map[uint64]*fair.Turns
	}
}

func (q *diskQueues) turnsOf(device uint64) *fair.Turns {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.byDevice == nil {
		q.mu.byDevice = make(map[uint64]*fair.Turns)
	}
	if q.mu.byDevice[device] == nil {
		q.mu.byDevice[device] = fair.NewTurns(diskReadsMin)
	}
	return q.mu.byDevice[device]
}

// sendFromFile sends a region of a file. It passes the bytes that bypass the page cache to write, and
// then the remaining parts of the region to sendCached.
func (c *conn) sendFromFile(region Region, write func([]byte) error, sendCached func(Region) error) (err error) {
	// A small region is cheaper to check than to look up in the page cache.
	if region.Check != nil && region.Check.IsRecent() && region.Len >= sendfileMin {
		if env.Resident(region.File, region.Pos, region.Len) {
			region.Check = nil
			return sendCached(region)
		}
		region.Check.NoteEvicted()
	}
	if c.isColdRead(region) { // old data, which should not displace the page cache
		region, err = c.sendCold(region, write)
		if err != nil {
			return err
		}
	}
	for region.Len > 0 {
		part := region
		part.Len = min(region.Len, diskReadBytes)
		if err := c.prefetch(part); err != nil {
			return err
		}
		if err := sendCached(part); err != nil {
			return err
		}
		region.Pos += int64(part.Len)
		region.Len -= part.Len
	}
	return nil
}

// prefetch brings a region into the page cache.
func (c *conn) prefetch(region Region) error {
	if region.Len < sendfileMin || env.Resident(region.File, region.Pos, region.Len) {
		return nil
	}
	begun := c.srv.opt.Env.Clock.Now()
	err := c.readInTurn(region.File, func() {
		env.Prefetch(region.File, region.Pos, max(region.Len, prefetchBytesMin))
	})
	// The kernel's readahead takes no turns, and reads 4 MiB for each consumer on Btrfs and some others.
	isDiskKeepingUp := c.srv.opt.Env.Clock.Now().Sub(begun) <= diskLatencyTarget
	env.SetReadAhead(region.File, isDiskKeepingUp)
	return err
}

// readInTurn calls read, which waits only for the disk of f. The clients' addresses take turns. A
// follower needs no turn: there are few of them, and producers wait for them.
func (c *conn) readInTurn(f env.File, read func()) error {
	if c.internal.Load() {
		read()
		return nil
	}
	turns := c.srv.diskQueues.turnsOf(env.DeviceID(f))
	c.srv.metrics.DiskReadsWaiting.Add(1)
	err := turns.Acquire(ContextUntil(c.closed), c.ip)
	c.srv.metrics.DiskReadsWaiting.Add(-1)
	if err != nil {
		return net.ErrClosed
	}
	defer turns.Release()
	begun := c.srv.opt.Env.Clock.Now()
	read()
	latency := c.srv.opt.Env.Clock.Now().Sub(begun)
	turns.Resize(func(n int) int {
		if latency > diskLatencyTarget {
			return max(n/2, diskReadsMin)
		}
		return min(n+1, diskReadsMax)
	})
	return nil
}
