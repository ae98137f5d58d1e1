package taskrunner

import (
	"errors"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// sortStall describes the time since the release time of a sorter has last advanced.
type sortStall struct {
	bytes    int64            // read since then
	since    moldau.Timestamp // the wall-clock time from which records have waited for an active partition, or 0
	isLogged bool
}

// status returns the release time as the watermark of an operator.
func (s *sorter) status(latest *progressSnapshot) OperatorWatermark {
	heldBy := latest.sourceGroups[s.reader.source.Flow.Group].heldBy
	return OperatorWatermark{
		Task:     s.task.ID,
		Operator: s.Store,
		Time:     s.releaseTime,
		HeldBy:   heldBy,
		Upstream: latest.holdingWriter(heldBy),
	}
}

// reportGrowth must be called at the end of a chunk.
func (s *sorter) reportGrowth() {
	i := s.task.worker.instance
	wasWithinBudget := s.stall.bytes <= i.config.CacheBytes
	s.stall.bytes += int64(s.chunkBytes)
	if wasWithinBudget && s.stall.bytes > i.config.CacheBytes {
		s.logStall("SortInputs is buffering more than CacheBytes", i.poller.latest.Load())
	}
}

// reportStall logs that records have waited a minute longer than a quiet partition would explain.
func (s *sorter) reportStall(latest *progressSnapshot) {
	w := s.task.worker
	isWaiting := s.buffer.count > 0 && !latest.sourceGroups[s.reader.source.Flow.Group].isIdle()
	if !isWaiting || s.stall.since == 0 {
		s.stall.since = w.now
		return
	}
	excess := saturate.Millis(w.now-s.stall.since) - w.instance.config.IdleTimeout
	if excess >= time.Minute && !s.stall.isLogged {
		s.stall.isLogged = true
		s.logStall("SortInputs has released nothing for over a minute", latest)
	}
}

var errSortStalled = errors.New("the watermark does not advance; check the timestamps in the partition that holds " +
	"it, and that its task and its writers are running; a quiet upstream application may need AdvanceWhenIdle")

func (s *sorter) logStall(event string, latest *progressSnapshot) {
	status := s.status(latest)
	s.task.worker.instance.log(event, errSortStalled, "partition", s.reader.queue.TopicPartition,
		"records", s.buffer.count, "held_by", status.HeldBy, "upstream", status.Upstream)
}

// sortBufferRecords returns the number of records that wait in the sorters of all instances.
func (s *progressSnapshot) sortBufferRecords() (total int64) {
	for id := range s.inputPartitions() {
		total += int64(s.partitions[id].entries[bufferedRecordsEntry])
	}
	return total
}
