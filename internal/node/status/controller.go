package status

import (
	"strconv"
	"time"

	"github.com/moldau/moldau/internal/core/formation"
	"github.com/moldau/moldau/internal/core/health"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/node/quorum"
)

// writeController writes the KafkaController metrics from the metadata image (O-23). The gauges
// that describe the whole cluster are 0 on a standby controller, so that their sum is right.
func (s *scrape) writeController() {
	im := metadata.Empty()
	if s.status.Leading {
		im = s.image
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
	const controller = "kafka_controller_kafkacontroller_"
	s.gauge(controller+"activecontrollercount", "1 if this node leads the metadata quorum", boolToInt(s.status.Leading))
	s.gauge(controller+"activebrokercount", "Registered brokers that are not fenced", active)
	s.gauge(controller+"fencedbrokercount", "Brokers that are registered and fenced", fenced)
	s.gauge(controller+"globaltopiccount", "Topics in the cluster", im.TopicCount())
	s.gauge(controller+"globalpartitioncount", "Partitions in the cluster", im.PartitionCount())
	s.gauge(controller+"preferredreplicaimbalancecount",
		"Partitions whose leader is not the preferred replica", imbalanced)
	s.gauge(controller+"lastappliedrecordoffset",
		"Offset of the last metadata record that this node applied", int(s.image.Offset()))
	s.gauge(controller+"lastcommittedrecordoffset", "Offset of the last committed metadata record",
		int(s.status.HighWatermark)-1)
	counters := s.src.Controller()
	s.Counter(controller+"timedoutbrokerheartbeatcount",
		"Broker heartbeats that this node answered with REQUEST_TIMED_OUT", counters.TimedOutHeartbeats)
	const fencings, fencingsHelp = "moldau_brokers_fenced_total", "Brokers that this node fenced because they had " +
		"failed, by how it noticed"
	s.Counter(fencings, fencingsHelp, counters.ExpiredSessions, "cause", "session_timeout")
	s.Counter(fencings, fencingsHelp, counters.Exits, "cause", "process_exit")
	for _, cause := range health.Causes() {
		s.Counter("moldau_brokers_suspected_total",
			"Times that this node came to suspect a broker and moved work away from it, by cause",
			counters.Suspicions[cause], "cause", string(cause))
	}
	const stats = "kafka_controller_controllerstats_"
	elections := counters.Elections
	s.Counter(stats+"uncleanleaderelections_total",
		"Elections of a leader that may lack committed records", elections.Unclean)
	s.Counter(stats+"electionfromeligibleleaderreplicas_total",
		"Elections of a leader from the eligible leader replicas", elections.FromELR)
}

// writeOffline writes the partitions that have no working leader. The active controller counts those
// that the metadata shows, and each broker the others that it leads, so that the sum is right.
func (s *scrape) writeOffline(isController bool) {
	var offline causeCounts
	if s.status.Leading {
		offline = countOffline(s.image)
	}
	offline[replicaOffline] += countOfflineLeaders(s.image, s.src.Self(), s.src.Partitions())
	if isController {
		s.gauge("kafka_controller_kafkacontroller_offlinepartitionscount",
			"Partitions without a working leader", offline.total())
	}
	for _, c := range [...]cause{brokerDown, replicaOffline, noEligibleLeader} {
		s.gauge("moldau_partitions_offline", "Partitions without a working leader, by cause", offline[c],
			"cause", c.String())
	}
}

// writeQuorum writes the metadata quorum's metrics under two sets of names: those from the JMX
// exporter's default rules and those from Strimzi's rules.
func (s *scrape) writeQuorum() {
	leader := -1
	state := "unattached"
	if s.status.Leader != nil {
		leader, state = int(s.status.Leader.ID), "follower"
	}
	switch {
	case s.status.Leading:
		state = "leader"
	case !s.status.IsVoter:
		state = "observer"
	}
	vote := -1 // only a leader's vote is known: it voted for itself
	if s.status.Leading {
		vote = leader
	}
	for _, family := range [...]struct{ prefix, stateLabel string }{
		{"kafka_server_raft_metrics_", "state"},
		{"kafka_server_raftmetrics_", "current_state"},
	} {
		s.gauge(family.prefix+"current_state", "The role of this node in the metadata quorum", 1,
			family.stateLabel, state)
		s.gauge(family.prefix+"current_leader", "ID of the metadata quorum's leader, or -1 if there is none", leader)
		s.gauge(family.prefix+"current_vote", "ID of the node that this node voted for, or -1 if there is none", vote)
		s.gauge(family.prefix+"number_of_voters", "Voters of the metadata quorum", len(s.status.Voters))
		s.gauge(family.prefix+"current_epoch", "Current epoch of the metadata quorum", int(s.status.Epoch))
		s.gauge(family.prefix+"high_watermark", "High watermark of the metadata log", int(s.status.HighWatermark))
		s.gauge(family.prefix+"log_end_offset", "Log end offset of this node's metadata log", int(s.status.End))
	}
	for _, prefix := range [...]string{"kafka_server_broker_metadata_metrics_", "kafka_server_brokermetadatametrics_"} {
		s.gauge(prefix+"last_applied_record_offset",
			"Offset of the last metadata record that this node applied", int(s.image.Offset()))
	}
	s.gauge("moldau_metadata_unapplied_entries",
		"Committed metadata entries that this node has received but not yet applied to its partitions",
		int(max(s.src.CommittedOffset()-s.image.Offset(), 0)))
}

// writeQuorumReplicas writes the progress of the voters and observers. Only the leader knows it.
func (s *scrape) writeQuorumReplicas(now time.Time) {
	if !s.status.Leading {
		return
	}
	s.gauge("moldau_quorum_failures_tolerated", "Further voters that can fail before the metadata quorum stops",
		formation.FailuresTolerated(len(s.status.Voters), s.status.Responding()))
	replicas := append(s.src.Observers(), s.status.Voters...)
	labels := func(r quorum.VoterStatus) []string { // a node with a new disk may be listed twice
		return []string{"node", strconv.Itoa(int(r.ID)), "directory", r.Directory.String()}
	}
	for _, r := range replicas {
		s.gauge("moldau_quorum_replica_lag_entries",
			"Committed metadata entries that a voter or observer is not known to have",
			int(max(s.status.HighWatermark-max(r.End, 0), 0)), labels(r)...)
	}
	for _, r := range replicas {
		if r.LastFetch >= 0 {
			s.Gauge("moldau_quorum_replica_silence_seconds",
				"Time since the active controller last heard from a voter or observer",
				silence(r, now).Seconds(), labels(r)...)
		}
	}
}

func silence(r quorum.VoterStatus, now time.Time) time.Duration {
	return max(now.Sub(time.UnixMilli(int64(r.LastFetch))), 0)
}
