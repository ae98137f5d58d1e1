package worker

import (
	"net/http"
	"testing"
	"time"
)

// newDeletions is newModel, with deletions from the offset first up to end.
func newDeletions(first, end int, arrivals ...time.Duration) *model {
	m := newModel(arrivals...)
	for _, r := range m.records[first:end] {
		r.method = http.MethodDelete
	}
	return m
}

// lacksObjects answers as a working endpoint that has none of the objects to delete.
func (m *model) lacksObjects(offset int) int {
	if m.records[offset].method == http.MethodDelete {
		return 404
	}
	return 200
}

func TestAWrongURLLosesNoDeletions(t *testing.T) {
	for _, status := range []int{404, 410} {
		for _, records := range []int{1, 2 * refusedRecordsMax} {
			m := newDeletions(0, records, make([]time.Duration, records)...)
			m.run(4*absenceWait, func(int) int { return status })
			hasStopped := m.hasQuit || m.health.refusal() != ""
			if m.count(isWaiting) != records || m.count(hasAttempts) > 0 || hasStopped || m.requests > 4*records {
				t.Errorf("%d of %d wait after %d requests; stopped: %t", m.count(isWaiting), records, m.requests, hasStopped)
			}
			if !m.health.isFailing(m.clock()) {
				t.Error("nothing says why the deletions wait")
			}
			m.run(m.now+absenceWait+postponementMax, func(int) int { return 204 })
			if m.count(isWaiting) > 0 || m.health.isFailing(m.clock()) {
				t.Errorf("%d wait after the endpoint was repaired", m.count(isWaiting))
			}
		}
	}
}

func TestAnOutageWith404LosesNoDeletions(t *testing.T) {
	// A longer outage shows in the other records.
	for outage, others := range map[time.Duration]int{absenceWait - time.Second: 0, 4 * absenceWait: 1} {
		m := newDeletions(1, 3, make([]time.Duration, 3+others)...)
		m.run(outage, func(offset int) int { return []int{200, 404, 404, 404}[offset] })
		if n := m.count(isWaiting); n != 2+others {
			t.Errorf("%d records wait after %v", n, outage)
		}
		deleted := 0
		m.run(m.now+absenceWait, func(offset int) int {
			if offset < 3 {
				deleted++
			}
			return 204
		})
		if deleted != 2 || m.count(isWaiting) > 0 {
			t.Errorf("%d deletions have arrived after %v", deleted, outage)
		}
	}
}

func TestRepeatedDeletionsEndWithTheFirstSuccess(t *testing.T) {
	const deletions, arrival = 2 * refusedRecordsMax, 2 * time.Minute
	m := newDeletions(0, deletions, append(make([]time.Duration, deletions), arrival)...)
	m.run(arrival, m.lacksObjects)
	if m.health.isFailing(m.clock()) {
		t.Error("the endpoint counts as failing")
	}
	m.run(arrival+postponementMax+10*time.Second, m.lacksObjects)
	if m.count(isWaiting) > 0 || m.count(hasAttempts) > 0 || m.requests != 2*deletions+1 {
		t.Errorf("%d records wait after %d requests", m.count(isWaiting), m.requests)
	}
}

func TestTheLastDeletionOfAQuietQueueEnds(t *testing.T) {
	m := newDeletions(1, 2, 0, 0)
	m.run(absenceWait+time.Second, m.lacksObjects)
	if m.count(isWaiting) > 0 || m.requests != 3 || m.health.isFailing(m.clock()) {
		t.Errorf("the deletion is %+v after %d requests", m.records[1], m.requests)
	}
}
