package mirrortask

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// QueueStates holds the delivery state of a queue (share group) in some partitions.
type QueueStates map[moldau.TopicPartition]staterecord.ShareState

// QueuePlan says which delivery state a promotion or a failover gives the local copy of a queue.
type QueuePlan struct {
	Import QueueStates
	// IsIncomplete reports that some of the source's state is left out, because the consumers have
	// already moved to this cluster.
	IsIncomplete bool
}

// PlanQueueStates compares a queue's states in the partitions of ends, after its start offsets have been
// copied. A queue that has members here, or has got further here, keeps its progress.
func PlanQueueStates(source, local Group, ends Ends, copies Copies) (QueuePlan, error) {
	plan := QueuePlan{Import: QueueStates{}}
	for _, tp := range SortedPartitions(source.States) {
		if _, ok := ends[tp]; !ok {
			continue
		}
		wanted := source.States[tp]
		own, ok := local.States[tp]
		if !ok { // the initialization would discard an imported state
			return plan, fmt.Errorf("its start offset in %s is not stored yet", tp)
		}
		logStart := copies[tp].LogStart // retention also moves a start offset
		hasFinishedMore := own.Start > max(wanted.Start, logStart)
		hasDeliveredMore := deliveredEnd(own) > max(deliveredEnd(wanted), logStart)
		if local.IsActive || hasFinishedMore || hasDeliveredMore {
			plan.IsIncomplete = plan.IsIncomplete || len(wanted.Batches)+len(wanted.Redriven) > 0
			continue
		}
		wanted.LogEpochs = nil // with the source's leader epochs, the log would look truncated
		plan.Import[tp] = wanted
	}
	return plan, nil
}

// deliveredEnd returns the offset from which no record has been delivered.
func deliveredEnd(s staterecord.ShareState) moldau.Offset {
	if len(s.Batches) == 0 {
		return s.Start
	}
	return s.Batches[len(s.Batches)-1].Last + 1
}

// ResetUncopied makes the plan for a queue also set the start offsets that are equal in both clusters, if
// they are not among those that were copied before. That discards the delivery state that a former
// primary still has.
func (p OffsetPlan) ResetUncopied(copied Positions) {
	for _, tp := range SortedPartitions(p.Copied) {
		if _, ok := copied[tp]; !ok {
			p.Commit[tp] = p.Copied[tp]
		}
	}
}

// IsUnusedCopy reports whether a local queue has only the positions that were copied, all in read-only
// topics that are not excluded. Only such a queue is deleted when the source deletes its own.
func IsUnusedCopy(im *metadata.Image, queue Group, copied Positions) bool {
	for o := range queue.Offsets.All() {
		topic := im.Topic(o.Topic)
		isMirrored := topic != nil && topic.Mirror.ReadOnly() && topic.Mirror.Stopped != Excluded
		position, wasCopied := copied[o.TopicPartition]
		if !isMirrored || !wasCopied || position.Offset != o.Offset {
			return false
		}
	}
	return !queue.Offsets.IsEmpty() && !queue.IsActive
}

// MayPredateReversal reports whether an idle local queue reads a topic that a mirror has reversed, and
// still copies. If the source lacks the queue, it has either deleted it or never got it.
func MayPredateReversal(im *metadata.Image, queue Group, mirror string) bool {
	for name := range queue.Offsets.ByTopic() {
		topic := im.Topic(name)
		isCopied := topic != nil && topic.Mirror.ReadOnly() && topic.Mirror.Mirror == mirror
		if isCopied && topic.Mirror.Reversals > 0 {
			return !queue.IsActive
		}
	}
	return false
}
