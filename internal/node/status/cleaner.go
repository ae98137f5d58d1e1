package status

import (
	"math"
)

// writeCleaner writes Kafka's LogCleaner and LogCleanerManager metrics (L-66).
func (s *scrape) writeCleaner() {
	c := s.src.Cleaner()
	const managerPrefix, cleanerPrefix = "kafka_log_logcleanermanager_", "kafka_log_logcleaner_"
	bytes, count := make(map[string]int64), make(map[string]int)
	var dirtyBytes int64
	for _, r := range s.partitions {
		dir := r.LogDir().Path
		if c.Uncleanable[r.Partition] != nil {
			count[dir]++
			if r.log != nil {
				bytes[dir] += r.log.Size()
			}
		}
		if d, ok, err := r.CleanableRange(c.Now, math.MaxInt64); ok && err == nil {
			dirtyBytes += d.DirtyBytes
		}
	}
	for _, d := range s.src.LogDirs() {
		s.gauge(managerPrefix+"uncleanable_partitions_count", "Partitions whose compaction has failed",
			count[d.Path], "logDirectory", d.Path)
	}
	for _, d := range s.src.LogDirs() {
		s.Gauge(managerPrefix+"uncleanable_bytes", "Bytes of the partitions whose compaction has failed",
			float64(bytes[d.Path]), "logDirectory", d.Path)
	}
	s.gauge(managerPrefix+"max_dirty_percent",
		"Highest dirty ratio among logs waiting to be compacted, in percent", int(100*c.DirtyRatioMax))
	s.Gauge(managerPrefix+"time_since_last_run_ms", "Milliseconds since the last compaction ended",
		float64(c.SinceLast.Milliseconds()))
	s.gauge(cleanerPrefix+"deadthreadcount", "Dead log cleaner threads; always 0", 0)
	s.gauge(cleanerPrefix+"max_buffer_utilization_percent",
		"Offset map utilization in the last compaction, in percent", int(100*c.MapFillLast))
	s.gauge(cleanerPrefix+"cleaner_recopy_percent",
		"Bytes written by the last compaction, as a percentage of bytes read", int(100*c.RecopyLast))
	s.Gauge(cleanerPrefix+"max_clean_time_secs", "Duration of the last compaction, in seconds",
		c.LastDuration.Seconds())
	s.Gauge(cleanerPrefix+"max_compaction_delay_secs",
		"Compaction delay of the most overdue log, in seconds", c.DelayMax.Seconds())
	s.Gauge("moldau_cleaner_dirty_bytes", "Uncompacted bytes that are currently eligible for compaction",
		float64(dirtyBytes))
	s.gauge("moldau_log_maintenance_failing_tasks", "Retention and checkpoint tasks whose latest run has failed",
		s.src.FailingTasks())
	s.gauge("moldau_cleaner_passes_active", "Compactions in progress", c.ActivePasses)
	s.Counter("moldau_cleaner_passes_total", "Completed compaction passes", c.Passes)
	s.Counter("moldau_cleaner_read_bytes_total", "Bytes read by compactions", c.BytesRead)
	s.Counter("moldau_cleaner_written_bytes_total", "Bytes written by compactions", c.BytesWritten)
	s.Counter("moldau_cleaner_dropped_records_total", "Records that compactions dropped", c.RecordsDropped)
}
