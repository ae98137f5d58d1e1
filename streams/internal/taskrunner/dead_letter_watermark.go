package taskrunner

import (
	"context"
	"slices"

	"github.com/moldau/moldau"
)

// The tasks write a dead letter topic in no common order, so its readers need a watermark, as for an
// output topic (output_watermark.go). Any record that a task reads or writes may become a dead letter.
// All dead letter topics therefore share one Sink, which depends on all inputs and outputs:
//   - It counts as retimed, because a dead letter has the timestamp that the record has in its topic,
//     and not one from an extractor.
//   - It spans sources whose records never meet. An idle group of sources follows the other groups, as
//     an idle partition follows the other partitions.
//   - A reader whose output returns to the writer ignores it. The two would wait for each other.

// deadLetterSinkID is the Sink.ID of dead letters. All other IDs are hexadecimal.
const deadLetterSinkID = "dl"

// deadLetterEntry names the metadata entry with a task's watermark for dead letters.
const deadLetterEntry = sinkEntryPrefix + deadLetterSinkID

// newDeadLetterSink returns nil if the application writes no dead letters, or has no tasks that could
// commit a watermark.
func newDeadLetterSink(plan *Plan, config *Config) *Sink {
	hasTasks := slices.ContainsFunc(plan.Subs, func(sub Subtopology) bool { return len(sub.Sources) > 0 })
	if config.OnFailure == nil || !hasTasks {
		return nil
	}
	return &Sink{ID: deadLetterSinkID, Retimed: true}
}

// deadLetterProgress is what the tasks need of a snapshot to advance their watermarks for dead letters.
type deadLetterProgress struct {
	// activeGroups has each Flow.Group that is not idle, or has records in a repartition topic.
	activeGroups map[int]bool
	// watermark is the lowest one among those groups, or the highest of all groups if there are none.
	watermark moldau.Timestamp
}

// collectDeadLetterProgress sets s.deadLetters, and adds sink to s.sinks.
func (s *progressSnapshot) collectDeadLetterProgress(sink *Sink) {
	active := make(map[int]bool)
	committed := maxTimestamp
	for _, source := range s.sources {
		for _, id := range source.partitions {
			p := s.partitions[id]
			committed = min(committed, p.entries.get(deadLetterEntry))
			if p.offset < p.HighWatermark && source.Internal {
				active[source.Flow.Group] = true
			}
		}
	}
	lowest := maxTimestamp
	highest := moldau.NoTimestamp
	for n, group := range s.sourceGroups {
		if active[n] || !group.isIdle() {
			active[n] = true
			lowest = min(lowest, group.watermark)
		}
		highest = max(highest, group.watermark)
	}
	s.deadLetters = deadLetterProgress{activeGroups: active, watermark: min(lowest, highest)}
	s.sinks[sink] = sinkProgress{lowest: committed}
}

// advanceDeadLetterWatermark must run after the watermarks of the task's inputs and sinks were updated.
func (t *Task) advanceDeadLetterWatermark(s *progressSnapshot) {
	entry := t.metadata[deadLetterEntry]
	if entry == nil || len(t.inputs) == 0 {
		return
	}
	isActive := func(p *inputPartition) bool { return s.deadLetters.activeGroups[p.source.Flow.Group] }
	lowest := maxTimestamp
	for _, p := range t.inputs {
		at := p.currentWatermark()
		if !isActive(p) {
			at = max(at, s.deadLetters.watermark)
		}
		lowest = min(lowest, at)
	}
	for _, sink := range t.sinks { // a broker may reject a record that an operator still holds
		if slices.ContainsFunc(sink.input.inputs, isActive) {
			lowest = min(lowest, *sink.entry)
		}
	}
	if lowest > *entry && lowest != maxTimestamp {
		*entry = lowest
		t.commitNeeded = true
	}
}

// readsOwnOutput reports whether another application reads the output of this one, directly or through
// further applications.
func (u *upstreamPoll) readsOwnOutput(ctx context.Context, application string) bool {
	upstream := []string{application}
	for n := 0; n < len(upstream); n++ {
		if upstream[n] == u.instance.config.Application {
			return true
		}
		for _, o := range u.offsetsOf(ctx, upstream[n]).current {
			for name := range o.entries.withPrefix(producerEntryPrefix) {
				sink, isSink := parseUpstreamSink(name)
				if isSink && !slices.Contains(upstream, sink.application) {
					upstream = append(upstream, sink.application)
				}
			}
		}
	}
	return false
}
