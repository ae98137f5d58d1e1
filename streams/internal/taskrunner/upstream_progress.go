package taskrunner

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/streams/internal/cluster"
)

// An input topic may be the output of another application that uses this library. That upstream
// application commits the watermark of each sink (the lowest timestamp that it may still write) as
// an entry in its offset metadata. This file reads those entries.

// upstreamProgress is what the committed offsets of an application say about one of its sinks,
// which writes an input topic of this application.
type upstreamProgress struct {
	watermark moldau.Timestamp // NoTimestamp if it is unavailable; record headers carry it too
	// pending is set unless the application is known to have nothing left to write. Its silence then
	// is no idle time, because it may be down, restoring, or holding records in open windows.
	pending bool
}

// upstreamTimeout limits each request about another application.
const upstreamTimeout = time.Second

// fetchUpstreamProgress returns the progress of the upstream sinks that the given offsets name.
func (pp *progressPoller) fetchUpstreamProgress(ctx context.Context, own []committedOffset,
	now moldau.Timestamp) map[string]upstreamProgress {
	type response struct {
		offsets []committedOffset
		ok      bool
	}
	all := make(map[string]upstreamProgress)
	byApplication := make(map[string]response)
	for _, o := range own {
		// Each such entry names a sink that writes the partition, and has the watermark that the
		// reader has reached for it.
		for name, reached := range o.entries.withPrefix(producerEntryPrefix) {
			sink, ok := parseUpstreamSink(name)
			if _, seen := all[name]; !ok || seen {
				continue
			}
			r, fetched := byApplication[sink.application]
			if !fetched {
				r.offsets, r.ok = pp.fetchUpstreamOffsets(ctx, sink.application)
				byApplication[sink.application] = r
			}
			progress := upstreamProgress{watermark: sink.watermarkIn(r.offsets), pending: true}
			// A watermark that the reader has yet to reach keeps the partition from being idle
			// anyway.
			if r.ok && progress.watermark <= reached {
				progress.pending = pp.hasPendingOutput(ctx, sink.inputsIn(r.offsets), progress.watermark, now)
			}
			all[name] = progress
		}
	}
	return all
}

// fetchUpstreamOffsets returns false after an error.
func (pp *progressPoller) fetchUpstreamOffsets(ctx context.Context, application string) ([]committedOffset, bool) {
	limited, cancel := context.WithTimeout(ctx, upstreamTimeout)
	defer cancel()
	offsets, err := pp.instance.cluster.AllOffsets(limited, application)
	if isPermanentError(ctx, err) && !pp.loggedUpstream {
		pp.loggedUpstream = true
		pp.instance.log("cannot read the offsets of an upstream application, so its watermark advances only with "+
			"its records; allow this application to describe that group", err, "upstream", application)
	}
	return decodeOffsets(offsets), err == nil
}

// isPermanentError reports whether a request has failed for another reason than a transient one or
// the end of ctx.
func isPermanentError(ctx context.Context, err error) bool {
	return err != nil && !cluster.IsRetriable(err) && ctx.Err() == nil
}

// hasPendingOutput reports whether an upstream sink with the given inputs and watermark may still
// write results of the records that exist. A sink without inputs has been removed or reset.
func (pp *progressPoller) hasPendingOutput(ctx context.Context, inputs []committedOffset,
	watermark moldau.Timestamp, now moldau.Timestamp) bool {
	if len(inputs) == 0 {
		return false
	}
	committed := make(map[moldau.TopicPartition]moldau.Offset, len(inputs))
	var partitions []moldau.TopicPartition
	for _, o := range inputs {
		// These two entries give the event time that the application has reached in this input.
		confirmed := o.entries.get(confirmedTimeEntry)
		latest := o.entries.get(latestTimeEntry)
		if watermark < plausibleTime(confirmed, latest, now) {
			return true // an operator or a slower input may hold records back
		}
		committed[o.TopicPartition] = o.Offset
		partitions = append(partitions, o.TopicPartition)
	}
	limited, cancel := context.WithTimeout(ctx, upstreamTimeout)
	defer cancel()
	bounds, err := pp.instance.cluster.Bounds(limited, partitions)
	if isPermanentError(ctx, err) && !pp.loggedUpstream {
		pp.loggedUpstream = true
		pp.instance.log("cannot read the end offsets of an upstream application's input, so its output never counts "+
			"as idle; allow this application to describe those topics", err)
	}
	return err != nil || slices.ContainsFunc(bounds, func(b cluster.Bounds) bool {
		return max(committed[b.TopicPartition], b.LogStart) < b.HighWatermark
	})
}

// inputsIn returns the offsets of the partitions on which s may depend, among those of its
// application. If one is a repartition partition, it returns all, because the offsets do not show
// what feeds that.
func (s upstreamSink) inputsIn(offsets []committedOffset) []committedOffset {
	name := sinkEntry(s.id)
	var inputs []committedOffset
	for _, o := range offsets {
		if _, ok := o.entries[name]; !ok {
			continue
		}
		if strings.HasPrefix(o.Topic, s.application+"-") && o.entries.get(latestTimeEntry) == moldau.NoTimestamp {
			return offsets // internal topics have that prefix, and no time of their own
		}
		inputs = append(inputs, o)
	}
	return inputs
}

// watermarkIn returns the watermark of s in the offsets of its application, or NoTimestamp unless all
// tasks have one.
func (s upstreamSink) watermarkIn(offsets []committedOffset) moldau.Timestamp {
	name := sinkEntry(s.id)
	lowest := maxTimestamp
	found := 0
	for _, o := range offsets {
		if at, ok := o.entries[name]; ok {
			lowest = min(lowest, at)
			found++
		}
	}
	if found < s.partitions || lowest == maxTimestamp {
		return moldau.NoTimestamp
	}
	return lowest
}

// awaitsUpstream reports whether an application that writes p has more records or a later watermark
// for it.
func (s *progressSnapshot) awaitsUpstream(p partitionProgress) bool {
	for name, reached := range p.entries.withPrefix(producerEntryPrefix) {
		if upstream, ok := s.upstream[name]; ok && (upstream.pending || upstream.watermark > reached) {
			return true
		}
	}
	return false
}
