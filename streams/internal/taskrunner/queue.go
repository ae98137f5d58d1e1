package taskrunner

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// maxReadAheadBytes limits the unprocessed data in all queues together. Above it, only partitions
// with empty queues are fetched.
const maxReadAheadBytes = 2 << 20

// A batch that is not copied keeps its whole fetch response in memory while its partition waits. It is
// therefore copied unless its partition had a good part of that response, and the instance has so few
// partitions of input topics that each can keep a response; see Fetcher.mayKeepResponses.
const (
	responseBytes  = 2 << 20 // the usual limit
	minSharedBytes = responseBytes / 16
)

// queue holds the fetched but unprocessed batches of one partition. The fetcher fills it and a
// worker drains it, a batch at a time, so the lock is cheap.
type queue struct {
	moldau.TopicPartition
	task       TaskID
	isSorted   bool // the partition has a sorter
	isInternal bool // it is of a repartition topic, whose lanes may keep a few records of each response
	// gapsFrom is where gaps start to matter to a tombstoneGuard, or maxOffset without one.
	gapsFrom moldau.Offset
	// The task's committed offset and partition time, for metrics.
	committed, time atomic.Int64
	waited          atomic.Int64 // nanoseconds for which the task has been waiting for this partition
	takenBytes      atomic.Int64 // memory of the unprocessed records that the task has taken out
	sortedRecords   atomic.Int64 // the records in the store of its sorter

	drained      env.Signal        // wakes the fetcher when half of the queue is consumed
	awaitedEpoch ident.LeaderEpoch // keeps the fetcher from logging a wait for the same leader twice
	guard        positionGuard     // forbids a position reset that would corrupt a store

	mu struct {
		sync.Mutex
		batches []queuedBatch
		bytes   int
		half    int              // the value of bytes at which to signal drained
		next    cluster.Position // to be fetched
		topic   ident.TopicID    // zero before the first response
		retryAt time.Time        // no fetch before this time
		end     moldau.Offset    // last stable offset; -1 before the first response
		gap     *gap             // of the fetches since the last takeGap, or nil
	}
}

// queuedBatch is a batch with the position that it was fetched from. The batch may start before
// that position.
type queuedBatch struct {
	record.Batch
	from cluster.Position
}

func newQueue(p moldau.TopicPartition, task TaskID) *queue {
	q := &queue{TopicPartition: p, task: task, gapsFrom: maxOffset}
	q.mu.end = -1
	return q
}

// wakeFetcherAtHalf arranges to wake the fetcher when half of the bytes that are queued now have
// been consumed. It returns their number.
func (q *queue) wakeFetcherAtHalf() (queuedBytes int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.half = q.mu.bytes / 2
	return q.mu.bytes
}

// nextFetch returns the next fetch position and whether to fetch now. An empty queue is fetched
// even if the read-ahead limit leaves no room.
func (q *queue) nextFetch(hasRoom bool, now time.Time) (cluster.Position, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.next, (hasRoom || q.mu.bytes == 0) && !now.Before(q.mu.retryAt)
}

// delayFetch excludes the partition from fetches for retryDelay, so that its errors do not slow the
// others.
func (q *queue) delayFetch(now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.retryAt = now.Add(retryDelay)
}

// isRecreated reports whether f has a different topic ID than earlier responses, which means that
// the topic was deleted and recreated (ST-P16).
func (q *queue) isRecreated(f *cluster.Fetched) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return isOfOtherTopic(f, q.mu.topic)
}

// isOfOtherTopic reports whether f is from a topic that has replaced the one with the given ID.
func isOfOtherTopic(f *cluster.Fetched, id ident.TopicID) bool {
	none := ident.TopicID{} // old brokers send no topic IDs
	hasOtherID := id != none && f.ID != none && f.ID != id
	topicExists := f.Code == errcode.None || f.Code == errcode.OffsetOutOfRange
	return hasOtherID && topicExists
}

// seek sets the next fetch position and the expected topic ID.
func (q *queue) seek(to cluster.Position, topic ident.TopicID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.next = to
	q.mu.topic = topic
}

// rewind discards the queued batches and continues fetching at another position, which may also be
// a later one.
func (q *queue) rewind(to cluster.Position) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.next = to
	q.mu.batches = nil
	q.mu.bytes = 0
	q.drained.Notify()
}

// hasFetched reports whether the fetch position has reached offset.
func (q *queue) hasFetched(offset moldau.Offset) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.next.Offset >= offset
}

// pop removes the next batch and returns it with the position at which processing starts. If the
// queue is empty, it returns nil and the next fetch position, which is past any trailing
// transaction markers.
func (q *queue) pop() (record.Batch, cluster.Position) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.mu.batches) == 0 {
		return nil, q.mu.next
	}
	b := q.mu.batches[0]
	q.mu.batches[0] = queuedBatch{} // release the batch's memory
	q.mu.batches = q.mu.batches[1:]
	wasAboveHalf := q.mu.bytes > q.mu.half
	q.mu.bytes -= len(b.Batch)
	if wasAboveHalf && q.mu.bytes <= q.mu.half {
		q.drained.Notify()
	}
	// The task commits the epoch of the last record that it has processed. That is this batch's
	// epoch, whereas from has the one before the whole fetch response.
	b.from.Epoch = b.LeaderEpoch()
	return b.Batch, b.from
}

// push queues the batches that were fetched from a position and reports whether there were any. With
// mayKeepResponse, it need not copy them.
func (q *queue) push(from cluster.Position, f *cluster.Fetched, mayKeepResponse bool) (bool, error) {
	batches, next, err := f.CommittedBatches(from)
	isShared := mayKeepResponse && !q.isInternal && len(f.Records) >= minSharedBytes
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.next != from {
		return false, nil // stale response: the position has changed
	}
	q.mu.next = next
	if f.ID != (ident.TopicID{}) { // old brokers send no topic IDs
		q.mu.topic = f.ID
	}
	q.mu.end = f.LastStable
	for _, b := range batches {
		if !isShared {
			b = slices.Clone(b)
		}
		q.mu.batches = append(q.mu.batches, queuedBatch{b, from})
		q.mu.bytes += len(b)
	}
	return len(batches) > 0, err
}

// batchCount returns the number of queued batches.
func (q *queue) batchCount() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.mu.batches)
}

// lastStableOffset returns the end of the partition according to the last fetch, or -1.
func (q *queue) lastStableOffset() moldau.Offset {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.end
}
