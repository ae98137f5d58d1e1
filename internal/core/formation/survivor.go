package formation

import (
	"cmp"
	"encoding/binary"
	"iter"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Survivor is what the disks of one stopped node hold. If the metadata quorum has lost its
// majority, a Recovery rebuilds the cluster from such a node. That begins a new generation of the
// cluster, with the survivor as its founder and only voter.
type Survivor struct {
	ID          ident.BrokerID
	Image       *metadata.Image // after the last entry of its metadata log
	Directories []ident.DirectoryID
	Logs        map[moldau.TopicPartition]LocalLog
}

// LocalLog is a partition's directory on a survivor.
type LocalLog struct {
	TopicID   ident.TopicID // zero if the log has lost it
	Directory ident.DirectoryID
}

// Gaps lists the partitions for which a survivor is not enough, each in the order of their names.
type Gaps struct {
	// Absent partitions have no replica on the survivor.
	Absent []moldau.TopicPartition
	// OutOfSync partitions have one that may lack records from before the survivor stopped.
	OutOfSync []moldau.TopicPartition
	// Unknown logs are on the survivor, but not in its metadata.
	Unknown []moldau.TopicPartition
}

// Gaps compares the survivor's logs with its metadata.
func (s *Survivor) Gaps() (g Gaps) {
	for t := range s.Image.Topics() {
		for i, p := range t.Partitions {
			tp := moldau.TopicPartition{Topic: t.Name, Partition: int32(i)}
			_, hasLog := s.log(tp, t.ID)
			dir := p.Directory(s.ID)
			// A replica gets its files with its first record.
			isHere := p.HasReplica(s.ID) && (dir.IsZero() || slices.Contains(s.Directories, dir))
			inSync := slices.Contains(p.ISR, s.ID) || slices.Contains(p.ReassignmentAndELR().ELR, s.ID)
			switch {
			case !hasLog && !isHere:
				g.Absent = append(g.Absent, tp)
			case !inSync:
				g.OutOfSync = append(g.OutOfSync, tp)
			}
		}
	}
	for tp := range s.Logs { // order does not matter: the result is sorted
		if s.Image.Partition(tp) == nil {
			g.Unknown = append(g.Unknown, tp)
		} else if _, ok := s.log(tp, s.Image.Topic(tp.Topic).ID); !ok {
			g.Unknown = append(g.Unknown, tp)
		}
	}
	slices.SortFunc(g.Unknown, func(a, b moldau.TopicPartition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return g
}

// Names returns the names of the partitions in one list of Gaps. The result is not nil.
func Names(partitions []moldau.TopicPartition) []string {
	names := make([]string, len(partitions))
	for i, tp := range partitions {
		names[i] = tp.String()
	}
	return names
}

// log returns the survivor's log of a partition of the topic with the given ID.
func (s *Survivor) log(tp moldau.TopicPartition, id ident.TopicID) (LocalLog, bool) {
	l, ok := s.Logs[tp]
	return l, ok && (l.TopicID == id || l.TopicID.IsZero())
}

// The survivor's metadata may be old, and the lost entries have used further numbers. A recovery
// advances each kind by half a stride to a stride, which is far more than a cluster uses.
const (
	offsetStride      = 1 << 32 // broker epochs are offsets of the metadata log
	leaderEpochStride = 1 << 18
	producerIDStride  = 1 << 40
)

// Start returns the end of the recovered metadata log before its first new entry. FormerEnd is the
// end of the survivor's log before the recovery. Unlike skip it has no random part, because the
// nodes of rival recoveries never exchange metadata.
func (r *Recovery) Start() LogEnd {
	return LogEnd{
		Offset: r.FormerEnd.Offset + moldau.Offset(r.strides()*offsetStride),
		Epoch:  r.FormerEnd.Epoch + ident.LeaderEpoch(r.strides()*leaderEpochStride),
	}
}

// strides returns how many strides separate the generation from the survivor's metadata. A generation
// in between, which the survivor has only heard of, has used one.
func (r *Recovery) strides() int64 { return int64(r.Generation - r.FormerGeneration) }

// skip returns how far to advance a number. It depends on the new founder, which is random, so that
// rival recoveries do not use the same numbers for different records.
func (r *Recovery) skip(stride int64, founder ident.DirectoryID) int64 {
	lastHalf := founder[8:]
	random := int64(binary.BigEndian.Uint64(lastHalf) % uint64(stride/2))
	return r.strides()*stride - random
}

// Records returns the metadata of the new generation, whose founder has the given directory ID:
//
//   - The former voters become voters again when they return, and all brokers are fenced.
//   - Leader epochs, producer IDs and schema IDs continue beyond those that the lost entries may have used.
//   - Tiered topics are read-only. The lost entries may have committed objects, which would look like
//     garbage, and the former voters may still be running (docs/internals/tiers-and-backups.md).
//   - A partition with several replicas has no leader. Any of them may have been the last in sync, so
//     the election compares all their logs (docs/internals/replication.md).
func (r *Recovery) Records(s *Survivor, founder ident.DirectoryID) iter.Seq[staterecord.Record] {
	epochs := ident.LeaderEpoch(r.skip(leaderEpochStride, founder))
	next := s.Image.NextProducerID() + ident.ProducerID(r.skip(producerIDStride, founder))
	// Broker and Epoch are unset, because the skipped IDs are allocated to no broker.
	changes := []staterecord.Record{&staterecord.ProducerIDs{Broker: ident.NoBroker, Epoch: -1, Next: next}}
	changes = append(changes, s.Image.SkipLostSchemaIDs())
	// The lost entries may have revoked any delegation token.
	changes = append(changes, controller.RemoveAllTokens(s.Image)...)
	// A seat records why a node is missing from the voters. The survivor is a voter, so its seat is
	// cleared. A node with a reserved seat becomes a voter again.
	changes = append(changes, SetSeat(s.Image, s.ID, Unrecorded)...)
	for _, v := range r.FormerVoters {
		changes = append(changes, SetSeat(s.Image, v.ID, Reserved)...)
	}
	for b := range s.Image.Brokers() {
		changes = append(changes, &staterecord.FenceBroker{Broker: b.ID, Epoch: b.Epoch})
	}
	changes = append(changes, controller.Disown(s.Image)...)
	start := r.Start()
	im, _ /* delta */ := s.Image.Apply(start.Offset-1, start.Epoch, changes)
	return func(yield func(staterecord.Record) bool) {
		for rec := range im.Records() {
			if p, ok := rec.(*staterecord.Partition); ok {
				s.keepReplica(p)
				reopenElection(p)
				p.LeaderEpoch += epochs
			}
			if !yield(rec) {
				return
			}
		}
	}
}

// keepReplica assigns the partition to the survivor if that still has its log. The last entries may
// have moved the partition to brokers that are now lost.
func (s *Survivor) keepReplica(p *staterecord.Partition) {
	tp := moldau.TopicPartition{Topic: s.Image.LiveOrDeletedTopic(p.TopicID).Name, Partition: p.Partition}
	log, ok := s.log(tp, p.TopicID)
	if !ok || slices.Contains(p.Replicas, s.ID) {
		return
	}
	p.Replicas = append(slices.Clip(p.Replicas), s.ID)
	if len(p.Directories) > 0 {
		p.Directories = append(slices.Clip(p.Directories), log.Directory)
	}
}

// reopenElection makes p wait for the logs of all its replicas. The leader then reports a possible
// loss, so that the coordinators fence the producers whose records may be missing (docs/internals/coordinators.md).
func reopenElection(p *staterecord.Partition) {
	if len(p.Replicas) == 1 {
		return // it leads without an election
	}
	p.Leader = ident.NoBroker
	p.ISR = nil
	p.ELR = nil
	p.LastKnownELR = p.Replicas
	p.Recovering = 1 // RECOVERING in Kafka's LeaderRecoveryState
}
