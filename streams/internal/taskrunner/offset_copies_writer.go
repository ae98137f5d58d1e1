package taskrunner

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// Without transactions, one goroutine writes the copies of the offsets, so that no worker waits for their
// partition. It needs no producer ID: a copy that arrives twice or late can only add or hide a warning.

const (
	// copiesRequestTimeout is how long the leader of the copies may fail before that causes a warning.
	copiesRequestTimeout = 5 * time.Second
	maxCopiesPerBatch    = 1000 // stays below the default of max.message.bytes with any topic name
)

// runCopiesWriter writes the queued copies until ctx is done, and then those of the final commits.
func (i *Instance) runCopiesWriter(ctx context.Context) {
	c := &i.offsetCopies
	defer i.flushOffsetCopies(context.WithoutCancel(ctx), optionalRequestTimeout)
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.wake:
		}
		if i.flushOffsetCopies(ctx, copiesRequestTimeout) {
			continue
		}
		if sleep(ctx, copiesRequestTimeout) != nil {
			return
		}
		c.wake.Notify()
	}
}

// flushOffsetCopies reports whether it has written all queued copies. The others stay queued.
func (i *Instance) flushOffsetCopies(ctx context.Context, timeout time.Duration) bool {
	c := &i.offsetCopies
	var queued []*record.Record
	for _, r := range c.queued.Range {
		queued = append(queued, r.(*record.Record))
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for records := range slices.Chunk(queued, maxCopiesPerBatch) {
		if err := i.produceOffsetCopies(limited, records); err != nil {
			if ctx.Err() == nil {
				i.noteCopiesFailure(err)
			}
			return false
		}
		c.hasFailed.Store(false)
		for _, r := range records {
			c.queued.CompareAndDelete(string(r.Key), r) // unless a later commit has replaced it
		}
	}
	return true
}

func (i *Instance) produceOffsetCopies(ctx context.Context, records []*record.Record) error {
	builder := record.NewBuilder(0 /* base offset */)
	for _, r := range records {
		builder.Add(*r)
	}
	batch, err := builder.Build(new(record.Codecs))
	if err != nil {
		return err
	}
	to := i.offsetCopies.partition
	produce := func() error {
		results, err := i.cluster.Produce(ctx, "", []cluster.Batch{{TopicPartition: to, Records: batch}})
		if err != nil {
			return err
		}
		return cluster.ErrorFor(results[0].Code, "append to %v", to)
	}
	if i.offsetCopies.hasFailed.Load() { // the topic may be gone for good
		return produce()
	}
	return i.retry(ctx, produce)
}

// noteCopiesFailure logs the first of consecutive failures to write copies.
func (i *Instance) noteCopiesFailure(err error) {
	hadFailed := i.offsetCopies.hasFailed.Swap(true)
	if !hadFailed {
		i.log("cannot write copies of the offsets, so restored offsets may go unnoticed", err,
			"topic", i.offsetCopies.partition.Topic)
	}
}

// hasCaused reports whether a transaction has failed because the topic rejects writes or was deleted.
func (c *offsetCopies) hasCaused(err error) bool {
	if deleted, ok := errors.AsType[deletedTopicError](err); ok {
		return deleted.topic == c.partition.Topic
	}
	rejected, ok := errors.AsType[cluster.BrokerError](err)
	return ok && rejected.Topic == c.partition.Topic
}
