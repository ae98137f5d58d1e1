package health

import (
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
)

const (
	// SampleInterval is the time between two calls of Monitor.Observe.
	SampleInterval = time.Second
	// pauseMin is how late a call of Observe must be to show that the process has not been running.
	pauseMin = time.Second
	// A probe is a timed write and sync. When one broker reports a slow disk, the controller asks
	// for probes, and suspects that broker only if the others' disks are much faster. A broker
	// probes its disks at most once per probeInterval, and reports the result for probeLifetime.
	// The latter is shorter than stuckAfter, the time for which a disk must be slow to be
	// suspected, so that a disk is compared only with probes that began while it was slow.
	probeInterval = time.Second
	probeLifetime = 2 * time.Second
	// fetchGapMax is how long after the end of one fetch a follower counts as fetching.
	fetchGapMax = 2 * time.Second
	// fetchLateAfter is how long after the end of one fetch the next one is late. Together with a
	// fetch's default wait of 500 ms, it is less than the 1.2 s of silence after which the
	// controller moves a broker's leaderships. A leader that is cut off therefore misses its
	// followers' fetches before it can be replaced.
	fetchLateAfter = 400 * time.Millisecond
)

// Monitor turns what a broker sees of its disks, its leaders and the controller into its Status.
// The broker sends a Report of its slow disk and unreachable leaders with each heartbeat. The
// response has the controller's Verdict, which lists the suspected brokers. A Monitor is not safe
// for concurrent use.
type Monitor struct {
	sessionTimeout time.Duration

	observedAt   time.Time                    // of the latest sample
	runningSince time.Time                    // the end of the last pause of this process
	slowSince    time.Time                    // zero unless the disk is slow
	outages      map[ident.BrokerID]time.Time // by leader: since when it has not responded
	fetchEnds    map[ident.BrokerID]time.Time // by follower: until when its last fetch may wait
	answeredAt   time.Time                    // when the controller last accepted a heartbeat
	probing      bool                         // a probe of the disks is in progress
	probedAt     time.Time                    // the start of the latest probe
	probe        probeResult
	disks        []disk // in the order of Sample.Disks
	status       Status
}

type probeResult struct {
	begun   time.Time
	latency time.Duration
}

// Status is a broker's view of its own health. It is immutable.
type Status struct {
	Report  Report
	Verdict Verdict      // from the last heartbeat response, unless that is outdated
	Disks   []DiskStatus // in the order of Sample.Disks; empty before the first sample
	// CutOff is set if the cluster may have moved the broker's leaderships without its knowledge.
	CutOff bool
	// Fetching lists the brokers that fetch from this one. It is set only with CutOff.
	Fetching []ident.BrokerID
}

// NewMonitor returns the monitor of a broker that has just registered. sessionTimeout is how long the
// broker can go without a response from the controller.
func NewMonitor(sessionTimeout time.Duration, now time.Time) *Monitor {
	return &Monitor{
		sessionTimeout: sessionTimeout,
		observedAt:     now,
		runningSince:   now,
		answeredAt:     now,
		outages:        make(map[ident.BrokerID]time.Time),
		fetchEnds:      make(map[ident.BrokerID]time.Time),
	}
}

// Sample is what a broker sees at one moment.
type Sample struct {
	Image *metadata.Image
	// Disks has one entry for each directory, in the same order in every sample.
	Disks []DiskSample
	// Overdue lists the leaders from which a response to a fetch is overdue, and by how much.
	Overdue       []Outage
	HasController bool // the node knows an active controller
}

// SlowDisks returns the indexes of the disks for which the broker is suspected of SlowSyncs.
func (s *Status) SlowDisks() (slow []int) {
	for i, d := range s.Disks {
		if s.Report.WasSlow && d.Sync >= slowSyncMin {
			slow = append(slow, i)
		}
	}
	return slow
}

// Status returns the current status.
func (m *Monitor) Status() Status { return m.status }

// Observe updates the status.
func (m *Monitor) Observe(s Sample, now time.Time) {
	if now.Sub(m.observedAt) >= SampleInterval+pauseMin {
		// What seems to have been blocked in the meantime was only waiting for this process.
		m.runningSince = now
		m.slowSince = time.Time{}
	}
	file, latency := m.observeDisks(s.Disks, now)
	m.observedAt = now
	running := now.Sub(m.runningSince)
	report := Report{
		Disk:        m.observeLatency(file, min(latency, running), now),
		Saturated:   slices.ContainsFunc(m.status.Disks, func(d DiskStatus) bool { return d.IsSaturated }),
		Probe:       m.recentProbe(now),
		Unreachable: m.observeLeaders(s, running, now),
		WasSlow:     m.status.Report.WasSlow,
	}
	for _, d := range m.disks {
		report.Sync = max(report.Sync, d.sync)
	}
	m.status.Report = report
	m.status.Fetching = nil
	// A broker whose metadata log hangs loses its leaderships long before its session ends. IsHung
	// means that a single file operation has been blocked for stuckAfter.
	mayHaveHungMetadataLog := report.Disk.IsHung() && !s.HasController
	m.status.CutOff = mayHaveHungMetadataLog || now.Sub(m.answeredAt) > m.sessionTimeout
	if !m.status.CutOff {
		return
	}
	// The last verdict is outdated. With a hung disk it is kept, because no newer one may arrive,
	// and Abandons needs to know that the controller has found this broker sick.
	if !mayHaveHungMetadataLog {
		m.status.Verdict = Verdict{}
	}
	for _, id := range slices.Sorted(maps.Keys(m.fetchEnds)) {
		if now.Sub(m.fetchEnds[id]) <= fetchGapMax {
			m.status.Fetching = append(m.status.Fetching, id)
		}
	}
}

// observeDisks updates Status.Disks, and returns the highest latency that no load explains.
func (m *Monitor) observeDisks(samples []DiskSample, now time.Time) (file string, latency time.Duration) {
	if m.disks == nil {
		m.disks = make([]disk, len(samples))
	}
	m.status.Disks = make([]DiskStatus, len(samples))
	for i, s := range samples {
		status, unexplained := m.disks[i].observe(s, m.observedAt, now)
		m.status.Disks[i] = status
		if unexplained > latency {
			file, latency = s.File, unexplained
		}
	}
	return file, latency
}

func (m *Monitor) observeLatency(file string, latency time.Duration, now time.Time) SlowDisk {
	if latency < slowAfter { // too short to be reported
		m.slowSince = time.Time{}
		return SlowDisk{}
	}
	if m.slowSince.IsZero() {
		m.slowSince = now.Add(-latency)
	}
	return SlowDisk{File: file, Latency: latency, For: now.Sub(m.slowSince)}
}

func (m *Monitor) recentProbe(now time.Time) time.Duration {
	if now.Sub(m.probe.begun) > probeLifetime {
		return 0
	}
	return m.probe.latency
}

// observeLeaders returns the outages. One lasts until Reached is called or the broker is fenced, even
// if no replica follows that broker any more. It would otherwise get its leaderships back.
func (m *Monitor) observeLeaders(s Sample, running time.Duration, now time.Time) (outages []Outage) {
	for _, o := range s.Overdue {
		overdue := min(o.For, running)
		if _, known := m.outages[o.Broker]; !known && overdue >= slowAfter {
			m.outages[o.Broker] = now.Add(-overdue)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(m.outages)) {
		if b := s.Image.Broker(id); b == nil || b.Fenced {
			delete(m.outages, id)
			continue
		}
		outages = append(outages, Outage{Broker: id, For: min(now.Sub(m.outages[id]), running)})
	}
	return outages
}

// Reached records that a broker of Report.Unreachable has answered on a new connection. The caller
// tries that after every sample.
func (m *Monitor) Reached(id ident.BrokerID) { delete(m.outages, id) }

// Fetched records a fetch from a follower, which may wait until the time end.
func (m *Monitor) Fetched(follower ident.BrokerID, end time.Time) { m.fetchEnds[follower] = end }

// MayBeDeposed reports whether another replica may have led p without the knowledge of this broker.
// Its log then cannot refute what a client claims to have read or written. hasController is false
// while the node follows no active controller, for example because its metadata disk is full.
func (m *Monitor) MayBeDeposed(p *metadata.Partition, hasController bool, now time.Time) bool {
	if len(p.Replicas) == 1 {
		return false
	}
	hasStoppedFetching := func(id ident.BrokerID) bool {
		end, ok := m.fetchEnds[id]
		return ok && now.Sub(end) > fetchLateAfter
	}
	return m.status.IsTroubled() || !hasController || slices.ContainsFunc(p.ISR, hasStoppedFetching)
}

// Answered records that the controller has accepted a heartbeat of the broker self. If it returns true, the
// caller must write to and sync each of its disks, and then call Probed.
func (m *Monitor) Answered(self ident.BrokerID, v Verdict, now time.Time) (probe bool) {
	m.status.Report.WasSlow = v.IsOnlySlow(self)
	m.answeredAt = now
	m.status.Verdict = v
	m.status.CutOff = false
	m.status.Fetching = nil
	if !v.WantsProbe || m.probing || now.Sub(m.probedAt) < probeInterval {
		return false
	}
	m.probing = true
	m.probedAt = now
	return true
}

// Probed records the end of the probe.
func (m *Monitor) Probed(now time.Time) {
	m.probing = false
	latency := max(now.Sub(m.probedAt), time.Nanosecond) // zero would mean that there was no probe
	m.probe = probeResult{begun: m.probedAt, latency: latency}
	m.status.Report.Probe = m.recentProbe(now)
}

// IsTroubled reports whether the broker's replicas may lag behind the decisions of the controller,
// because it gets no metadata or cannot apply it.
func (s *Status) IsTroubled() bool { return s.CutOff || s.Report.waitsForDisk() }

// Abandons reports whether the broker self must turn away the clients of p, although its metadata
// names it as the leader. Another in-sync replica has probably taken over. If only the quorum is
// down, the followers keep fetching and the leader keeps serving.
func (s *Status) Abandons(self ident.BrokerID, p *metadata.Partition) bool {
	if p.Leader != self || len(p.ISR) < 2 {
		return false
	}
	// IsSick means that the controller considers the broker unable to lead or follow.
	if s.Report.Disk.IsHung() && s.Verdict.IsSick(self) {
		return true // the disk may keep it from storing the metadata that names its successor
	}
	fetches := func(id ident.BrokerID) bool { return slices.Contains(s.Fetching, id) }
	return s.CutOff && !slices.ContainsFunc(p.ISR, fetches)
}

// HasGivenUpDisk reports whether a disk of the broker self hangs and other brokers have taken over.
func (s *Status) HasGivenUpDisk(self ident.BrokerID, im *metadata.Image) bool {
	if !s.Report.Disk.IsStuck() { // it has not been slow for stuckAfter yet
		return false
	}
	return s.Verdict.IsSick(self) || s.IsIsolated(self, im)
}

// IsAlone reports whether the broker has lost the controller, no follower fetches from it, and it
// cannot reach some of its leaders.
func (s *Status) IsAlone() bool {
	return s.CutOff && len(s.Fetching) == 0 && len(s.Report.Unreachable) > 0
}

// IsIsolated reports whether clients should avoid the broker self, because it has lost the other
// brokers as well as the controller.
func (s *Status) IsIsolated(self ident.BrokerID, im *metadata.Image) bool {
	if !s.CutOff {
		return false
	}
	if s.IsAlone() {
		return true
	}
	for t := range im.Topics() {
		if slices.ContainsFunc(t.Partitions, func(p *metadata.Partition) bool { return s.Abandons(self, p) }) {
			return true
		}
	}
	return false
}
