package status

import (
	"cmp"
	"maps"
	"slices"
	"strconv"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/node/quorum"
	"github.com/moldau/moldau/internal/node/server"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/wire"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// scrape writes the response to one /metrics request. Metric names are those that the JMX
// exporter's usual rules derive from Apache Kafka's MBeans, so existing dashboards and alerts work
// (O-20 to O-25): names are lower case, PerSec becomes _total, and a percentile becomes a quantile
// label. Kafka metrics without an equivalent here are omitted.
type scrape struct {
	*metric.Writer
	src        Source
	image      *metadata.Image
	status     quorum.Status
	partitions []partitionInfo
	recovery   bool // logs are still being opened
	// diskBlocked omits the metrics that need a lock or an event loop that may be waiting for the disk.
	diskBlocked bool
}

// partitionInfo is a partition and its log, as captured at the start of a request.
type partitionInfo struct {
	*partition.Partition
	log       *commitlog.Log // nil if not open; stays readable if the partition is removed
	unwritten bool           // the log was never written; its metrics are omitted
}

func (p partitionInfo) labels() []string {
	return []string{"topic", p.Name.Topic, "partition", strconv.Itoa(int(p.Name.Partition))}
}

func newScrape(w *metric.Writer, src Source) *scrape {
	s := &scrape{
		Writer:     w,
		src:        src,
		image:      src.Image(),
		status:     src.Quorum(),
		partitions: sortedPartitionInfos(src.Partitions()),
	}
	s.recovery = slices.ContainsFunc(s.partitions, func(r partitionInfo) bool { return r.Loading() })
	return s
}

// sortedPartitionInfos captures the partitions, ordered by topic and index.
func sortedPartitionInfos(all []*partition.Partition) []partitionInfo {
	rows := make([]partitionInfo, len(all))
	for i, p := range all {
		log := p.Log()
		rows[i] = partitionInfo{p, log, log != nil && log.NeedsCreate()}
	}
	slices.SortFunc(rows, func(a, b partitionInfo) int {
		return cmp.Or(cmp.Compare(a.Name.Topic, b.Name.Topic), cmp.Compare(a.Name.Partition, b.Name.Partition))
	})
	return rows
}

// topicCounter describes one per-topic counter.
type topicCounter struct {
	name, help string
	value      func(*partition.TopicStats) int64
}

var topicCounters = [...]topicCounter{
	{"messagesin", "Records appended", func(s *partition.TopicStats) int64 { return s.MessagesIn.Load() }},
	{"bytesin", "Bytes of batches appended", func(s *partition.TopicStats) int64 { return s.BytesIn.Load() }},
	{"bytesout", "Bytes of batches sent to clients", func(s *partition.TopicStats) int64 { return s.BytesOut.Load() }},
	{"bytesrejected", "Bytes of batches rejected as too large", func(s *partition.TopicStats) int64 {
		return s.BytesRejected.Load()
	}},
	{"totalproducerequests", "Produce requests, counted for each partition", func(s *partition.TopicStats) int64 {
		return s.ProduceRequests.Load()
	}},
	{"totalfetchrequests", "Fetch requests, counted for each partition", func(s *partition.TopicStats) int64 {
		return s.FetchRequests.Load()
	}},
	{"failedproducerequests", "Produce requests that failed, counted for each partition", func(
		s *partition.TopicStats,
	) int64 {
		return s.FailedProduce.Load()
	}},
	{"failedfetchrequests", "Fetch requests that failed, counted for each partition", func(
		s *partition.TopicStats,
	) int64 {
		return s.FailedFetch.Load()
	}},
	{"invalidmessagecrcrecords", "Batches rejected for an invalid checksum", func(s *partition.TopicStats) int64 {
		return s.InvalidCRC.Load()
	}},
	{"invalidmagicnumberrecords", "Batches rejected for invalid contents", func(s *partition.TopicStats) int64 {
		return s.InvalidRecord.Load()
	}},
	{"invalidoffsetorsequencerecords", "Batches rejected for an invalid sequence number or producer epoch", func(
		s *partition.TopicStats,
	) int64 {
		return s.InvalidSequence.Load()
	}},
}

// writeTopics writes BrokerTopicMetrics: an unlabeled total, then one series per existing topic
// (O-20).
func (s *scrape) writeTopics() {
	s.writeTopicCounters(topicCounters[:], func(topic string) bool { return s.image.Topic(topic) != nil })
}

// writeTopicCounters writes each counter's total, and a series for each topic that listed accepts.
func (s *scrape) writeTopicCounters(counters []topicCounter, listed func(topic string) bool) {
	topicStats := s.src.Topics()
	names := slices.Sorted(maps.Keys(topicStats))
	for _, c := range counters {
		name := "kafka_server_brokertopicmetrics_" + c.name + "_total"
		var total int64
		for _, stats := range topicStats {
			total += c.value(stats)
		}
		s.Counter(name, c.help, total)
		for _, topic := range names {
			if listed(topic) {
				s.Counter(name, c.help, c.value(topicStats[topic]), "topic", topic)
			}
		}
	}
}

// writeReplicaManager writes the ReplicaManager metrics for the partitions on this broker (O-21).
func (s *scrape) writeReplicaManager() {
	var offline, corrupt, producers int
	scrubbed := s.src.Scrubs().ReasonByPartition()
	for _, r := range s.partitions {
		if !r.unwritten && !s.diskBlocked {
			producers += r.ProducerCount()
		}
		if r.IsOffline() {
			offline++
		}
		if r.Corruption() != nil || scrubbed[r.Name] != "" {
			corrupt++
		}
	}
	s.gauge("kafka_server_replicamanager_partitioncount", "Partitions on this broker", len(s.partitions))
	s.gauge("kafka_server_replicamanager_offlinereplicacount", "Offline replicas on this broker", offline)
	s.gauge("moldau_partitions_corrupt",
		"Partitions with corrupt data: they serve only the records before it, or a read or the scrubber has found it",
		corrupt)
	if !s.diskBlocked {
		s.gauge("kafka_server_replicamanager_produceridcount",
			"Producer IDs tracked by the partitions on this broker", producers)
	}
	state := map[Stage]int{Starting: 1, Serving: 3, Stopping: 7}[s.src.Stage()]
	switch self := s.image.Broker(s.src.Self()); {
	case state == 3 && s.recovery:
		state = 2
	case state == 7 && self != nil && self.ShuttingDown && !self.Fenced:
		state = 6
	}
	s.gauge("kafka_server_kafkaserver_brokerstate",
		"1 starting, 2 recovering logs, 3 running, 6 in controlled shutdown, 7 shutting down", state)
	count, partitions, evictions := s.src.FetchSessions()
	s.gauge("kafka_server_fetchsessioncache_numincrementalfetchsessions", "Cached incremental fetch sessions", count)
	s.gauge("kafka_server_fetchsessioncache_numincrementalfetchpartitionscached",
		"Partitions in fetch sessions", partitions)
	s.Counter("kafka_server_fetchsessioncache_incrementalfetchsessionevictions_total",
		"Fetch sessions evicted from the cache", evictions)
}

// partitionMetadata returns the cluster metadata of p, or nil.
func partitionMetadata(im *metadata.Image, p *partition.Partition) *metadata.Partition {
	t := im.TopicByID(p.ID)
	if t == nil || int(p.Name.Partition) >= len(t.Partitions) {
		return nil
	}
	return t.Partitions[p.Name.Partition]
}

// writeLogs writes the metrics of each open log (O-25). It omits logs
// that were never written: for 100,000 partitions their zeros, with those of
// writePartitionReplicas, would be 65 MB and a million series.
func (s *scrape) writeLogs() {
	for _, g := range [...]struct {
		name, help string
		value      func(partitionInfo) int64
	}{
		{"kafka_log_log_size", "Size of the partition's log in bytes", func(r partitionInfo) int64 {
			return r.log.Size()
		}},
		{"kafka_log_log_numlogsegments", "Number of segments in the partition's log", func(r partitionInfo) int64 {
			return int64(len(r.log.Segments()))
		}},
		{"kafka_log_log_logstartoffset", "Log start offset", func(r partitionInfo) int64 {
			return int64(r.LogStart())
		}},
		{"kafka_log_log_logendoffset", "Log end offset", func(r partitionInfo) int64 { return int64(r.log.End()) }},
		{"kafka_cluster_partition_laststableoffsetlag",
			"Offsets between the last stable offset and the high watermark", func(
				r partitionInfo,
			) int64 {
				return int64(r.HighWatermark() - r.LastStableOffset())
			}},
	} {
		for _, r := range s.partitions {
			if r.log != nil && !r.unwritten {
				s.Gauge(g.name, g.help, float64(g.value(r)), r.labels()...)
			}
		}
	}
}

// writeLogDirs writes the metrics of the log directories (O-25).
func (s *scrape) writeLogDirs() {
	scrubs := s.src.Scrubs()
	s.Counter("moldau_scrub_bytes_total", "Bytes of segments verified by the background scrubber", scrubs.Bytes)
	s.gauge("moldau_scrub_corrupt_ranges", "Corrupt ranges found in segments", len(scrubs.Corruptions))
	dirs := s.src.LogDirs()
	offline := 0
	for _, d := range dirs {
		if d.Failure != nil {
			offline++
		}
	}
	s.gauge("kafka_log_logmanager_offlinelogdirectorycount", "Offline log directories", offline)
	for _, d := range dirs {
		s.gauge("kafka_log_logmanager_logdirectoryoffline", "1 if the log directory is offline",
			boolToInt(d.Failure != nil), "logDirectory", d.Path)
	}
	for _, d := range dirs {
		recovering := 0
		for _, r := range s.partitions {
			if r.LogDir().Path == d.Path && r.Loading() {
				recovering++
			}
		}
		s.gauge("kafka_log_logmanager_remaininglogstorecover",
			"Logs that are still to be loaded or recovered", recovering, "dir", d.Path)
	}
	active := s.src.Recovery().Active
	for _, d := range dirs {
		segments := 0
		for _, recovery := range active {
			if recovery.Directory == d.Path {
				segments += recovery.Segments
			}
		}
		s.gauge("kafka_log_logmanager_remainingsegmentstorecover",
			"Segments remaining in the logs that are being recovered", segments, "dir", d.Path)
	}
	for _, d := range dirs {
		if d.Flusher != nil {
			s.Summary("kafka_log_logflushstats_logflushrateandtimems",
				"Milliseconds per log flush, which may cover several logs", &d.Flusher.SyncDuration,
				"directory", d.Path)
		}
	}
	for _, d := range dirs {
		if d.Flusher != nil {
			s.Histogram("moldau_log_sync_duration_seconds",
				"Time per log flush, which may cover several logs", &d.Flusher.SyncDuration, "directory", d.Path)
		}
	}
	for _, d := range dirs {
		if d.Flusher != nil {
			s.Gauge("moldau_log_directory_unsynced_bytes", "Bytes appended but not yet synced to disk",
				float64(d.Flusher.Unsynced()), "directory", d.Path)
		}
	}
	for _, d := range dirs {
		if d.Total >= 0 {
			s.Gauge("moldau_log_directory_total_bytes", "Capacity of the log directory's volume in bytes",
				float64(d.Total), "directory", d.Path)
		}
	}
	for _, d := range dirs {
		if d.Free >= 0 {
			s.Gauge("moldau_log_directory_free_bytes", "Free bytes on the log directory's volume",
				float64(d.Free), "directory", d.Path)
		}
	}
	for _, d := range dirs {
		s.gauge("moldau_log_directory_futures",
			"Future replicas that are being moved into the log directory", d.Futures, "directory", d.Path)
	}
	for _, d := range dirs {
		s.Gauge("moldau_log_directory_reserve_bytes", "Reserved bytes on the volume that produce requests cannot use",
			float64(d.Space.Reserve), "directory", d.Path)
	}
	for _, d := range dirs {
		s.gauge("moldau_log_directory_space_level",
			"Disk space level: 0 ample, 1 low, 2 producers are throttled, 3 produce requests are rejected",
			int(d.Space.Level), "directory", d.Path)
	}
}

// keysMax exceeds every API key of the protocol. Some keys below it are unused.
const keysMax = 127

// codesMax exceeds every error code of the protocol.
const codesMax errcode.Code = 150

// writeRequests writes RequestMetrics for every API that has been called (O-22). As in Kafka, every
// Fetch is also reported as FetchConsumer or FetchFollower.
func (s *scrape) writeRequests() {
	const (
		requests = "kafka_network_requestmetrics_requests_total"
		errors   = "kafka_network_requestmetrics_errors_total"
	)
	type request struct {
		*server.RequestMetrics
		name string
	}
	var called []request
	all := s.src.Server()
	for key := range wire.Key(keysMax) {
		if !key.Known() || all.Request(key).TotalTime.Count() == 0 {
			continue
		}
		called = append(called, request{all.Request(key), key.String()})
		if key == wire.Fetch {
			called = append(called, request{&all.ConsumerFetches, "FetchConsumer"},
				request{&all.FollowerFetches, "FetchFollower"})
		}
	}
	for _, r := range called {
		byVersion := &r.ByVersion
		for version := range byVersion {
			if n := byVersion[version].Load(); n > 0 {
				s.Counter(requests, "Requests completed", n, "request", r.name, "version", strconv.Itoa(version))
			}
		}
	}
	for _, r := range called {
		for code := errcode.UnknownServerError; code < codesMax; code++ {
			if n := r.CodeCount(code); n > 0 {
				s.Counter(errors, "Error codes in responses, including NONE, counted per topic or partition",
					n, "request", r.name, "error", code.String())
			}
		}
	}
	for _, time := range [...]struct {
		name, help string
		of         func(*server.RequestMetrics) *metric.Histogram
	}{
		{"totaltimems", "Milliseconds from the arrival of a request to the end of its response", func(
			m *server.RequestMetrics,
		) *metric.Histogram {
			return &m.TotalTime
		}},
		{"requestqueuetimems",
			"Milliseconds that a request waited for request memory before it was read; there is no other request queue",
			func(
				m *server.RequestMetrics,
			) *metric.Histogram {
				return &m.MemoryWaitTime
			}},
		{"localtimems", "Milliseconds spent processing a request and sending its response", func(
			m *server.RequestMetrics,
		) *metric.Histogram {
			return &m.WorkTime
		}},
		{"remotetimems", "Milliseconds that a response waited for its completion condition and for earlier " +
			"responses on the connection", func(
			m *server.RequestMetrics,
		) *metric.Histogram {
			return &m.WaitTime
		}},
		{"responsequeuetimems", "Always 0: waiting for earlier responses counts as remote time", func(
			*server.RequestMetrics,
		) *metric.Histogram {
			return new(metric.Histogram)
		}},
		{"responsesendtimems", "Always 0: sending counts as local time", func(
			*server.RequestMetrics,
		) *metric.Histogram {
			return new(metric.Histogram)
		}},
		{"throttletimems", "Milliseconds that a connection was muted after a throttled response", func(
			m *server.RequestMetrics,
		) *metric.Histogram {
			return &m.MutedTime
		}},
	} {
		for _, r := range called {
			s.SparseSummary("kafka_network_requestmetrics_"+time.name, time.help,
				time.of(r.RequestMetrics), r.TotalTime.Count(), "request", r.name)
		}
	}
	for _, r := range called {
		s.Histogram("moldau_request_duration_seconds",
			"Time from the arrival of a request to the end of its response", &r.TotalTime, "request", r.name)
	}
	for _, r := range called {
		s.Histogram("moldau_request_work_seconds",
			"Time spent on a request, without waits such as long polls and replication", &r.WorkTime, "request", r.name)
	}
	for _, r := range called {
		s.Counter("kafka_network_requestmetrics_requestbytes_total", "Request bytes received",
			r.Bytes.Load(), "request", r.name)
	}
}

// writeResourceUsage writes the usage and limits of connections, request memory, open files and
// queues.
func (s *scrape) writeResourceUsage() {
	m := s.src.Server()
	s.writeClients(m.Clients())
	for _, key := range [...]wire.Key{wire.Produce, wire.Fetch} {
		s.gauge("kafka_server_delayedoperationpurgatory_purgatorysize",
			"Delayed requests waiting for completion or timeout",
			int(m.Request(key).Parked.Load()), "delayedOperation", key.String())
	}
	s.gauge("moldau_connections", "Open client connections", int(m.Connections.Load()))
	s.gauge("moldau_responses_parked", "Delayed responses, including long-polling fetches", int(m.Parked.Load()))
	s.Counter("moldau_connections_accepted_total", "Connections accepted", m.ConnectionsAccepted.Load())
	s.Counter("moldau_connections_rejected_total", "Connections rejected by a connection limit",
		m.ConnectionsRefused.Load())
	s.Counter("moldau_connections_failed_total",
		"Connections closed because of an error; the broker log has the cause", m.ConnectionsFailed.Load())
	s.Counter("moldau_request_memory_waits_total", "Requests that had to wait for request memory", m.BudgetWaits.Load())
	s.Counter("moldau_bytes_out_total", "Response bytes sent", m.BytesOut.Load())
	s.Counter("moldau_cold_bytes_out_total",
		"Response bytes of old log data that bypassed the page cache", m.ColdBytesOut.Load())
	s.Gauge("moldau_cold_buffers_used_ratio",
		"Fraction of the buffers for old log data in use; at 1, further reads use the page cache",
		float64(m.ColdBuffers.Load())/server.ColdBuffersMax)
	s.Counter("moldau_panics_total", "Panics in request handlers; each is a bug", m.Panics.Load())
	budgets := m.Budgets()
	listeners := slices.Sorted(maps.Keys(budgets))
	for _, l := range listeners {
		s.Gauge("moldau_request_memory_used_bytes", "Request memory in use, in bytes",
			float64(budgets[l].Used()), "listener", l)
	}
	for _, l := range listeners {
		s.Gauge("moldau_request_memory_limit_bytes",
			"Request memory limit in bytes (moldau.request.memory.bytes)", float64(budgets[l].Limit()), "listener", l)
	}
	files := s.src.Files()
	s.gauge("moldau_open_files", "Open log files", files.Open)
	s.gauge("moldau_open_files_limit",
		"Maximum number of open log files, derived from the process's file descriptor limit", files.Limit)
	s.Counter("moldau_open_files_opened_total", "Log files opened by the file cache", files.Opens)
	s.Counter("moldau_open_files_evicted_total", "Log files closed by cache eviction", files.Evictions)
	s.gauge("moldau_controller_requests_queued", "Metadata changes queued for the controller", s.status.CommandsWaiting)
	s.gauge("moldau_controller_requests_queued_limit",
		"Maximum number of metadata changes queued for the controller", s.status.CommandsMax)
}

// gauge is Gauge for an int value.
func (s *scrape) gauge(name, help string, value int, labels ...string) {
	s.Gauge(name, help, float64(value), labels...)
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}
