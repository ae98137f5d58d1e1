package health

import "time"

const (
	// After its first failure, a broker or a link is trusted as soon as it works. After each further
	// one it must work for twice as long, from probationMin up to probationMax.
	probationMin = 2 * time.Second
	probationMax = 30 * time.Second
	// forgetAfter is the time without a symptom after which earlier failures no longer count.
	forgetAfter = 5 * time.Minute
)

// probation turns a symptom that comes and goes into a suspicion that lasts. A symptom is a sign of
// failure, such as silence or a hung disk, of a broker or of a link, which is a follower's
// connection to a broker.
type probation struct {
	symptom  bool          // present at the last update
	failures int           // how often the symptom has begun without a pause of forgetAfter
	endedAt  time.Duration // when the symptom last ended
}

func (p *probation) update(symptom bool, now time.Duration) {
	switch {
	case symptom == p.symptom:
	case !symptom:
		p.endedAt = now
	case now-p.endedAt >= forgetAfter:
		p.failures = 1
	default:
		p.failures++
	}
	p.symptom = symptom
}

func (p *probation) isSuspected(now time.Duration) bool {
	if p.symptom || p.failures < 2 {
		return p.symptom
	}
	const doublingsMax = 8 // keeps the shift from overflowing
	return now-p.endedAt < min(probationMin<<min(p.failures-2, doublingsMax), probationMax)
}
