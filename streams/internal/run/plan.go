// Package run carries out topologies: it reads their topics, keeps the tasks of their partitions busy, and commits what they did as
// a whole. It knows bytes; what they mean is known by the typed chains of package streams, which a Plan opens for each task.
//
// A worker is a loop with a producer of its own and some tasks. A task is one partition of a sub-topology. What a task writes,
// its stores' changelogs included, goes into the transaction of its worker, and the store's engine gets it once that is committed: so
// whatever fails, the tasks are opened anew and go on from the last commit. There is no other way back.
package run

import (
	"fmt"
	"regexp"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/record"
)

// Plan is a topology as the runtime sees it.
type Plan struct {
	Subs    []Subtopology
	Globals []Global
}

// Plan is p itself, for those who have it embedded in what they are given.
func (p *Plan) Plan() *Plan { return p }

// Global is a topic that each process is to have as a whole, with the store that keeps it. (S-66)
type Global struct {
	Topic string
	Store StoreSpec
}

// Subtopology is a sub-topology: what has to run in one place, for each partition.
type Subtopology struct {
	Sources []Source
	Stores  []StoreSpec
	// CopartitionGroups are sources that are joined, by their index: each group has to have one number of partitions.
	CopartitionGroups [][]int
	// RepartitionSinks are the internal topics that it writes, each with how much older than its time may be what it has held back.
	RepartitionSinks map[string]moldau.Timestamp
	Sinks            []string // topics of others that it writes
	HasDynamicSink   bool     // and others that are known only when a record comes
	Names            []Name   // with numbers, of its stores and of the internal topics that it reads
	// TimeAligned: what its tasks write meets windows or joins, for which time is the highest that they have seen. So the tasks of a process go on
	// together, the oldest record first, or one that had more to catch up on would be late for all.
	TimeAligned bool
	// Open makes the chains of one task, one for each source, and gives what makes a head for each topic of that. What goes wrong is told to Task.Fail.
	Open func(*Task) []func() SourceHandler
}

// WritesTo reports whether the sub-topology writes what a source reads.
func (s *Subtopology) WritesTo(source Source) bool {
	_, ok := s.RepartitionSinks[source.Topic]
	return ok && source.Internal
}

// Source is a topic that a sub-topology reads.
type Source struct {
	Topic string
	// Pattern, if set, has all topics read that it matches; Topic is its text.
	Pattern *regexp.Regexp
	// Latest begins at the end where nothing was committed yet, not at the start.
	Latest bool
	// Internal topics are made by the application and named after it. They have so many partitions, or where that is 0 as many as the
	// largest topic of those that feed them. (S-92)
	Internal   bool
	Partitions int32
}

// StoreSpec is a store of a sub-topology.
type StoreSpec struct {
	Name      string
	Changelog bool
	// Timestamped stores have the time of a row in front of its value; the changelog has it as the record's. (section 1.9)
	Timestamped bool
	// TimeSuffixLen are how many bytes at the end of a key say when it was. The engine has them in front of the rest, so that rows lie in the
	// order of time, and what is over is removed at one stroke.
	TimeSuffixLen int
	// SegmentInterval is how much time a segment has, in milliseconds, in stores whose rows are looked for by key and time; 0 for others.
	SegmentInterval moldau.Timestamp
	// Due, if set, appends to dst when a row is due and what names it. The engine keeps that beside the row, and leaves it there when the row
	// goes or changes.
	AppendExpiryKey func(dst, key, value []byte) []byte
	// Headers are put to each row in the changelog.
	Headers []moldau.Header
}

// SourceHandler is the head of a chain: it takes the records of one partition of a source.
type SourceHandler interface {
	// Decode reads the record that comes next and tells its time.
	Decode(r *record.Record) (at moldau.Timestamp, err error)
	// Process hands it to the chain.
	Process()
	// Prefetcher is told the keys of the records that come next, nil for those without one. It is nil where nobody wants to know.
	Prefetcher() func(keys [][]byte) error
}

// TaskID names a task: partition of a sub-topology. (S-96)
type TaskID struct {
	Sub       int
	Partition int32
}

func (id TaskID) String() string { return fmt.Sprintf("%d_%d", id.Sub, id.Partition) }
