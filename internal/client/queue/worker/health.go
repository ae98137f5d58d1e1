package worker

import (
	"math"
	"sync"
	"time"
)

// A failed request does not show whether the record or the endpoint is at fault. The record is therefore
// postponed, which spends no attempt, and the worker tries others. A failure counts only if the record has
// failed in the same way before, and another request has succeeded in between.

const (
	// outageRecords is how many records must fail without a success for the worker to slow down.
	outageRecords = 3
	// A worker that has had no success gives up once this many records are refused: the first number if no other
	// record is ready, and otherwise the second.
	refusedRecordsMin, refusedRecordsMax = 5, 100
	// chanceMax is how likely a good record may be to fail as often as one that is found at fault.
	chanceMax = 1e-4
	// failuresByChanceMax lets a bad record die after about half an hour, however often good ones fail.
	failuresByChanceMax = 32

	probeIntervalMin, probeIntervalMax = 100 * time.Millisecond, 10 * time.Second
	postponementMin, postponementMax   = time.Second, time.Minute

	// suspectsMax limits the remembered records. One that is forgotten is postponed once more.
	suspectsMax = 100_000
)

// health is what a worker has learned about its endpoint. It is safe for concurrent use.
type health struct {
	mu struct {
		sync.Mutex
		suspects    map[recordID]*suspect
		lastSuccess time.Time // when the latest request that has succeeded was sent
		streak      *streak   // nil after a success
		nextProbe   time.Time
		pausedUntil time.Time // as the endpoint has asked
		// retries is a moving average of how often the records that have succeeded had failed before.
		retries float64

		absences      map[recordID]*absence // at most suspectsMax
		unconfirmedAt time.Time             // when one of those was last repeated in vain
	}
}

type recordID struct {
	partition partition
	offset    int64
}

// suspect is a record whose last request has failed.
type suspect struct {
	status   int
	failures int
	failedAt time.Time
	streak   *streak // of that failure
	// isAtFault means that it has failed by itself among records that succeeded. Its failures then also count
	// once those have left the queue.
	isAtFault bool
}

// streak describes the failures since a success, apart from those of records that are at fault.
type streak struct {
	records     int
	refused     int       // of those
	last        time.Time // of a failure
	lastText    string
	outageSince time.Time // zero unless the worker has slowed down
	intervalMax time.Duration
}

// verdict is what a failure means for its record.
type verdict struct {
	counts       bool
	postponement time.Duration // unless it counts
	beginsOutage bool
	isURLWrong   bool
}

// admit reports whether a record may be sent now. During an outage, one is sent now and then as a probe.
// Records that have not been tried wait for that, and the others are postponed, so that bad records cannot
// keep the worker from reaching a good one.
func (h *health) admit(id recordID, now time.Time) (maySend bool, postponement time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if wait := h.holdDeletionLocked(id, now); wait > 0 {
		return false, wait
	}
	switch s := h.mu.streak; {
	case now.Before(h.mu.pausedUntil):
		return false, 0
	case s == nil || s.outageSince.IsZero():
		return true, 0
	case !now.Before(h.mu.nextProbe):
		h.mu.nextProbe = now.Add(s.probeInterval(now))
		return true, 0
	}
	if known := h.mu.suspects[id]; known != nil {
		return false, max(known.postponement(), h.mu.nextProbe.Sub(now))
	}
	return false, 0
}

func (s *streak) probeInterval(now time.Time) time.Duration {
	return min(max(now.Sub(s.outageSince)/2, probeIntervalMin), s.intervalMax)
}

func (s *suspect) postponement() time.Duration {
	const doublingsMax = 10
	return min(postponementMin<<min(s.failures-1, doublingsMax), postponementMax)
}

// noteSuccess reports whether the request ends an outage.
func (h *health) noteSuccess(id recordID, sent time.Time) (endsOutage bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	const weight = 1.0 / 8
	h.mu.retries *= 1 - weight
	if s := h.mu.suspects[id]; s != nil {
		h.mu.retries += weight * float64(s.failures)
	}
	delete(h.mu.suspects, id)
	delete(h.mu.absences, id)
	if sent.After(h.mu.lastSuccess) {
		h.mu.lastSuccess = sent
	}
	endsOutage = h.mu.streak != nil && !h.mu.streak.outageSince.IsZero()
	h.mu.streak = nil
	return endsOutage
}

// noteAbsence is no evidence against other records. It ends only an outage that a wrong URL cannot explain.
func (h *health) noteAbsence(id recordID) (endsOutage bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.mu.suspects, id)
	s := h.mu.streak
	if s == nil || s.refused > 0 {
		return false
	}
	h.mu.streak = nil
	return !s.outageSince.IsZero()
}

func (h *health) noteFailure(id recordID, o outcome, now time.Time) verdict {
	h.mu.Lock()
	defer h.mu.Unlock()
	if end := now.Add(o.retryAfter); end.After(h.mu.pausedUntil) {
		h.mu.pausedUntil = end
	}
	delete(h.mu.absences, id)
	s := h.suspectLocked(id)
	isRepeated := s.failures > 0 && s.status == o.status && o.meaning != endpointIsBusy
	isRepeated = isRepeated && (o.meaning != mayPass || h.isBeyondChanceLocked(s.failures+1))
	haveOthersSucceeded := isRepeated && h.mu.lastSuccess.After(s.failedAt)
	s.isAtFault = isRepeated && (s.isAtFault || (haveOthersSucceeded && s.streak.outageSince.IsZero()))
	s.status = o.status
	s.failedAt = now
	s.failures++
	isOutage := h.mu.streak != nil && !h.mu.streak.outageSince.IsZero()
	if s.isAtFault && (haveOthersSucceeded || !isOutage) {
		return verdict{counts: true}
	}
	v := h.extendStreakLocked(s, o, now)
	v.counts = haveOthersSucceeded
	return v
}

// isBeyondChanceLocked keeps an endpoint that fails a part of all requests from killing the unlucky records.
func (h *health) isBeyondChanceLocked(failures int) bool {
	share := h.mu.retries / (1 + h.mu.retries) // of the requests for good records that fail
	return failures >= failuresByChanceMax || math.Pow(share, float64(failures)) < chanceMax
}

func (h *health) suspectLocked(id recordID) *suspect {
	if h.mu.suspects[id] == nil {
		if h.mu.suspects == nil || len(h.mu.suspects) >= suspectsMax {
			h.mu.suspects = map[recordID]*suspect{}
		}
		h.mu.suspects[id] = new(suspect)
	}
	return h.mu.suspects[id]
}

func (h *health) extendStreakLocked(failed *suspect, o outcome, now time.Time) verdict {
	if h.mu.streak == nil {
		h.mu.streak = new(streak)
	}
	s := h.mu.streak
	if failed.streak != s {
		failed.streak = s
		s.records++
		if o.meaning == isRefused {
			s.refused++
		}
	}
	s.last = now
	s.lastText = o.text
	s.intervalMax = probeIntervalMax
	if o.meaning == isInvalid || o.status == statusUnsendable {
		// The endpoint is not overloaded, and a producer may have written many such records.
		s.intervalMax = probeIntervalMin
	}
	v := verdict{postponement: o.retryAfter + failed.postponement()} // so another record is first after a pause
	if s.outageSince.IsZero() && (s.records >= outageRecords || o.meaning == endpointIsBusy) {
		s.outageSince = now
		h.mu.nextProbe = now.Add(probeIntervalMin)
		v.beginsOutage = true
	}
	if h.mu.lastSuccess.IsZero() && o.meaning == isRefused && s.refused >= outageRecords {
		v.postponement = postponementMax // if they are at fault after all, a restarted worker gets past them
		v.isURLWrong = s.refused >= refusedRecordsMax
		s.intervalMax = probeIntervalMin
	}
	return v
}

// refusal returns the last failure if the endpoint has accepted no record and refused several, and else "".
func (h *health) refusal() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if s := h.mu.streak; h.mu.lastSuccess.IsZero() && s != nil && s.refused >= refusedRecordsMin {
		return s.lastText
	}
	return ""
}

// forget drops a record that has become a dead letter.
func (h *health) forget(id recordID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.mu.suspects, id)
}

// pauseLeft returns how long the endpoint still wants no requests.
func (h *health) pauseLeft(now time.Time) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.pausedUntil.Sub(now)
}

// isFailing reports whether records wait for the endpoint. Old failures do not count, because another worker
// may have delivered their records.
func (h *health) isFailing(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	hasFailed := h.mu.streak != nil && now.Sub(h.mu.streak.last) < 3*postponementMax
	return hasFailed || now.Before(h.mu.pausedUntil) || h.hasStuckDeletionLocked(now)
}

// lastFailure returns "" unless isFailing.
func (h *health) lastFailure(now time.Time) string {
	if !h.isFailing(now) {
		return ""
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case h.mu.streak != nil:
		return h.mu.streak.lastText
	case h.hasStuckDeletionLocked(now):
		return "it does not find what is to be deleted, and has accepted no record that shows the URL to be right"
	}
	return "it has asked for a pause"
}
