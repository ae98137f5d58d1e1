package memory

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// Committed returns a partition's committed records starting at from, and the next offset to read.
func (c *Cluster) Committed(
	tp moldau.TopicPartition, from moldau.Offset,
) (all []record.Record, next moldau.Offset, err error) {
	next, err = c.EachCommitted(tp, from, func(r *record.Record) error {
		all = append(all, r.Clone())
		return nil
	})
	return all, next, err
}

// EachCommitted calls f for each committed record starting at from, until f returns an error. A
// record is valid only during the call. f runs under the cluster's lock and must not call the
// cluster. from must not exceed the last stable offset, which is the next offset to read.
func (c *Cluster) EachCommitted(
	tp moldau.TopicPartition, from moldau.Offset, f func(*record.Record) error,
) (next moldau.Offset, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p, err := c.partition(tp)
	if err != nil {
		return from, err
	}
	next = p.lastStableOffset()
	var codecs record.Codecs
	for _, b := range p.batchesFrom(from) {
		if b.BaseOffset() >= next || b.IsControl() || p.isAborted(b) {
			continue
		}
		for r, err := range b.Records(&codecs) {
			if err == nil && r.Offset >= from {
				err = f(&r)
			}
			if err != nil {
				return from, err
			}
		}
	}
	return next, nil
}
