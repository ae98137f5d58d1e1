package partition

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/record"
)

// appendLateRetry decides on a batch that is out of sequence, or whose producer the log may have
// forgotten, by searching the log for its original without holding the mutex (L-20). If the append
// is pending, w later receives the outcome together with index, by which the caller tells its appends
// apart.
//
// A producer whose requests to an isolated leader are still unanswered can have any number of later
// batches acknowledged by the next leader. When it retries the earlier ones, the producer state has
// forgotten them, and the Java client never recovers from their rejection (KAFKA-9199).
func (p *Partition) appendLateRetry(
	opts AppendOptions, b record.Batch, acksAll bool, w Waiter, index int,
) (AppendResult, notifications, errcode.Code, error) {
	p.mu.Lock()
	log := p.log.Load()
	var windowStart moldau.Offset // of the oldest batch that the producer state remembers
	isLate := false
	if p.Online() && p.leadsLocked(opts) {
		windowStart, isLate = log.PrecedesWindow(b) // older than the five batches that the producer state has
		if !isLate {
			windowStart, isLate = log.MayRepeatForgotten(b, p.Settings().LogAppendTime)
		}
		epoch := p.mu.leader.Epoch()
		opts.ExpectedEpoch = &epoch // the log is not truncated while this epoch lasts
	}
	p.mu.Unlock()
	if isLate {
		var err error
		opts.original, err = log.FindDuplicate(b, windowStart)
		if err != nil {
			return AppendResult{}, notifications{}, errcode.KafkaStorageError, err
		}
	}
	opts.isSearched = true
	// With opts.original, the append returns the offsets of that batch instead of writing.
	return p.appendAndAddWaiter(opts, b, acksAll, w, index)
}
