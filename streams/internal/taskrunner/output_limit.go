package taskrunner

import (
	"maps"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// App.RunToEnd raises all watermarks to the highest time of its input. That ends the input only for this
// application, because a later run may continue a lagging partition. Other applications therefore get a
// lower watermark (docs/adr/0088):
//   - Each partition that feeds an output commits a limit. For an input topic, that is the watermark which
//     App.CatchUp would have. A repartition partition takes the lowest limit of its writers once it has
//     processed their records.
//   - Headers and polls yield a sink's watermark and these limits. A reader takes the lowest, and also
//     commits the watermark, because the writer's group may be deleted.
//   - A reader ignores the limits when the writer has been idle for the reader's Config.IdleTimeout. Input
//     that the reader cannot see counts as idle.
//   - Run and CatchUp remove a limit when their watermark has passed the raised one.

// outputLimitEntry names the entry with a partition's limit.
const outputLimitEntry = partitionEntryPrefix + "y"

// outputLimit returns maxTimestamp if there is none.
func (e entries) outputLimit() moldau.Timestamp {
	if limit, ok := e[outputLimitEntry]; ok {
		return limit
	}
	return maxTimestamp
}

// outputLimitOf returns the limit that a partition with these entries has for a sink.
func (e entries) outputLimitOf(sinkID string) moldau.Timestamp {
	if e[dependentSinksEntry]&sinkBit(sinkID) == 0 {
		return maxTimestamp
	}
	return e.outputLimit()
}

func (c *Config) runsToEnd() bool { return c.Bounded && !c.KeepOpen }

// restoreOutputLimit must run after p.dependentSinks was set.
func (t *Task) restoreOutputLimit(p *inputPartition, from entries) {
	p.outputLimit = from.outputLimit()
	switch {
	case p.dependentSinks == 0:
		p.outputLimit = maxTimestamp
	case p.outputLimit == maxTimestamp && t.worker.instance.config.runsToEnd():
		p.outputLimit = moldau.NoTimestamp
	}
}

// deriveOpenWatermarks sets s.openWatermarks. previous may be nil.
func (s *progressSnapshot) deriveOpenWatermarks(previous *progressSnapshot, config Config) {
	config.KeepOpen = true
	open := *s
	open.partitions = maps.Clone(s.partitions)
	open.markIdlePartitions(previous, &config)
	open.deriveWatermarks(&config)
	s.openWatermarks = open.sourceWatermarks
}

// advanceOutputLimit must run after the watermark of p was updated. caughtUp is the result of caughtUpWith.
func (t *Task) advanceOutputLimit(p *inputPartition, s, caughtUp *progressSnapshot) {
	if p.outputLimit == maxTimestamp {
		return
	}
	runsToEnd := t.worker.instance.config.runsToEnd()
	_, isTracked := s.partitions[p.queue.TopicPartition]
	limit := moldau.NoTimestamp
	switch {
	case !isTracked:
	case p.source.Internal && caughtUp != nil:
		limit = caughtUp.outputLimitOfWriters(p.source.Flow, runsToEnd)
	case p.source.Internal:
	case runsToEnd:
		limit = s.openWatermarks[p.source.Flow].watermark
	case t.hasSinkAheadOf(p):
		limit = p.watermark
	default:
		limit = maxTimestamp
	}
	if limit > p.outputLimit {
		p.outputLimit = limit
		t.commitNeeded = true
	}
}

// outputLimitOfWriters returns the lowest limit among the partitions that feed a repartition topic.
func (s *progressSnapshot) outputLimitOfWriters(source *Flow, runsToEnd bool) moldau.Timestamp {
	lowest := maxTimestamp
	for id := range s.partitionsOf(source.Sink.Watermark.Sources) {
		limit := s.partitions[id].entries.outputLimit()
		if limit == maxTimestamp && runsToEnd { // its task has not committed in this run
			return moldau.NoTimestamp
		}
		lowest = min(lowest, limit)
	}
	return lowest
}

// hasSinkAheadOf reports whether an earlier run has raised a sink of p beyond the watermark of p.
func (t *Task) hasSinkAheadOf(p *inputPartition) bool {
	return slices.ContainsFunc(t.sinks, func(s *sinkWatermark) bool {
		return *s.entry > p.watermark && slices.Contains(s.input.inputs, p)
	})
}

// publishedWatermark returns the watermark of a sink for other applications, given that for its own.
func (s *progressSnapshot) publishedWatermark(sink *Sink, lowest moldau.Timestamp) moldau.Timestamp {
	for _, p := range s.partitions {
		if _, isLimited := p.entries[outputLimitEntry]; isLimited {
			lowest = min(lowest, p.entries.outputLimitOf(sink.ID))
		}
	}
	return lowest
}

// unlimitedEntry names the entry with producerTime.unlimited for the named writer.
func unlimitedEntry(name string) string { return hashedEntry(partitionEntryPrefix+"h", name) }

// upstreamEnd has what a poll says about the limit of an upstream sink.
type upstreamEnd struct {
	isLimited bool
	watermark moldau.Timestamp // without the limit; only if isLimited
	activeAt  moldau.Timestamp // the wall-clock time of the last bounded run that found new records
	// isIdle is set if the reader sees no input that the writer has yet to process, or has found lately.
	isIdle   bool
	isLifted bool // it is idle, and its output topics have been quiet for the idle timeout
}

// limitUpstreamWatermark applies the limits in the offsets of a sink's inputs to its watermark.
func limitUpstreamWatermark(watermark moldau.Timestamp, inputs []committedOffset) (moldau.Timestamp, upstreamEnd) {
	limited := watermark
	activeAt := moldau.NoTimestamp
	for _, o := range inputs {
		limited = min(limited, o.entries.outputLimit())
		activeAt = max(activeAt, o.entries.get(activeAtEntry))
	}
	if limited == watermark {
		return watermark, upstreamEnd{}
	}
	return limited, upstreamEnd{isLimited: true, watermark: watermark, activeAt: activeAt}
}

// liftUpstreamLimits marks the writers whose input and output have been quiet for the idle timeout.
// activeTopics has the input topics that have not been.
func (s *progressSnapshot) liftUpstreamLimits(activeTopics map[string]bool) {
	isActive := make(map[upstreamSink]bool)
	for topic, writers := range s.writers {
		for sink := range writers.sinks {
			isActive[sink] = isActive[sink] || activeTopics[topic]
		}
	}
	for sink, hasOutput := range isActive {
		upstream := s.upstream[sink.String()]
		upstream.end.isLifted = upstream.end.isIdle && !hasOutput
		s.upstream[sink.String()] = upstream
	}
}

// followUpstreamEnd notes the unlimited watermark of a producer, and advances it there if its limit is lifted.
// That does not count as hearing of it, which would make the partition forget the other producers.
func (t *Task) followUpstreamEnd(producer *producerTime, end upstreamEnd) {
	if end.isLimited && end.watermark > producer.unlimited {
		producer.unlimited = end.watermark
		t.commitNeeded = true
	}
	// Other producers may keep the topic from being quiet.
	isSilent := saturate.Millis(t.worker.now-producer.heardAt) >= t.worker.instance.config.IdleTimeout
	isLifted := end.isLifted || (end.isIdle && isSilent)
	if isLifted && producer.unlimited > producer.confirmed {
		producer.confirmed = producer.unlimited
		t.commitNeeded = true
	}
}

// upstreamEndOf returns the time that p has if the input of its writers has ended too. It returns NoTimestamp
// if none of them has a limit.
func (s *progressSnapshot) upstreamEndOf(p partitionProgress) moldau.Timestamp {
	lowest := maxTimestamp
	isLimited := false
	for name, reached := range p.entries.withPrefix(producerEntryPrefix) {
		unlimited := p.entries.get(unlimitedEntry(name))
		// The polled watermark may be that of a later run, whose records are beyond the end of this one.
		if end := s.upstream[name].end; end.isLimited && p.offset >= p.HighWatermark {
			unlimited = max(unlimited, end.watermark)
		}
		isLimited = isLimited || unlimited > reached
		lowest = min(lowest, max(reached, unlimited))
	}
	if !isLimited {
		return moldau.NoTimestamp
	}
	return lowest
}
