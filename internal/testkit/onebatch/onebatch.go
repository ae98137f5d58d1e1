// Package onebatch produces records for tests that depend on the boundaries of batches.
//
// kgo.ManualFlushing alone is not enough. franz-go (1.22.5) adds the records of a new topic to their
// batch only when the metadata arrives, and a flush that already waits may send the first of them
// while the others are still being added.
package onebatch

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Options returns opts and the client options that Produce needs.
func Options(opts ...kgo.Opt) []kgo.Opt {
	return append([]kgo.Opt{kgo.ManualFlushing(), kgo.WithHooks(batchedHook{})}, opts...)
}

// Produce writes records as one batch for each partition, waits for the acknowledgements, and returns
// the first error. The client must have been created with Options, and the records of a partition
// must fit into a batch.
func Produce(ctx context.Context, client *kgo.Client, records ...*kgo.Record) error {
	batched := make(chan struct{}, len(records))
	results := make(chan error, len(records))
	for _, r := range records {
		r.Context = context.WithValue(ctx, batchedKey{}, batched)
		client.Produce(ctx, r, func(_ *kgo.Record, err error) { results <- err })
	}
	for range records {
		select {
		case <-batched:
		case err := <-results: // only a failure can precede the flush
			return err
		}
	}
	if err := client.Flush(ctx); err != nil {
		return err
	}
	for range records {
		if err := <-results; err != nil {
			return err
		}
	}
	return nil
}

// batchedKey finds the channel of a call of Produce in the context of its records.
type batchedKey struct{}

// batchedHook reports each record that the client has added to a batch.
type batchedHook struct{}

func (batchedHook) OnProduceRecordPartitioned(r *kgo.Record, _ int32) {
	if batched, ok := r.Context.Value(batchedKey{}).(chan struct{}); ok {
		batched <- struct{}{}
	}
}
