package memory

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// Committed gives the committed records of a partition from an offset on, and the offset behind them.
func (c *Cluster) Committed(tp moldau.TopicPartition, from moldau.Offset) (all []record.Record, next moldau.Offset, err error) {
	next, err = c.EachCommitted(tp, from, func(r *record.Record) error {
		all = append(all, r.Clone())
		return nil
	})
	return all, next, err
}

// EachCommitted calls f for the same records, until it returns an error. They are valid during the call, which asks the cluster for nothing.
func (c *Cluster) EachCommitted(tp moldau.TopicPartition, from moldau.Offset, f func(*record.Record) error) (next moldau.Offset, err error) {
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
