package taskrunner

import (
	"slices"

	"github.com/moldau/moldau"
)

// The clock of an expiring or windowed table waits for the streams that look it up. An idle stream
// must not stop that clock. It must not follow the table's watermark either, or its next records
// would be late in its own windows. It therefore counts as having the table's time, but only for
// the table. OperatorTime.Lookups has the sources of such streams.

// deriveIdleLimits sets s.idleLimits.
func (s *progressSnapshot) deriveIdleLimits() {
	hasRecords := func(id moldau.TopicPartition) bool {
		p := s.partitions[id]
		isDrained := s.run != 0 && s.hasReached(id, awaitingLookups)
		return p.offset < p.HighWatermark && !isDrained
	}
	s.idleLimits = make(map[*Flow]moldau.Timestamp, len(s.sources))
	for _, source := range s.sources { // sorted so that upstream sources come first
		s.idleLimits[source.Flow] = s.idleLimitUpstreamOf(source.Flow)
		if source.Internal && slices.ContainsFunc(source.partitions, hasRecords) {
			s.idleLimits[source.Flow] = moldau.NoTimestamp
		}
	}
}

// idleLimitUpstreamOf is like s.idleLimits, but ignores the records in the source's own
// repartition topic.
func (s *progressSnapshot) idleLimitUpstreamOf(source *Flow) moldau.Timestamp {
	limit := s.sourceGroups[source.Group].idleLimit
	for _, feeder := range source.Feeders {
		limit = min(limit, s.idleLimits[feeder])
	}
	return limit
}

// timeOfTable returns the watermark of the input topics of op, without its Lookups.
func (s *progressSnapshot) timeOfTable(op *OperatorTime) moldau.Timestamp {
	lowest := maxTimestamp
	for _, source := range op.Watermark.Sources {
		if !slices.Contains(op.Lookups, source) {
			lowest = min(lowest, s.sourceWatermarks[source].watermark)
		}
	}
	return lowest
}

// passIdleLookups raises the floors of those inputs of w that are idle Lookups of op.
func (w *watermark) passIdleLookups(op *OperatorTime, s *progressSnapshot) {
	for n, p := range w.inputs {
		if !slices.Contains(op.Lookups, p.source.Flow) {
			continue
		}
		polled, isPolled := s.partitions[p.queue.TopicPartition]
		hasRecordsInTransit := p.source.Internal && p.position < polled.HighWatermark
		if isPolled && !hasRecordsInTransit {
			floor := min(s.timeOfTable(op), s.idleLimitUpstreamOf(p.source.Flow))
			w.floors[n] = max(w.floors[n], floor)
		}
	}
}
