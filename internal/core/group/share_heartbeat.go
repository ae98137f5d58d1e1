package group

import (
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// ShareHeartbeat handles ShareGroupHeartbeat, with which a member joins, leaves or receives its
// assignment (G-50). The caller has checked that a joining member names its topics. The reply is a
// *kmsg.ShareGroupHeartbeatResponse.
func (gs *Groups) ShareHeartbeat(now time.Time, to rsm.Ticket, c Client, req *kmsg.ShareGroupHeartbeatRequest) Output {
	return gs.runOp(gs.getOrNew(req.GroupID), now, func(op *groupOp) {
		shares := op.shareOp()
		r := kmsg.NewPtrShareGroupHeartbeatResponse()
		rej := shares.validateHeartbeat(req)
		switch {
		case rej != nil:
			r.ErrorCode = int16(rej.code)
			r.ErrorMessage = &rej.message
		case req.MemberEpoch == LeaveEpoch:
			shares.removeMembers([]string{req.MemberID})
			r.MemberID = &req.MemberID
			r.MemberEpoch = LeaveEpoch
		default:
			r = shares.handleHeartbeat(c, req)
		}
		op.reply(to, r)
	})
}

// shareOp is an operation on a share group. Like a consumerOp, it replays each record that it
// writes on a working copy of the group. It validates a request before it writes.
type shareOp struct {
	*groupOp
	working *shareGroup // the group itself until the first write
	cloned  bool        // working is private to this operation
}

func (op *groupOp) shareOp() *shareOp {
	if s := op.shareGroup(); s != nil {
		return &shareOp{groupOp: op, working: s}
	}
	return &shareOp{groupOp: op, working: newShareGroup(), cloned: true}
}

// write adds a record to the output and applies it to op.working. A nil v writes a tombstone.
func (op *shareOp) write(kind staterecord.GroupKind, member string, v staterecord.GroupValue) {
	if !op.cloned {
		op.working = op.working.clone()
		op.cloned = true
	}
	r := &ShareGroupRecord{ID: op.id, Kind: kind, Member: member, Value: v}
	op.appendRecord(r)
	op.working.replay(r)
}

// checkType rejects a group of another type (G-12), and a missing group unless the request creates
// it.
func (op *shareOp) checkType(creates bool) *rejection {
	switch {
	case op.shareGroup() != nil:
		return nil
	// The ID has a record, members or offsets of another type of group.
	case op.isVisible():
		return rejectf(errcode.GroupIDNotFound, "group %s is a %s group, not a share group",
			op.id, op.membership().groupType())
	case !creates:
		return rejectf(errcode.GroupIDNotFound, "share group %s not found", op.id)
	}
	return nil
}

func (op *shareOp) validateHeartbeat(req *kmsg.ShareGroupHeartbeatRequest) *rejection {
	joins := req.MemberEpoch == JoinEpoch
	leaves := req.MemberEpoch == LeaveEpoch
	if rej := op.checkType(joins); rej != nil {
		return rej
	}
	limit := op.cfg.Shares.MembersMax
	m := op.working.members[req.MemberID]
	switch {
	case !leaves && !op.working.hasRoomFor(req.MemberID, limit):
		return rejectf(errcode.GroupMaxSizeReached, "the group has reached its maximum size of %d members", limit)
	case joins:
		return nil
	case m == nil:
		return rejectf(errcode.UnknownMemberID, "member %s is not in the group", req.MemberID)
	case leaves || req.MemberEpoch == m.epoch:
		return nil
	case req.MemberEpoch == m.previousEpoch:
		return nil // the response that carried the new epoch was lost
	}
	return rejectf(errcode.FencedMemberEpoch, "the member epoch is %d, not %d; the member must rejoin",
		m.epoch, req.MemberEpoch)
}

func (op *shareOp) handleHeartbeat(c Client, req *kmsg.ShareGroupHeartbeatRequest) *kmsg.ShareGroupHeartbeatResponse {
	id := req.MemberID
	cfg := op.configOf(config.ShareGroup)
	subscriptionChanged := op.updateMember(c, req)
	isNew := !op.working.persisted // it needs its epoch record
	op.maybeBumpEpoch(subscriptionChanged || isNew || op.lacksQueuePartitions(id))
	if op.working.isTargetStale() && op.working.mayRunAssignor(op.now, cfg.AssignmentInterval) {
		op.updateTarget()
	}
	before := op.working.members[id] // stays as it is, because a write replaces the member
	op.reconcile(id, subscriptionChanged)
	op.deadlines.update(id, func(d *memberDeadlines) { d.session = op.now.Add(cfg.SessionTimeout) })

	m := op.working.members[id]
	r := kmsg.NewPtrShareGroupHeartbeatResponse()
	r.MemberID = &id
	r.MemberEpoch = m.epoch
	// A member whose assignment is about to change gets a shorter heartbeat interval. That includes
	// the time in which the share coordinator creates or deletes delivery state.
	expectsChange := op.working.isTargetStale() || op.currentSharePartitions().isChanging()
	interval := op.working.heartbeatInterval(op.now, cfg.HeartbeatInterval, expectsChange)
	r.HeartbeatIntervalMillis = int32(interval.Milliseconds())
	isFullRequest := req.SubscribedTopicNames != nil
	missedResponse := req.MemberEpoch != before.epoch
	if isFullRequest || missedResponse || !maps.EqualFunc(m.assigned, before.assigned, slices.Equal) {
		r.Assignment = shareAssignmentResponse(m.assigned)
	}
	return r
}

// lacksQueuePartitions reports whether a member's target is from before its group became a queue.
func (op *shareOp) lacksQueuePartitions(id string) bool {
	if !op.isQueue() || op.working.isTargetStale() {
		return false
	}
	m := op.working.members[id]
	return slices.ContainsFunc(topicIDs(op.cluster, m.Topics), func(topic ident.TopicID) bool {
		t := op.currentSharePartitions().topics[topic]
		return t != nil && len(m.target[topic]) < len(t.initialized)
	})
}

func shareAssignmentResponse(a assignor.Assignment) *kmsg.ShareGroupHeartbeatResponseAssignment {
	r := &kmsg.ShareGroupHeartbeatResponseAssignment{}
	for _, topic := range sortedTopics(a) {
		r.TopicPartitions = append(r.TopicPartitions, kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition{
			TopicID:    topic,
			Partitions: a[topic],
		})
	}
	return r
}

// updateMember merges a heartbeat into the member's metadata; omitted fields keep their values. It
// reports whether the subscription changed.
func (op *shareOp) updateMember(c Client, req *kmsg.ShareGroupHeartbeatRequest) (changed bool) {
	var before staterecord.ShareMember
	m := op.working.members[req.MemberID]
	if m != nil {
		before = *m.ShareMember
	}
	updated := before
	updated.ClientID = c.ID
	updated.ClientHost = c.Host
	setIfPresent(&updated.Rack, req.RackID)
	if req.SubscribedTopicNames != nil {
		updated.Topics = slices.Compact(slices.Sorted(slices.Values(req.SubscribedTopicNames)))
	}
	if m == nil || !reflect.DeepEqual(before, updated) {
		op.write(staterecord.ShareMemberKind, req.MemberID, &updated)
	}
	return m == nil || !slices.Equal(before.Topics, updated.Topics)
}

// removeMembers removes members that left or timed out. The records that they have acquired are not
// affected: the partitions' leaders release them.
func (op *shareOp) removeMembers(ids []string) {
	for _, id := range ids {
		op.write(staterecord.ShareAssignmentKind, id, nil /* tombstone */)
		op.write(staterecord.ShareTargetKind, id, nil)
		op.write(staterecord.ShareMemberKind, id, nil)
	}
	op.maybeBumpEpoch(true /* changed */)
	if len(op.working.members) == 0 { // an empty group needs no assignor run
		op.writeTargetEpoch(op.working.target.ComputedAt)
	}
}

// maybeBumpEpoch bumps the group epoch if the caller reports a change, or if the hash of the
// subscribed topics changed. It then starts to initialize the partitions that the group lacks.
func (op *shareOp) maybeBumpEpoch(changed bool) {
	// The hash covers the IDs and the partition counts of the topics.
	hash := op.currentTopicsHash(op.working, op.working.topicsHash, changed)
	if !changed && hash == op.working.topicsHash {
		return
	}
	op.write(staterecord.ShareGroupKind, "" /* member */, &staterecord.ShareGroup{
		Epoch:      op.working.epoch + 1,
		TopicsHash: hash,
	})
	op.addSubscribedPartitions()
}

// addSubscribedPartitions starts to initialize the subscribed partitions that have no delivery
// state.
//
// A subscription to an existing topic adds that topic in the same operation. A topic that is
// missing although an earlier operation subscribed to it was therefore created during the
// subscription, and the group must receive all of its records.
func (op *shareOp) addSubscribedPartitions() {
	op.followShareTopics() // notes added partitions and deleted topics
	var earlier []string
	if s := op.shareGroup(); s != nil {
		earlier, _ = s.subscribedTopics()
	}
	current, _ := op.working.subscribedTopics()
	op.changeSharePartitions(func(p *sharePartitions) {
		for _, name := range earlier {
			if t := op.cluster.Topic(name); t != nil {
				p.addMissing(t, 0 /* start offset */)
			}
		}
		for _, name := range current {
			if t := op.cluster.Topic(name); t != nil {
				p.addMissing(t, staterecord.NoStartOffset) // share.auto.offset.reset decides
			}
		}
	})
}

// updateTarget assigns the initialized partitions. It writes the target assignments that changed,
// followed by the target epoch.
func (op *shareOp) updateTarget() {
	members := op.working.sortedMembers()
	list := make([]assignor.Member, len(members))
	subscriptions := subscriptionIDs{}
	for i, m := range members {
		list[i] = assignor.Member{ID: m.id, Topics: subscriptions.resolve(op.cluster, m.Topics), Owned: m.target}
	}
	op.out.IsLarge = true
	assign := assignor.Simple
	if op.isQueue() {
		assign = assignor.All
	}
	for i, a := range assign(list, op.currentSharePartitions().initialized()) {
		m := members[i]
		if m.target == nil || !maps.EqualFunc(a, m.target, slices.Equal) {
			op.write(staterecord.ShareTargetKind, m.id, &staterecord.ShareTarget{TargetAssignment: *targetRecordOf(a)})
		}
	}
	op.writeTargetEpoch(moldau.Timestamp(op.now.UnixMilli()))
}

func (op *shareOp) writeTargetEpoch(computedAt moldau.Timestamp) {
	target := staterecord.TargetEpoch{Epoch: op.working.epoch, ComputedAt: computedAt}
	op.write(staterecord.ShareTargetEpochKind, "" /* member */, &staterecord.ShareTargetEpoch{TargetEpoch: target})
}

// reconcile gives a member its target assignment at once, without the topics that it has
// unsubscribed from since the assignor ran.
func (op *shareOp) reconcile(id string, subscriptionChanged bool) {
	m := op.working.members[id]
	epoch := op.working.target.Epoch
	if m.isReconciledTo(epoch) && !subscriptionChanged {
		return
	}
	subscribed := topicIDs(op.cluster, m.Topics)
	assigned := maps.Clone(m.target)
	maps.DeleteFunc(assigned, func(topic ident.TopicID, _ []int32) bool { return !slices.Contains(subscribed, topic) })
	next := &staterecord.ShareAssignment{
		Epoch:    epoch,
		Previous: m.previousEpoch,
		Assigned: targetRecordOf(assigned).Topics,
	}
	if epoch != m.epoch {
		next.Previous = m.epoch
	}
	op.write(staterecord.ShareAssignmentKind, id, next)
}
