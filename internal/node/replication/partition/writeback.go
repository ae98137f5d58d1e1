package partition

import (
	"sync"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// A log that has gained commitlog.WritebackBytes is written back before its sync is due, one step at a
// time for the whole directory. The disk's queue therefore stays short, and the sync finds little to
// write. No append waits for that. If the writeback falls behind, the syncs do the rest.
//
// Followers that copy a backlog could always outrun the disk, so their fetches do wait. Such logs have
// their own queue, so that they and the others cannot starve each other. See docs/internals/flusher.md.
const (
	// copyBacklogMax is the number of unwritten bytes in all copies of a directory at which the followers
	// that lack committed records stop fetching. A limit for each would add up to more than the kernel
	// leaves dirty, and the kernel would then write it all at once.
	copyBacklogMax = 4 << 20
	copyStepBytes  = 2 << 20
)

// writebackQueue holds the partitions whose logs wait for a step, in FIFO order.
type writebackQueue struct {
	wake env.Signal
	mu   struct {
		sync.Mutex
		order   []*Partition
		queued  map[*Partition]int64 // the unwritten bytes of each, also of the one in a step
		bytes   int64                // their sum
		waiters []*Partition         // followers that fetch again once that is below copyBacklogMax
	}
}

func newWritebackQueue() *writebackQueue {
	q := &writebackQueue{wake: env.NewSignal()}
	q.mu.queued = make(map[*Partition]int64)
	return q
}

// add queues p, unless it is queued already, and notes its unwritten bytes.
func (q *writebackQueue) add(p *Partition, bytes int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	before, isQueued := q.mu.queued[p]
	q.mu.queued[p] = bytes
	q.mu.bytes += bytes - before
	if !isQueued {
		q.mu.order = append(q.mu.order, p)
		q.wake.Notify()
	}
}

// isFull reports whether the queued logs have copyBacklogMax unwritten bytes.
func (q *writebackQueue) isFull() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.bytes >= copyBacklogMax
}

// addWaiter adds p to the waiters.
func (q *writebackQueue) addWaiter(p *Partition) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.waiters = append(q.mu.waiters, p)
	q.wake.Notify() // the queue may have emptied since the caller found it full
}

// resumeWaiters lets the waiters fetch again, unless the queue is full.
func (q *writebackQueue) resumeWaiters() {
	var waiters []*Partition
	q.mu.Lock()
	if q.mu.bytes < copyBacklogMax {
		waiters = q.mu.waiters
		q.mu.waiters = nil
	}
	q.mu.Unlock()
	for _, p := range waiters {
		p.mu.Lock()
		p.resumeFetchesLocked()
		p.mu.Unlock()
	}
}

// pop returns the first partition, or nil. It counts as queued until remove is called.
func (q *writebackQueue) pop() *Partition {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.mu.order) == 0 {
		return nil
	}
	p := q.mu.order[0]
	q.mu.order[0] = nil
	q.mu.order = q.mu.order[1:]
	if len(q.mu.order) > 0 {
		q.wake.Notify()
	}
	return p
}

// remove forgets a partition that pop has returned.
func (q *writebackQueue) remove(p *Partition) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.bytes -= q.mu.queued[p]
	delete(q.mu.queued, p)
}

// runWriteback writes back the logs of q in steps of stepBytes, until stop is closed.
func (f *Flusher) runWriteback(stop <-chan struct{}, q *writebackQueue, stepBytes int64) {
	for {
		select {
		case <-q.wake:
		case <-stop:
			return
		}
		if p := q.pop(); p != nil {
			if log := p.Log(); log != nil {
				log.WriteBack(f.volume, stepBytes)
			}
			q.remove(p)
			p.flusher().requestWriteback(p) // it may need another step
		}
		q.resumeWaiters()
	}
}

// requestWriteback queues p for a step if its log has enough unwritten bytes.
func (f *Flusher) requestWriteback(p *Partition) {
	switch {
	case f.volume == nil:
	case p.needsCopyStep():
		f.copies.add(p, p.unwrittenBytes())
	case p.unwrittenBytes() >= commitlog.WritebackBytes:
		f.writebacks.add(p, p.unwrittenBytes())
	}
}

// needsCopyStep reports whether p has been copying a backlog, and has enough unwritten bytes for a step.
// It takes the smallest steps too, because the remainders of many copies add up.
func (p *Partition) needsCopyStep() bool {
	return p.hasCopied.Load() && p.unwrittenBytes() >= commitlog.WritebackAlignment
}

// OutrunsDisk reports whether a follower must wait for the writeback of its directory before it fetches
// again. One that has all committed records never waits, because producers may be waiting for it.
func (p *Partition) OutrunsDisk() bool {
	return p.Lag() > 0 && p.flusher().copies.isFull()
}

// unwrittenBytes returns the bytes that a sync of the log would have to write, or 0 if it is not open.
func (p *Partition) unwrittenBytes() int64 {
	if log := p.Log(); log != nil {
		return log.UnwrittenBytes()
	}
	return 0
}
