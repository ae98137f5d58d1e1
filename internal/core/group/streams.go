package group

import (
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/assignor"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/topology"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// NotReady is the state of a streams group whose topics are missing or wrongly partitioned (G-88).
const NotReady State = "NotReady"

// streamsProtocolType is the protocol type that ListGroups reports for a streams group.
const streamsProtocolType = "streams"

// streamsGroup is the persistent state of a streams group (KIP-1071). As in a consumerGroup, each
// record sets an independent part of it. heartbeatState has the members and the epochs, and
// noClassicProtocol rejects JoinGroup and the other classic requests.
type streamsGroup struct {
	heartbeatState[*streamsMember]
	noClassicProtocol
	metadata staterecord.StreamsGroup // the record of the group epoch
	topology *streamsTopology         // nil without a record
}

// streamsTopology is a topology with what follows from it. It is immutable.
type streamsTopology struct {
	*staterecord.StreamsTopology
	// invalid is why the topology cannot run, or nil. Only one that Apache Kafka has stored can be
	// invalid.
	invalid error
	topics  []string            // all of them, sorted
	inputs  map[string][]string // the topics that each subtopology reads
	readers map[string]string   // the subtopology that reads each topic
}

// streamsMember is a member of a streams group. It is immutable: replaying a record replaces it with
// a modified copy.
type streamsMember struct {
	id string
	*staterecord.StreamsMember
	memberProgress
	target, assigned assignor.Tasks // nil without a record
	revoking         assignor.Tasks
	activeSince      map[assignor.Task]int32 // the epochs in which the active tasks were assigned
	endpointHash     uint32                  // of what interactive queries need to know about the member
}

var _ heartbeatMembership = (*streamsGroup)(nil)

func newStreamsGroup() *streamsGroup {
	return &streamsGroup{
		heartbeatState: newHeartbeatState[*streamsMember](),
		metadata:       staterecord.StreamsGroup{ValidatedTopologyEpoch: staterecord.NoTopologyEpoch},
	}
}

func newStreamsTopology(record *staterecord.StreamsTopology) *streamsTopology {
	t := &streamsTopology{
		StreamsTopology: record,
		invalid:         topology.Check(record),
		topics:          topology.Topics(record),
		inputs:          map[string][]string{},
		readers:         map[string]string{},
	}
	for i := range record.Subtopologies {
		s := &record.Subtopologies[i]
		t.inputs[s.ID] = topology.Inputs(s)
		for _, name := range t.inputs[s.ID] {
			t.readers[name] = s.ID
		}
	}
	return t
}

// streamsGroup returns the membership if the group is a streams group, and otherwise nil.
func (g *group) streamsGroup() *streamsGroup {
	s, _ := g.heartbeatGroup.(*streamsGroup)
	return s
}

func (s *streamsGroup) clone() *streamsGroup {
	copied := *s
	copied.heartbeatState = s.heartbeatState.clone()
	return &copied
}

func (s *streamsGroup) snapshot() membership { return s.clone() }

func (s *streamsGroup) groupType() groupType { return groupTypeStreams }

func (s *streamsGroup) groupState() State {
	// The epoch is set only while the topology can run on the existing topics.
	if len(s.members) > 0 && s.metadata.ValidatedTopologyEpoch == staterecord.NoTopologyEpoch {
		return NotReady
	}
	return s.heartbeatState.groupState()
}

func (s *streamsGroup) memberProtocolType() string { return streamsProtocolType }

func (s *streamsGroup) expiresWhenUnused() bool { return true }

func (s *streamsGroup) writeTombstones(op *groupOp) { op.streamsOp().deleteGroup() }

// join makes an empty streams group a classic one, which keeps the offsets (G-89).
func (s *streamsGroup) join(op *groupOp, to rsm.Ticket, c Client, req *kmsg.JoinGroupRequest, n NewMember) {
	if len(s.members) > 0 {
		s.noClassicProtocol.join(op, to, c, req, n)
		return
	}
	s.writeTombstones(op)
	op.classicGroup.join(op, to, c, req, n)
}

func (s *streamsGroup) sessionTimeout(op *groupOp, _ string) time.Duration {
	return op.configOf(config.StreamsGroup).SessionTimeout
}

// restartDeadlines also drops the members that have assignment records but no member record.
func (s *streamsGroup) restartDeadlines(op *groupOp) {
	maps.DeleteFunc(s.members, func(_ string, m *streamsMember) bool { return m.StreamsMember == nil })
	for id, m := range s.members { // order does not matter: members are independent
		op.deadlines.update(id, func(d *memberDeadlines) {
			d.session = op.now.Add(s.sessionTimeout(op, id))
			if m.state == staterecord.MemberRevoking {
				d.revoke = op.now.Add(millis(m.RebalanceTimeoutMs))
			}
		})
	}
}

func (s *streamsGroup) removeExpired(op *groupOp, ids []string) { op.streamsOp().removeMembers(ids) }

// staticMember returns the member with the given instance ID, or nil.
func (s *streamsGroup) staticMember(id string) *streamsMember {
	for _, m := range s.members { // order does not matter: there is one at most
		if m.Instance != nil && *m.Instance == id {
			return m
		}
	}
	return nil
}

// isRunning reports whether the group has a member, apart from static ones that have left.
func (s *streamsGroup) isRunning() bool {
	return s.countMembers(func(m *streamsMember) bool { return m.epoch != StaticLeaveEpoch }) > 0
}

// replayStreamsRecord applies r, creating or deleting the streams group as necessary.
func (g *group) replayStreamsRecord(r *StreamsGroupRecord) {
	s := g.streamsGroup()
	if s == nil && r.Value == nil {
		return // compaction has removed the records that the tombstone deletes
	}
	if s == nil {
		s = newStreamsGroup()
		g.heartbeatGroup = s
	}
	if r.Kind == staterecord.StreamsMemberKind && r.Value == nil {
		g.deadlines.remove(r.Member)
		// streamsRuntime is the state that is not persisted, such as the task offsets that members
		// report.
		delete(g.streamsRuntime.reports, r.Member)
	}
	s.replay(r)
	if !s.hasRecords() && s.topology == nil {
		g.heartbeatGroup = nil
		g.streamsRuntime = streamsRuntime{}
	}
}

func (s *streamsGroup) replay(r *StreamsGroupRecord) {
	switch v := r.Value.(type) {
	case nil:
		s.replayTombstone(r)
	case *staterecord.StreamsGroup:
		s.persisted = true
		s.epoch = v.Epoch
		s.metadata = *v
	case *staterecord.StreamsTopology:
		s.topology = newStreamsTopology(v)
	case *staterecord.StreamsTargetEpoch:
		s.target = v.TargetEpoch
	case *staterecord.StreamsMember:
		s.updateMember(r.Member, func(m *streamsMember) { m.StreamsMember = v })
	case *staterecord.StreamsTarget:
		s.updateMember(r.Member, func(m *streamsMember) { m.target = tasksOf(v.StreamsTasks) })
	case *staterecord.StreamsAssignment:
		s.updateMember(r.Member, func(m *streamsMember) {
			m.memberProgress = memberProgress{epoch: v.Epoch, previousEpoch: v.Previous, state: v.State}
			m.assigned = tasksOf(v.Assigned)
			m.revoking = tasksOf(v.Revoking)
			m.activeSince = assignmentEpochsOf(v)
		})
	}
}

func (s *streamsGroup) replayTombstone(r *StreamsGroupRecord) {
	switch r.Kind {
	case staterecord.StreamsGroupKind:
		s.persisted = false
		s.epoch = initialGroupEpoch
		s.metadata = newStreamsGroup().metadata
	case staterecord.StreamsTopologyKind:
		s.topology = nil
	case staterecord.StreamsTargetEpochKind:
		s.target = staterecord.TargetEpoch{}
	case staterecord.StreamsMemberKind:
		s.updateMember(r.Member, func(m *streamsMember) { m.StreamsMember = nil })
	case staterecord.StreamsTargetKind:
		s.updateMember(r.Member, func(m *streamsMember) { m.target = nil })
	case staterecord.StreamsAssignmentKind:
		s.updateMember(r.Member, func(m *streamsMember) {
			*m = streamsMember{id: m.id, StreamsMember: m.StreamsMember, target: m.target}
		})
	}
}

// updateMember replaces a member with a copy modified by fn. The member is deleted once all three
// of its records have been tombstoned.
func (s *streamsGroup) updateMember(id string, fn func(*streamsMember)) {
	next := streamsMember{id: id}
	if m := s.members[id]; m != nil {
		next = *m
	}
	fn(&next)
	if next.StreamsMember == nil && next.target == nil && next.assigned == nil {
		delete(s.members, id)
		return
	}
	next.endpointHash = next.hashEndpoint()
	s.members[id] = &next
}
