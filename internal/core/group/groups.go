package group

import (
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/config"
)

// Pace says how a group of consumers is timed, by what is set for it in the cluster's metadata.
type Pace func(cluster *metadata.Image, group string) config.Group

// Output is what a step of Groups leads to.
type Output = rsm.Output[Record]

// Groups is the groups of one partition of __consumer_offsets. It is an rsm.Machine.
type Groups struct {
	cfg     config.Groups
	paceOf  Pace
	byID    map[string]*group
	open    map[moldau.ProducerID][]string // the groups in which a transaction has offsets
	wakeups rsm.Wakeups[*group]
	lookups lookups
	expiry  time.Time       // of offsets is looked for then
	cluster *metadata.Image // the newest that was seen; an empty one after a load
}

var _ rsm.Machine[Record] = (*Groups)(nil)

// New returns the machine before anything was replayed.
func New(cfg config.Groups, pace Pace) *Groups {
	return &Groups{cfg: cfg, paceOf: pace, byID: map[string]*group{}, open: map[moldau.ProducerID][]string{}, cluster: metadata.Empty()}
}

// See tells the machine of the cluster's metadata: of the topics that members subscribe to. Offsets in topics that are gone go when it
// sees some for the first time since its load: it may have been lost, or not have been there, before it had forgotten them.
func (s *Groups) See(now time.Time, im *metadata.Image) {
	if s.cluster.Offset() >= im.Offset() {
		return
	}
	first := s.cluster.Offset() == noOffset
	if s.cluster = im; !first {
		return
	}
	for _, g := range s.sorted() {
		for _, at := range g.offsets.all() {
			if im.Topic(at.Topic) == nil {
				s.lose(g, at.Topic, now, now)
			}
		}
	}
}

// noOffset is before the first offset of a log.
const noOffset moldau.Offset = -1

// Replay implements rsm.Machine.
func (s *Groups) Replay(at moldau.Offset, r Record) {
	if e, ok := r.(*Ended); ok {
		s.replayEnd(at, e)
		return
	}
	g := s.byID[r.Group()]
	if g == nil {
		g = newGroup(r.Group())
		s.byID[g.id] = g
	}
	switch r := r.(type) {
	case *Stored:
		if g.replayStored(r.Value); g.classic.headless() {
			s.wakeups.Schedule(g)
		}
	case *Kept:
		g.replayKept(r)
	case *Committed:
		if r.Within != nil && r.Value != nil {
			s.replayWithin(g, at, r)
		} else {
			g.offsets.replay(r.At, r.Value, at)
		}
	}
	g.last = at
	if !g.exists() {
		s.forget(g)
	}
}

// Loaded implements rsm.Machine.
func (s *Groups) Loaded(now time.Time) {
	s.expiry = now.Add(s.cfg.OffsetRetentionCheck)
	for _, g := range s.sorted() {
		for _, m := range g.classic.members {
			m.alive(now)
		}
		g.awaitConsumers(now, s.paceOf(s.cluster, g.id))
		s.wakeups.Schedule(g)
	}
}

// Deadline implements rsm.Machine.
func (s *Groups) Deadline() (time.Time, bool) {
	if at, ok := s.wakeups.Next(); ok && at.Before(s.expiry) {
		return at, true
	}
	return s.expiry, !s.expiry.IsZero()
}

// Tick implements rsm.Machine. It deals with one group, so that what it leads to stays small; Deadline tells whether there
// is more.
func (s *Groups) Tick(now time.Time) Output {
	if g, ok := s.wakeups.Take(now); ok {
		return s.step(g, now, (*turn).expire)
	}
	if !s.expiry.IsZero() && !now.Before(s.expiry) {
		s.expiry = now.Add(s.cfg.OffsetRetentionCheck)
		for _, g := range s.sorted() {
			if at, ok := g.offsetExpiry(s.cfg.OffsetRetention); ok && !now.Before(at) {
				g.sweepAt = now
				s.wakeups.Schedule(g)
			}
		}
	}
	return Output{After: noOffset}
}

// step runs fn on a group and sees to what has to hold afterwards.
func (s *Groups) step(g *group, now time.Time, fn func(*turn)) Output {
	t := &turn{cfg: &s.cfg, paceOf: s.paceOf, cluster: s.cluster, lookups: &s.lookups, group: g, now: now, out: Output{After: g.last}}
	fn(t)
	t.watch()
	if g.exists() {
		s.byID[g.id] = g
		s.wakeups.Schedule(g)
	} else if len(t.out.Records) == 0 {
		t.round().settle((*member).assigned)
		s.forget(g)
	}
	return t.out
}

// find returns a group, or one that is not there yet.
func (s *Groups) find(id string) *group {
	if g := s.byID[id]; g != nil {
		return g
	}
	return newGroup(id)
}

func (s *Groups) forget(g *group) {
	delete(s.byID, g.id)
	s.wakeups.Cancel(g)
}

// turn is one step of one group, and what it leads to.
type turn struct {
	*group
	cfg     *config.Groups
	paceOf  Pace
	cluster *metadata.Image
	lookups *lookups
	now     time.Time
	out     Output
	// For the journal of a group of consumers: what it becomes in this turn, nil where nothing was noted, and who is given up.
	becomes *consumers
	gone    map[string]loss
}

// expire does what is due.
func (t *turn) expire() {
	t.loseConsumers()
	t.round().expire()
	if !t.sweepAt.IsZero() && !t.now.Before(t.sweepAt) {
		t.sweepAt = time.Time{}
		t.sweepOffsets()
	}
}

func (t *turn) pace() config.Group { return t.paceOf(t.cluster, t.id) }

// record notes a record; it takes effect when it is replayed.
func (t *turn) record(r Record) { t.out.Records = append(t.out.Records, r) }

func (t *turn) reply(to rsm.Ticket, response any) {
	if to != rsm.NoTicket {
		t.out.Replies = append(t.out.Replies, rsm.Reply{To: to, Response: response})
	}
}
