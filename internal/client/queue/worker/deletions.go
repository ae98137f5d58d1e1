package worker

import "time"

// An endpoint answers a DELETE with 404 or 410 if it lacks the object, but so does a wrong URL, or a proxy
// during a deployment. Such a deletion is postponed, and is done once it gets that answer again after
// another request has succeeded. It is no failure, because it is common: a pipe that splits a table writes a
// tombstone for each row of the other parts. So it never slows or stops the worker, and spends no attempt.

// absenceWait is how long a deletion waits for another record's success before it is sent again. An earlier
// success then suffices, or else a quiet queue would hold up the key for hours.
const absenceWait = 5 * time.Minute

// absence is a deletion whose last request has got 404 or 410.
type absence struct {
	at time.Time
	// isRetried means that it has been admitted again, to an endpoint that had accepted a record by then.
	isRetried bool
}

// holdDeletionLocked returns by how much to postpone a deletion whose answer would show nothing new, or 0.
func (h *health) holdDeletionLocked(id recordID, now time.Time) time.Duration {
	a := h.mu.absences[id]
	if a == nil {
		return 0
	}
	waited := now.Sub(a.at)
	if waited < absenceWait && !h.mu.lastSuccess.After(a.at) {
		return max(min(waited, postponementMax, absenceWait-waited), probeIntervalMin)
	}
	a.isRetried = !h.mu.lastSuccess.IsZero()
	return 0
}

// confirmAbsence reports whether a deletion that has got 404 or 410 is done.
func (h *health) confirmAbsence(id recordID, now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	earlier := h.mu.absences[id]
	areOthersRefused := h.mu.streak != nil && h.mu.streak.refused > 0
	switch {
	case earlier != nil && earlier.isRetried && !areOthersRefused:
		delete(h.mu.absences, id)
		return true
	case earlier != nil:
		h.mu.unconfirmedAt = now
	case h.mu.absences == nil:
		h.mu.absences = map[recordID]*absence{}
	case len(h.mu.absences) >= suspectsMax:
		for other := range h.mu.absences { // forgetting all at once could keep a longer backlog from ever ending
			delete(h.mu.absences, other)
			break
		}
	}
	h.mu.absences[id] = &absence{at: now}
	return false
}

// hasStuckDeletionLocked reports whether a deletion has waited in vain, and nothing has succeeded since.
func (h *health) hasStuckDeletionLocked(now time.Time) bool {
	return h.mu.unconfirmedAt.After(h.mu.lastSuccess) && now.Sub(h.mu.unconfirmedAt) < 2*absenceWait
}

func (h *health) hasSucceeded() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.mu.lastSuccess.IsZero()
}
