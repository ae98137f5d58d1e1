package logmanager

import (
	"github.com/moldau/moldau/internal/kit/metric"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/store/filecache"
	"github.com/moldau/moldau/internal/store/logdir"
)

// WriteMetrics writes the metrics that need no partition lock.
func (lm *Manager) WriteMetrics(w *metric.Writer) {
	writeSetAsideMetrics(w, lm.undecidedSetAsideLogs())
	w.IntGauge("moldau_damaged_journals", "Damaged journals that were set aside and wait for an operator",
		len(lm.JournalWarnings()))
	writeOpenFiles(w, lm.FileStats())
	if !lm.config.IsBroker() {
		return
	}
	dirs := lm.DescribeDirs()
	hosted := lm.partitions.All()
	w.IntGauge("moldau_producers_limit", "Producer IDs that the partitions on this broker may track together",
		lm.pools.Producers.Max)
	w.Counter("moldau_producers_forgotten_total", "Producer IDs removed early because there were too many",
		lm.ForgottenProducers())
	writeDirs(w, dirs)
	writeFlushes(w, dirs)
	writeRecovery(w, dirs, hosted, lm.RecoveryStatus().Active)
	writeCorruption(w, hosted, lm.ScrubStatus())
}

// WriteBlockingMetrics writes Kafka's LogCleaner and LogCleanerManager metrics (L-66). It takes
// partition locks, so it waits while a disk hangs.
func (lm *Manager) WriteBlockingMetrics(w *metric.Writer) {
	if !lm.config.IsBroker() {
		return
	}
	cleaner := lm.CleanerStatus()
	dirs := lm.DescribeDirs()
	const managerPrefix = "kafka_log_logcleanermanager_"
	const cleanerPrefix = "kafka_log_logcleaner_"
	bytes := make(map[string]int64) // of the uncleanable partitions, by directory
	count := make(map[string]int)
	var dirtyBytes int64
	for _, p := range lm.partitions.All() {
		dir := p.LogDir().Path
		if cleaner.Uncleanable[p] != nil {
			count[dir]++
			if log := p.Log(); log != nil {
				bytes[dir] += log.Size()
			}
		}
		// The whole range counts, without an upper limit.
		if cleanable, ok, err := p.CleanableRange(cleaner.Now, noOffsetLimit); ok && err == nil {
			dirtyBytes += cleanable.DirtyBytes
		}
	}
	for _, d := range dirs {
		w.IntGauge(managerPrefix+"uncleanable_partitions_count", "Partitions whose compaction has failed",
			count[d.Path], "logDirectory", d.Path)
	}
	for _, d := range dirs {
		w.Gauge(managerPrefix+"uncleanable_bytes", "Bytes of the partitions whose compaction has failed",
			float64(bytes[d.Path]), "logDirectory", d.Path)
	}
	w.IntGauge(managerPrefix+"max_dirty_percent",
		"Highest dirty ratio among logs waiting to be compacted, in percent", int(100*cleaner.DirtyRatioMax))
	w.Gauge(managerPrefix+"time_since_last_run_ms", "Milliseconds since the last compaction ended",
		float64(cleaner.SinceLast.Milliseconds()))
	w.IntGauge(cleanerPrefix+"deadthreadcount", "Dead log cleaner threads; always 0", 0)
	w.IntGauge(cleanerPrefix+"max_buffer_utilization_percent",
		"Offset map utilization in the last compaction, in percent", int(100*cleaner.MapFillLast))
	w.IntGauge(cleanerPrefix+"cleaner_recopy_percent",
		"Bytes written by the last compaction, as a percentage of bytes read", int(100*cleaner.RecopyLast))
	w.Gauge(cleanerPrefix+"max_clean_time_secs", "Duration of the last compaction, in seconds",
		cleaner.LastDuration.Seconds())
	w.Gauge(cleanerPrefix+"max_compaction_delay_secs",
		"Compaction delay of the most overdue log, in seconds", cleaner.DelayMax.Seconds())
	w.Gauge("moldau_cleaner_dirty_bytes", "Uncompacted bytes that are currently eligible for compaction",
		float64(dirtyBytes))
	w.IntGauge("moldau_log_maintenance_failing_tasks", "Retention and checkpoint tasks whose latest run has failed",
		len(lm.FailingTasks()))
	w.IntGauge("moldau_cleaner_passes_active", "Compactions in progress", cleaner.ActivePasses)
	w.Counter("moldau_cleaner_passes_total", "Completed compaction passes", cleaner.Passes)
	w.Counter("moldau_cleaner_read_bytes_total", "Bytes read by compactions", cleaner.BytesRead)
	w.Counter("moldau_cleaner_written_bytes_total", "Bytes written by compactions", cleaner.BytesWritten)
	w.Counter("moldau_cleaner_dropped_records_total", "Records that compactions dropped", cleaner.RecordsDropped)
}

// writeDirs writes the state and the space of the log directories (O-25).
func writeDirs(w *metric.Writer, dirs []DirInfo) {
	offline := 0
	for _, d := range dirs {
		if d.Failure != nil {
			offline++
		}
	}
	w.IntGauge("kafka_log_logmanager_offlinelogdirectorycount", "Offline log directories", offline)
	for _, d := range dirs {
		w.BoolGauge("kafka_log_logmanager_logdirectoryoffline", "1 if the log directory is offline",
			d.Failure != nil, "logDirectory", d.Path)
	}
	for _, d := range dirs {
		if d.Total >= 0 { // -1 if unknown, like Free
			w.Gauge("moldau_log_directory_total_bytes", "Capacity of the log directory's volume in bytes",
				float64(d.Total), "directory", d.Path)
		}
	}
	for _, d := range dirs {
		if d.Free >= 0 {
			w.Gauge("moldau_log_directory_free_bytes", "Free bytes on the log directory's volume",
				float64(d.Free), "directory", d.Path)
		}
	}
	for _, d := range dirs {
		w.IntGauge("moldau_log_directory_futures",
			"Future replicas that are being moved into the log directory", len(d.Futures), "directory", d.Path)
	}
	for _, d := range dirs {
		w.Gauge("moldau_log_directory_reserve_bytes", "Reserved bytes on the volume that produce requests cannot use",
			float64(d.Space.Reserve), "directory", d.Path)
	}
	for _, d := range dirs {
		w.IntGauge("moldau_log_directory_space_level",
			"Disk space level: 0 ample, 1 low, 2 producers are throttled, 3 produce requests are rejected",
			int(d.Space.Level), "directory", d.Path)
	}
}

func writeFlushes(w *metric.Writer, dirs []DirInfo) {
	for _, d := range dirs {
		if d.Flusher != nil {
			w.Summary("kafka_log_logflushstats_logflushrateandtimems",
				"Milliseconds per log flush, which may cover several logs", &d.Flusher.SyncDuration,
				"directory", d.Path)
		}
	}
	for _, d := range dirs {
		if d.Flusher != nil {
			w.Histogram("moldau_log_sync_duration_seconds",
				"Time per log flush or journal commit, which may cover several logs",
				&d.Flusher.SyncDuration, "directory", d.Path)
		}
	}
	for _, d := range dirs {
		if d.Flusher != nil {
			w.Gauge("moldau_log_directory_unsynced_bytes", "Bytes appended but not yet synced to disk",
				float64(d.Flusher.Unsynced()), "directory", d.Path)
		}
	}
	for _, d := range dirs {
		if d.Flusher != nil {
			used, _ := d.Flusher.JournalUsage()
			w.Gauge("moldau_log_directory_journal_bytes", "Bytes of the journal that await a checkpoint",
				float64(used), "directory", d.Path)
		}
	}
}

func writeRecovery(w *metric.Writer, dirs []DirInfo, hosted []*partition.Partition, active []LogRecovery) {
	for _, d := range dirs {
		recovering := 0
		for _, p := range hosted {
			if p.LogDir().Path == d.Path && p.Loading() {
				recovering++
			}
		}
		w.IntGauge("kafka_log_logmanager_remaininglogstorecover",
			"Logs that are still to be loaded or recovered", recovering, "dir", d.Path)
	}
	for _, d := range dirs {
		segments := 0
		for _, recovery := range active {
			if recovery.Directory == d.Path {
				segments += recovery.Segments
			}
		}
		w.IntGauge("kafka_log_logmanager_remainingsegmentstorecover",
			"Segments remaining in the logs that are being recovered", segments, "dir", d.Path)
	}
}

func writeCorruption(w *metric.Writer, hosted []*partition.Partition, scrubs ScrubStatus) {
	w.Counter("moldau_scrub_bytes_total", "Bytes of segments verified by the background scrubber", scrubs.Bytes)
	w.IntGauge("moldau_scrub_corrupt_ranges", "Corrupt ranges found in segments", len(scrubs.Corruptions))
	scrubbed := scrubs.ReasonByPartition()
	corrupt := 0
	for _, p := range hosted {
		if p.Corruption() != nil || scrubbed[p.Name] != "" {
			corrupt++
		}
	}
	w.IntGauge("moldau_partitions_corrupt",
		"Partitions with corrupt data: they serve only the records before it, or a read or the scrubber has found it",
		corrupt)
}

func writeOpenFiles(w *metric.Writer, files filecache.Stats) {
	w.IntGauge("moldau_open_files", "Open log files", files.Open)
	w.IntGauge("moldau_open_files_limit",
		"Maximum number of open log files, derived from the process's file descriptor limit", files.Limit)
	w.Counter("moldau_open_files_opened_total", "Log files opened by the file cache", files.Opens)
	w.Counter("moldau_open_files_evicted_total", "Log files closed by cache eviction", files.Evictions)
}

// writeSetAsideMetrics reports the logs that were set aside instead of deleted, because they may
// hold the last copy of records.
func writeSetAsideMetrics(w *metric.Writer, logs []logdir.SetAsideLog) {
	var bytes int64
	for _, setAside := range logs {
		bytes += setAside.Bytes
	}
	w.IntGauge("moldau_set_aside_logs", "Directories of records that were set aside and wait for an operator",
		len(logs))
	w.Gauge("moldau_set_aside_bytes", "Size of the records that were set aside and wait for an operator",
		float64(bytes))
}
