package group

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/ident"
)

// ConfigLookup returns the timeouts and intervals of a consumer, share or streams group, including the
// overrides that are set for it in the cluster metadata.
type ConfigLookup func(cluster *metadata.Image, group string, groupType config.GroupType) config.Group

// Output holds the records, replies and effects of one operation on [Groups].
type Output = rsm.Output[Record]

// Groups is the state machine for all groups in one partition of __consumer_offsets. It is not safe
// for concurrent use.
type Groups struct {
	cfg             config.Groups
	lookupConfig    ConfigLookup
	byID            map[string]*group
	txnGroups       map[ident.ProducerID][]string // groups with pending offsets, by producer
	timers          rsm.DeadlineQueue[*group]
	nextExpiryCheck time.Time       // when to scan for expired offsets
	cluster         *metadata.Image // latest metadata image; empty after a load
	// stateLeaders sums up the leader epochs of __share_group_state. An election there may lose
	// delivery state, so share groups check theirs when it changes.
	stateLeaders  stateLeaders
	verifications verificationQueue
	// lastRemoval is the offset of the latest record that removed a group. A reply that says that a
	// group does not exist depends on it.
	lastRemoval moldau.Offset
	lastTopic   string   // of the offset that was replayed last
	undo        undoLogs // what uncommitted records have replaced, so that reads see committed state

	// Confirms reports whether other nodes' clocks agree that a time has passed, so that one wrong
	// clock expires no offset. If it is nil, every time is trusted.
	Confirms func(time.Time) bool
}

var _ rsm.Machine[Record] = (*Groups)(nil)

// New returns an empty state machine.
func New(cfg config.Groups, lookupConfig ConfigLookup) *Groups {
	return &Groups{
		cfg:          cfg,
		lookupConfig: lookupConfig,
		byID:         map[string]*group{},
		txnGroups:    map[ident.ProducerID][]string{},
		cluster:      metadata.Empty(),
		lastRemoval:  noOffset,
	}
}

// OnMetadataUpdate installs a metadata image, unless it is no newer than the current one.
//
// The first image after a load must include the election of this coordinator, and so every topic
// that an earlier coordinator knew. It schedules the deletion of the offsets of deleted topics.
func (gs *Groups) OnMetadataUpdate(now time.Time, im *metadata.Image) {
	if gs.cluster.Offset() >= im.Offset() {
		return
	}
	first := gs.cluster.Offset() == noOffset
	gs.cluster = im
	if first {
		gs.stateLeaders = stateLeadersOf(im)
		gs.adoptTopics() // gives the offsets from old records the IDs of their topics
		gs.scheduleTopicCleanup(now)
	}
}

// noOffset precedes the first offset of a log. As Output.After, it means that replies wait for no
// earlier record.
const noOffset moldau.Offset = -1

// Replay implements rsm.Machine.
func (gs *Groups) Replay(at moldau.Offset, r Record) {
	if e, ok := r.(*TxnMarker); ok {
		gs.replayTxnMarker(at, e)
		return
	}
	if c, ok := r.(*OffsetCommitRecord); ok && *c == leadershipProof() {
		// This tombstone removes nothing, so no other reply has to wait for it. It is written for a
		// reply that a deposed coordinator, which cannot commit a record, must not send.
		return
	}
	g := gs.byID[r.Group()]
	if g == nil {
		g = gs.getOrNew(r.Group())
		gs.byID[g.id] = g
	}
	// The save methods keep what the record replaces, for reads until the record is committed.
	switch r := r.(type) {
	case *GroupMetadataRecord:
		gs.saveMembership(at, g)
		g.replayGroupMetadata(r.Value)
		if g.classicGroup.isLeaderless() { // after a downgrade, which needs a rebalance
			gs.timers.Schedule(g)
		}
	case *ConsumerGroupRecord:
		gs.saveMembership(at, g)
		g.replayConsumerRecord(r)
	case *ShareGroupRecord:
		gs.saveMembership(at, g)
		g.replayShareRecord(r)
	case *StreamsGroupRecord:
		gs.saveMembership(at, g)
		g.replayStreamsRecord(r)
	case *OffsetCommitRecord:
		before := g.view()
		switch {
		case r.Value == nil:
			gs.saveOffset(at, g, r.Partition)
			g.offsets.remove(r.Partition)
		case r.TxnProducer != nil:
			gs.replayTxnOffset(g, at, r)
		default:
			gs.saveOffset(at, g, r.Partition)
			g.offsets.set(gs.shareTopicName(r.Partition), gs.offsetOf(r, at))
		}
		gs.saveExistence(at, g, before)
	}
	g.lastRecord = at
	if !g.exists() {
		gs.removeGroup(g)
	}
}

// shareTopicName returns tp with the string of the previous offset's topic, if they are equal. Each
// record that is loaded has its own copy of the name.
func (gs *Groups) shareTopicName(tp moldau.TopicPartition) moldau.TopicPartition {
	if tp.Topic != gs.lastTopic {
		gs.lastTopic = tp.Topic
	}
	tp.Topic = gs.lastTopic
	return tp
}

// Loaded implements rsm.Machine.
func (gs *Groups) Loaded(now time.Time) {
	gs.nextExpiryCheck = now.Add(gs.cfg.OffsetRetentionCheck)
	for _, g := range gs.sorted() {
		op := gs.newOp(g, now)
		op.restartDeadlines()
		// This resumes the changes of delivery state that the previous coordinator had begun.
		op.restartShareTasks()
		gs.timers.Schedule(g)
	}
	gs.verifyShareGroups(now)
}

// Deadline implements rsm.Machine.
func (gs *Groups) Deadline() (time.Time, bool) {
	if at, ok := gs.timers.Next(); ok && at.Before(gs.nextExpiryCheck) {
		return at, true
	}
	return gs.nextExpiryCheck, !gs.nextExpiryCheck.IsZero()
}

// Tick implements rsm.Machine. It handles the timeouts of at most one group, to keep the output
// small. The caller checks Deadline for remaining work.
func (gs *Groups) Tick(now time.Time) Output {
	if g, ok := gs.timers.PopExpired(now); ok {
		return gs.runOp(g, now, (*groupOp).handleTimeouts)
	}
	if !gs.nextExpiryCheck.IsZero() && !now.Before(gs.nextExpiryCheck) {
		gs.nextExpiryCheck = now.Add(gs.cfg.OffsetRetentionCheck)
		for _, g := range gs.sorted() {
			at, ok := g.earliestExpiry(&gs.cfg)
			hasExpired := ok && !now.Before(at)
			// A group lags if it has yet to react to a deleted topic or an added partition.
			if hasExpired || g.lagsBehindTopics(gs.cluster) {
				// handleTimeouts then deletes the offsets, in an operation of this group.
				g.sweepAt = now
				gs.timers.Schedule(g)
			}
		}
	}
	return Output{After: noOffset}
}

// runOp runs fn on g. It then sends the share coordinator the requests that are due, updates the
// journal (the history of rebalances that operators read), and registers and reschedules the group,
// or removes it if it has no state left.
func (gs *Groups) runOp(g *group, now time.Time, fn func(*groupOp)) Output {
	op := gs.newOp(g, now)
	// The first record of this operation must save the membership again, for reads of the committed
	// state.
	g.membershipSaved = false
	fn(op)
	op.advanceShareTasks()
	op.updateConsumerJournal()
	if g.exists() {
		gs.byID[g.id] = g
		gs.timers.Schedule(g)
	} else if len(op.out.Records) == 0 {
		// The group has no state, and no record of this operation will give it any.
		// A group without records counts as classic, and may have been in its first rebalance.
		op.classicOp().finishJournalEntryWithoutAssignment()
		gs.removeGroup(g)
	}
	gs.advanceVerifications(now)
	return op.out
}

func (gs *Groups) newOp(g *group, now time.Time) *groupOp {
	return &groupOp{
		cfg:                &gs.cfg,
		lookupConfig:       gs.lookupConfig,
		cluster:            gs.cluster,
		group:              g,
		now:                now,
		otherClocksConfirm: gs.Confirms,
		out:                Output{After: g.lastRecord},
	}
}

// getOrNew returns the group with the given ID, or a new group that is not yet registered in byID.
func (gs *Groups) getOrNew(id string) *group {
	if g := gs.byID[id]; g != nil {
		return g
	}
	g := newGroup(id)
	// The group may be missing only because of an uncommitted record, which replies must wait for.
	g.lastRecord = gs.lastRemoval
	g.lastMembershipRecord = gs.lastRemoval
	return g
}

func (gs *Groups) removeGroup(g *group) {
	gs.lastRemoval = max(gs.lastRemoval, g.lastRecord)
	delete(gs.byID, g.id)
	gs.timers.Cancel(g)
}

// groupOp is the context of one operation (a request or a timeout) on one group. It accumulates the
// operation's output.
type groupOp struct {
	*group
	cfg                *config.Groups
	lookupConfig       ConfigLookup
	cluster            *metadata.Image
	now                time.Time
	otherClocksConfirm func(time.Time) bool // Groups.Confirms
	out                Output
	// Input for the rebalance journal of a consumer group. updated is the group's state after this
	// operation, or nil if it wrote no consumer group record. expired holds the members that timed
	// out, by member ID.
	updated *consumerGroup
	expired map[string]memberExpiry
	// updatedPartitions replaces group.sharePartitions, or is nil if this operation has not changed
	// them.
	updatedPartitions *sharePartitions
}

// handleTimeouts processes all of the group's deadlines that have passed.
func (op *groupOp) handleTimeouts() {
	op.expireHeartbeatMembers()
	op.classicOp().handleTimeouts()
	if !op.sweepAt.IsZero() && !op.now.Before(op.sweepAt) {
		op.sweepAt = time.Time{}
		op.deleteExpiredOffsets()
		// A share group notices added partitions and deleted topics.
		op.followShareTopics()
	}
}

// hasMetadata reports whether a metadata image has been installed. After a load, the first image
// arrives with a request.
func (op *groupOp) hasMetadata() bool { return op.cluster.Offset() >= 0 }

func (op *groupOp) configOf(groupType config.GroupType) config.Group {
	return op.lookupConfig(op.cluster, op.id, groupType)
}

// appendRecord adds r to the output. The record takes effect when it is replayed.
func (op *groupOp) appendRecord(r Record) { op.out.Records = append(op.out.Records, r) }

func (op *groupOp) reply(to rsm.Ticket, response any) {
	if to != rsm.NoTicket {
		op.out.Replies = append(op.out.Replies, rsm.Reply{To: to, Response: response})
	}
}
