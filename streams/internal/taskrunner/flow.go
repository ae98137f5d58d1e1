package taskrunner

import (
	"slices"

	"github.com/moldau/moldau"
)

// # Event time
//
// An application behaves as if one goroutine processed all its input in timestamp order, however
// its tasks are spread over workers and instances. See docs/adr/0017. There are three parts:
//   - A repartition partition interleaves the output of all upstream tasks. Its reader separates
//     the records into one lane per writer (lane.go), and merges the lanes of all its inputs by
//     timestamp (merge.go).
//   - The merge waits for an empty lane until its writer is known to be further in time. That
//     knowledge is derived from the committed offsets of the group (progress.go).
//   - An operator's clock follows the same operator in the other tasks, and does not pass records
//     that an upstream operator still holds (clock.go).
//
// The types in this file describe how records flow through a topology. Package streams derives them
// from the operator graph, which is acyclic even if the graph of sub-topologies is not.

// Flow describes the role of a source in the event-time order.
type Flow struct {
	Topic string // as in Source
	// Rank orders records with equal timestamps. It is unique in the plan, and higher than the ranks
	// of the Feeders. The pending record with the lowest timestamp and rank therefore never waits,
	// which rules out a deadlock.
	Rank int
	// Ordered is set if a downstream result depends on the order of the records. Otherwise they
	// neither wait nor are waited for.
	Ordered bool
	// Feeders are the sources whose records reach this repartition topic without crossing another.
	Feeders []*Flow
	// FeedsOrdered is set if the source is a feeder of an ordered one.
	FeedsOrdered bool
	// RunsAheadOf lists sources of the same task for which this one does not wait, because it feeds
	// them: each record would wait for the previous one's round trip.
	RunsAheadOf []*Flow
	// Lagging is set if another source runs ahead of this one.
	Lagging bool
	// WriterHolds are the causes for which the writers of this topic may send old records. It is
	// empty if no downstream operator has a clock.
	WriterHolds Holds
}

// Holds lists the causes for which records may reach a node after later ones. The hold of a cause
// is the lowest timestamp that it may still deliver.
type Holds struct {
	Inputs    []*Flow  // sources that are lagging or have WriterHolds
	Operators []string // operators that delay records
	Timers    bool     // stream-time timers
}

// IsEmpty reports whether nothing delays records.
func (h *Holds) IsEmpty() bool { return len(h.Inputs) == 0 && len(h.Operators) == 0 && !h.Timers }

// OperatorTime describes how the clock of an operator advances.
type OperatorTime struct {
	Index   int     // topological position
	Sources []*Flow // the task's sources that feed the operator
	Limit   Holds   // the clock passes none of these holds
	// MaxDelay is the time by which the operator's output may trail its input.
	MaxDelay moldau.Timestamp
	// CloseAfter returns how far the clock must move, from the highest timestamp minus the lag, for
	// the operator to emit everything. It is nil if the operator holds nothing.
	CloseAfter func(high moldau.Timestamp) moldau.Timestamp
	// Retimed is set if an upstream processor may have changed the timestamps, so that they cannot
	// be compared with those of the sources.
	Retimed bool
}

// StreamTimeOperator is the key of the task's stream time in Subtopology.Operators. It is not a
// valid operator name.
const StreamTimeOperator = "/time"

// waitsFor reports whether the records of f wait for older ones of other.
func (f *Flow) waitsFor(other *Flow) bool {
	return f.Ordered && other.Ordered && !slices.Contains(f.RunsAheadOf, other)
}
