package broker

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/proto/ident"
)

// groupMetrics reports on the groups that this broker coordinates (O-24).
type groupMetrics struct{ b *Broker }

// groupSnapshot holds the values of one scrape.
type groupSnapshot struct {
	classic     map[group.State]int
	consumer    map[group.State]int // groups with the protocol of KIP-848
	share       map[group.State]int
	streams     map[group.State]int
	offsets     int     // committed
	partitions  []int32 // of __consumer_offsets, that are loaded
	coordinator rsm.Stats
	rebalances  rebalanceTotals

	pendingRegexes int // regex subscriptions that are being resolved in the background
}

// WriteBlockingMetrics waits for the coordinator's event loops, which may be waiting for the disk.
func (m groupMetrics) WriteBlockingMetrics(w *metric.Writer) {
	g := m.collect()
	g.write(w)
	for _, partition := range g.partitions {
		m.writeCommittedOffsets(w, partition)
	}
}

func (m groupMetrics) collect() groupSnapshot {
	g := groupSnapshot{
		classic:  make(map[group.State]int),
		consumer: make(map[group.State]int),
		share:    make(map[group.State]int),
		streams:  make(map[group.State]int),
	}
	g.coordinator = m.b.groups.Stats()
	m.b.groups.Each(func(partition int32, machine *group.Groups) {
		c := machine.Count()
		for state, n := range c.ByState {
			g.classic[state] += n
		}
		for state, n := range c.Consumers {
			g.consumer[state] += n
		}
		for state, n := range c.Shares {
			g.share[state] += n
		}
		for state, n := range c.Streams {
			g.streams[state] += n
		}
		g.offsets += c.Offsets
		g.partitions = append(g.partitions, partition)
	})
	g.rebalances = m.b.journal.totals() // the journal records each completed rebalance
	g.pendingRegexes = m.b.api.Regexes.Pending()
	return g
}

func (g groupSnapshot) write(w *metric.Writer) {
	classic := countGroups(g.classic)
	consumer := countGroups(g.consumer)
	share := countGroups(g.share)
	streams := countGroups(g.streams)
	const prefix = "kafka_coordinator_group_groupmetadatamanager_"
	w.IntGauge(prefix+"numgroups", "Groups that this broker coordinates", classic+consumer+share+streams)
	w.IntGauge(prefix+"numoffsets", "Committed offsets stored for the groups that this broker coordinates", g.offsets)
	w.IntGauge("moldau_group_regex_resolutions_pending",
		"Regex subscriptions that are being resolved in the background, running or waiting", g.pendingRegexes)
	for _, state := range [...]struct {
		group.State
		name string
	}{
		{group.Empty, "empty"}, {group.Preparing, "preparingrebalance"}, {group.Completing, "completingrebalance"},
		{group.Stable, "stable"}, {group.Dead, "dead"},
	} {
		w.IntGauge(prefix+"numgroups"+state.name, "Classic groups in state "+string(state.State),
			g.classic[state.State])
	}
	const counts = "kafka_server_group_coordinator_metrics_"
	w.IntGauge(counts+"group_count", "Groups by rebalance protocol", classic, "protocol", "classic")
	w.IntGauge(counts+"group_count", "Groups by rebalance protocol", consumer, "protocol", "consumer")
	w.IntGauge(counts+"group_count", "Groups by rebalance protocol", share, "protocol", "share")
	w.IntGauge(counts+"group_count", "Groups by rebalance protocol", streams, "protocol", "streams")
	for _, state := range [...]group.State{group.Empty, group.Assigning, group.Reconciling, group.Stable, group.Dead} {
		w.IntGauge(counts+"consumer_group_count", "Consumer groups (KIP-848) by state", g.consumer[state],
			"state", strings.ToLower(string(state)))
	}
	for _, state := range [...]group.State{group.Empty, group.Stable, group.Dead} {
		w.IntGauge(counts+"share_group_count", "Share groups by state", g.share[state],
			"state", strings.ToLower(string(state)))
	}
	for _, state := range [...]group.State{
		group.Empty, group.NotReady, group.Assigning, group.Reconciling, group.Stable, group.Dead,
	} {
		w.IntGauge(counts+"streams_group_count", "Streams groups (KIP-1071) by state", g.streams[state],
			"state", strings.ToLower(string(state)))
	}
	coordinator.WriteStats(w, "group", counts+"num_partitions", ident.OffsetsTopic, g.coordinator)
	g.rebalances.write(w)
}

func countGroups(byState map[group.State]int) (total int) {
	for _, n := range byState {
		total += n
	}
	return total
}

// groupsPerVisit is the number of groups whose offsets a scrape copies at once. It bounds the memory of
// the scrape, and the time for which it holds up the coordinator.
const groupsPerVisit = 64

// writeCommittedOffsets writes the committed offsets of the groups in one partition of
// __consumer_offsets.
func (m groupMetrics) writeCommittedOffsets(w *metric.Writer, partition int32) {
	var ids []string
	m.b.groups.Visit(partition, func(machine *group.Groups) { ids = machine.IDs() })
	var positions []group.Position
	for some := range slices.Chunk(ids, groupsPerVisit) {
		if w.Err() != nil { // the client has gone
			return
		}
		positions = positions[:0]
		m.b.groups.Visit(partition, func(machine *group.Groups) {
			positions = machine.AppendUncommitted(machine.AppendPositions(positions, some), some)
		})
		writePositions(w, positions)
	}
}

// writePositions writes committed offsets with the name that kafka_exporter uses. Each partition's
// leader writes its end offset, and a Prometheus recording rule computes the lag from the two. A scrape
// therefore never waits for another broker.
func writePositions(w *metric.Writer, positions []group.Position) {
	for _, p := range positions {
		name, partition := strings.ToValidUTF8(p.Group, "\uFFFD"), strconv.Itoa(int(p.Partition))
		labels := []string{"consumergroup", name, "topic", p.Topic, "partition", partition}
		if p.Next < 0 {
			w.Gauge("moldau_group_uncommitted_partition",
				"1 for an assigned partition in which a group that has other offsets has none", 1, labels...)
		} else {
			w.Gauge("kafka_consumergroup_current_offset",
				"Committed offset of a group that this broker coordinates", float64(p.Next), labels...)
		}
	}
}

// rebalanceTotals holds totals over the rebalances that this broker has coordinated since startup.
type rebalanceTotals struct {
	ByCause    map[group.Cause]int64
	Duration   time.Duration
	Moved      int64         // partitions whose owner changed
	TotalPause time.Duration // time not consumed, summed over partitions
}

// rebalanceCauses lists every cause, so that each series is exported before its first rebalance.
var rebalanceCauses = [...]group.Cause{
	group.CauseJoin,
	group.CauseLeave,
	group.CauseRemoval,
	group.CauseSessionTimeout,
	group.CauseRebalanceTimeout,
	group.CauseSubscription,
	group.CauseAssignor,
	group.CauseRelease, // a member has revoked partitions for other members
	group.CauseTopics,
	group.CauseProtocol,
	group.CauseRequest, // a member has asked for the rebalance
}

func (r rebalanceTotals) write(w *metric.Writer) {
	for _, c := range rebalanceCauses {
		w.Counter("moldau_group_rebalances_total", "Completed group rebalances, by cause", r.ByCause[c],
			"cause", string(c))
	}
	w.Seconds("moldau_group_rebalance_seconds_total",
		"Time that groups spent rebalancing, that is, neither stable nor empty", r.Duration)
	w.Counter("moldau_group_partitions_moved_total", "Partitions whose owner changed in a rebalance", r.Moved)
	w.Seconds("moldau_group_partitions_stopped_seconds_total",
		"Time that partitions were not consumed because of a rebalance, summed over partitions", r.TotalPause)
}
