package group

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/ident"
)

// ConfigLookup returns the timeouts and intervals of a consumer group, including the overrides that
// are set for it in the cluster metadata.
type ConfigLookup func(cluster *metadata.Image, group string) config.Group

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
	// lastRemoval is the offset of the latest record that removed a group. A reply that says that a
	// group does not exist depends on it.
	lastRemoval moldau.Offset
	undo        undoLogs

	// Confirms reports whether a time is known to have passed. No offset expires until then. If it is
	// nil, every time is trusted.
	Confirms func(time.Time) bool
}

var _ rsm.Machine[Record] = (*Groups)(nil)

// New returns an empty state machine.
func New(cfg config.Groups, lookupConfig ConfigLookup) *Groups {
	return &Groups{
		cfg: cfg, lookupConfig: lookupConfig, byID: map[string]*group{}, txnGroups: map[ident.ProducerID][]string{},
		cluster: metadata.Empty(), lastRemoval: noOffset,
	}
}

// OnMetadataUpdate installs a metadata image, unless it is no newer than the current one.
//
// The first image after a load must include the election of this coordinator, and so every topic
// that an earlier coordinator knew. It schedules the deletion of the offsets of deleted topics.
func (s *Groups) OnMetadataUpdate(now time.Time, im *metadata.Image) {
	if s.cluster.Offset() >= im.Offset() {
		return
	}
	first := s.cluster.Offset() == noOffset
	if s.cluster = im; first {
		s.adoptTopics()
		s.scheduleTopicCleanup(now)
	}
}

// noOffset precedes the first offset of a log. As Output.After, it means that replies wait for no
// earlier record.
const noOffset moldau.Offset = -1

// Replay implements rsm.Machine.
func (s *Groups) Replay(at moldau.Offset, r Record) {
	if e, ok := r.(*TxnMarker); ok {
		s.replayTxnMarker(at, e)
		return
	}
	if c, ok := r.(*OffsetCommitRecord); ok && *c == leadershipProof() {
		return // it removes nothing, so no other reply has to wait for it
	}
	g := s.byID[r.Group()]
	if g == nil {
		g = s.getOrNew(r.Group())
		s.byID[g.id] = g
	}
	switch r := r.(type) {
	case *GroupMetadataRecord:
		s.saveMembership(at, g)
		g.replayGroupMetadata(r.Value)
		if g.classicGroup.isLeaderless() {
			s.timers.Schedule(g)
		}
	case *ConsumerGroupRecord:
		s.saveMembership(at, g)
		g.replayConsumerRecord(r)
	case *OffsetCommitRecord:
		before := g.view()
		switch {
		case r.Value == nil:
			s.saveOffset(at, g, r.Partition)
			g.offsets.remove(r.Partition)
		case r.TxnProducer != nil:
			s.replayTxnOffset(g, at, r)
		default:
			s.saveOffset(at, g, r.Partition)
			g.offsets.set(r.Partition, s.offsetOf(r, at))
		}
		s.saveExistence(at, g, before)
	}
	g.lastRecord = at
	if !g.exists() {
		s.removeGroup(g)
	}
}

// Loaded implements rsm.Machine.
func (s *Groups) Loaded(now time.Time) {
	s.nextExpiryCheck = now.Add(s.cfg.OffsetRetentionCheck)
	for _, g := range s.sorted() {
		for _, m := range g.classicGroup.members {
			m.renewSession(now)
		}
		g.resetMemberDeadlines(now, s.lookupConfig(s.cluster, g.id))
		s.timers.Schedule(g)
	}
}

// Deadline implements rsm.Machine.
func (s *Groups) Deadline() (time.Time, bool) {
	if at, ok := s.timers.Next(); ok && at.Before(s.nextExpiryCheck) {
		return at, true
	}
	return s.nextExpiryCheck, !s.nextExpiryCheck.IsZero()
}

// Tick implements rsm.Machine. It handles the timeouts of at most one group, to keep the output
// small. The caller checks Deadline for remaining work.
func (s *Groups) Tick(now time.Time) Output {
	if g, ok := s.timers.PopExpired(now); ok {
		return s.runOp(g, now, (*groupOp).handleTimeouts)
	}
	if !s.nextExpiryCheck.IsZero() && !now.Before(s.nextExpiryCheck) {
		s.nextExpiryCheck = now.Add(s.cfg.OffsetRetentionCheck)
		for _, g := range s.sorted() {
			if at, ok := g.earliestExpiry(s.cfg.OffsetRetention); ok && !now.Before(at) || g.offsets.hasDeletedTopic(s.cluster) {
				g.sweepAt = now
				s.timers.Schedule(g)
			}
		}
	}
	return Output{After: noOffset}
}

// runOp runs fn on g. It then updates the rebalance journal, and registers and reschedules the
// group, or removes it if it has no state left.
func (s *Groups) runOp(g *group, now time.Time, fn func(*groupOp)) Output {
	t := &groupOp{
		cfg:          &s.cfg,
		lookupConfig: s.lookupConfig,
		cluster:      s.cluster,
		group:        g,
		now:          now,
		confirms:     s.Confirms,
		out:          Output{After: g.lastRecord},
	}
	g.membershipSaved = false
	fn(t)
	t.updateConsumerJournal()
	if g.exists() {
		s.byID[g.id] = g
		s.timers.Schedule(g)
	} else if len(t.out.Records) == 0 {
		t.classicOp().finishJournalEntry((*member).currentAssignment)
		s.removeGroup(g)
	}
	return t.out
}

// getOrNew returns the group with the given ID, or a new group that is not yet registered in byID.
func (s *Groups) getOrNew(id string) *group {
	if g := s.byID[id]; g != nil {
		return g
	}
	g := newGroup(id)
	g.lastRecord = s.lastRemoval
	g.lastMembershipRecord = s.lastRemoval
	return g
}

func (s *Groups) removeGroup(g *group) {
	s.lastRemoval = max(s.lastRemoval, g.lastRecord)
	delete(s.byID, g.id)
	s.timers.Cancel(g)
}

// groupOp is the context of one operation (a request or a timeout) on one group. It accumulates the
// operation's output.
type groupOp struct {
	*group
	cfg          *config.Groups
	lookupConfig ConfigLookup
	cluster      *metadata.Image
	now          time.Time
	confirms     func(time.Time) bool // Groups.Confirms
	out          Output
	// Input for the rebalance journal of a consumer group. updated is the group's state after this
	// operation, or nil if it wrote no consumer group record. expired holds the members that timed
	// out, by member ID.
	updated *consumerGroup
	expired map[string]memberExpiry
}

// handleTimeouts processes all of the group's deadlines that have passed.
func (t *groupOp) handleTimeouts() {
	t.expireConsumers()
	t.classicOp().handleTimeouts()
	if !t.sweepAt.IsZero() && !t.now.Before(t.sweepAt) {
		t.sweepAt = time.Time{}
		t.deleteExpiredOffsets()
	}
}

func (t *groupOp) groupConfig() config.Group { return t.lookupConfig(t.cluster, t.id) }

// appendRecord adds r to the output. The record takes effect when it is replayed.
func (t *groupOp) appendRecord(r Record) { t.out.Records = append(t.out.Records, r) }

func (t *groupOp) reply(to rsm.Ticket, response any) {
	if to != rsm.NoTicket {
		t.out.Replies = append(t.out.Replies, rsm.Reply{To: to, Response: response})
	}
}
