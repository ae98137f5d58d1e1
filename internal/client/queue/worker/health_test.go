package worker

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// model is a queue with five attempts and one runner, in virtual time.
type model struct {
	health   health
	now      time.Duration
	records  []*modelRecord
	requests int
	hasQuit  bool
}

type modelRecord struct {
	due            time.Duration
	attempts       int
	isDone, isDead bool
	method         string
}

// newModel returns a queue whose records arrive at the given times.
func newModel(arrivals ...time.Duration) *model {
	m := new(model)
	for _, due := range arrivals {
		m.records = append(m.records, &modelRecord{due: due})
	}
	return m
}

func (m *model) clock() time.Time { return time.Unix(1e9, 0).Add(m.now) }

func (m *model) run(end time.Duration, answer func(offset int) (status int)) {
	for ; m.now < end && !m.hasQuit; m.now += 20 * time.Millisecond {
		if i := slices.IndexFunc(m.records, func(r *modelRecord) bool { return !r.isDone && r.due <= m.now }); i >= 0 {
			m.deliver(i, answer)
		}
	}
}

func (m *model) deliver(offset int, answer func(int) int) {
	r, id := m.records[offset], recordID{offset: int64(offset)}
	for maySend := false; !maySend; m.now += time.Millisecond {
		var postponement time.Duration
		if maySend, postponement = m.health.admit(id, m.clock()); postponement > 0 {
			r.due = m.now + postponement
			return
		}
	}
	m.requests++
	status := answer(offset)
	o := outcome{meaning: new(Endpoint).meaningOf(r.method, status), status: status}
	if o.meaning == mayBeAbsent {
		m.health.noteAbsence(id)
		r.isDone = m.health.confirmAbsence(id, m.clock())
		r.due = m.now + probeIntervalMin
		return
	}
	if o.meaning == isAccepted {
		m.health.noteSuccess(id, m.clock())
		r.isDone = true
		return
	}
	v := m.health.noteFailure(id, o, m.clock())
	m.hasQuit = v.isURLWrong
	r.due = m.now + v.postponement
	if v.counts {
		r.attempts++
		r.due = m.now + 5*time.Second
		r.isDead = o.isFinal() || r.attempts == 5
		r.isDone = r.isDead
	}
}

func (m *model) count(is func(*modelRecord) bool) (n int) {
	for _, r := range m.records {
		if is(r) {
			n++
		}
	}
	return n
}

func hasAttempts(r *modelRecord) bool { return r.attempts > 0 }
func isWaiting(r *modelRecord) bool   { return !r.isDone }

func TestOutageSpendsNoAttempt(t *testing.T) {
	for _, status := range []int{400, 404, 410, 429, 500, 502, 503} {
		for _, records := range []int{2, 5, 200} {
			m := newModel(make([]time.Duration, records)...)
			m.run(10*time.Minute, func(offset int) int {
				if offset == 0 {
					return 200
				}
				return status
			})
			if n := m.count(hasAttempts); n > 0 || m.hasQuit || (status != 400 && m.requests > 100) {
				t.Errorf("%d for %d records: %d have spent attempts in %d requests", status, records, n, m.requests)
			}
			hasAlerted := m.health.isFailing(m.clock())
			m.run(m.now+postponementMax+2*probeIntervalMax, func(int) int { return 200 })
			if n := m.count(isWaiting); n > 0 || !hasAlerted || m.health.isFailing(m.clock()) {
				t.Errorf("%d for %d records: %d are left after the outage; alerted: %t", status, records, n, hasAlerted)
			}
		}
	}
}

func TestRateLimitKillsNoRecord(t *testing.T) {
	for _, status := range []int{429, 503} {
		m := newModel(make([]time.Duration, 100)...)
		used := map[time.Duration]int{}
		m.run(13*time.Minute, func(int) int {
			used[m.now/time.Minute]++
			if used[m.now/time.Minute] > 10 {
				return status
			}
			return 200
		})
		if n := m.count(func(r *modelRecord) bool { return r.isDead || !r.isDone }); n > 0 {
			t.Errorf("%d: %d records are dead or left", status, n)
		}
	}
}

func TestOnlyBadRecordsDie(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 38))
	for range 20 {
		statuses := map[int]int{}
		for range 1 + r.IntN(12) {
			statuses[1+r.IntN(40)] = []int{400, 404, 410, 500, 503}[r.IntN(5)]
		}
		arrivals := make([]time.Duration, 50)
		for i := range 10 {
			arrivals = append(arrivals, time.Duration(i)*time.Minute)
		}
		m := newModel(arrivals...)
		m.run(11*time.Minute, func(offset int) int { return max(statuses[offset], 200) })
		for offset, record := range m.records {
			if !record.isDone || record.isDead != (statuses[offset] != 0) {
				t.Fatalf("with %v, record %d is %+v", statuses, offset, record)
			}
		}
	}
}

func TestBadRecordDiesAfterTheGoodOnesHaveLeft(t *testing.T) {
	m := newModel(0, 0)
	m.run(time.Minute, func(offset int) int { return []int{500, 200}[offset] })
	if !m.records[0].isDead {
		t.Errorf("the record is %+v", m.records[0])
	}
}

func TestBadRecordsHoldUpNoLaterOne(t *testing.T) {
	for bad, wait := range map[int]time.Duration{1: time.Second, 50: 2 * probeIntervalMax} {
		const arrival = 20 * time.Minute
		m := newModel(append(make([]time.Duration, bad), arrival)...)
		m.run(arrival+wait, func(offset int) int { return []int{500, 200}[offset/bad] })
		if !m.records[bad].isDone || (bad == 1 && m.requests > 30) {
			t.Errorf("behind %d bad records and %d requests, the good one is %+v", bad, m.requests, m.records[bad])
		}
	}
}

func TestPartialOutageKillsNoRecord(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 38))
	for _, percent := range []int{10, 50, 70} {
		arrivals := make([]time.Duration, 150)
		for i := range 50 {
			arrivals = append(arrivals, time.Duration(i)*time.Minute)
		}
		m := newModel(arrivals...)
		m.run(time.Hour, func(offset int) int {
			if offset == 7 || r.IntN(100) < percent {
				return 503
			}
			return 200
		})
		dead := m.count(func(r *modelRecord) bool { return r.isDead })
		if dead != 1 || !m.records[7].isDead {
			t.Errorf("if %d%% of the requests fail, %d records are dead, and the bad one is %+v", percent, dead, m.records[7])
		}
	}
}
