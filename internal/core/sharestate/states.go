// Package sharestate is the state machine of a share coordinator (KIP-932). It stores the delivery
// state of the share partitions that hash to one partition of __share_group_state, and decides only
// which requests may change it. What the state means is up to core/share. See docs/internals/queues.md.
//
// # Fencing
//
// A share partition has two writers. The group coordinator initializes and deletes it, and the
// partition's leader reads and writes it. Each request carries a [staterecord.FencingToken], and the
// state holds the latest token of each writer. A request with an earlier token is rejected, so a
// delayed request cannot undo a later one, and a deposed leader cannot write once its successor has
// read. An initialization changes the state epoch, which fences the leader until it reads again.
//
// Requests without a sequence number come from Kafka's public API, and follow Kafka's rules.
//
// # Pruning
//
// A leader usually writes the whole state, as a snapshot. Reads, Kafka's writes and the changes of
// a large state are update records, which only have meaning after their predecessors, so the log
// cannot be compacted.
// Once most of the log is obsolete, the machine writes a snapshot of each share partition, and then
// has the log before them deleted (prune.go).
package sharestate

import (
	"maps"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Output is the result of a command. Its only reply is a staterecord.ShareResult.
type Output = rsm.Output[staterecord.ShareRecord]

// noDependency in Output.After means that the replies and effects wait for no earlier record.
const noDependency moldau.Offset = -1

// States holds the share partitions of one partition of __share_group_state. It implements
// rsm.Machine and is not safe for concurrent use.
type States struct {
	// byKey holds each state as a snapshot. A state is replaced and never modified.
	byKey map[staterecord.ShareKey]*staterecord.ShareValue
	// unmerged holds the batches of leaders' updates that byKey lacks, oldest first. Merging each
	// update by itself would copy a large state each time. Whoever needs the batches calls merged.
	unmerged map[staterecord.ShareKey][]staterecord.StateBatch
	// summaries holds the start offsets and epochs that uncommitted records have replaced, so that
	// ReadShareGroupStateSummary can return the committed ones.
	summaries rsm.UndoLog[staterecord.ShareKey, summary]
	end       moldau.Offset   // of the replayed records
	image     *metadata.Image // the newest that a command has passed, or nil
	// orphans are the keys of deleted topics that await their tombstones.
	orphans []staterecord.ShareKey
	pruning pruning // the progress of deleting obsolete records
}

// New returns an empty state machine.
func New() *States {
	return &States{
		byKey:    map[staterecord.ShareKey]*staterecord.ShareValue{},
		unmerged: map[staterecord.ShareKey][]staterecord.StateBatch{},
	}
}

// Replay implements rsm.Machine.
func (s *States) Replay(at moldau.Offset, r staterecord.ShareRecord) {
	before := s.byKey[r.Key]
	var after *staterecord.ShareValue
	switch {
	case before == nil || r.Value == nil || r.Kind == staterecord.ShareSnapshotKind:
		delete(s.unmerged, r.Key)
		after = apply(before, r)
	case isSequenced(r.Value.Leader):
		s.unmerged[r.Key] = append(s.unmerged[r.Key], r.Value.State.Batches...)
		after = applyAllButBatches(before, r.Value)
	default:
		before = s.merged(r.Key)
		after = apply(before, r)
	}
	if s.summaries.IsActive() { // false while the log is loading
		s.summaries.Add(at, r.Key, summarize(before))
	}
	if after == nil {
		delete(s.byKey, r.Key)
	} else {
		s.byKey[r.Key] = after
	}
	s.end = at + 1
	s.pruning.logBytes += estimateBytes(r.Value)
	s.pruning.liveBytes += liveBytes(after) - liveBytes(before)
}

// merged returns the state of key with all its batches, or nil. Each pruning calls it, which bounds
// the unmerged ones.
func (s *States) merged(key staterecord.ShareKey) *staterecord.ShareValue {
	state := s.byKey[key]
	changes, ok := s.unmerged[key]
	if !ok {
		return state
	}
	delete(s.unmerged, key)
	next := *state
	next.State.Batches = merge(state.State.Batches, changes, state.State.Start)
	s.byKey[key] = &next
	s.pruning.liveBytes += liveBytes(&next) - liveBytes(state)
	return &next
}

// exists reports whether v is a state that has not been deleted. A deletion by the group
// coordinator, the Initializer, leaves an empty value with its token, which fences delayed
// requests. A pruning replaces that value with a tombstone later.
func exists(v *staterecord.ShareValue) bool { return v != nil && !v.Initializer.Deleted }

// apply returns the state that results from a record. A nil state does not exist.
func apply(state *staterecord.ShareValue, r staterecord.ShareRecord) *staterecord.ShareValue {
	switch {
	case r.Value == nil:
		return nil
	case r.Kind == staterecord.ShareSnapshotKind && isOrdered(r.Value.State.Batches):
		return r.Value
	case r.Kind == staterecord.ShareSnapshotKind: // Kafka does not promise an order
		snapshot := *r.Value
		snapshot.State.Batches = combine(slices.Clone(snapshot.State.Batches), snapshot.State.Start)
		return &snapshot
	case state == nil:
		return nil // its snapshot was pruned, so a later snapshot or a tombstone follows
	}
	return applyUpdate(state, r.Value)
}

// applyUpdate returns a copy of state with the change applied.
func applyUpdate(state, change *staterecord.ShareValue) *staterecord.ShareValue {
	next := applyAllButBatches(state, change)
	if len(change.State.Batches) > 0 || next.State.Start != state.State.Start {
		next.State.Batches = merge(state.State.Batches, change.State.Batches, next.State.Start)
	}
	return next
}

func applyAllButBatches(state, change *staterecord.ShareValue) *staterecord.ShareValue {
	next := *state
	if change.Leader.Compare(state.Leader) > 0 {
		next.Leader = change.Leader
	}
	if change.State.Start != staterecord.NoStartOffset {
		next.State.Start = change.State.Start
	}
	// This number of finished offsets (KIP-1226) has no value for "unchanged", so the update that a
	// read writes repeats it.
	next.State.CompleteCount = change.State.CompleteCount
	if len(change.State.Arrivals) > 0 {
		next.State.Arrivals = change.State.Arrivals
	}
	next.State.ExpiredCount = max(state.State.ExpiredCount, change.State.ExpiredCount)
	return &next
}

// isSequenced reports whether a token is from a Moldau broker, which numbers its requests.
func isSequenced(t staterecord.FencingToken) bool { return t.Sequence != 0 }

// Committed implements rsm.Machine.
func (s *States) Committed(end moldau.Offset) {
	s.summaries.Commit(end)
	s.end = max(s.end, end) // a pruned log can be empty
}

// Loaded implements rsm.Machine.
func (s *States) Loaded(now time.Time) { s.pruning.last = now }

// Deadline implements rsm.Machine.
func (s *States) Deadline() (time.Time, bool) {
	if len(s.orphans) > 0 {
		return s.pruning.last, true // any past time will do, since the tombstones are due at once
	}
	return s.pruning.deadline()
}

// Tick implements rsm.Machine. It returns at most one record, because the runtime does not split
// its output into batches.
func (s *States) Tick(now time.Time) Output {
	if len(s.orphans) == 0 {
		return s.prune(now)
	}
	key := s.orphans[0]
	s.orphans = s.orphans[1:]
	return Output{Records: []staterecord.ShareRecord{{Key: key}}, After: noDependency} // a tombstone
}

// DeleteOrphans schedules the deletion of the state of topics that are deleted for good (C-43). im must
// include the election of this coordinator, and so every topic that its predecessors knew.
func (s *States) DeleteOrphans(im *metadata.Image) {
	s.observe(im)
	s.orphans = slices.DeleteFunc(s.sortedKeys(), func(key staterecord.ShareKey) bool {
		return s.image.LiveOrDeletedTopic(key.Topic) != nil
	})
}

// observe keeps im unless s has newer metadata.
func (s *States) observe(im *metadata.Image) {
	if s.image == nil || im.Offset() > s.image.Offset() {
		s.image = im
	}
}

func (s *States) sortedKeys() []staterecord.ShareKey {
	return slices.SortedFunc(maps.Keys(s.byKey), staterecord.ShareKey.Compare)
}

// Len returns the number of share partitions.
func (s *States) Len() (n int) {
	for _, v := range s.byKey { // order does not matter: it only counts
		if exists(v) {
			n++
		}
	}
	return n
}

// Find returns the share partitions whose state matches, in order. matches must not change it.
func (s *States) Find(matches func(staterecord.ShareKey, *staterecord.ShareState) bool) (keys []staterecord.ShareKey) {
	for key, v := range s.byKey { // order does not matter: the result is sorted
		if exists(v) && matches(key, &s.merged(key).State) {
			keys = append(keys, key)
		}
	}
	slices.SortFunc(keys, staterecord.ShareKey.Compare)
	return keys
}
