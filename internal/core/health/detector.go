package health

import (
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/proto/ident"
)

const (
	// slowerFactor is how many times slower than the other brokers' disks a suspected disk is.
	slowerFactor = 4
	// A disk that was slow excuses the others for slowMemoryFactor times its latency, and at most
	// for slowMemoryMax. Disks that are slow for a common reason recover one after the other.
	slowMemoryFactor = 4
	slowMemoryMax    = 30 * time.Second
	// reportDelayMax is how long a follower's report may outlast the problem that it describes.
	reportDelayMax = 2 * time.Second
	// reviewIntervalMin limits how often Review asks to be called.
	reviewIntervalMin = 20 * time.Millisecond
	// reviewIntervalMax is the time between reviews while no message is due.
	reviewIntervalMax = time.Minute
)

// Contact describes the messages that the active controller gets from a node's replica of the
// metadata quorum.
type Contact struct {
	// Silence is the time since the last one. It excludes the time in which the controller was itself
	// paused or cut off.
	Silence time.Duration
	// Interval is the longest time between two messages from a healthy node.
	Interval time.Duration
}

// IsSilent reports whether the next message is overdue by silenceMax, about a second, so that the
// node is suspected.
func (c Contact) IsSilent() bool { return c.overdue() >= silenceMax }

func (c Contact) overdue() time.Duration { return c.Silence - c.Interval }

// Broker is what the controller knows about a registered broker, apart from its reports.
type Broker struct {
	ID      ident.BrokerID
	Epoch   ident.BrokerEpoch
	Fenced  bool
	Contact Contact
	// Tolerance is broker.session.timeout.ms if it is set explicitly, and otherwise zero. The operator
	// then expects the cluster to sit out a network outage or a pause of that length.
	Tolerance time.Duration
}

// Detector decides on the active controller which unfenced brokers are unable to do their work. Its
// Verdict lists these suspects. The evidence is the Report in each heartbeat: how long the broker's
// disk has been slow (Disk.For), the latency of a test write that the controller has asked for
// (Probe), and the leaders that do not respond to it (Unreachable). The zero value is ready to use.
// Times are on any clock of the caller that does not go back.
type Detector struct {
	records map[ident.BrokerID]*record
	verdict Verdict
}

// record is the history of one registration.
type record struct {
	Broker
	report Report
	// troubledAt is when the broker was last fenced, silent or slow, which explains why followers get
	// no response.
	troubledAt time.Duration
	// slowest is the highest disk latency that the broker has reported. It counts until slowUntil.
	slowest, slowUntil time.Duration
	cause              Cause // of the latest symptom
	// probation keeps a broker suspected for a while after repeated failures. links does the same
	// for each follower's connection to it. The symptom of a probation says whether the last review
	// found a problem.
	probation probation
	links     map[ident.BrokerID]*probation
	pace      syncPace
}

// Verdict returns the result of the last Review. The caller must not modify it.
func (d *Detector) Verdict() Verdict { return d.verdict }

// Reported stores the encoded report of a heartbeat. It returns true if a Review is due.
func (d *Detector) Reported(id ident.BrokerID, epoch ident.BrokerEpoch, encoded []byte, now time.Duration) bool {
	r := d.record(id, epoch, now)
	report, _ := Decode[Report](encoded) // an unreadable report counts as one without symptoms
	r.report = report
	if now >= r.slowUntil {
		r.slowest = 0
	}
	if latency := report.Disk.Latency; latency > 0 { // 0 unless the disk is slow
		r.slowest = max(r.slowest, latency)
		// Until then, this disk does not count as a fast one with which others are compared.
		r.slowUntil = now + min(slowMemoryFactor*r.slowest, slowMemoryMax)
	}
	hasSymptom := report.waitsForDisk() || len(report.Unreachable) > 0 || report.Sync >= slowSyncMin || report.WasSlow
	// Even a healthy report can matter: it may bring the wanted probe, or clear a suspect.
	return hasSymptom || d.verdict.WantsProbe || len(d.verdict.Suspects) > 0
}

// record returns the history of a registration. A restarted broker starts without one.
func (d *Detector) record(id ident.BrokerID, epoch ident.BrokerEpoch, now time.Duration) *record {
	if r := d.records[id]; r != nil && r.Epoch == epoch {
		return r
	}
	if d.records == nil {
		d.records = make(map[ident.BrokerID]*record)
	}
	d.records[id] = &record{
		Broker:     Broker{ID: id, Epoch: epoch},
		troubledAt: now,
		pace:       syncPace{reviewedAt: now},
		links:      make(map[ident.BrokerID]*probation),
	}
	return d.records[id]
}

// Review updates the verdict. brokers lists all registered brokers, sorted by ID. It returns the time
// after which it must be called again, unless Reported asks for that earlier.
func (d *Detector) Review(brokers []Broker, now time.Duration) (wait time.Duration) {
	unfenced := d.update(brokers, now)
	// If most brokers fall silent together, the fault is likely the controller's. Their last
	// messages came at different times, so those that are half-way to being silent count too.
	late := count(unfenced, func(r *record) bool { return r.Contact.overdue() >= silenceMax/2 })
	trustsSilence := 2*late <= len(unfenced)
	// The witnesses are the brokers whose reports are current, and so count as evidence.
	witnesses := slices.DeleteFunc(slices.Clone(unfenced), func(r *record) bool { return r.Contact.IsSilent() })

	wait = reviewIntervalMax
	d.verdict = Verdict{}
	for _, r := range unfenced {
		cause := r.diagnose(witnesses, trustsSilence)
		r.probation.update(cause != "", now)
		if cause != "" {
			r.cause = cause
		}
		if wantsProbe := r.reviewSyncs(witnesses, now); wantsProbe {
			d.verdict.WantsProbe = true
		}
		r.reviewLinks(witnesses, now)
		if s, ok := r.suspicion(unfenced, now); ok {
			d.verdict.Suspects = append(d.verdict.Suspects, s)
		}
		if r.Contact.IsSilent() {
			continue
		}
		if r.report.Disk.For > 0 && cause == "" && len(witnesses) > 1 {
			d.verdict.WantsProbe = true // a disk is slow; measure the others for a comparison
		}
		wait = min(wait, max(silenceMax-r.Contact.overdue(), reviewIntervalMin))
	}
	// A slow broker may be the only one that can replace a member of an ISR that does not work at all.
	if slices.ContainsFunc(d.verdict.Suspects, func(s Suspect) bool { return s.Cause != SlowSyncs && !s.Recovering }) {
		d.verdict.Suspects = slices.DeleteFunc(d.verdict.Suspects, func(s Suspect) bool { return s.Cause == SlowSyncs })
	}
	return wait
}

// update brings the records in line with the registrations, and returns those of the unfenced
// brokers. A fenced broker keeps its symptoms until it returns.
func (d *Detector) update(brokers []Broker, now time.Duration) (unfenced []*record) {
	registered := make(map[ident.BrokerID]*record, len(brokers))
	for _, b := range brokers {
		r := d.record(b.ID, b.Epoch, now)
		r.Broker = b
		registered[b.ID] = r
		if b.Fenced || b.Contact.IsSilent() || r.report.waitsForDisk() {
			r.troubledAt = now
		}
		if !b.Fenced {
			unfenced = append(unfenced, r)
		}
	}
	d.records = registered
	return unfenced
}

// diagnose returns why the broker can neither lead nor follow, or "".
func (r *record) diagnose(witnesses []*record, trustsSilence bool) Cause {
	// persists reports whether the last review found the same cause.
	persists := func(c Cause) bool { return r.probation.symptom && r.cause == c }
	slow := r.report.Disk.For > 0
	// With an explicit session timeout, silence alone is no reason to suspect a broker.
	silent := r.Contact.IsSilent() && r.Tolerance == 0
	switch {
	case slow && persists(HungDisk):
		return HungDisk // it may have fallen silent since, because the disk also holds its metadata log
	case silent && (trustsSilence || persists(Silent)):
		return Silent
	// IsStuck means that the disk has been slow for stuckAfter, a few seconds.
	case r.report.Disk.IsStuck() && r.isSlowerThan(witnesses):
		return HungDisk
	}
	return ""
}

// isSlowerThan reports whether at least half of the other brokers have shown a much faster disk.
// Without that evidence, all disks may be slow, and moving work would only add to it.
func (r *record) isSlowerThan(witnesses []*record) bool {
	others := count(witnesses, func(w *record) bool { return w != r })
	faster := count(witnesses, func(w *record) bool {
		isFaster := w.report.Probe > 0 && max(w.report.Probe, w.slowest) <= r.report.Disk.Latency/slowerFactor
		return w != r && w.report.Disk.For == 0 && isFaster
	})
	return faster > 0 && 2*faster >= others
}

// reviewLinks updates the suspicions against the connections from the followers to the broker.
func (r *record) reviewLinks(witnesses []*record, now time.Duration) {
	outages := make(map[ident.BrokerID]bool)
	confirmed := false
	for _, w := range witnesses {
		i := slices.IndexFunc(w.report.Unreachable, func(o Outage) bool { return o.Broker == r.ID })
		if i >= 0 {
			outages[w.ID] = true
			confirmed = confirmed || w.report.Unreachable[i].For >= max(stuckAfter, r.Tolerance)
		}
	}
	// The followers notice an outage at different times. The first to confirm it speaks for all, so
	// that it is not blamed alone.
	confirmed = confirmed && now-r.troubledAt >= reportDelayMax
	for _, w := range witnesses {
		if confirmed && outages[w.ID] && r.links[w.ID] == nil {
			r.links[w.ID] = new(probation)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(r.links)) {
		link := r.links[id]
		link.update(outages[id] && (confirmed || link.symptom), now)
	}
}

// suspicion returns the suspicion against the broker itself or else against its links, if there is
// one.
func (r *record) suspicion(unfenced []*record, now time.Duration) (Suspect, bool) {
	if r.pace.isSlow && !r.probation.symptom {
		return Suspect{Broker: r.ID, Cause: SlowSyncs}, true
	}
	if r.probation.isSuspected(now) {
		return Suspect{Broker: r.ID, Cause: r.cause, Recovering: !r.probation.symptom}, true
	}
	s := Suspect{Broker: r.ID, Cause: Unreachable, Recovering: true}
	for _, follower := range unfenced {
		if link := r.links[follower.ID]; link != nil && link.isSuspected(now) {
			s.From = append(s.From, follower.ID)
			s.Recovering = s.Recovering && !link.symptom
		}
	}
	return s, len(s.From) > 0
}

func count(records []*record, matches func(*record) bool) (n int) {
	for _, r := range records {
		if matches(r) {
			n++
		}
	}
	return n
}
