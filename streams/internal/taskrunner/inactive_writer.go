package taskrunner

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
)

// An inactive writer is a producer of no partition of its topic: it has been idle, or none of its records
// has been read yet. It is expected to write, and so holds the reader at its watermark, in these cases:
//   - It has unprocessed input, whether it is running or not.
//   - It holds records in windows, or waits for an application further upstream.
//   - Its watermark has advanced within the idle timeout, as behind a filter that drops nearly everything.
//
// There are two exceptions. A job that has completed App.RunToEnd has ended its input, and counts only while
// it runs again. The watermark of a writer that reads this application's output waits for this application,
// so only the time of its unprocessed input counts.

// followInactiveSinks adds the inactive writers to u.sinks, without their backlogs. It must run after
// followWriters, which may have added some of them for another topic.
func (u *upstreamPoll) followInactiveSinks(ctx context.Context, writers map[string]topicWriters) []backlogRequest {
	inputsBySink := make(map[upstreamSink][]committedOffset)
	for _, ofTopic := range writers {
		for sink, isActive := range ofTopic.sinks {
			if !isActive {
				inputsBySink[sink] = u.offsetsOf(ctx, sink.application).inputsOf(sink)
				u.followWriters(ctx, inputsBySink[sink], false /* isDirect */)
			}
		}
	}
	var requests []backlogRequest
	found := make(map[string]upstreamProgress)
	for sink, inputs := range inputsBySink {
		offsets := u.offsetsOf(ctx, sink.application)
		found[sink.String()] = u.progressOfInactive(sink, offsets, inputs)
		requests = append(requests, backlogRequest{
			name:         sink.String(),
			application:  sink.application,
			offsets:      offsets,
			inputs:       inputs,
			needsMembers: hasRunToEnd(offsets.current),
		})
	}
	maps.Copy(u.sinks, found)
	return requests
}

// progressOfInactive returns the progress of an inactive writer, given its application's offsets and the
// sink's inputs among them.
func (u *upstreamPoll) progressOfInactive(
	sink upstreamSink, offsets upstreamOffsets, inputs []committedOffset,
) upstreamProgress {
	progress, isFollowed := u.sinks[sink.String()]
	if !isFollowed { // a task that has just read its header must not forget it
		progress = upstreamProgress{watermark: moldau.NoTimestamp, pending: true}
	}
	progress.isDownstream = u.search.downstream[sink.application]
	if !offsets.isComplete {
		return progress
	}
	committed := sink.watermarkIn(offsets.current)
	progress.watermark, _ = limitUpstreamWatermark(committed, inputs)
	progress.hasOpenInput = len(inputs) > 0 && !hasRunToEnd(offsets.current)
	progress.withholdsRecords = u.holdsRecordsBack(inputs, committed) || slices.ContainsFunc(inputs, u.awaitsWriter)
	return progress
}

// trackQuietWriters sets quietSince and isQuiet for each upstream sink. previous may be nil.
func (s *progressSnapshot) trackQuietWriters(previous *progressSnapshot, config *Config) {
	var earlier map[string]upstreamProgress
	if previous != nil {
		earlier = previous.upstream
	}
	for name, upstream := range s.upstream {
		before, wasPolled := earlier[name]
		switch {
		case wasPolled && upstream.watermark <= before.watermark:
			upstream.quietSince = before.quietSince
		case !wasPolled && config.Bounded: // one run may be shorter than the idle timeout
			upstream.quietSince = s.committedQuietSince(name, upstream.watermark)
		default:
			upstream.quietSince = s.at
		}
		if !config.Bounded && upstream.quietSince.Before(s.noOutageSince) {
			upstream.quietSince = s.noOutageSince
		}
		upstream.isQuiet = s.at.Sub(upstream.quietSince) >= config.IdleTimeout
		s.upstream[name] = upstream
	}
}

// committedQuietSince returns since when bounded runs have seen an inactive writer at a watermark. If the offsets
// have no room for that, the writer counts as quiet, because it would otherwise hold every run.
func (s *progressSnapshot) committedQuietSince(name string, watermark moldau.Timestamp) time.Time {
	reachedEntry := absentWriterEntry(name)
	sinceEntry := quietSinceEntry(name)
	since := s.at
	for _, p := range s.partitions {
		millis, isCommitted := p.entries[sinceEntry]
		if isCommitted && p.entries.get(reachedEntry) >= watermark {
			return time.UnixMilli(int64(millis))
		}
		if _, lacksRoom := p.entries[omittedWritersEntry]; lacksRoom {
			since = time.Time{}
		}
	}
	return since
}

const (
	// inactiveWriterPrefix and the hash of an application's ID name the entry with its encoded sink. The
	// search needs that if a tool erases the metadata of the application's offsets.
	inactiveWriterPrefix = partitionEntryPrefix + "v"
	// quietSincePrefix and the hash of a writer's name are the entry with its quietSince, in a bounded run.
	quietSincePrefix = partitionEntryPrefix + "m"
)

func inactiveWriterEntry(application string) string {
	return hashedEntry(inactiveWriterPrefix, application)
}

func quietSinceEntry(name string) string { return hashedEntry(quietSincePrefix, name) }

// rememberInactiveWriters updates those entries for the writers of the topic of p.
func (t *Task) rememberInactiveWriters(p *inputPartition, s *progressSnapshot) {
	writers := s.writers[p.queue.Topic]
	remembered := p.clock.inactiveWriters
	before := len(remembered)
	if writers.hasSearched {
		clear(remembered)
	}
	for sink, isActive := range writers.sinks {
		encoded, isValid := encodeSink(sink.id, sink.mayBeRetimed)
		if isActive || !isValid {
			continue
		}
		remembered[inactiveWriterEntry(sink.application)] = encoded
		if p.clock.config.Bounded {
			since := s.upstream[sink.String()].quietSince
			remembered[quietSinceEntry(sink.String())] = moldau.Timestamp(since.UnixMilli())
		}
	}
	t.commitNeeded = t.commitNeeded || len(remembered) != before
}

// outlookOfInactive is outlookOf for an inactive writer.
func (s *progressSnapshot) outlookOfInactive(sink upstreamSink) (from moldau.Timestamp, isExpected bool) {
	upstream := s.upstream[sink.String()]
	backlog := s.backlogTime(sink.String())
	hasBacklog := backlog != maxTimestamp
	switch {
	case upstream.isDownstream && hasBacklog:
		return max(upstream.watermark, backlog), true
	case upstream.isDownstream || !upstream.hasOpenInput:
		return upstream.watermark, hasBacklog
	}
	return upstream.watermark, hasBacklog || upstream.withholdsRecords || !upstream.isQuiet
}
