package group

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/config"
)

// ConfigLookup says how a group of consumers is timed, by what is set for it in the cluster's metadata.
type ConfigLookup func(cluster *metadata.Image, group string) config.Group

// Output is what a step of Groups leads to.
type Output = rsm.Output[Record]

// Groups is the groups of one partition of __consumer_offsets. It is an rsm.Machine.
type Groups struct {
	cfg             config.Groups
	lookupConfig    ConfigLookup
	byID            map[string]*group
	txnGroups       map[moldau.ProducerID][]string // the groups in which a transaction has offsets
	timers          rsm.DeadlineQueue[*group]
	lookups         lookups
	nextExpiryCheck time.Time       // of offsets is looked for then
	cluster         *metadata.Image // the newest that was seen; an empty one after a load
}

var _ rsm.Machine[Record] = (*Groups)(nil)

// New returns the machine before anything was replayed.
func New(cfg config.Groups, lookupConfig ConfigLookup) *Groups {
	return &Groups{cfg: cfg, lookupConfig: lookupConfig, byID: map[string]*group{}, txnGroups: map[moldau.ProducerID][]string{}, cluster: metadata.Empty()}
}

// OnMetadataUpdate tells the machine of the cluster's metadata: of the topics that members subscribe to. Offsets in topics that are gone go when it
// sees some for the first time since its load: it may have been lost, or not have been there, before it had forgotten them.
func (s *Groups) OnMetadataUpdate(now time.Time, im *metadata.Image) {
	if s.cluster.Offset() >= im.Offset() {
		return
	}
	first := s.cluster.Offset() == noOffset
	if s.cluster = im; !first {
		return
	}
	for _, g := range s.sorted() {
		for _, tp := range g.offsets.allPartitions() {
			if im.Topic(tp.Topic) == nil {
				s.scheduleTopicCleanup(g, tp.Topic, now, now)
			}
		}
	}
}

// noOffset is before the first offset of a log.
const noOffset moldau.Offset = -1

// Replay implements rsm.Machine.
func (s *Groups) Replay(at moldau.Offset, r Record) {
	if e, ok := r.(*TxnMarker); ok {
		s.replayTxnMarker(at, e)
		return
	}
	g := s.byID[r.Group()]
	if g == nil {
		g = newGroup(r.Group())
		s.byID[g.id] = g
	}
	switch r := r.(type) {
	case *GroupMetadataRecord:
		if g.replayGroupMetadata(r.Value); g.classicGroup.isLeaderless() {
			s.timers.Schedule(g)
		}
	case *ConsumerGroupRecord:
		g.replayConsumerRecord(r)
	case *OffsetCommitRecord:
		if r.TxnProducer != nil && r.Value != nil {
			s.replayTxnOffset(g, at, r)
		} else {
			g.offsets.replay(r.Partition, r.Value, at)
		}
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

// Tick implements rsm.Machine. It deals with one group, so that what it leads to stays small; Deadline tells whether there
// is more.
func (s *Groups) Tick(now time.Time) Output {
	if g, ok := s.timers.PopExpired(now); ok {
		return s.runOp(g, now, (*groupOp).handleTimeouts)
	}
	if !s.nextExpiryCheck.IsZero() && !now.Before(s.nextExpiryCheck) {
		s.nextExpiryCheck = now.Add(s.cfg.OffsetRetentionCheck)
		for _, g := range s.sorted() {
			if at, ok := g.earliestExpiry(s.cfg.OffsetRetention); ok && !now.Before(at) {
				g.sweepAt = now
				s.timers.Schedule(g)
			}
		}
	}
	return Output{After: noOffset}
}

// runOp runs fn on a group and sees to what has to hold afterwards.
func (s *Groups) runOp(g *group, now time.Time, fn func(*groupOp)) Output {
	t := &groupOp{cfg: &s.cfg, lookupConfig: s.lookupConfig, cluster: s.cluster, lookups: &s.lookups, group: g, now: now, out: Output{After: g.lastRecord}}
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

// getOrNew returns a group, or one that is not there yet.
func (s *Groups) getOrNew(id string) *group {
	if g := s.byID[id]; g != nil {
		return g
	}
	return newGroup(id)
}

func (s *Groups) removeGroup(g *group) {
	delete(s.byID, g.id)
	s.timers.Cancel(g)
}

// groupOp is one step of one group, and what it leads to.
type groupOp struct {
	*group
	cfg          *config.Groups
	lookupConfig ConfigLookup
	cluster      *metadata.Image
	lookups      *lookups
	now          time.Time
	out          Output
	// For the journal of a group of consumers: what it becomes in this turn, nil where nothing was noted, and who is given up.
	updated *consumerGroup
	expired map[string]memberExpiry
}

// handleTimeouts does what is due.
func (t *groupOp) handleTimeouts() {
	t.expireConsumers()
	t.classicOp().handleTimeouts()
	if !t.sweepAt.IsZero() && !t.now.Before(t.sweepAt) {
		t.sweepAt = time.Time{}
		t.deleteExpiredOffsets()
	}
}

func (t *groupOp) groupConfig() config.Group { return t.lookupConfig(t.cluster, t.id) }

// appendRecord notes a record; it takes effect when it is replayed.
func (t *groupOp) appendRecord(r Record) { t.out.Records = append(t.out.Records, r) }

func (t *groupOp) reply(to rsm.Ticket, response any) {
	if to != rsm.NoTicket {
		t.out.Replies = append(t.out.Replies, rsm.Reply{To: to, Response: response})
	}
}
