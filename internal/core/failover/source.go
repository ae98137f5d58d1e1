// Package failover decides the consistent failover of a mirror between two Moldau clusters (docs/internals/mirrors.md).
//
// A snapshot is a state of the source in which each transaction, with its group offsets, has its markers
// in all of its partitions or in none. The source assembles it from the reports of its brokers (Assemble).
// The mirror commits it to its own metadata once it has copied everything in it (Candidate). A failover
// returns to the last committed snapshot, if the logs still hold it (Check).
package failover

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Snapshot is a snapshot as the source reports it, with the source's topic IDs and leader epochs.
type Snapshot struct {
	// Age is 0, unless the source is a mirror itself and passes on a snapshot of its own source.
	Age    time.Duration                        `json:"age"`
	Topics map[string]staterecord.TopicSnapshot `json:"topics"`
	Groups []staterecord.GroupSnapshot          `json:"groups"`
}

// Report is what one broker of the source has read while all transaction markers were paused.
type Report struct {
	// Logs has the partitions that the broker has led from before the pause, including those of the
	// coordinators. Start was read before any broker read Groups, and Stable and End after all had.
	Logs   []Log                       `json:"logs"`
	Groups []staterecord.GroupSnapshot `json:"groups"`
}

// LogID identifies a partition, also across a deletion of its topic.
type LogID struct {
	TopicID   ident.TopicID `json:"topicId"`
	Partition int32         `json:"partition"`
}

// Log is the state of a partition on its leader.
type Log struct {
	LogID
	staterecord.PartitionSnapshot
}

// IsReported reports whether the brokers report the partitions of a topic. selects matches the topics of
// the mirror.
func IsReported(topic string, selects func(string) bool) bool {
	// Internal topics are not mirrored. The two of the coordinators are still reported, so that
	// Assemble notices a change of their leaders.
	if mirrortask.BelongsToCluster(topic) {
		return topic == ident.TransactionTopic || topic == ident.OffsetsTopic
	}
	return selects(topic)
}

// Assemble builds a snapshot from the reports of all brokers. im must have every metadata change from
// before the end of the pause. It fails unless each partition has had one leader epoch all the time:
// a deposed leader reports old offsets, and a new coordinator may have written markers.
func Assemble(im *metadata.Image, selects func(string) bool, reports []Report, now time.Time) (*Snapshot, error) {
	s := &Snapshot{Topics: map[string]staterecord.TopicSnapshot{}}
	logs := map[LogID]staterecord.PartitionSnapshot{}
	for _, r := range reports {
		for _, l := range r.Logs {
			if other, ok := logs[l.LogID]; !ok || other.Epoch < l.Epoch {
				logs[l.LogID] = l.PartitionSnapshot
			}
		}
		s.Groups = append(s.Groups, r.Groups...)
	}
	upstream := map[string]bool{} // the mirrors of this cluster that copy some of the topics
	for t := range im.Topics() {
		if !IsReported(t.Name, selects) {
			continue
		}
		topic, err := assembleTopic(t, logs)
		if err != nil {
			return nil, err
		}
		// The source itself copies this topic, and has not promoted it.
		if t.Mirror.ReadOnly() {
			if err := s.inherit(im, t, topic.Partitions, now); err != nil {
				return nil, err
			}
			upstream[t.Mirror.Mirror] = true
		}
		if !ident.IsInternalTopic(t.Name) {
			s.Topics[t.Name] = topic
		}
	}
	for m := range im.Mirrors() {
		if upstream[m.Name] {
			s.inheritOffsets(im, m)
		}
	}
	s.Groups = clampToSnapshot(s.Groups, s.Topics)
	return s, nil
}

func assembleTopic(t *metadata.Topic, logs map[LogID]staterecord.PartitionSnapshot) (staterecord.TopicSnapshot, error) {
	topic := staterecord.TopicSnapshot{TopicID: t.ID}
	for i, p := range t.Partitions {
		l, ok := logs[LogID{t.ID, int32(i)}]
		if !ok || l.Epoch != p.LeaderEpoch {
			return topic, fmt.Errorf("the leader of %v changed during the snapshot", partitionName(t, i))
		}
		topic.Partitions = append(topic.Partitions, l)
	}
	return topic, nil
}

// inherit replaces the offsets of a topic that the source copies from a third cluster. The pause does not
// hold back copied markers, so only the source's own snapshot of that cluster is consistent.
func (s *Snapshot) inherit(
	im *metadata.Image, t *metadata.Topic, partitions []staterecord.PartitionSnapshot, now time.Time,
) error {
	own := im.MirrorSnapshot(t.Mirror.Mirror)
	// No failover may use a provisional snapshot. Copies is false once the mirror may no longer
	// append to the topic.
	if own == nil || own.Provisional || !t.Mirror.Copies() || isJoining(t, own) {
		return fmt.Errorf("the source copies the topic %q from a third cluster, and has no snapshot of it", t.Name)
	}
	if t.Mirror.Snapshot == nil && slices.Contains(own.Topics, t.Name) {
		return fmt.Errorf("the source is copying the topic %q anew from a third cluster", t.Name)
	}
	// A topic that is newer than the snapshot has an empty one, so the third cluster has deleted
	// this topic. Nothing more is copied, and a failover keeps all its records.
	if t.Mirror.Snapshot == nil {
		return nil
	}
	for i := range partitions {
		// A partition that is newer than the snapshot gets zero offsets, because all its records
		// follow the snapshot.
		inherited, _ := t.Mirror.PartitionSnapshot(int32(i))
		if inherited.End > partitions[i].End {
			return fmt.Errorf("the source lacks records of its own snapshot in %v", partitionName(t, i))
		}
		// The offsets are those of the earlier snapshot, but the epoch must be the current one.
		inherited.Epoch = partitions[i].Epoch
		partitions[i] = inherited
	}
	s.Age = max(s.Age, now.Sub(time.UnixMilli(own.TakenMs)))
	return nil
}

// inheritOffsets replaces the offsets that m has copied from a third cluster with those of its snapshot. The
// copies are newer, and a group may have had none at the time of the snapshot.
func (s *Snapshot) inheritOffsets(im *metadata.Image, m *staterecord.Mirror) {
	groups, _ := mirrortask.NewFilter(m.Groups) // the controller has checked the patterns
	// An offset is limited by the snapshot if m still copies its topic, and the snapshot covers
	// that topic.
	isLimited := func(o staterecord.GroupOffset) bool {
		t := im.Topic(o.Topic)
		return t != nil && t.Mirror.ReadOnly() && t.Mirror.Mirror == m.Name && t.Mirror.Snapshot != nil
	}
	dropLimited := func(o staterecord.GroupOffset) (staterecord.GroupOffset, bool) { return o, !isLimited(o) }
	keepLimited := func(o staterecord.GroupOffset) (staterecord.GroupOffset, bool) { return o, isLimited(o) }
	for i, g := range s.Groups {
		if groups.Matches(g.Group) {
			s.Groups[i].Offsets = g.Offsets.Rewrite(dropLimited)
		}
	}
	for g := range im.GroupSnapshots(m.Name) {
		inherited := staterecord.GroupSnapshot{Group: g.Group, IsQueue: g.IsQueue}
		inherited.Offsets = g.Offsets.Rewrite(keepLimited)
		s.Groups = append(s.Groups, inherited)
	}
}

// clampToSnapshot returns the groups that have offsets in the partitions of topics, in name order. It
// lowers the offsets that a client has committed beyond the end. A group that occurs several times gets
// its first offset in each partition.
func clampToSnapshot(
	groups []staterecord.GroupSnapshot, topics map[string]staterecord.TopicSnapshot,
) (clamped []staterecord.GroupSnapshot) {
	clamp := func(o staterecord.GroupOffset) (_ staterecord.GroupOffset, keep bool) {
		partitions := topics[o.Topic].Partitions
		if o.Partition < 0 || int(o.Partition) >= len(partitions) {
			return o, false
		}
		o.Offset = min(o.Offset, partitions[o.Partition].End)
		return o, true
	}
	byName := func(a, b staterecord.GroupSnapshot) int { return cmp.Compare(a.Group, b.Group) }
	for _, g := range slices.SortedStableFunc(slices.Values(groups), byName) {
		g.Offsets = g.Offsets.Rewrite(clamp)
		last := len(clamped) - 1
		switch {
		case g.Offsets.IsEmpty():
		case last >= 0 && clamped[last].Group == g.Group:
			clamped[last].Offsets = clamped[last].Offsets.Union(g.Offsets)
		default:
			clamped = append(clamped, g)
		}
	}
	return clamped
}

// Epochs returns the leader epochs of the topics that selects matches, by partition.
func Epochs(im *metadata.Image, selects func(string) bool) map[ident.TopicID][]ident.LeaderEpoch {
	epochs := map[ident.TopicID][]ident.LeaderEpoch{}
	for t := range im.Topics() {
		if !selects(t.Name) {
			continue
		}
		for _, p := range t.Partitions {
			epochs[t.ID] = append(epochs[t.ID], p.LeaderEpoch)
		}
	}
	return epochs
}

func partitionName(t *metadata.Topic, index int) moldau.TopicPartition {
	return moldau.TopicPartition{Topic: t.Name, Partition: int32(index)}
}
