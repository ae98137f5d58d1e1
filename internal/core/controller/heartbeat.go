package controller

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// BrokerHeartbeat renews a broker's session and acts on what the broker reports:
//
//   - A fenced broker is unfenced once it asks for that and has applied its own registration.
//   - Replicas in offline directories leave their ISR and ELR.
//   - A broker that wants to shut down loses its leaderships. It is fenced and told to proceed once
//     all running brokers have seen that, so that none of them directs clients to it any more.
//   - Leaderless partitions recover once the log ends of their replicas are known.
//   - The broker's health report is stored for ReviewHealth, and the response carries the verdict:
//     the brokers that the controller regards as unhealthy.
func BrokerHeartbeat(
	im *metadata.Image, req *kmsg.BrokerHeartbeatRequest, s *Sessions, now time.Time,
) (*kmsg.BrokerHeartbeatResponse, []staterecord.Record) {
	s.advance(now) // moves s.clock, on which the sessions are timed
	resp := req.ResponseKind().(*kmsg.BrokerHeartbeatResponse)
	b := currentBroker(im, req.BrokerID, req.BrokerEpoch)
	if b == nil {
		resp.ErrorCode = int16(errcode.StaleBrokerEpoch)
		resp.IsFenced = true
		return resp, nil
	}
	hasNews := s.detector.Reported(b.ID, b.Epoch, wire.TaggedField(&req.UnknownTags, wire.HealthTag), s.clock)
	// A new controller holds back its fencing until it has heard from the brokers, so each
	// heartbeat may end that wait.
	s.reviewDue = s.reviewDue || hasNews || s.isHolding(im)
	// A verdict that suspects nobody and asks for no probe of the disks is left out.
	if v := s.Verdict(); len(v.Suspects) > 0 || v.WantsProbe {
		resp.UnknownTags.Set(wire.HealthTag, health.Encode(v))
	}
	logReports, reported := parseLogReports(req) // the log ends of leaderless partitions
	dateLogReports(logReports, s.brokers[b.ID].logReports, reported, s.clock)
	s.brokers[b.ID] = session{
		contacted:      true,
		lastContact:    s.clock,
		metadataOffset: moldau.Offset(req.CurrentMetadataOffset),
		shutdownOffset: s.brokers[b.ID].shutdownOffset,
		logReports:     logReports,
	}
	resp.IsCaughtUp = req.CurrentMetadataOffset >= int64(b.Epoch) // the epoch is the offset of its registration

	batch := newChangeBatch(im, s)
	hasDirs := updateLogDirs(batch, b, req)
	canServe := hasDirs && !req.WantFence
	switch {
	case req.WantShutdown || b.ShuttingDown:
		resp.ShouldShutdown = advanceShutdown(batch, b)
	case b.Fenced && canServe && resp.IsCaughtUp:
		batch.changeBroker(b.ID, &staterecord.UnfenceBroker{Broker: b.ID, Epoch: b.Epoch})
	case !b.Fenced && !canServe:
		batch.changeBroker(b.ID, &staterecord.FenceBroker{Broker: b.ID, Epoch: b.Epoch})
	}
	if len(batch.recs) > 0 {
		batch.reconcile() // the registration has changed, which can affect any partition
	} else {
		batch.recoverPartitions(reported) // only the leaderless partitions with a reported log
	}
	if resp.ShouldShutdown {
		s.ProcessExited(b.ID, b.Incarnation) // so that its successor can register at once
	}
	resp.IsFenced = batch.brokers[b.ID].Fenced
	return resp, batch.recs
}

// updateLogDirs records the directories that a heartbeat reports as offline or cordoned. It returns
// false if the broker has no online directory left.
func updateLogDirs(batch *changeBatch, b *metadata.Broker, req *kmsg.BrokerHeartbeatRequest) bool {
	online := []ident.DirectoryID{}
	cordoned := []ident.DirectoryID{}
	// Moldau's brokers send all their cordoned directories with every heartbeat, so a null list is
	// an empty one.
	for _, dir := range b.LogDirs {
		if !slices.Contains(req.OfflineLogDirs, [16]byte(dir)) {
			online = append(online, dir)
		}
		if slices.Contains(req.CordonedLogDirs, [16]byte(dir)) {
			cordoned = append(cordoned, dir)
		}
	}
	rec := &staterecord.BrokerRegistrationChange{Broker: b.ID, Epoch: b.Epoch}
	if len(online) > 0 && len(online) < len(b.LogDirs) {
		rec.LogDirs = online
	}
	if !slices.Equal(cordoned, b.CordonedLogDirs) {
		rec.CordonedLogDirs = cordoned
	}
	if rec.LogDirs != nil || rec.CordonedLogDirs != nil {
		batch.changeBroker(b.ID, rec)
	}
	return len(online) > 0
}

// advanceShutdown takes the next step of a controlled shutdown and reports whether the broker may
// exit.
func advanceShutdown(batch *changeBatch, b *metadata.Broker) bool {
	if b.Fenced {
		return true
	}
	s := batch.sessions
	session := s.brokers[b.ID]
	// shutdownOffset is the metadata offset at which the shutdown last moved leaders, or 0.
	starting := session.shutdownOffset == 0 || !b.ShuttingDown || leadsReplicatedPartition(batch.im, b.ID)
	if starting {
		// A new controller writes the record again, to have an offset that all brokers will reach.
		batch.changeBroker(b.ID, &staterecord.BrokerRegistrationChange{Broker: b.ID, Epoch: b.Epoch, ShuttingDown: 1})
		session.shutdownOffset = batch.im.Offset() + 1
		s.brokers[b.ID] = session
	}
	// batch.im shows b as shutting down, so b itself is not active.
	hasOthers := false
	allHaveSeen := true
	for other := range batch.im.Brokers() {
		works := !s.Verdict().IsSick(other.ID) || s.Verdict().IsOnlySlow(other.ID)
		if other.Active() && works { // any other is not waited for
			hasOthers = true
			allHaveSeen = allHaveSeen && s.brokers[other.ID].metadataOffset >= session.shutdownOffset
		}
	}
	if hasOthers && (!allHaveSeen || session.metadataOffset < session.shutdownOffset) {
		return false
	}
	batch.changeBroker(b.ID, &staterecord.FenceBroker{Broker: b.ID, Epoch: b.Epoch})
	return true
}

// leadsReplicatedPartition reports whether the broker leads a partition that has other replicas.
func leadsReplicatedPartition(im *metadata.Image, id ident.BrokerID) bool {
	for t := range im.Topics() {
		for _, p := range t.Partitions {
			if p.Leader == id && len(p.Replicas) > 1 {
				return true
			}
		}
	}
	return false
}
