package sim

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/replica"
	"github.com/moldau/moldau/internal/proto/ident"
)

// repairInterval is the time between two steps of an unfinished repair.
const repairInterval = 100 * time.Millisecond

// scheduleRepair takes the steps that the production code's replica.PlanRepair chooses until r is
// healthy. They replace a damaged log, and assign the replicas of an emptied disk to the new one.
func (r *localReplica) scheduleRepair() {
	b := r.broker
	if r.repairing {
		return
	}
	// Fault is why the log is offline or corrupt. ReplicaOnline is false while the metadata assigns
	// the replica to a log directory that the broker does not have online.
	if r.Fault() != nil || !b.image.ReplicaOnline(b.image.Partition(r.Name), b.id) {
		r.repairing = true
		b.after(b.scheduler.between(0, repairInterval), r.repair)
	}
}

func (r *localReplica) repair() {
	b := r.broker
	again := func() {
		r.repairing = false
		if !r.IsGone() {
			r.scheduleRepair()
		}
	}
	if r.IsGone() || r.Loading() {
		again()
		return
	}
	condition := replica.Intact
	if r.Fault() != nil {
		condition = replica.Damaged
	}
	switch replica.PlanRepair(b.image, b.image.Partition(r.Name), b.id, condition) {
	case replica.NoRepair:
		again()
	case replica.ReportLost:
		// The controller then removes the replica from the ISR and the ELR.
		r.assignDirectory(metadata.LostDirectory(), again)
	case replica.ReplaceLog:
		b.sim.count(replicasReplaced)
		r.delete()
		b.ensureReplica(r.ID, r.Name).applyLeadership()
	case replica.AssignDirectory:
		r.assignDirectory(b.machine.disk.id, again)
	}
}

func (r *localReplica) assignDirectory(dir ident.DirectoryID, done func()) {
	b := r.broker
	b.tracef("assigns %v to directory %v", r.Name, dir)
	b.askController(&kmsg.AssignReplicasToDirsRequest{
		BrokerID:    int32(b.id),
		BrokerEpoch: int64(b.lifecycle.Epoch()),
		Directories: []kmsg.AssignReplicasToDirsRequestDirectory{{
			ID: dir,
			Topics: []kmsg.AssignReplicasToDirsRequestDirectoryTopic{{
				TopicID:    r.ID,
				Partitions: []kmsg.AssignReplicasToDirsRequestDirectoryTopicPartition{{Partition: r.Name.Partition}},
			}},
		}},
	}, func(kmsg.Response) { done() })
}

// hasDamagedReplica reports whether one of the broker's logs has yet to be replaced. A partition's
// only replica does not count, because there is no other to copy.
func (b *broker) hasDamagedReplica() bool {
	return slices.ContainsFunc(b.replicas, func(r *localReplica) bool {
		return r.Fault() != nil && len(r.Leadership().Replicas) > 1
	})
}
