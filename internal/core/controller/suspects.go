package controller

import (
	"reflect"
	"slices"
	"strconv"
	"time"

	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
)

// SessionTimeoutKey is the broker config whose presence turns off the suspicion of silent brokers.
const SessionTimeoutKey = "broker.session.timeout.ms"

// ReviewHealth updates the verdict, which lists the suspects (docs/internals/replication.md). A suspect is not fenced
// yet, but is silent, has a disk that hangs, or cannot be reached by its followers. Call
// ReviewHealth before FenceExpired and Maintain, which act on the result. contact describes the
// traffic from a node's replica of the metadata quorum.
func ReviewHealth(
	im *metadata.Image, s *Sessions, contact func(ident.BrokerID) health.Contact, now time.Time, env Env,
) {
	s.advance(now) // moves s.clock, on which the sessions are timed
	var brokers []health.Broker
	for b := range im.Brokers() {
		h := health.Broker{ID: b.ID, Epoch: b.Epoch, Fenced: b.Fenced, Tolerance: s.tolerance(b, env)}
		if !s.isLocal(b) { // a broker in the controller's own process sends it no quorum traffic
			h.Contact = contact(b.ID)
		}
		session := s.brokers[b.ID]
		session.contact = h.Contact
		s.brokers[b.ID] = session
		brokers = append(brokers, h)
	}
	before := s.Verdict()
	s.reviewAt = s.clock + s.detector.Review(brokers, s.clock)
	s.reviewDue = false
	if !reflect.DeepEqual(before.Suspects, s.Verdict().Suspects) {
		s.maintained = -1 // Maintain must look at the partitions again
	}
}

// tolerance returns the session timeout that is set explicitly on the controller or on b, or zero
// if there is none. An operator who sets it wants outages of that length to be sat out. Silence
// alone then makes no suspect, and followers must have missed b for that long.
func (s *Sessions) tolerance(b *metadata.Broker, env Env) time.Duration {
	if _, ok := env.Static[SessionTimeoutKey]; ok {
		return s.timeout
	}
	for _, setting := range b.Settings {
		if setting.Name == SessionTimeoutKey {
			ms, _ := strconv.Atoi(setting.Value) // the broker has validated it
			return time.Duration(ms) * time.Millisecond
		}
	}
	return 0
}

// Verdict returns the result of the last ReviewHealth. s may be nil.
func (s *Sessions) Verdict() health.Verdict {
	if s == nil {
		return health.Verdict{}
	}
	return s.detector.Verdict()
}

// IsReviewDue reports whether a request has brought news on which the controller should act before
// the Deadline.
func (s *Sessions) IsReviewDue() bool { return s.reviewDue }

// avoidSuspects moves the leadership from a suspected leader to a healthy member of the ISR, and
// removes the members that cannot follow. It never leaves the partition without a leader or below
// its min ISR, so a false suspicion costs little. The leader must already be in the ISR. A sick
// broker should neither lead nor follow, unlike one that only some followers cannot reach.
func (c *partitionChange) avoidSuspects() {
	v := c.batch.sessions.Verdict()
	if len(v.Suspects) == 0 || len(c.isr) < 2 {
		return
	}
	if !c.canKeepLeader(v) {
		for _, id := range c.replicas {
			if slices.Contains(c.isr, id) && c.isFitToLead(id) {
				c.leader = id
				break
			}
		}
	}
	if v.IsSick(c.leader) {
		return // it is the cause of its followers' trouble, or shares it
	}
	for _, id := range c.isr {
		if id != c.leader && !v.CanFollow(id, c.leader) && len(c.isr) > c.membersToDoWithout(id) {
			c.isr = without(c.isr, []ident.BrokerID{id})
		}
	}
}

// membersToDoWithout returns how many other members the ISR needs to do without a replica that cannot follow.
func (c *partitionChange) membersToDoWithout(id ident.BrokerID) int {
	if c.batch.sessions.Verdict().IsOnlySlow(id) {
		return max(c.leaderMinISR(), health.SlowMemberISRMin)
	}
	return c.leaderMinISR()
}

// canKeepLeader reports whether the leader is healthy and enough followers reach it. If a link is
// broken, the follower leaves, unless it is needed or the leader would be left alone.
func (c *partitionChange) canKeepLeader(v health.Verdict) bool {
	if v.IsSick(c.leader) {
		return false
	}
	working := filter(c.isr, func(id ident.BrokerID) bool { return v.CanFollow(id, c.leader) })
	// working includes the leader, so two means that it has a follower.
	return c.isFitToLead(c.leader) || len(working) >= max(c.leaderMinISR(), 2)
}

// isFitToLead reports whether a replica is healthy, and all healthy members of the ISR reach it.
func (c *partitionChange) isFitToLead(id ident.BrokerID) bool {
	v := c.batch.sessions.Verdict()
	isCutOff := func(member ident.BrokerID) bool { return !v.IsSick(member) && !v.CanFollow(member, id) }
	return !v.IsSick(id) && !slices.ContainsFunc(c.isr, isCutOff)
}

// mayJoin reports whether suspicion lets a replica return to the ISR. It does if the ISR needs it.
func (c *partitionChange) mayJoin(id ident.BrokerID) bool {
	return c.batch.sessions.Verdict().CanFollow(id, c.leader) || len(c.old.ISR) < c.membersToDoWithout(id)
}

// leaderMinISR is the ISR size that the leader needs to accept writes. Brokers can differ in their
// default for min.insync.replicas, so this takes the leader's, and not the lowest of all replicas.
func (c *partitionChange) leaderMinISR() int {
	configured := c.batch.configuredMinISR(c.topic, []ident.BrokerID{c.leader}, c.replicationFactor())
	return min(configured, len(c.replicas))
}
