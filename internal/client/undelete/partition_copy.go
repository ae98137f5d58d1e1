package undelete

import (
	"cmp"
	"context"
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/wire"
)

// partitionCopy copies the committed records of one partition.
type partitionCopy struct {
	job     *job
	index   int32
	sources []wire.SetAside
	report  func(bytes int)
	out     writer

	outcomes    *admin.TxnOutcomes // nil until the first transactional batch
	uncommitted int64              // records that were left out
	hasHole     bool               // records turned out to be damaged or lost
}

func newPartitionCopy(j *job, index int32, report func(bytes int)) *partitionCopy {
	return &partitionCopy{
		job:     j,
		index:   index,
		sources: j.deletion.sources[index],
		report:  report,
		out:     writer{job: j, index: index, leader: j.target.Partitions[index].Leader},
	}
}

func (p *partitionCopy) run(ctx context.Context) error {
	if err := p.out.resume(ctx); err != nil {
		return err
	}
	err := p.read(ctx, func() {}, func(b record.Batch, from moldau.Offset) error {
		p.report(len(b))
		if b.IsControl() || b.Count() == 0 {
			return nil
		}
		if b.IsTransactional() && p.outcomes == nil {
			if err := p.findOutcomes(ctx); err != nil {
				return err
			}
		}
		if b.IsTransactional() && !p.outcomes.IsCommitted(b) {
			p.uncommitted += int64(b.Count())
			return nil
		}
		return p.out.add(ctx, b, from)
	})
	if err != nil {
		return err
	}
	return p.out.finish(ctx)
}

// read calls fn with the batches of the sources, and with the offset below which it must ignore
// records. It calls onGap in the place of batches that are missing.
func (p *partitionCopy) read(ctx context.Context, onGap func(), fn func(record.Batch, moldau.Offset) error) error {
	for i, s := range p.sources {
		if i > 0 && s.From > p.sources[i-1].Undelete.End {
			onGap()
		}
		from, end := moldau.Offset(s.From), moldau.Offset(s.Undelete.End)
		var refusal error
		onDamage := func() {
			onGap()
			p.hasHole = true
			if !p.job.AllowMissing {
				refusal = damageError(s)
			}
		}
		_, err := p.job.cl.ReadSetAside(ctx, s, onDamage, func(b record.Batch) error {
			if refusal != nil || b.LastOffset() < from || b.BaseOffset() >= end { // retention may be adding more
				return refusal
			}
			return fn(b, from)
		})
		if err := cmp.Or(err, refusal); err != nil {
			return err
		}
	}
	return nil
}

func damageError(s wire.SetAside) error {
	return &admin.Error{
		Message: fmt.Sprintf("the copy %s on broker %d is damaged", s.Name, s.Broker),
		Hint: "if 'moldau cluster set-aside list --deleted' shows another copy of the partition, delete this one; " +
			"otherwise add --allow-missing",
	}
}

// findOutcomes reads the sources once more, for the markers of their transactions.
func (p *partitionCopy) findOutcomes(ctx context.Context) error {
	p.outcomes = admin.NewTxnOutcomes()
	err := p.read(ctx, p.outcomes.ForgetOpen, func(b record.Batch, _ moldau.Offset) error {
		p.report(0) // shows that the command is alive
		p.outcomes.Observe(b)
		return nil
	})
	if err != nil || p.job.deletion.Cause == CauseDeleted {
		return err
	}
	if p.job.live.Topic != "" {
		err = p.observeLiveMarkers(ctx)
	}
	p.outcomes.ForgetOpen()
	return err
}

// observeLiveMarkers reads on in the topic, until the transactions that retention has cut are decided.
func (p *partitionCopy) observeLiveMarkers(ctx context.Context) error {
	topic := p.job.live.Topic
	bounds, err := p.job.cl.FetchOffsetBounds(ctx, map[string][]int32{topic: {p.index}}, admin.ReadUncommitted)
	at := p.sources[len(p.sources)-1].Undelete.End
	if err != nil || bounds.Start[topic][p.index] > at { // the markers may be gone
		return err
	}
	for p.outcomes.Open() > 0 && at < bounds.End[topic][p.index] {
		batches, err := p.job.cl.FetchBatches(ctx, topic, p.index, at)
		if err != nil {
			return err
		}
		for _, b := range batches {
			if b.IsControl() {
				p.outcomes.Observe(b)
			}
			at = int64(b.LastOffset()) + 1
		}
	}
	return nil
}
