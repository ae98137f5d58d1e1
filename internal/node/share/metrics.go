package share

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/share"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/proto/record"
)

// warnAfter is how long a share partition may wait for its coordinator before health reports it.
const warnAfter = 15 * time.Second

// Warnings says why members of share groups do not receive records from this broker.
func (m *Manager) Warnings() []string {
	return slices.Concat(m.sessionWarnings(), m.stateWarnings(), m.stuckWarnings(), m.delayWarnings(),
		m.blockageWarnings(), m.holdWarnings())
}

func (m *Manager) sessionWarnings() []string {
	m.mu.Lock()
	sessions := len(m.mu.sessions)
	m.mu.Unlock()
	if sessions < m.opt.Config.Static.Groups.Shares.SessionsMax {
		return nil
	}
	return []string{fmt.Sprintf("all %d share sessions are in use, so further members of share groups "+
		"receive nothing; raise group.share.max.share.sessions", sessions)}
}

func (m *Manager) stateWarnings() []string {
	now := m.opt.Env.Clock.Now()
	var stalled []string
	for _, sp := range m.sharePartitions() {
		if cause := sp.stallCause(now); cause != "" {
			stalled = append(stalled, fmt.Sprintf("group %.100q in %s: %s", sp.key.Group, sp.replica.Name, cause))
		}
	}
	if len(stalled) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%d share partitions deliver nothing because they cannot load or store their "+
		"state; check the partitions of __share_group_state (%s)", len(stalled), slices.Min(stalled))}
}

func (m *Manager) stuckWarnings() []string {
	return m.recordWarnings((*share.Partition).Stuck, "records of share groups that keep failing, or whose consumers "+
		"keep closing", "fix the consumers, or let them reject the records")
}

func (m *Manager) delayWarnings() []string {
	return m.recordWarnings((*share.Partition).Held, "jobs that are not delivered because their delay is invalid",
		"give the queue a dead-letter topic and redrive them, or purge it")
}

// recordWarnings has one warning if find counts any records in the loaded share partitions.
func (m *Manager) recordWarnings(
	find func(*share.Partition) (count int64, first moldau.Offset), problem, remedy string,
) []string {
	var total int64
	var places []string
	for _, sp := range m.sharePartitions() {
		var count int64
		var first moldau.Offset
		sp.withState(func(state *share.Partition, _ time.Time) { count, first = find(state) })
		if count > 0 {
			total += count
			place := fmt.Sprintf("group %.100q at offset %d of %s", sp.key.Group, first, sp.replica.Name)
			places = append(places, place)
		}
	}
	if total == 0 {
		return nil
	}
	return []string{fmt.Sprintf("%s: %d; %s (%s)", problem, total, remedy, slices.Min(places))}
}

// blockageWarnings has one warning for each queue that is blocked in some partition.
func (m *Manager) blockageWarnings() []string {
	byQueue := make(map[string]string)
	for _, sp := range m.sharePartitions() {
		var blockage share.Blockage
		sp.inspect(func(state *share.Partition) { blockage = state.Blockage() })
		if blockage.Records > 0 {
			warning := fmt.Sprintf("queue %.100q in %s: %v", sp.key.Group, sp.replica.Name, blockage)
			byQueue[sp.key.Group] = max(byQueue[sp.key.Group], warning) // the same partition each time
		}
	}
	return slices.Sorted(maps.Values(byQueue))
}

// stuck counts the records whose last allowed delivery is granted again and again,
// and returns the lowest offset among them.
func (sp *sharePartition) stuck() (count int64, first moldau.Offset) {
	sp.withState(func(state *share.Partition, _ time.Time) { count, first = state.Stuck() })
	return count, first
}

// stallCause returns why a load or write of the state has been pending for warnAfter, or "".
func (sp *sharePartition) stallCause(now time.Time) string {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	if sp.mu.pendingSince.IsZero() || now.Sub(sp.mu.pendingSince) < warnAfter {
		return ""
	}
	return cmp.Or(sp.mu.failure, "the coordinator does not respond")
}

func (sp *sharePartition) stats() share.Stats {
	sp.mu.Lock()
	defer sp.mu.Unlock()
	if sp.mu.state == nil { // not loaded yet, or closed
		return sp.mu.finalStats
	}
	return sp.mu.state.Stats()
}

func addStats(total *share.Stats, s share.Stats) {
	total.Acquired += s.Acquired
	for i, n := range s.Acknowledged {
		total.Acknowledged[i] += n
	}
	total.LocksExpired += s.LocksExpired
	total.HandedBack += s.HandedBack
	total.DeadLettered += s.DeadLettered
	total.Discarded += s.Discarded
	total.Expired += s.Expired
	total.InvalidDelays += s.InvalidDelays
}

// WriteMetrics writes the totals of this broker (O-24).
func (m *Manager) WriteMetrics(w *metric.Writer) {
	m.mu.Lock()
	total := m.mu.unloaded // the counters of the share partitions that have ended
	for sp := range m.mu.running {
		addStats(&total, sp.stats())
	}
	loaded := len(m.mu.partitions)
	sessions := len(m.mu.sessions)
	inSessions := 0
	for _, s := range m.mu.sessions {
		inSessions += s.partitionCount()
	}
	m.mu.Unlock()

	const cache = "kafka_server_sharesessioncache_"
	w.IntGauge(cache+"sharesessionscount", "Open share sessions", sessions)
	w.IntGauge(cache+"sharepartitionscount", "Partitions in all share sessions", inSessions)
	w.Counter(cache+"sharesessionevictions_total", "Share sessions that ended with their connection, or were evicted",
		m.droppedSessions.Load())
	// The index is the acknowledgement type in the protocol.
	for ackType, name := range []string{"Gap", "Accept", "Release", "Reject", "Renew"} {
		w.Counter("kafka_server_sharegroupmetrics_recordacknowledgements_total",
			"Records that members of share groups have acknowledged", total.Acknowledged[ackType], "ackType", name)
	}
	w.Counter("kafka_server_sharepartitionmetrics_acquisitionlocktimeout_total",
		"Records whose lock expired before they were acknowledged", total.LocksExpired)
	w.IntGauge("moldau_share_batch_cache_bytes", "Size of the cached batches that queues deliver in parts",
		m.batches.sizeBytes())
	w.Counter("moldau_share_records_acquired_total", "Records that were locked for a member", total.Acquired)
	w.Counter("moldau_share_records_handed_back_total", "Records that a member held when it closed its session",
		total.HandedBack)
	w.Counter("moldau_share_records_dead_lettered_total", "Records that were archived after their dead letter",
		total.DeadLettered)
	w.Counter("moldau_share_records_discarded_total",
		"Records that a share group without a dead-letter topic has given up", total.Discarded)
	w.Counter("moldau_share_records_expired_total",
		"Offsets that were deleted from the log before a share group had finished them", total.Expired)
	w.Counter("moldau_share_invalid_delays_total", "Records of queues whose delay header is malformed or too long",
		total.InvalidDelays)
	w.Counter("moldau_share_partition_failed_writes_total",
		"Writes of the state of a share partition that failed and are repeated", m.failedWrites.Load())
	w.IntGauge("moldau_share_partitions_loaded", "Share partitions in memory", loaded)
	w.IntGauge("moldau_share_partitions_loading", "Share partitions that wait for their state", int(m.loading.Load()))
}

func (s *session) partitionCount() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.mu.fetched)
}

// queueName identifies the share partitions of one group and topic.
type queueName struct{ group, topic string }

// queueGauges sums the loaded share partitions of one queue.
type queueGauges struct {
	share.Counts
	stuck                    int64
	accepted                 int64
	oldestAge, oldestLockAge time.Duration
	settings                 config.ShareDelivery
}

func (m *Manager) sumQueues() map[queueName]queueGauges {
	queues := make(map[queueName]queueGauges)
	deadline := m.opt.Env.Clock.Now().Add(examineTimeMax)
	for _, sp := range m.sharePartitions() {
		sp.examineAhead(deadline)
		counts, ok := sp.counts()
		if !ok {
			continue
		}
		name := queueName{sp.key.Group, sp.replica.Name.Topic}
		q := queues[name]
		q.Ready += counts.Ready
		q.InFlight += counts.InFlight
		q.Delayed += counts.Delayed
		q.AwaitingDeadLetter += counts.AwaitingDeadLetter
		q.Expired += counts.Expired
		stuck, _ := sp.stuck()
		q.stuck += stuck
		q.oldestAge = max(q.oldestAge, sp.estimateAge(counts.Oldest))
		q.accepted += sp.stats().Acknowledged[share.Accept]
		q.settings = sp.settings()
		sp.inspect(func(state *share.Partition) {
			for _, lock := range state.OldestLocks(1) {
				q.oldestLockAge = max(q.oldestLockAge, lock.Age)
			}
		})
		queues[name] = q
	}
	return queues
}

// WriteBlockingMetrics writes the gauges of each group and topic that has loaded share partitions, as
// those of a queue always are. It reads the local logs.
func (m *Manager) WriteBlockingMetrics(w *metric.Writer) {
	queues := m.sumQueues()
	names := slices.SortedFunc(maps.Keys(queues), func(a, b queueName) int {
		return cmp.Or(cmp.Compare(a.group, b.group), cmp.Compare(a.topic, b.topic))
	})
	write := func(suffix, help string, value func(queueGauges) float64) {
		for _, name := range names {
			w.Gauge("moldau_queue_"+suffix, help, value(queues[name]), "group", name.group, "topic", name.topic)
		}
	}
	write("ready_records", "Offsets that wait for a member",
		func(q queueGauges) float64 { return float64(q.Ready) })
	write("in_flight_records", "Records that are locked by a member",
		func(q queueGauges) float64 { return float64(q.InFlight) })
	write("delayed_records", "Records that wait for a backoff, a delay, their key or an open transaction",
		func(q queueGauges) float64 { return float64(q.Delayed) })
	write("awaiting_dead_letter_records", "Failed records whose dead letters are not written yet",
		func(q queueGauges) float64 { return float64(q.AwaitingDeadLetter) })
	write("stuck_records", "Records that are retried at growing intervals after their last attempt",
		func(q queueGauges) float64 { return float64(q.stuck) })
	write("expired_records", "Offsets that were deleted unfinished since the group's offsets were last set",
		func(q queueGauges) float64 { return float64(q.Expired) })
	write("oldest_record_age_seconds", "Age of the oldest unfinished record",
		func(q queueGauges) float64 { return q.oldestAge.Seconds() })
	write("oldest_lock_age_seconds", "Longest time for which a member has held a record",
		func(q queueGauges) float64 { return q.oldestLockAge.Seconds() })
	write("lock_duration_seconds", "Time that the group allows for a record",
		func(q queueGauges) float64 { return q.settings.LockDuration.Seconds() })
	write("accepted_records", "Records accepted since this broker has loaded their partitions",
		func(q queueGauges) float64 { return float64(q.accepted) })
	write("paused", "1 if the queue is paused", func(q queueGauges) float64 {
		if q.settings.IsPaused {
			return 1
		}
		return 0
	})
}

// counts does not wait for remote storage. It returns false unless the share partition is loaded.
func (sp *sharePartition) counts() (counts share.Counts, ok bool) {
	settings := sp.settings()
	end := sp.readableEnd(settings.ReadCommitted)
	// The records from this offset on are too young for the group's delivery delay.
	delayedFrom := sp.delayedFrom(endedContext(), settings, end)
	// The counts need the current log start offset and high watermark. Telling the state about them
	// can finish deleted records, which is a change that must be stored.
	ok = sp.updateAndStore(func(state *share.Partition, now time.Time) {
		sp.observeLog(state, now)
		counts = state.Counts(now, end, delayedFrom)
	})
	return counts, ok
}

// estimateAge returns a lower bound for the age of a record, or 0 if it is unknown. For a record in
// the remote log it uses the metadata of its segment, so that a scrape starts no download.
func (sp *sharePartition) estimateAge(offset moldau.Offset) time.Duration {
	log := sp.replica.Log()
	if log == nil || offset < 0 {
		return 0
	}
	timestamp := moldau.NoTimestamp
	tiers := sp.replica.Tiers(log)
	offset = max(offset, tiers.Start)
	if offset >= tiers.LocalStart {
		_ = sp.withBatch(endedContext(), offset, headerOnly, func(b record.Batch) { timestamp = b.MaxTimestamp() })
	} else if i := tiers.Remote.Find(offset); i < tiers.Remote.Len() {
		timestamp = tiers.Remote.At(i).MaxTimestamp
	}
	if timestamp < 0 {
		return 0
	}
	return max(sp.manager.opt.Env.ClusterClock().Now().Sub(time.UnixMilli(int64(timestamp))), 0)
}

// endedContext returns a context for calls that must not wait.
func endedContext() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}
