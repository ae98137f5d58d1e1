package memory

import (
	"cmp"
	"maps"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// partition is a log.
type partition struct {
	batches   []record.Batch
	start     moldau.Offset
	end       moldau.Offset
	epochs    []moldau.Offset   // where the leadership of each began
	open      []cluster.Aborted // transactions that have begun here
	aborted   []aborted
	producers map[moldau.ProducerID]numbers
}

func newPartition() *partition {
	return &partition{epochs: make([]moldau.Offset, 1), producers: make(map[moldau.ProducerID]numbers)}
}

// aborted is a transaction that was, with its marker.
type aborted struct {
	cluster.Aborted
	marker moldau.Offset
}

// numbers are those of a producer's last batch.
type numbers struct {
	epoch moldau.ProducerEpoch
	last  moldau.Sequence
	base  moldau.Offset
}

// append takes a batch if it is the next of its producer. The last one again is answered as it was.
func (p *partition) append(b record.Batch) (moldau.Offset, moldau.Code) {
	b = slices.Clone(b)
	before, known := p.producers[b.ProducerID()]
	switch {
	case !b.HasProducer():
	case known && b.ProducerEpoch() < before.epoch:
		return -1, moldau.InvalidProducerEpoch
	case known && b.ProducerEpoch() == before.epoch && b.LastSequence() == before.last:
		return before.base, moldau.None
	case known && b.ProducerEpoch() == before.epoch && b.BaseSequence() != (before.last+1)&0x7fffffff,
		(!known || b.ProducerEpoch() > before.epoch) && b.BaseSequence() != 0:
		return -1, moldau.OutOfOrderSequenceNumber
	}
	b.SetBaseOffset(p.end)
	b.SetLeaderEpoch(p.epoch())
	if b.HasProducer() {
		p.producers[b.ProducerID()] = numbers{epoch: b.ProducerEpoch(), last: b.LastSequence(), base: p.end}
	}
	if b.IsTransactional() && !slices.ContainsFunc(p.open, func(a cluster.Aborted) bool { return a.Producer == b.ProducerID() }) {
		p.open = append(p.open, cluster.Aborted{Producer: b.ProducerID(), First: p.end})
	}
	p.batches = append(p.batches, b)
	p.end = b.LastOffset() + 1
	return b.BaseOffset(), moldau.None
}

// mark ends a transaction.
func (p *partition) mark(who cluster.Identity, at moldau.Timestamp, commit bool) {
	marker := record.BuildMarker(p.end, at, who.ID, who.Epoch, record.Marker{Commit: commit})
	marker.SetLeaderEpoch(p.epoch())
	p.batches = append(p.batches, marker)
	p.open = slices.DeleteFunc(p.open, func(a cluster.Aborted) bool {
		if a.Producer == who.ID && !commit {
			p.aborted = append(p.aborted, aborted{a, p.end})
		}
		return a.Producer == who.ID
	})
	p.end++
}

// stable is the offset up to which all transactions are over.
func (p *partition) stable() moldau.Offset {
	end := p.end
	for _, a := range p.open {
		end = min(end, a.First)
	}
	return end
}

// epoch is that of the leader.
func (p *partition) epoch() moldau.LeaderEpoch { return moldau.LeaderEpoch(len(p.epochs) - 1) }

// cut loses what lies behind an offset, and gives the rest another leader.
func (p *partition) cut(at moldau.Offset) {
	p.batches = slices.DeleteFunc(p.batches, func(b record.Batch) bool { return b.BaseOffset() >= at })
	p.end = at
	for i := range p.epochs {
		p.epochs[i] = min(p.epochs[i], at)
	}
	p.epochs = append(p.epochs, at)
}

func (p *partition) read(at cluster.Position, f *cluster.Fetched) {
	from := at.Offset
	f.End = p.stable()
	if at.Epoch > p.epoch() || from < p.start {
		f.Code = moldau.OffsetOutOfRange
		return
	}
	if at.Epoch >= 0 && at.Epoch < p.epoch() && from > p.epochs[at.Epoch+1] {
		f.Lost = &cluster.Position{TopicPartition: at.TopicPartition, Offset: p.epochs[at.Epoch+1], Epoch: at.Epoch}
		return
	}
	if from > p.end {
		f.Code = moldau.OffsetOutOfRange
		return
	}
	for _, b := range p.from(from) {
		if b.LastOffset() < f.End {
			f.Records = append(f.Records, b...)
		}
	}
	for _, a := range p.aborted {
		if a.marker >= from {
			f.Aborted = append(f.Aborted, a.Aborted)
		}
	}
}

// from are the batches that do not end before an offset.
func (p *partition) from(at moldau.Offset) []record.Batch {
	first, _ := slices.BinarySearchFunc(p.batches, at, func(b record.Batch, at moldau.Offset) int { return cmp.Compare(b.LastOffset(), at) })
	return p.batches[first:]
}

func (p *partition) isAborted(b record.Batch) bool {
	return slices.ContainsFunc(p.aborted, func(a aborted) bool {
		return a.Producer == b.ProducerID() && a.First <= b.BaseOffset() && b.BaseOffset() < a.marker
	})
}

// compact leaves the last record of each key, in a batch of its own, unless it is a tombstone. The last batch stays as it is.
func (p *partition) compact() error {
	if len(p.batches) == 0 {
		return nil
	}
	tail := p.batches[len(p.batches)-1]
	var cursor record.Cursor
	var codecs record.Codecs
	last := make(map[string]record.Batch)
	for _, b := range p.batches[:len(p.batches)-1] {
		if b.IsControl() || p.isAborted(b) {
			continue
		}
		if err := cursor.Open(&codecs, b); err != nil {
			return err
		}
		for {
			var r record.Record
			if more, err := cursor.Next(&r); err != nil {
				return err
			} else if !more {
				break
			}
			delete(last, string(r.Key))
			if r.Value == nil {
				continue
			}
			alone := record.NewBuilder(r.Offset)
			alone.Add(r)
			kept, err := alone.Build(nil)
			if err != nil {
				return err
			}
			last[string(r.Key)] = kept
		}
	}
	p.batches = append(slices.SortedFunc(maps.Values(last), func(a, b record.Batch) int { return cmp.Compare(a.BaseOffset(), b.BaseOffset()) }), tail)
	return nil
}
