package commitlog

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
)

// ProducerBytes is the approximate memory for the state of one producer in one log.
const ProducerBytes = 210

// The margins of a ProducerLimit. Each divides a number of producers.
const (
	// Above the limit, the logs aim to free this fraction of Max, so that they need not forget again soon.
	freedDivisor = 8
	// The limit counts as exceeded until this fraction of Max is free. That is less than they aim for,
	// because each log may stop above its share.
	recoveredDivisor = 20
	// A log may exceed its share by this fraction of it, because forgetting visits all of its producers.
	toleratedDivisor = 16
	// Computing the share sorts all logs, so it is reused until this fraction of Max has come or gone.
	recomputeDivisor = 64
)

// ProducerLimit bounds the number of producers that several logs remember together. Expiry alone
// cannot: a batch does not say when it was appended, so recovery and a new replica take all the
// producers in the batches that they read for active ones.
//
// Above the limit, the logs with the most producers forget those with the lowest last offsets, which
// frees up to an eighth of it. Producers with an open transaction neither count nor are forgotten. A
// forgotten producer may go on writing. The log is searched for a batch that may be one of its retries;
// see Log.MayRepeatForgotten.
//
// The zero value sets no limit. The fields must be set before the first log is opened.
type ProducerLimit struct {
	Max int
	// Exceeded is notified if there are too many producers. A log that gains producers shrinks by
	// itself. The owner of the logs must call Log.LimitProducers for the others.
	Exceeded env.Signal

	forgotten atomic.Int64
	mu        struct {
		sync.Mutex
		counts     map[*Log]int // of the open logs that have producers
		total      int
		isExceeded bool // set above Max, and cleared once the logs have shrunk
		// perLog is the count to which the largest logs must shrink, or 0. changes is the number of
		// producers that were added or removed since it was computed.
		perLog, changes int
	}
}

// Forgotten returns the number of producers that logs have removed because of the limit.
func (pl *ProducerLimit) Forgotten() int64 { return pl.forgotten.Load() }

// update records that l has n producers. It returns how many of them l may keep, and whether there are
// too many in total.
func (pl *ProducerLimit) update(l *Log, n int) (keep int, isExceeded bool) {
	pl.mu.Lock()
	defer pl.mu.Unlock()
	if l.closed.Load() {
		n = 0
	}
	added := n - pl.mu.counts[l]
	pl.mu.total += added
	pl.mu.changes += max(added, -added)
	switch {
	case n == 0:
		delete(pl.mu.counts, l)
	case pl.mu.counts == nil:
		pl.mu.counts = map[*Log]int{l: n}
	default:
		pl.mu.counts[l] = n
	}
	threshold := pl.Max
	if pl.mu.isExceeded {
		threshold -= pl.Max / recoveredDivisor
	}
	pl.mu.isExceeded = pl.mu.total > threshold
	if !pl.mu.isExceeded {
		return n, false
	}
	if pl.mu.perLog == 0 || pl.mu.changes > pl.Max/recomputeDivisor {
		pl.mu.perLog = pl.perLogLocked(pl.Max - pl.Max/freedDivisor)
		pl.mu.changes = 0
	}
	if n <= pl.mu.perLog+pl.mu.perLog/toleratedDivisor {
		return n, true
	}
	return pl.mu.perLog, true
}

// perLogLocked returns the highest count for each log with which all have at most total producers.
func (pl *ProducerLimit) perLogLocked(total int) int {
	counts := make([]int, 0, len(pl.mu.counts))
	for _, n := range pl.mu.counts {
		counts = append(counts, n)
	}
	slices.Sort(counts)
	for i, n := range counts {
		if share := total / (len(counts) - i); n > share {
			return max(share, 1)
		}
		total -= n
	}
	return pl.Max
}

// LimitProducers reports the number of the log's producers to its ProducerLimit, and forgets those that
// exceed its share.
func (l *Log) LimitProducers() {
	limit, t := &l.pools.Producers, &l.producers
	if limit.Max == 0 {
		return
	}
	n := len(t.byID) - len(t.open)
	keep, isExceeded := limit.update(l, n)
	if keep < n && !l.closed.Load() {
		forgotten := l.forgetOldest(n - keep)
		limit.forgotten.Add(int64(forgotten))
		_, isExceeded = limit.update(l, n-forgotten)
	}
	if isExceeded {
		limit.Exceeded.Notify()
	}
}

// leaveProducerLimit removes a closed log from its ProducerLimit.
func (l *Log) leaveProducerLimit() {
	if limit := &l.pools.Producers; limit.Max > 0 {
		limit.update(l, 0)
	}
}

// applyProducer updates the producer state with a batch that has a producer ID.
func (l *Log) applyProducer(b record.Batch, now time.Time) {
	before := len(l.producers.byID)
	l.producers.apply(b, now)
	if len(l.producers.byID) > before {
		l.LimitProducers()
	}
}

// forgottenProducers has upper bounds of the producers that a log has forgotten since it was opened. They
// spare new producers a search.
type forgottenProducers struct {
	end       moldau.Offset
	id        ident.ProducerID
	timestamp moldau.Timestamp
}

// forgetOldest removes at least n producers without an open transaction, those with the lowest last
// offsets, and returns their number.
func (l *Log) forgetOldest(n int) int {
	t := &l.producers
	offsets := make([]moldau.Offset, 0, len(t.byID))
	for _, p := range t.byID {
		if p.txnStart == noOffset {
			offsets = append(offsets, p.last)
		}
	}
	slices.Sort(offsets)
	newestForgotten := offsets[n-1]
	if l.forgotten == nil {
		l.forgotten = &forgottenProducers{timestamp: moldau.NoTimestamp}
	}
	f := l.forgotten
	f.end = max(f.end, newestForgotten+1)
	return t.removeIf(func(p *producer) bool {
		if p.last > newestForgotten {
			return false
		}
		f.id = max(f.id, p.id)
		for _, batch := range p.window[:p.windowLen] {
			f.timestamp = max(f.timestamp, batch.timestamp)
		}
		return true
	})
}

// MayRepeatForgotten reports whether b can be a retry of a producer that the log has forgotten because of its
// ProducerLimit. If so, it returns the offset below which FindDuplicate may find the original. With
// hasAppendTimes, the stored timestamps are the broker's.
func (l *Log) MayRepeatForgotten(b record.Batch, hasAppendTimes bool) (below moldau.Offset, ok bool) {
	f := l.forgotten
	if f == nil || !b.HasProducer() || b.IsControl() || l.producers.byID[b.ProducerID()] != nil {
		return 0, false
	}
	isOldEnough := hasAppendTimes || b.MaxTimestamp() <= f.timestamp
	return min(f.end, l.End()), isOldEnough && b.ProducerID() <= f.id
}
