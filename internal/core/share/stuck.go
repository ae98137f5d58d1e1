package share

import (
	"time"

	"github.com/moldau/moldau"
)

// A record is stuck once members have closed their sessions during its last delivery stuckAfter
// times. Either it makes its consumers shut down, or they fail for another reason. The leader cannot
// tell, so the record never becomes a dead letter. It is delivered alone and after a growing wait,
// the records after it are delivered meanwhile, and Stuck reports it. A record that has used up its
// deliveries is stuck too, if it can neither become a dead letter nor be discarded.
const (
	stuckAfter = 3

	stuckWaitMin = time.Second
	stuckWaitMax = 15 * time.Minute // above the delay with which supervisors restart a process
	handBacksMax = 20               // enough to reach stuckWaitMax

	// passingFactor is how much longer the other records go first than a failed delivery of a stuck
	// record has taken. Stuck records therefore get a tenth of a busy consumer's time.
	passingFactor = 9
)

func (s *status) isStuck() bool { return s.handBacks >= stuckAfter }

// failures returns the number of deliveries that count against the records when the leader decides
// whether to deliver them apart from others.
func (s *status) failures() int {
	if s.isStuck() {
		return int(s.deliveryCount) + int(s.handBacks)
	}
	return int(s.deliveryCount)
}

// handBack ends a delivery whose member has closed its session. The delivery counts as in Kafka,
// unless it was the last one that the limit allows. That one is granted again.
func (p *Partition) handBack(s *span) {
	p.markUnwritten()
	p.stats.HandedBack += s.size()
	if s.isStuck() {
		p.letOthersPass(s)
	}
	s.unlock()
	if s.deliveryCount < p.config.DeliveryLimit {
		return
	}
	s.deliveryCount = p.config.DeliveryLimit - 1
	s.handBacks = min(s.handBacks+1, handBacksMax)
	if s.isStuck() {
		s.due = p.dueIn(p.retryWait(&s.status))
	}
}

// keepFailed grants the last delivery again, after a growing wait.
func (p *Partition) keepFailed(s *span) {
	p.letOthersPass(s)
	s.unlock()
	s.cause = 0
	s.deliveryCount = p.config.DeliveryLimit - 1
	s.handBacks = min(max(s.handBacks+1, stuckAfter), handBacksMax)
	s.due = p.dueIn(p.retryWait(&s.status))
}

// letOthersPass must be called before a failed delivery of stuck records is unlocked. A delivery that
// succeeds costs no turn, so the records recover at full speed after an outage.
func (p *Partition) letOthersPass(s *span) {
	if s.isSent() {
		p.stuckTurnAt = max(p.stuckTurnAt, p.now+passingFactor*(p.now-s.sent.sentAt))
	}
}

// retryWait returns how long records wait after a delivery that did not succeed, at most.
func (p *Partition) retryWait(s *status) time.Duration {
	if s.hasOwnWait {
		return DelayMax
	}
	if !s.isStuck() {
		return p.backoff(s.deliveryCount)
	}
	wait := min(stuckWaitMin<<(s.handBacks-stuckAfter), stuckWaitMax)
	if !p.config.HasDeadLetterTopic && !p.config.IsLimitSet { // it may have failed
		wait = max(wait, p.backoff(p.config.DeliveryLimit))
	}
	return wait
}

// Stuck returns the number of stuck records, and the lowest offset among them if there are any.
func (p *Partition) Stuck() (count int64, first moldau.Offset) {
	for s := range p.where(func(s *summary) bool { return s.stuck > 0 }) {
		if s.isStuck() {
			return p.total.stuck, s.first
		}
	}
	return 0, 0
}
