package group

import (
	"maps"
	"slices"

	"github.com/moldau/moldau"
)

// AppendUncommitted appends the assigned partitions in which the given groups have no offset, with a Next of
// -1. A consumer that hangs on its first record leaves no other trace. It omits the groups that have no offset
// at all, because their consumers may never commit.
func (gs *Groups) AppendUncommitted(dst []Position, ids []string) []Position {
	for _, id := range ids {
		stored := gs.committedOffsets(id)
		if len(stored.byPartition) == 0 {
			continue
		}
		for _, tp := range slices.SortedFunc(maps.Keys(gs.ownersIn(id)), moldau.TopicPartition.Compare) {
			if o, ok := stored.lookUp(gs.cluster, tp); !ok || o.Next < 0 {
				dst = append(dst, Position{id, tp, -1})
			}
		}
	}
	return dst
}

func (gs *Groups) ownersIn(id string) owners {
	op := &groupOp{group: gs.getOrNew(id), cluster: gs.cluster}
	if c := op.consumerGroup(); c != nil {
		return op.consumerOwners(c)
	}
	return op.classicOp().decodeOwners((*member).currentAssignment)
}
