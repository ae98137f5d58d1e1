package group

import (
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/topology"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// streamsRuntime is the state of a streams group that is not persisted. It is empty after a load.
type streamsRuntime struct {
	reports            map[string]*taskReport // by member ID
	delayedUntil       time.Time              // the end of the initial delay
	descriptionAskedAt time.Time              // when a member was last asked to describe its topology
	layout             *streamsLayout         // the latest one; may be outdated
}

// streamsLayout says how a topology runs on the topics of one metadata image: the numbers of
// partitions and tasks, the missing internal topics, or the problem that prevents it.
type streamsLayout struct {
	*topology.Layout
	stored     *streamsTopology // the topology that is laid out
	at         moldau.Offset    // of the image
	topicsHash int64
}

// layoutOn lays the topology out on the topics of im.
func (t *streamsTopology) layoutOn(im *metadata.Image) *streamsLayout {
	l := &streamsLayout{stored: t, at: im.Offset(), topicsHash: hashTopics(im, t.topics)}
	if t.invalid != nil {
		// An invalid topology is reported like wrongly partitioned topics, so it gets no tasks.
		l.Layout = &topology.Layout{Problem: topology.WrongPartitions, Detail: t.invalid.Error()}
		return l
	}
	l.Layout = topology.Plan(t.StreamsTopology, func(name string) int32 {
		if topic := im.Topic(name); topic != nil {
			return int32(len(topic.Partitions))
		}
		return 0
	})
	return l
}

// streamsOp is an operation on a streams group. Like a consumerOp, it replays each record that it
// writes on a working copy of the group. It validates a request before it writes.
type streamsOp struct {
	*groupOp
	config  config.Group
	working *streamsGroup // the group itself until the first write
	cloned  bool          // working is private to this operation
}

func (op *groupOp) streamsOp() *streamsOp {
	s := &streamsOp{groupOp: op, config: op.configOf(config.StreamsGroup), working: op.streamsGroup()}
	if s.working == nil {
		s.working = newStreamsGroup()
		s.cloned = true
	}
	return s
}

// write adds a record to the output and applies it to op.working. A nil v writes a tombstone.
func (op *streamsOp) write(kind staterecord.GroupKind, member string, v staterecord.GroupValue) {
	if !op.cloned {
		op.working = op.working.clone()
		op.cloned = true
	}
	r := &StreamsGroupRecord{ID: op.id, Kind: kind, Member: member, Value: v}
	op.appendRecord(r)
	op.working.replay(r)
}

// layout returns the layout of the group's topology on the current topics.
func (op *streamsOp) layout() *streamsLayout {
	l := op.streamsRuntime.layout
	if l == nil || l.stored != op.working.topology || l.at != op.cluster.Offset() {
		op.streamsRuntime.layout = op.working.topology.layoutOn(op.cluster)
	}
	return op.streamsRuntime.layout
}

// updateMetadata writes the record of the group epoch if change modifies it.
func (op *streamsOp) updateMetadata(change func(*staterecord.StreamsGroup)) {
	next := op.working.metadata
	next.Epoch = op.working.epoch // they can differ only before the first record
	change(&next)
	if !reflect.DeepEqual(next, op.working.metadata) {
		op.write(staterecord.StreamsGroupKind, "" /* member */, &next)
	}
}

// maybeBumpEpoch bumps the group epoch if the caller reports a change, or if the topics or the
// configs of the assignor have changed.
func (op *streamsOp) maybeBumpEpoch(changed bool) {
	layout := op.layout()
	validated := int32(staterecord.NoTopologyEpoch)
	if layout.Problem == topology.NoProblem {
		validated = op.working.topology.Epoch
	}
	// The assignor's configs are stored with the epoch, so that a change of them is noticed, also
	// after a load. The acceptable lag is not among them, so a change of it causes no new
	// assignment by itself.
	configs := []staterecord.KeyValue{
		{Key: "num.standby.replicas", Value: strconv.Itoa(op.config.Tasks.Standbys)},
		{Key: "num.warmup.replicas", Value: strconv.Itoa(op.config.Tasks.WarmupsMax)},
		{Key: "rack.aware.assignment.tags", Value: strings.Join(op.config.Tasks.RackTags, ",")},
	}
	op.updateMetadata(func(g *staterecord.StreamsGroup) {
		topicsChanged := g.TopicsHash != layout.topicsHash || g.ValidatedTopologyEpoch != validated
		if changed || topicsChanged || !slices.Equal(g.AssignmentConfigs, configs) {
			g.Epoch++
		}
		g.TopicsHash = layout.topicsHash
		g.ValidatedTopologyEpoch = validated
		g.AssignmentConfigs = configs
		// An internal topic that is missing after the group was ready has been deleted.
		g.WasReady = g.WasReady || layout.Problem == topology.NoProblem
	})
}

// isInInitialDelay reports whether the group still waits for more members before its first
// assignment (G-84).
func (op *streamsOp) isInInitialDelay() bool { return op.now.Before(op.streamsRuntime.delayedUntil) }

// maybeUpdateTarget runs the assignor if the target assignment is older than the group epoch, at most
// once per assignment interval. It writes the targets that changed, followed by the target epoch.
func (op *streamsOp) maybeUpdateTarget() {
	mayRun := !op.isInInitialDelay() && op.working.mayRunAssignor(op.now, op.config.AssignmentInterval)
	if !op.working.isTargetStale() || !mayRun {
		return
	}
	members := op.working.sortedMembers()
	var threads []assignor.Thread
	for _, m := range members {
		if !op.hasStaleTopology(m) {
			threads = append(threads, op.threadOf(m))
		}
	}
	targets := assignor.Sticky(threads, op.workload())
	for _, m := range members {
		var target assignor.Tasks
		if !op.hasStaleTopology(m) {
			// Sticky returns one target for each thread, in the same order.
			target, targets = targets[0], targets[1:]
		}
		if m.target == nil || !maps.Equal(target, m.target) {
			op.writeTarget(m.id, target)
		}
	}
	op.writeTargetEpoch(moldau.Timestamp(op.now.UnixMilli()))
}

// hasStaleTopology reports whether the member runs an older topology, and so gets no tasks (G-81).
func (op *streamsOp) hasStaleTopology(m *streamsMember) bool {
	return m.TopologyEpoch < op.working.topology.Epoch
}

// workload returns the tasks to assign. There are none until the topics are ready.
func (op *streamsOp) workload() assignor.Workload {
	cfg := op.config.Tasks
	w := assignor.Workload{
		Standbys:      cfg.Standbys,
		RackTags:      cfg.RackTags,
		WarmupsMax:    cfg.WarmupsMax,
		AcceptableLag: cfg.AcceptableLag,
	}
	layout := op.layout()
	if layout.Problem != topology.NoProblem {
		return w
	}
	for _, s := range op.working.topology.Subtopologies {
		list := &w.Stateless
		if len(s.Changelogs) > 0 {
			list = &w.Stateful
		}
		for p := range layout.Tasks[s.ID] {
			*list = append(*list, assignor.Task{Subtopology: s.ID, Partition: p})
		}
	}
	return w
}

func (op *streamsOp) writeTarget(id string, tasks assignor.Tasks) {
	record := tasksRecordOf(tasks, nil /* activeSince */)
	op.out.IsLarge = true
	op.write(staterecord.StreamsTargetKind, id, &staterecord.StreamsTarget{StreamsTasks: record})
}

func (op *streamsOp) writeTargetEpoch(computedAt moldau.Timestamp) {
	target := staterecord.TargetEpoch{Epoch: op.working.epoch, ComputedAt: computedAt}
	op.write(staterecord.StreamsTargetEpochKind, "" /* member */, &staterecord.StreamsTargetEpoch{TargetEpoch: target})
}

// removeMembers removes members that left or timed out.
func (op *streamsOp) removeMembers(ids []string) {
	for _, id := range ids {
		op.removeRecords(id)
	}
	op.updateMetadata(func(g *staterecord.StreamsGroup) { g.Epoch++ })
	if len(op.working.members) == 0 {
		op.emptySince = op.now
		op.writeTargetEpoch(op.working.target.ComputedAt) // an empty group needs no assignor run
	}
}

// removeRecords writes the tombstones of a member.
func (op *streamsOp) removeRecords(id string) {
	op.removeTasks(id)
	op.write(staterecord.StreamsMemberKind, id, nil /* tombstone */)
}

// removeTasks writes the tombstones of a member's assignment and target.
func (op *streamsOp) removeTasks(id string) {
	op.write(staterecord.StreamsAssignmentKind, id, nil /* tombstone */)
	op.write(staterecord.StreamsTargetKind, id, nil /* tombstone */)
}

// deleteGroup writes tombstones for all records of an empty group except its offsets.
func (op *streamsOp) deleteGroup() {
	op.write(staterecord.StreamsTargetEpochKind, "" /* member */, nil /* tombstone */)
	op.write(staterecord.StreamsTopologyKind, "" /* member */, nil /* tombstone */)
	op.write(staterecord.StreamsGroupKind, "" /* member */, nil /* tombstone */)
}
