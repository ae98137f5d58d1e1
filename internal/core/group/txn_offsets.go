package group

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Transactional offset commits (T-10, T-11, KIP-98, KIP-447) are written to the log immediately,
// but stay pending until the transaction's marker is replayed.

// replayTxnOffset stores an offset of an open transaction as pending.
func (gs *Groups) replayTxnOffset(g *group, at moldau.Offset, c *OffsetCommitRecord) {
	id := c.TxnProducer.ID
	if g.offsets.pending == nil {
		g.offsets.pending = map[ident.ProducerID]map[moldau.TopicPartition]Offset{}
	}
	if g.offsets.pending[id] == nil {
		g.offsets.pending[id] = map[moldau.TopicPartition]Offset{}
	}
	g.offsets.pending[id][c.Partition] = gs.offsetOf(c, at)
	if !slices.Contains(gs.txnGroups[id], g.id) {
		gs.txnGroups[id] = append(gs.txnGroups[id], g.id)
	}
}

// replayTxnMarker applies a producer's pending offsets on commit, and discards them on abort.
func (gs *Groups) replayTxnMarker(at moldau.Offset, e *TxnMarker) {
	for _, id := range gs.txnGroups[e.Producer.ID] {
		g := gs.byID[id]
		if g == nil {
			continue // the group was deleted during the transaction
		}
		view := g.view()
		for p, o := range g.offsets.pending[e.Producer.ID] { // order does not matter: partitions are independent
			// Transactions may end in a different order than they wrote their offsets. The offset
			// whose record is later in the log wins.
			before, ok := g.offsets.byPartition[p]
			if e.Commit && (!ok || before.recordOffset < o.recordOffset) {
				gs.saveOffset(at, g, p) // reads see the old offset until the marker is committed
				g.offsets.set(p, o)
			}
		}
		delete(g.offsets.pending, e.Producer.ID)
		gs.saveExistence(at, g, view) // likewise if the marker has made the group appear or vanish
		g.lastRecord = at
		if !g.exists() {
			gs.removeGroup(g)
		}
	}
	delete(gs.txnGroups, e.Producer.ID)
}

// dropPending discards the pending offsets of a partition whose offset was deleted.
func (o *offsets) dropPending(tp moldau.TopicPartition) {
	for id, list := range o.pending { // order does not matter: every entry is visited
		delete(list, tp)
		if len(list) == 0 {
			delete(o.pending, id)
		}
	}
}

// hasPending reports whether an open transaction has an offset for the partition.
func (o *offsets) hasPending(tp moldau.TopicPartition) bool {
	for _, list := range o.pending { // order does not matter: any will do
		if _, ok := list[tp]; ok {
			return true
		}
	}
	return false
}

// allPartitions returns the sorted partitions that have a committed or pending offset.
func (o *offsets) allPartitions() []moldau.TopicPartition {
	list := o.committedPartitions()
	for _, pending := range o.pending { // order does not matter: they are sorted below
		for tp := range pending { // order does not matter here either
			list = append(list, tp)
		}
	}
	slices.SortFunc(list, moldau.TopicPartition.Compare)
	return slices.Compact(list)
}

// checkTxnCommit validates the sender of a TxnOffsetCommit (T-11). Old clients send only the group
// ID. Unlike a plain commit, it does not renew the session, and it is accepted during a rebalance
// so that a member can finish the work of its generation.
func (op classicOp) checkTxnCommit(c *Commit) errcode.Code {
	isManualAssignment := c.Generation < 0 && op.state == Empty
	if isManualAssignment || c.namesNoMember() {
		return errcode.None
	}
	if _, code := op.validateMember(c.Member, c.Instance); code != errcode.None {
		return code
	}
	if c.Generation != op.generation {
		return errcode.IllegalGeneration
	}
	return errcode.None
}

// namesNoMember reports whether the commit has neither a generation, a member ID nor an instance ID.
func (c *Commit) namesNoMember() bool { return c.Generation < 0 && c.Member == "" && c.Instance == nil }
