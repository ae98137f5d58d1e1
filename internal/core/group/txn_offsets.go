package group

import (
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/plant"
)

// Offsets within transactions (T-10, T-11, KIP-98, KIP-447): they are in the log and count with the commit.

// replayTxnOffset takes in an offset of an open transaction.
func (s *Groups) replayTxnOffset(g *group, at moldau.Offset, c *OffsetCommitRecord) {
	id := c.TxnProducer.ID
	if g.offsets.pending == nil {
		g.offsets.pending = map[moldau.ProducerID]map[moldau.TopicPartition]Offset{}
	}
	if g.offsets.pending[id] == nil {
		g.offsets.pending[id] = map[moldau.TopicPartition]Offset{}
	}
	g.offsets.pending[id][c.Partition] = offsetOf(c.Value, at)
	if !slices.Contains(s.txnGroups[id], g.id) {
		s.txnGroups[id] = append(s.txnGroups[id], g.id)
	}
}

// replayTxnMarker makes the offsets of a transaction count, or drops them.
func (s *Groups) replayTxnMarker(at moldau.Offset, e *TxnMarker) {
	for _, id := range s.txnGroups[e.Producer.ID] {
		g := s.byID[id]
		if g == nil {
			continue // it was deleted meanwhile
		}
		for p, o := range g.offsets.pending[e.Producer.ID] { // order does not matter: partitions do not concern one another
			// Two producers of one group may end in another order than that of their offsets; what came last counts.
			if before, ok := g.offsets.byPartition[p]; (e.Commit || plant.Has(plant.AbortedOffsetsCount)) && (!ok || before.recordOffset < o.recordOffset) {
				g.offsets.set(p, o)
			}
		}
		delete(g.offsets.pending, e.Producer.ID)
		g.lastRecord = at
		if !g.exists() {
			s.removeGroup(g)
		}
	}
	delete(s.txnGroups, e.Producer.ID)
}

// dropPending: a partition's offset was forgotten, and what transactions were to make of it too.
func (o *offsets) dropPending(tp moldau.TopicPartition) {
	for id, list := range o.pending { // order does not matter: each is looked at
		delete(list, tp)
		if len(list) == 0 {
			delete(o.pending, id)
		}
	}
}

// hasPending reports whether an open transaction may replace the offset.
func (o *offsets) hasPending(tp moldau.TopicPartition) bool {
	for _, list := range o.pending { // order does not matter: any will do
		if _, ok := list[tp]; ok {
			return true
		}
	}
	return false
}

// lastCommitTime is when the last offset of the partition was committed, one that may come to count among them.
func (o *offsets) lastCommitTime(tp moldau.TopicPartition) time.Time {
	last := o.byPartition[tp].CommitTime
	for _, list := range o.pending { // order does not matter: the latest is looked for
		if c := list[tp]; c.CommitTime.After(last) {
			last = c.CommitTime
		}
	}
	return last
}

// allPartitions lists the partitions with an offset, or one that may come to count.
func (o *offsets) allPartitions() []moldau.TopicPartition {
	list := o.committedPartitions()
	for _, pending := range o.pending { // order does not matter: they are sorted below
		for at := range pending { // order does not matter here either
			list = append(list, at)
		}
	}
	slices.SortFunc(list, comparePartitions)
	return slices.Compact(list)
}

// checkTxnCommit says whether the sender may commit for the group in its transaction (T-11). Old clients say nothing of
// the group but its name. It is no sign of life, and a rebalance under way is no reason to refuse: who has the partitions of
// the generation may finish with them.
func (t classicOp) checkTxnCommit(c *Commit) moldau.Code {
	if c.Generation < 0 && (t.state == Empty || c.Member == "" && c.Instance == nil) {
		return moldau.None
	}
	if _, code := t.validateMember(c.Member, c.Instance); code != moldau.None {
		return code
	}
	if c.Generation != t.generation {
		return moldau.IllegalGeneration
	}
	return moldau.None
}
