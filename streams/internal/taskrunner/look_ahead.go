package taskrunner

import (
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// A read_committed fetch ends at the oldest open transaction, so an instance that fails during a
// transaction would hide the records of all other writers of a repartition partition. With
// Config.ArrivalOrder, the reader looks ahead instead (docs/adr/0089):
//   - It fetches uncommitted batches, and keeps each one until its producer's next marker says whether
//     it is committed.
//   - It passes the batches of a transaction that stays open for too long. They reach the task with a
//     mark, and are not processed.
//   - The task has a position for each writer (lane.go). A lane stops at a passed batch, and is read
//     again from there when the transaction has ended.

// readsPastOpenTransactions reports whether the readers of repartition topics look ahead.
func (c *Config) readsPastOpenTransactions() bool { return c.ArrivalOrder && c.ExactlyOnce }

// overdueAfter returns the time after which an open transaction is passed. A healthy one lasts for
// the commit interval and the commit itself.
func (c *Config) overdueAfter() time.Duration {
	return saturate.Add(c.CommitInterval, 100*time.Millisecond)
}

// lookAhead is the state of a queue that reads past open transactions.
type lookAhead struct {
	overdueAfter time.Duration
	maxBytes     func() int // of the undecided batches; above it, transactions are passed early

	// The high watermark is sampled at intervals of overdueAfter. The batches below the sample before
	// the last are therefore at least that old.
	sample    moldau.Offset
	sampledAt time.Time
	overdue   moldau.Offset

	undecided []record.Batch   // starts with one whose marker has not been fetched
	end       cluster.Position // follows the undecided batches
	markers   markerIndex
}

func newLookAhead(overdueAfter time.Duration, maxBytes func() int) *lookAhead {
	return &lookAhead{overdueAfter: overdueAfter, maxBytes: maxBytes}
}

// reset forgets all that was learned about the partition.
func (l *lookAhead) reset() { *l = *newLookAhead(l.overdueAfter, l.maxBytes) }

// observe takes the end offsets from a response.
func (l *lookAhead) observe(f *cluster.Fetched, now time.Time) {
	if now.Sub(l.sampledAt) >= l.overdueAfter {
		l.overdue = l.sample
		l.sample = f.HighWatermark
		l.sampledAt = now
	}
	if f.LastStable >= l.markers.end { // read_committed fetches return all that was looked at
		l.markers = markerIndex{}
	}
}

// isNeeded reports whether an overdue transaction keeps a read_committed fetch at next from advancing.
func (l *lookAhead) isNeeded(next, lastStable moldau.Offset) bool {
	return lastStable >= 0 && lastStable <= next && lastStable < l.overdue
}

// fetchPosition returns where looking ahead continues, if the queue has all batches before next.
func (l *lookAhead) fetchPosition(next cluster.Position) cluster.Position {
	if len(l.undecided) == 0 {
		return next
	}
	return l.end
}

// undecidedBytes returns the size of the undecided batches.
func (l *lookAhead) undecidedBytes() (n int) {
	for _, b := range l.undecided {
		n += len(b)
	}
	return n
}

// add takes an uncommitted response to a fetch at fetchPosition(next). It returns the committed and the
// passed batches that follow next without a gap, and the position after them.
func (l *lookAhead) add(next cluster.Position, f *cluster.Fetched) ([]queuedBatch, cluster.Position, error) {
	from := l.fetchPosition(next)
	batches, end, err := f.AllBatches(from)
	if err != nil {
		return nil, next, err
	}
	if err := l.markers.add(from.Offset, batches); err != nil {
		return nil, next, fmt.Errorf("read %v: %w", f.TopicPartition, err)
	}
	for _, b := range batches { // copy, so that one batch does not pin the whole response
		l.undecided = append(l.undecided, slices.Clone(b))
	}
	l.end = end
	bytes := l.undecidedBytes()
	var queued []queuedBatch
	for len(l.undecided) > 0 {
		b := l.undecided[0]
		outcome := l.markers.outcomeOf(b)
		hasRoomToWait := bytes <= l.maxBytes()
		switch {
		case b.IsControl() || b.Count() == 0 || outcome == outcomeAborted:
		case outcome == outcomeCommitted:
			queued = append(queued, queuedBatch{Batch: b, from: next})
		case !hasRoomToWait || l.isOverdue(b, f.HighWatermark):
			l.markers.passedAt[b.ProducerID()] = b.BaseOffset()
			queued = append(queued, queuedBatch{Batch: b, from: next, isPassed: true})
		default:
			return queued, next, nil
		}
		next.Offset = b.LastOffset() + 1
		next.Epoch = b.LeaderEpoch()
		bytes -= len(b)
		l.undecided[0] = nil // release the batch's memory
		l.undecided = l.undecided[1:]
	}
	return queued, next, nil
}

// isOverdue reports whether the transaction of an undecided batch has been open for too long.
func (l *lookAhead) isOverdue(b record.Batch, highWatermark moldau.Offset) bool {
	at, wasPassed := l.markers.passedAt[b.ProducerID()]
	if wasPassed && !l.markers.hasEnded(b.ProducerID(), at) {
		return true
	}
	return b.BaseOffset() < l.overdue && l.end.Offset >= highWatermark
}
