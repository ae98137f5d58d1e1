package health

import "time"

// Each write with acks=all waits for the slowest disk of the ISR. The detector therefore compares the brokers'
// quickest syncs. Bulk and bursts delay many syncs, but only a slow disk delays all of them.
const (
	// A disk is slow if its syncs take slowSyncMin and slowSyncFactor times as long as those of the others. That is
	// more than a healthy hard disk needs, and than a probe takes compared with a commit of the journal. It is quick
	// again below three quarters of either limit.
	slowSyncMin    = 25 * time.Millisecond
	slowSyncFactor = 8
	// slowSyncsAfter is how long a disk must be slow to be suspected.
	slowSyncsAfter = 30 * time.Second
	// slowAfterHang replaces it for a broker that is suspected already, which would otherwise return in between.
	slowAfterHang = 5 * time.Second
	// A suspect must stay quick for quickSyncsMin. That doubles with each relapse, up to quickSyncsMax, in case it is
	// slow only while it has work. Relapses are forgotten after twice that.
	quickSyncsMin = 30 * time.Second
	quickSyncsMax = 32 * time.Minute
	// Evidence to the contrary sets these times back by contraryWeight times its duration.
	contraryWeight = 3
	// evidenceMax is the longest time for which one review counts.
	evidenceMax = 3 * time.Second
)

// syncPace is the history of a broker's syncs.
type syncPace struct {
	isSlow bool
	// changing is how long the evidence has spoken for the opposite of isSlow.
	changing   time.Duration
	quickFor   time.Duration // what changing must reach while isSlow is set; 0 if it never was
	trustedAt  time.Duration // when isSlow was last cleared
	reviewedAt time.Duration
}

// reviewSyncs updates r.pace. It returns true if the brokers should probe their disks, because idle ones have no
// syncs to compare.
func (r *record) reviewSyncs(witnesses []*record, now time.Duration) (wantsProbe bool) {
	p := &r.pace
	elapsed := min(now-p.reviewedAt, evidenceMax)
	p.reviewedAt = now
	if r.report.WasSlow && p.quickFor == 0 {
		p.suspect(now)
	}
	isSlow, isKnown := r.hasSlowSyncs(witnesses)
	switch {
	case !isKnown:
		return p.isSlow || (r.report.Sync >= slowSyncMin && len(witnesses) > 1)
	case isSlow == p.isSlow:
		p.changing = max(p.changing-contraryWeight*elapsed, 0)
	default:
		p.changing += elapsed
	}
	followsHang := r.probation.symptom && r.cause == HungDisk && p.changing >= slowAfterHang
	switch {
	case p.isSlow && p.changing >= p.quickFor:
		p.isSlow = false
		p.changing = 0
		p.trustedAt = now
	case !p.isSlow && (p.changing >= slowSyncsAfter || followsHang):
		p.suspect(now)
	}
	return p.isSlow || p.changing > 0
}

func (p *syncPace) suspect(now time.Duration) {
	if now-p.trustedAt >= 2*quickSyncsMax {
		p.quickFor = 0
	}
	p.isSlow = true
	p.changing = 0
	p.quickFor = min(max(2*p.quickFor, quickSyncsMin), quickSyncsMax)
}

// hasSlowSyncs reports whether most of the other brokers sync far more quickly. That is unknown while those
// that could decide it have no recent syncs.
func (r *record) hasSlowSyncs(witnesses []*record) (isSlow, isKnown bool) {
	own := r.report.Sync
	if r.pace.isSlow {
		own += own / 3
	}
	if own == 0 || r.Contact.IsSilent() {
		return false, false
	}
	others := count(witnesses, func(w *record) bool { return w != r })
	if own < slowSyncMin || others == 0 {
		return false, true
	}
	unknown := count(witnesses, func(w *record) bool { return w.report.Sync == 0 })
	quicker := count(witnesses, func(w *record) bool {
		return w.report.Sync > 0 && w.report.Sync <= own/slowSyncFactor
	})
	isSlow = 2*quicker > others
	return isSlow, isSlow || 2*(quicker+unknown) <= others
}
