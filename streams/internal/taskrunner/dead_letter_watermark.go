package taskrunner

import (
	"slices"
	"strings"

	"github.com/moldau/moldau"
)

// The tasks write a dead letter topic in no common order, so its readers need a watermark, as for an
// output topic (output_watermark.go). Any record that a task reads or writes may become a dead letter.
// All dead letter topics therefore share one Sink, which depends on all inputs and outputs. It spans
// sources whose records never meet. An idle group of sources follows the other groups, as an idle
// partition follows the other partitions. The reader's side is in dead_letter_reader.go.

// deadLetterSinkID is the Sink.ID of dead letters. All other IDs are hexadecimal.
const deadLetterSinkID = "dl"

// deadLetterEntry names the metadata entry with a task's watermark for dead letters.
const deadLetterEntry = sinkEntryPrefix + deadLetterSinkID

// deadLetterWriterPrefix starts the name of a writer of dead letters, in a watermark header and among the
// producers of a partition. The name is no upstreamSink, so earlier versions ignore such a header.
const deadLetterWriterPrefix = deadLetterSinkID + ":"

func deadLetterWriterName(application string) string {
	return deadLetterWriterPrefix + topicHash(application)
}

func isDeadLetterWriter(name string) bool { return strings.HasPrefix(name, deadLetterWriterPrefix) }

func (t *producerTime) writesDeadLetters() bool { return isDeadLetterWriter(t.name) }

// newDeadLetterSink returns nil if the application writes no dead letters, or has no tasks that could
// commit a watermark.
func newDeadLetterSink(plan *Plan, config *Config) *Sink {
	hasTasks := slices.ContainsFunc(plan.Subs, func(sub Subtopology) bool { return len(sub.Sources) > 0 })
	if config.OnFailure == nil || !hasTasks {
		return nil
	}
	return &Sink{ID: deadLetterSinkID}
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
			if p.isSorted() {
				committed = min(committed, p.head)
			}
			// A task does not commit just for its entry. Without a backlog, it can only fail on records
			// that the watermarks of the sources and sinks cover.
			if p.offset >= p.HighWatermark {
				continue
			}
			committed = min(committed, p.entries.get(deadLetterEntry))
			if source.Internal {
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
	isActive := func(source *Flow) bool { return active[source.Group] }
	for other, progress := range s.sinks { // a broker may reject a record that an operator still holds
		if slices.ContainsFunc(other.Watermark.Sources, isActive) {
			committed = min(committed, progress.lowest)
		}
	}
	progress := sinkProgress{lowest: min(committed, s.deadLetters.watermark)}
	progress.published = progress.lowest
	for _, open := range s.openWatermarks { // the raised watermarks of RunToEnd do not hold for later runs
		progress.published = min(progress.published, open.watermark)
	}
	s.sinks[sink] = progress
}

// advanceDeadLetterWatermark must run after the watermarks of the task's inputs were updated.
func (t *Task) advanceDeadLetterWatermark(s *progressSnapshot) {
	entry := t.metadata[deadLetterEntry]
	if entry == nil || len(t.inputs) == 0 {
		return
	}
	lowest := maxTimestamp
	for _, p := range t.inputs {
		at := p.currentWatermark()
		if !s.deadLetters.activeGroups[p.source.Flow.Group] {
			at = max(at, s.deadLetters.watermark)
		}
		lowest = min(lowest, at)
	}
	if lowest != maxTimestamp {
		*entry = max(*entry, lowest)
	}
}
