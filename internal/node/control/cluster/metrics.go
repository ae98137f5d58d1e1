package cluster

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/node/control/quorum"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// controllerPrefix starts the names of Kafka's KafkaController metrics.
const controllerPrefix = "kafka_controller_kafkacontroller_"

// WriteMetrics writes the metrics of a node with the controller role. The quorum must be open.
func (c *Controller) WriteMetrics(w *metric.Writer) {
	q := c.opt.Metadata.Quorum()
	writeController(w, q, c.opt.Metadata.Image())
	writeUpgrade(w, c.opt.Metadata.Image())
	writeControllerCounters(w, c.Stats())
	writeQuorumReplicas(w, q, c.opt.Metadata.Raft().Observers, c.opt.Env.Clock.Now())
}

// writeController writes the KafkaController metrics from the metadata image (O-23). The gauges
// that describe the whole cluster are 0 on a standby controller, so that their sum is right.
func writeController(w *metric.Writer, q quorum.Status, applied *metadata.Image) {
	im := metadata.Empty()
	if q.Leading {
		im = applied
	}
	active, fenced := 0, 0
	for b := range im.Brokers() {
		if b.Fenced {
			fenced++
		} else {
			active++
		}
	}
	imbalanced := 0
	for t := range im.Topics() {
		for _, p := range t.Partitions {
			if len(p.Replicas) > 0 && p.Leader != p.Replicas[0] {
				imbalanced++
			}
		}
	}
	w.BoolGauge(controllerPrefix+"activecontrollercount", "1 if this node leads the metadata quorum",
		q.Leading)
	w.IntGauge(controllerPrefix+"activebrokercount", "Registered brokers that are not fenced", active)
	w.IntGauge(controllerPrefix+"fencedbrokercount", "Brokers that are registered and fenced", fenced)
	w.IntGauge(controllerPrefix+"globaltopiccount", "Topics in the cluster", im.TopicCount())
	w.IntGauge(controllerPrefix+"globalpartitioncount", "Partitions in the cluster", im.PartitionCount())
	w.IntGauge(controllerPrefix+"preferredreplicaimbalancecount",
		"Partitions whose leader is not the preferred replica", imbalanced)
	w.IntGauge(controllerPrefix+"lastappliedrecordoffset",
		"Offset of the last metadata record that this node applied", int(applied.Offset()))
	w.IntGauge(controllerPrefix+"lastcommittedrecordoffset", "Offset of the last committed metadata record",
		int(q.HighWatermark)-1)
}

// writeUpgrade compares the cluster with the release of this node.
func writeUpgrade(w *metric.Writer, im *metadata.Image) {
	level := im.Feature(wire.MoldauVersionFeature) // 0 while the cluster forms
	w.BoolGauge("moldau_upgrade_unfinished", "1 until the upgrade to this node's release is finalized",
		level > 0 && level < wire.MoldauVersionMax)
	isEarlier := func(f staterecord.Feature) bool {
		return f.Name == wire.MoldauVersionFeature && f.Max < wire.MoldauVersionMax
	}
	behind := 0
	for b := range im.Brokers() {
		if slices.ContainsFunc(b.Features, isEarlier) {
			behind++
		}
	}
	w.IntGauge("moldau_upgrade_brokers_behind", "Registered brokers with an earlier release than this node", behind)
}

// writeControllerCounters writes what this node has done as the active controller.
func writeControllerCounters(w *metric.Writer, counters ControllerStats) {
	w.Counter(controllerPrefix+"timedoutbrokerheartbeatcount",
		"Broker heartbeats that this node answered with REQUEST_TIMED_OUT", counters.TimedOutHeartbeats)
	const fencings = "moldau_brokers_fenced_total"
	const fencingsHelp = "Brokers that this node fenced because they had failed, by how it noticed"
	w.Counter(fencings, fencingsHelp, counters.ExpiredSessions, "cause", "session_timeout")
	w.Counter(fencings, fencingsHelp, counters.Exits, "cause", "process_exit")
	for _, cause := range health.Causes() {
		w.Counter("moldau_brokers_suspected_total",
			"Times that this node came to suspect a broker and moved work away from it, by cause",
			counters.Suspicions[cause], "cause", string(cause))
	}
	const stats = "kafka_controller_controllerstats_"
	elections := counters.Elections
	w.Counter(stats+"uncleanleaderelections_total",
		"Elections of a leader that may lack committed records", elections.Unclean)
	w.Counter(stats+"electionfromeligibleleaderreplicas_total",
		"Elections of a leader from the eligible leader replicas", elections.FromELR)
}

// writeQuorumReplicas writes the progress of the voters and observers. Only the leader knows it.
func writeQuorumReplicas(w *metric.Writer, q quorum.Status, observers func() []quorum.VoterStatus, now time.Time) {
	if !q.Leading {
		return
	}
	w.IntGauge("moldau_quorum_failures_tolerated", "Further voters that can fail before the metadata quorum stops",
		formation.FailuresTolerated(len(q.Voters), q.Responding()))
	replicas := slices.Concat(observers(), q.Voters)
	labels := func(r quorum.VoterStatus) []string { // a node with a new disk may be listed twice
		return []string{"node", strconv.Itoa(int(r.ID)), "directory", r.Directory.String()}
	}
	for _, r := range replicas {
		w.IntGauge("moldau_quorum_replica_lag_entries",
			"Committed metadata entries that a voter or observer is not known to have",
			int(max(q.HighWatermark-max(r.End, 0), 0)), labels(r)...) // End is negative while unknown
	}
	for _, r := range replicas {
		if r.LastFetch >= 0 { // negative until this leader has heard from it
			w.Gauge("moldau_quorum_replica_silence_seconds",
				"Time since the active controller last heard from a voter or observer",
				silence(r, now).Seconds(), labels(r)...)
		}
	}
}

// silence returns the time since the leader of the quorum last heard from r.
func silence(r quorum.VoterStatus, now time.Time) time.Duration {
	return max(now.Sub(time.UnixMilli(int64(r.LastFetch))), 0)
}

// WriteMetrics writes the state of this node's metadata replica. The quorum must be open.
func (md *Metadata) WriteMetrics(w *metric.Writer) {
	applied := md.Image()
	writeQuorum(w, md.Quorum(), applied, md.Committed().Offset())
	w.IntGauge("moldau_acls", "ACLs in this node's metadata", applied.ACLCount())
}

// writeQuorum writes the metadata quorum's metrics under two sets of names: those from the JMX
// exporter's default rules and those from Strimzi's rules. applied is the published image, and
// committed the offset that it will have once it contains all that this node has received.
func writeQuorum(w *metric.Writer, q quorum.Status, applied *metadata.Image, committed moldau.Offset) {
	leader := -1
	state := "unattached"
	if q.Leader != nil {
		leader = int(q.Leader.ID)
		state = "follower"
	}
	switch {
	case q.Leading:
		state = "leader"
	case !q.IsVoter:
		state = "observer"
	}
	// The status lacks the vote, so only a leader, which voted for itself, reports one. Any other
	// node reports -1 even if it has voted.
	vote := -1
	if q.Leading {
		vote = leader
	}
	for _, family := range [...]struct{ prefix, stateLabel string }{
		{"kafka_server_raft_metrics_", "state"},
		{"kafka_server_raftmetrics_", "current_state"},
	} {
		w.IntGauge(family.prefix+"current_state", "The role of this node in the metadata quorum", 1,
			family.stateLabel, state)
		w.IntGauge(family.prefix+"current_leader", "ID of the metadata quorum's leader, or -1 if there is none", leader)
		w.IntGauge(family.prefix+"current_vote", "ID of the node that this node voted for, or -1 if there is none",
			vote)
		w.IntGauge(family.prefix+"number_of_voters", "Voters of the metadata quorum", len(q.Voters))
		w.IntGauge(family.prefix+"current_epoch", "Current epoch of the metadata quorum", int(q.Epoch))
		w.IntGauge(family.prefix+"high_watermark", "High watermark of the metadata log", int(q.HighWatermark))
		w.IntGauge(family.prefix+"log_end_offset", "Log end offset of this node's metadata log", int(q.End))
	}
	for _, prefix := range [...]string{"kafka_server_broker_metadata_metrics_", "kafka_server_brokermetadatametrics_"} {
		w.IntGauge(prefix+"last_applied_record_offset",
			"Offset of the last metadata record that this node applied", int(applied.Offset()))
	}
	w.IntGauge("moldau_metadata_unapplied_entries",
		"Committed metadata entries that this node has received but not yet applied to its partitions",
		int(max(committed-applied.Offset(), 0)))
	w.IntGauge("moldau_controller_requests_queued", "Metadata changes queued for the controller", q.CommandsWaiting)
	w.IntGauge("moldau_controller_requests_queued_limit",
		"Maximum number of metadata changes queued for the controller", q.CommandsMax)
}

// voterSilenceMax is how long a voter may be silent before the active controller warns about it.
const voterSilenceMax = 5 * time.Second

// QuorumWarnings describes a quorum without a leader and, on the active controller, the silent voters.
func (c *Controller) QuorumWarnings() []string {
	return quorumWarnings(c.opt.Metadata.Quorum(), c.opt.Config.Static.NodeID, c.opt.Env.Clock.Now())
}

func quorumWarnings(q quorum.Status, self ident.BrokerID, now time.Time) (all []string) {
	if q.Leader == nil {
		all = append(all, fmt.Sprintf("partition leaders and topics cannot change: %v", q.NoLeader))
	}
	for _, v := range q.Voters {
		isSilent := v.LastFetch < 0 || silence(v, now) > voterSilenceMax
		if !q.Leading || v.ID == self || !isSilent {
			continue
		}
		cause := ""
		if v.Refusal != nil {
			cause = fmt.Sprintf(" (%v)", v.Refusal)
		}
		all = append(all, fmt.Sprintf("voter %d at %s does not respond to the active controller%s; "+
			"start it, with an empty disk only if its own is lost; "+
			"further failures of voters that the quorum can take: %d",
			v.ID, v.Endpoints, cause, formation.FailuresTolerated(len(q.Voters), q.Responding())))
	}
	return all
}

// WriteMetrics writes a broker's view of its own health. A dedicated controller has none.
func (h *Health) WriteMetrics(w *metric.Writer) {
	if !h.opt.Config.Static.IsBroker() {
		return
	}
	status := h.Status()
	self := h.opt.Config.Static.NodeID
	w.Gauge("moldau_disk_blocked_seconds",
		"Duration of the slowest recent file operation if it is a second or more and not due to load, and otherwise 0",
		status.Report.Disk.Latency.Seconds())
	h.writeDiskMetrics(w)
	w.BoolGauge("moldau_broker_suspected",
		"1 if the active controller suspects this broker and keeps work away from it",
		status.Verdict.Suspect(self) != nil)
	w.BoolGauge("moldau_broker_cut_off",
		"1 if this broker has lost contact with the active controller", status.CutOff)
	w.IntGauge("moldau_unreachable_leaders",
		"Unfenced brokers that do not respond to this broker's fetches", len(status.Report.Unreachable))
}

// writeDiskMetrics writes the load on the disks that have counters.
func (h *Health) writeDiskMetrics(w *metric.Writer) {
	disks := slices.DeleteFunc(slices.Clone(h.opt.Disks), func(d Disk) bool { return d.Device == nil })
	for _, d := range disks {
		w.BoolGauge("moldau_disk_saturated",
			"1 if file operations take a second or more because the directory's device has too much to do",
			h.DiskStatus(d.Dir).IsSaturated, "logDirectory", d.Dir)
	}
	for _, d := range disks {
		w.Seconds("moldau_disk_busy_seconds_total",
			"Time during which the directory's device had operations of any program in progress",
			d.Device().Active, "logDirectory", d.Dir)
	}
}

// WriteMetrics writes the skew of this node's clock.
func (c *Clock) WriteMetrics(w *metric.Writer) {
	w.Gauge("moldau_clock_skew_seconds",
		"How far this broker's clock is ahead of the cluster's time; negative if behind, and 0 within 10 seconds",
		c.Skew().Seconds())
}
