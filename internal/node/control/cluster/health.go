package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Health performs the I/O of a broker's health.Monitor, which turns the latency of the disks and
// the overdue fetches into a Report for the heartbeats. The active controller responds with a
// Verdict: the brokers that it suspects of being unable to work, and from which it moves work away.
// None of its methods waits for a disk or for a lock that is held across a file operation. It is
// safe for concurrent use.
type Health struct {
	opt           HealthOptions
	status        atomic.Pointer[health.Status]
	reportChanged env.Signal // wakes the heartbeat loop
	probeWanted   env.Signal // makes Run test the disks with a write

	mu struct {
		sync.Mutex
		monitor *health.Monitor
	}
}

// HealthOptions holds the dependencies of a Health.
type HealthOptions struct {
	Env      env.Env
	Logger   *slog.Logger
	Config   Config
	Metadata *Metadata
	// Disks lists the log directories and that of the metadata log, whose I/O goes through DiskTimer.
	Disks     []Disk
	DiskTimer *env.DiskTimer
	// Overdue returns the leaders from which a response to a fetch is overdue.
	Overdue func() []health.Outage
	// TakeQuickestSync returns the health.DiskSample.Sync of a directory.
	TakeQuickestSync func(dir string) time.Duration
	// ProbeDisks writes to and syncs each disk.
	ProbeDisks func()
	// Dial returns nil if a broker answers on a new connection to its inter-broker listener.
	Dial func(context.Context, ident.BrokerID) error
	// CloseBlockedClients closes the connections of the clients that have long been waiting for a
	// response. It is called after each sample while a hung disk has cost the broker its
	// leaderships.
	CloseBlockedClients func()
	// ReleaseWrites fails the appends that wait for replication. It is called after each sample
	// while the broker is cut off from the active controller, for each partition that it still
	// leads in its own metadata, but that another replica has probably taken over. It is not called
	// for internal topics.
	ReleaseWrites func(topic ident.TopicID, index int32)
}

// Disk is a directory and the device that holds it.
type Disk struct {
	Dir    string
	Device env.Device // nil if it has no counters
}

// redialTimeout limits an attempt to reach an unreachable broker.
const redialTimeout = 3 * time.Second

// NewHealth returns the Health of a broker, which is healthy until Run is called.
func NewHealth(o HealthOptions) *Health {
	h := &Health{opt: o, reportChanged: env.NewSignal(), probeWanted: env.NewSignal()}
	membership := o.Config.Static.Membership
	// The broker is cut off after this long without a response from the controller. One late heartbeat
	// must not be enough, even if the session timeout is configured that low.
	timeout := max(membership.SessionTimeout, 2*membership.HeartbeatInterval)
	h.mu.monitor = health.NewMonitor(timeout, o.Env.Clock.Now())
	h.status.Store(new(health.Status))
	return h
}

// Status returns the current status. The caller must not modify it.
func (h *Health) Status() *health.Status { return h.status.Load() }

// DiskStatus returns the current status of one of HealthOptions.Disks.
func (h *Health) DiskStatus(dir string) health.DiskStatus {
	for i, status := range h.Status().Disks {
		if h.opt.Disks[i].Dir == dir {
			return status
		}
	}
	return health.DiskStatus{}
}

// Fetched records a fetch from a follower, which may wait until the time end.
func (h *Health) Fetched(follower ident.BrokerID, end time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.mu.monitor.Fetched(follower, end)
}

// MayBeDeposed reports whether another replica may have led p without this broker's knowledge.
func (h *Health) MayBeDeposed(p *metadata.Partition) bool {
	leader, _ := h.opt.Metadata.Raft().WatchLeader()
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.mu.monitor.MayBeDeposed(p, leader != nil, h.opt.Env.Clock.Now())
}

// answered records that the controller has accepted a heartbeat. v lists the brokers that it
// suspects of being unable to work.
func (h *Health) answered(v health.Verdict) {
	h.update(func(m *health.Monitor, now time.Time) {
		if wantsProbe := m.Answered(h.opt.Config.Static.NodeID, v, now); wantsProbe {
			h.probeWanted.Notify()
		}
	})
}

// update calls change under the lock and publishes the resulting status.
func (h *Health) update(change func(m *health.Monitor, now time.Time)) {
	h.mu.Lock()
	change(h.mu.monitor, h.opt.Env.Clock.Now())
	after := h.mu.monitor.Status()
	before := h.status.Swap(&after)
	h.mu.Unlock()
	if !before.Report.Equal(after.Report) {
		h.reportChanged.Notify()
	}
	h.logChanges(before, &after)
}

// Run samples the broker's disks and fetchers until ctx ends. The broker must be registered.
func (h *Health) Run(ctx context.Context) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	var dialing sync.Map           // has the brokers to which a connection attempt is in progress
	h.answered(h.Status().Verdict) // the time without a response from the controller counts from here
	timer := h.opt.Env.Clock.NewTimer(env.UntilTick(h.opt.Env.Clock, health.SampleInterval))
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-h.probeWanted:
			h.opt.Env.Spawn(&tasks, "disk probe", h.probe)
			continue
		case <-timer.C():
		}
		h.sample()
		timer.Reset(env.UntilTick(h.opt.Env.Clock, health.SampleInterval))
		for _, outage := range h.Status().Report.Unreachable {
			if _, busy := dialing.LoadOrStore(outage.Broker, true); busy {
				continue
			}
			h.opt.Env.Spawn(&tasks, "leader probe", func() {
				defer dialing.Delete(outage.Broker)
				h.redial(ctx, outage.Broker)
			})
		}
	}
}

func (h *Health) sample() {
	leader, _ := h.opt.Metadata.Raft().WatchLeader()
	s := health.Sample{Image: h.opt.Metadata.Committed(), Overdue: h.opt.Overdue(), HasController: leader != nil}
	for _, d := range h.opt.Disks {
		sample := health.DiskSample{Sync: h.opt.TakeQuickestSync(d.Dir)}
		sample.File, sample.Latency = h.opt.DiskTimer.Slowest(d.Dir)
		if d.Device != nil {
			sample.Counters = health.DiskCounters(d.Device())
		}
		s.Disks = append(s.Disks, sample)
	}
	h.update(func(m *health.Monitor, now time.Time) { m.Observe(s, now) })
	status := h.Status()
	if status.HasGivenUpDisk(h.opt.Config.Static.NodeID, s.Image) {
		h.opt.CloseBlockedClients()
	}
	if status.CutOff {
		h.releaseAbandonedWrites(status, s.Image)
	}
}

// releaseAbandonedWrites ends the writes that wait for followers which have stopped fetching. Their
// producers would otherwise wait for their request timeout before they look for the new leader.
//
// It skips the internal topics. A coordinator has its own commit timeout, and failing its writes would
// make its shard stall and resume every second for as long as the broker is cut off.
func (h *Health) releaseAbandonedWrites(status *health.Status, im *metadata.Image) {
	for topic := range im.Topics() {
		if ident.IsInternalTopic(topic.Name) {
			continue
		}
		for index, p := range topic.Partitions {
			if status.Abandons(h.opt.Config.Static.NodeID, p) {
				h.opt.ReleaseWrites(topic.ID, int32(index))
			}
		}
	}
}

func (h *Health) probe() {
	h.opt.ProbeDisks()
	h.update((*health.Monitor).Probed)
}

func (h *Health) redial(ctx context.Context, id ident.BrokerID) {
	ctx, cancel := env.WithTimeout(ctx, h.opt.Env.Clock, redialTimeout)
	defer cancel()
	if h.opt.Dial(ctx, id) == nil {
		h.update(func(m *health.Monitor, _ time.Time) { m.Reached(id) })
	}
}

// Warnings describes the problems that the broker sees in itself.
func (h *Health) Warnings() (all []string) {
	s := h.Status()
	if disk := s.Report.Disk; disk.IsStuck() {
		all = append(all, disk.String())
	}
	for _, i := range s.SlowDisks() {
		took := s.Disks[i].Sync.Round(time.Millisecond)
		all = append(all, fmt.Sprintf("a sync in %s takes %v", h.opt.Disks[i].Dir, took))
	}
	if s.CutOff {
		all = append(all, "it has no contact with the active controller, so its metadata may be outdated")
	}
	return all
}

func (h *Health) logChanges(before, after *health.Status) {
	logger := h.opt.Logger
	self := h.opt.Config.Static.NodeID
	disk := after.Report.Disk
	switch {
	case disk.IsStuck() && !before.Report.Disk.IsStuck():
		logger.Error("a disk hangs or is very slow; check the device and its file system",
			"file", disk.File, "latency", disk.Latency.Round(time.Millisecond))
	case !disk.IsStuck() && before.Report.Disk.IsStuck():
		logger.Info("the disks respond in time again")
	}
	if s := after.Verdict.Suspect(self); s != nil && before.Verdict.Suspect(self) == nil {
		logger.Warn("the active controller suspects this broker and moves work away from it",
			"cause", s.Cause, "reason", s.String())
	}
	if after.CutOff && !before.CutOff {
		logger.Warn("lost contact with the active controller; " +
			"sending clients away from the partitions whose followers have stopped fetching")
	}
}
