package partition

import (
	"time"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// retentionLocked returns the limits that this replica applies to its log at now.
//
// Only the leader decides what has expired. A follower that deleted more, because of its clock, its
// static config or its segment boundaries, would still count as complete, and as the next leader it
// would pass its log start offset to the other replicas.
func (p *Partition) retentionLocked(now time.Time) commitlog.Retention {
	if p.mu.leader == nil {
		r := commitlog.Unlimited()
		r.RollBelowStart = true // also deletes an active segment that is below the log start offset
		return r
	}
	r := p.Settings().Log.Retention()
	r.RollBelowStart = true // trimmed records may be secret, and must not wait for the next roll
	r.HeldFrom = p.heldFrom()
	if !p.clusterClock().Confirms(now) {
		r.Ms = -1 // nothing expires by age until another node's clock agrees
	}
	return r
}

// ExpireProducers removes the state of the producers that have been idle for longer than
// producer.id.expiration.ms at the cluster's time now (L-26).
func (p *Partition) ExpireProducers(now time.Time) {
	clock := p.clusterClock()
	if !clock.Confirms(now) {
		return
	}
	// The log may have noted a producer's activity before the clock was confirmed. ConfirmedAt is
	// zero on a single node, whose clock needs no confirmation.
	observed := now.Sub(clock.ConfirmedAt())
	tooEarly := !clock.ConfirmedAt().IsZero() && observed.Milliseconds() < p.Settings().Log.ProducerExpirationMs
	_ = p.WithLog(func(log *commitlog.Log) error { // an offline partition has no producers
		if tooEarly {
			log.ExpireRestoredProducers(now)
		} else {
			log.ExpireProducers(now)
		}
		return nil
	})
}

// LimitProducers forgets producers if the broker has too many, and the log more than its share.
func (p *Partition) LimitProducers() {
	_ = p.WithLog(func(log *commitlog.Log) error { // an offline partition has no producers
		log.LimitProducers()
		return nil
	})
}

// clusterClock returns the time on which the nodes agree. It is confirmed once a second node's clock
// has matched it, and ConfirmedAt says since when.
func (p *Partition) clusterClock() env.ClusterClock { return p.flusher().env.ClusterClock() }
