package taskrunner

import (
	"fmt"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/kit/saturate"
)

// This file has what tasks know about the sorted partitions of others; see sorted_input.go.
//
// At the end of App.CatchUp, all partitions of a group must have the same release time. Otherwise the
// next run would release older records than this one has processed. Instances may disagree on the
// watermark, so each partition commits the stage releasing, after which it only follows the others.
// The highest release time is final when all have done so.

// sortProgress is the state of the sorted partitions of one Flow.Group in a snapshot.
type sortProgress struct {
	releaseTime moldau.Timestamp // the highest one
	releasesAll bool             // some partition does, at the end of App.RunToEnd
	isFinal     bool             // it no longer advances in the bounded run
}

// collectSortProgress sets s.sorts.
func (s *progressSnapshot) collectSortProgress() {
	s.sorts = make(map[int]sortProgress)
	for id, source := range s.inputPartitions() {
		if source.Sort == nil {
			continue
		}
		progress, ok := s.sorts[source.Group]
		if !ok {
			progress = sortProgress{releaseTime: moldau.NoTimestamp, isFinal: true}
		}
		p := s.partitions[id]
		if p.isSorted() {
			progress.releaseTime = max(progress.releaseTime, p.floor)
		}
		hasFinalWatermark := p.run.number == s.run && p.run.stage != reading
		progress.isFinal = progress.isFinal && hasFinalWatermark
		progress.releasesAll = progress.releasesAll || (hasFinalWatermark && p.run.releasesAll())
		s.sorts[source.Group] = progress
	}
}

// isSorted reports whether the task that has committed the offset sorts the partition.
func (p partitionProgress) isSorted() bool {
	_, ok := p.entries[bufferedRecordsEntry]
	return ok
}

// releaseTime returns the time before which the records of the group are due.
func (g groupProgress) releaseTime(grace moldau.Timestamp) moldau.Timestamp {
	at := g.watermark - grace
	switch {
	case at < 0:
		return moldau.NoTimestamp
	case g.isIdle(): // no further record with that timestamp is expected
		return at + 1
	}
	return at
}

// releasesAll reports whether all records of a sorted partition are due, because App.RunToEnd has read
// all input of its group.
func (r runState) releasesAll() bool { return r.stage != reading && !keepsWindowsOpen(r.number) }

// sortedBound returns the lowest timestamp that a sorted partition may still deliver in the given
// bounded run, or for run 0 at all.
func (p inputProgress) sortedBound(run int64) moldau.Timestamp {
	isInRun := run != 0 && p.run.number == run
	switch {
	case isInRun && p.run.stage.hasReached(awaitingLookups):
		return maxTimestamp
	case isInRun && p.run.releasesAll():
		return p.head
	}
	return min(p.head, p.floor)
}

// A record in a repartition topic may have a timestamp after the release time, for example from a processor.
// It must not block its lane until that time. So a sorted partition is exhausted for a cut once it has
// delivered all that was due when the records of the cut were written.

// exhausts reports whether that holds for a partition with the given sortedBound. sorts may be nil.
func exhausts(bound moldau.Timestamp, sorts map[int]sortProgress, source *Flow) bool {
	group, isKnown := sorts[source.Group]
	return isKnown && !group.releasesAll && bound >= group.releaseTime
}

// pendingSorted is like pendingInput for a sorted partition.
func (c *cutTracker) pendingSorted(p partitionProgress, source *Flow, run int64) moldau.Timestamp {
	if !p.isSorted() { // its task has yet to commit
		return moldau.NoTimestamp
	}
	bound := p.sortedBound(run)
	if exhausts(bound, c.sorts, source) {
		return maxTimestamp
	}
	return bound
}

// boundOfSorter is Input.bound for the lane of a sorted partition.
func (in *Input) boundOfSorter(latest *progressSnapshot, accept func(*cut) bool) (moldau.Timestamp, *cut) {
	bound := in.progress().sortedBound(latest.run)
	for _, c := range latest.cuts {
		if exhausts(bound, c.sorts, in.source.Flow) && accept(c.cut) {
			return maxTimestamp, c.cut
		}
	}
	return bound, nil
}

// deriveSortedBounds sets s.sortedBounds.
func (s *progressSnapshot) deriveSortedBounds() {
	if len(s.sorts) == 0 {
		return
	}
	endless := cutTracker{repartitionEnds: make(map[moldau.TopicPartition]moldau.Offset)}
	s.sortedBounds = &cutProgress{bounds: endless.laneBounds(s, s.run)}
}

// bufferedTime returns the lowest timestamp in the store of a sorted partition, or maxTimestamp.
func (o committedOffset) bufferedTime() moldau.Timestamp {
	if o.entries[bufferedRecordsEntry] <= 0 {
		return maxTimestamp
	}
	return o.progress.head
}

// endWithNewestRecord must run before a commit. At the end of App.RunToEnd, it makes the newest record of
// the partition count as its last, as it would in ordered input. A record that is more than the grace
// period ahead of the last one remains an outlier.
func (s *sorter) endWithNewestRecord() error {
	p := s.reader.inputPartition
	isEnding := p.clock.config.runsToEnd() && p.run.number != 0 && p.run.stage == reading && p.isAtEnd()
	ordinary := p.clock.findProducer(ordinaryProducers)
	if !isEnding || ordinary == nil {
		return nil
	}
	// lastTime keeps repeated calls from adding up grace periods.
	limit := min(saturate.Add(ordinary.last, s.Grace), s.lastTime, s.task.Present())
	newest, err := s.buffer.newestUpTo(limit)
	if err != nil {
		return fmt.Errorf("task %v: %w", s.task.ID, err)
	}
	ordinary.last = max(ordinary.last, newest)
	return nil
}

// isDrained reports whether the partition has delivered all records that are due in the bounded run.
func (s *sorter) isDrained(latest *progressSnapshot) bool {
	group := latest.sorts[s.reader.source.Flow.Group]
	return group.isFinal && s.releaseTime >= group.releaseTime && !s.hasDueRecord()
}
