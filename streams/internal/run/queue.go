package run

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// maxReadAheadBytes is how much may wait to be processed, of all partitions together. Beyond it only those are fetched that have nothing left.
const maxReadAheadBytes = 2 << 20

// queue is what was fetched of a partition and not processed yet. The reader fills it, a worker empties it: batch by batch, so that
// their lock is of no weight.
type queue struct {
	moldau.TopicPartition
	task TaskID
	// What the task has committed, for whoever looks on: where it goes on, and the highest time before that.
	committed, time atomic.Int64

	drained chan struct{} // the reader is told here when half of what there was is taken

	mu struct {
		sync.Mutex
		batches []queuedBatch
		bytes   int
		half    int              // of the bytes that there were when the reader looked
		next    cluster.Position // to be fetched
		topic   moldau.TopicID   // that was read, zero before the first answer
		retryAt time.Time        // when it is to be asked for again
		end     moldau.Offset    // that can be read, as far as is known; -1 before the first answer
	}
}

// queuedBatch is a batch with the offset that was asked for. It may begin before that.
type queuedBatch struct {
	record.Batch
	from cluster.Position
}

func newQueue(p moldau.TopicPartition, task TaskID) *queue {
	q := &queue{TopicPartition: p, task: task}
	q.mu.end = -1
	return q
}

// sampleSize tells the reader how much waits.
func (q *queue) sampleSize() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.half = q.mu.bytes / 2
	return q.mu.bytes
}

// nextFetch tells from where the reader is to go on, and whether it is to: where there is room, or nothing left.
func (q *queue) nextFetch(hasRoom bool) (cluster.Position, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.mu.next, (hasRoom || q.mu.bytes == 0) && !time.Now().Before(q.mu.retryAt)
}

// delayFetch has the partition left out for a while, so that others do not wait for it.
func (q *queue) delayFetch() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.retryAt = time.Now().Add(retryDelay)
}

// isRecreated reports whether an answer is about another topic than those before: the name has gone over to it. (P-16)
func (q *queue) isRecreated(f *cluster.Fetched) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	none := moldau.TopicID{} // also from a broker of a version before ids
	return q.mu.topic != none && f.ID != none && f.ID != q.mu.topic && (f.Code == moldau.None || f.Code == moldau.OffsetOutOfRange)
}

// seek goes on elsewhere, in the topic that has the name now.
func (q *queue) seek(to cluster.Position, topic moldau.TopicID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.mu.next, q.mu.topic = to, topic
}

// mayHaveMore reports whether there is more in the partition than was fetched, or may be.
func (q *queue) mayHaveMore() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.mu.batches) > 0 || q.mu.next.Offset < q.mu.end || q.mu.end < 0
}

// pop gives the next batch and from where on its records count, or nil and where the partition goes on once something comes: behind the last
// record there may be markers.
func (q *queue) pop() (record.Batch, cluster.Position) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.mu.batches) == 0 {
		return nil, q.mu.next
	}
	b := q.mu.batches[0]
	q.mu.batches[0] = queuedBatch{} // or its memory would stay
	q.mu.batches = q.mu.batches[1:]
	more := q.mu.bytes > q.mu.half
	if q.mu.bytes -= len(b.Batch); more && q.mu.bytes <= q.mu.half {
		signal(q.drained)
	}
	b.from.Epoch = b.LeaderEpoch()
	return b.Batch, b.from
}

// push takes what was fetched from a position. It reports whether there is something new to process.
func (q *queue) push(from cluster.Position, f *cluster.Fetched) (bool, error) {
	batches, next, err := committedBatches(from, f)
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.mu.next != from {
		return false, nil // it is read from elsewhere by now
	}
	q.mu.next, q.mu.topic, q.mu.end = next, f.ID, f.LastStable
	for _, b := range batches { // in memory of its own: that of an answer would stay until the last batch of all its partitions is processed
		q.mu.batches = append(q.mu.batches, queuedBatch{slices.Clone(b), from})
		q.mu.bytes += len(b)
	}
	return len(batches) > 0, err
}

// committedBatches gives the batches of f that hold records to be read: no markers, nothing of transactions that were aborted. next is where
// to go on; transactions leave offsets without records, so that it counts and not the last record.
func committedBatches(from cluster.Position, f *cluster.Fetched) (batches []record.Batch, next cluster.Position, err error) {
	next = from
	aborted := make(map[moldau.ProducerID]moldau.Offset) // from where on
	for _, a := range f.Aborted {
		if first, ok := aborted[a.Producer]; !ok || a.First < first {
			aborted[a.Producer] = a.First
		}
	}
	for rest := f.Records; len(rest) > 0; {
		var b record.Batch
		if b, rest, err = record.Split(rest); err == record.ErrShort {
			return batches, next, nil // the rest comes with the next fetch
		} else if err == nil && !b.CRCValid() {
			err = fmt.Errorf("the checksum is wrong")
		}
		if err != nil {
			return batches, next, fmt.Errorf("read %v at offset %d: %w", f.TopicPartition, next.Offset, err)
		}
		last := b.LastOffset()
		if last < next.Offset {
			continue
		}
		next.Offset, next.Epoch = last+1, b.LeaderEpoch()
		first, isAborted := aborted[b.ProducerID()]
		isAborted = isAborted && b.IsTransactional() && b.BaseOffset() >= first
		switch {
		case b.IsControl():
			if isAborted { // the transaction is over; a later one of this producer may be aborted as well
				delete(aborted, b.ProducerID())
				for _, a := range f.Aborted {
					if a.Producer == b.ProducerID() && a.First > last {
						if first, ok := aborted[a.Producer]; !ok || a.First < first {
							aborted[a.Producer] = a.First
						}
					}
				}
			}
		case !isAborted && b.Count() > 0:
			batches = append(batches, b)
		}
	}
	return batches, next, nil
}

// hasBatch reports whether there is a batch to be taken.
func (q *queue) hasBatch() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.mu.batches) > 0
}
