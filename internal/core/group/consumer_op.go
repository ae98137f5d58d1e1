package group

import (
	"fmt"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// consumerOp is an operation on a consumer group. Each record that it writes is immediately
// replayed on a working copy of the group, so later steps see the change. The group itself changes
// only when the runtime replays the records.
type consumerOp struct {
	*groupOp
	working *consumerGroup // the group itself until the first write
	cloned  bool           // working is private to this operation
}

func (op *groupOp) consumerOp() *consumerOp {
	if c := op.consumerGroup(); c != nil {
		return &consumerOp{groupOp: op, working: c}
	}
	return &consumerOp{groupOp: op, working: newConsumerGroup(), cloned: true}
}

func (op *consumerOp) groupConfig() config.Group { return op.configOf(config.ConsumerGroup) }

// write adds a record to the output and applies it to op.working. A nil v writes a tombstone. name
// is the member ID or the regular expression, and empty for a record of the whole group.
func (op *consumerOp) write(kind staterecord.GroupKind, name string, v staterecord.GroupValue) {
	if !op.cloned {
		op.working, op.cloned = op.working.clone(), true
	}
	r := &ConsumerGroupRecord{ID: op.id, Kind: kind, Name: name, Value: v}
	op.appendRecord(r)
	op.working.replay(r)
	op.updated = op.working // for the history of rebalances, which compares it with the group
}

// rejection is the error code and message of a rejected request.
type rejection struct {
	code    errcode.Code
	message string
}

func rejectf(code errcode.Code, format string, args ...any) *rejection {
	return &rejection{code, fmt.Sprintf(format, args...)}
}

// maybeBumpEpoch bumps the group epoch if the members or subscriptions changed, as the caller
// reports, or if the hash of the subscribed topics changed. It is the only place that increments
// the epoch. A bump makes the target assignment stale.
func (op *consumerOp) maybeBumpEpoch(changed bool) {
	hash := op.currentTopicsHash(op.working, op.working.topicsHash, changed)
	if !changed && hash == op.working.topicsHash {
		return
	}
	op.write(staterecord.ConsumerGroupKind, "", &staterecord.ConsumerGroup{
		Epoch:      op.working.epoch + 1,
		TopicsHash: hash,
	})
}

// removeMembers removes members that left or timed out. If only classic members remain, the group
// may be downgraded (G-29).
func (op *consumerOp) removeMembers(leaving []*consumer) {
	for _, m := range leaving {
		op.removeMember(m)
	}
	if op.shouldDowngrade() {
		op.downgradeToClassic()
		return
	}
	op.maybeBumpEpoch(true /* changed */)
	if len(op.working.members) == 0 {
		op.emptySince = op.now
		// An empty group needs no assignor run.
		op.write(staterecord.TargetEpochKind, "", &staterecord.TargetEpoch{
			Epoch:      op.working.epoch,
			ComputedAt: op.working.target.ComputedAt,
		})
	}
}

// removeMember removes m, and its regex if m was the last subscriber.
func (op *consumerOp) removeMember(m *consumer) {
	op.removeRecords(m)
	op.maybeDeleteRegex(deref(m.Expression))
}

// removeRecords writes the tombstones of a member.
func (op *consumerOp) removeRecords(m *consumer) {
	op.write(staterecord.CurrentAssignmentKind, m.id, nil)
	op.write(staterecord.TargetAssignmentKind, m.id, nil)
	op.write(staterecord.ConsumerMemberKind, m.id, nil)
}

// maybeDeleteRegex deletes the stored result of a regex that has no subscriber left.
func (op *consumerOp) maybeDeleteRegex(expression string) {
	if op.working.regexes[expression] != nil && !op.working.hasRegexSubscriber(expression) {
		op.write(staterecord.RegularExpressionKind, expression, nil)
	}
}

// deleteGroup writes tombstones for all of the group's records except its offsets.
func (op *consumerOp) deleteGroup() {
	for _, m := range op.working.sortedMembers() {
		op.removeMember(m)
	}
	op.write(staterecord.TargetEpochKind, "" /* name */, nil /* tombstone */)
	op.write(staterecord.ConsumerGroupKind, "" /* name */, nil /* tombstone */)
}

// isConsumerGroup reports whether the group is a consumer group with a live record. A load drops
// the members that lack a member record, which can leave a group without any.
func (g *group) isConsumerGroup() bool {
	c := g.consumerGroup()
	return c != nil && c.exists()
}
