package replica

import (
	"slices"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Condition is what a broker knows about the files of its replica.
type Condition int

const (
	// Intact means that no fault is known. The replica may be empty.
	Intact Condition = iota
	// Damaged means that the files are corrupt or unreadable, but may still hold records.
	Damaged
	// Missing means that the files are gone.
	Missing
	// OnlyRemote means that the files are gone, tiered storage has the older records, and the topic
	// allows unclean elections, and therefore the loss of the newer ones.
	OnlyRemote
)

// RepairStep is the next step towards replacing a faulty replica with a copy of a healthy one.
type RepairStep int

const (
	// NoRepair means that the replica needs no repair, or must wait for the metadata to change.
	NoRepair RepairStep = iota
	// ReportLost assigns the replica to metadata.LostDirectory. The controller then removes it from
	// the ISR and the ELR and moves its leadership.
	ReportLost
	// ReplaceLog replaces the local log with an empty one.
	ReplaceLog
	// AssignDirectory assigns the replica to the directory that holds it. The controller then raises
	// the leader epoch, and the replica starts to fetch.
	AssignDirectory
)

// Cluster is the part of a metadata.Image that PlanRepair needs.
type Cluster interface {
	Brokers
	ReplicaOnline(*metadata.Partition, ident.BrokerID) bool
}

// PlanRepair returns the next step for the replica of p on broker self (docs/internals/replication.md).
//
// The steps run in the order of their declaration, each once the metadata shows the previous one.
// So a replica is never electable, and never counted by a leader, while it loses its records. A
// damaged replica is given up only if another one has all committed records. So is a leader whose
// files are missing, because no replica could take over. A follower without files has nothing left
// to keep. The only replica of a partition is replaced only if it is OnlyRemote.
func PlanRepair(im Cluster, p *metadata.Partition, self ident.BrokerID, c Condition) RepairStep {
	online := im.ReplicaOnline(p, self)
	missing := c == Missing || c == OnlyRemote
	missingOnFollower := missing && p.Leader != self
	hasOtherLeader := p.Leader != ident.NoBroker && p.Leader != self
	switch {
	case c == Intact && !online: // the metadata still has it in a lost or offline directory
		return AssignDirectory
	case c == OnlyRemote && len(p.Replicas) == 1:
		return ReplaceLog
	case c == Intact, len(p.Replicas) == 1:
	case online && (hasOtherCompleteReplica(im, p, self) || missingOnFollower):
		return ReportLost
	case !online && (hasOtherLeader || missing):
		return ReplaceLog
	}
	return NoRepair
}

// hasOtherCompleteReplica reports whether a replica other than self is in the ISR or ELR and can
// lead now.
func hasOtherCompleteReplica(im Cluster, p *metadata.Partition, self ident.BrokerID) bool {
	canLead := func(id ident.BrokerID) bool {
		return id != self && im.ReplicaOnline(p, id) && im.Broker(id).Active()
	}
	return slices.ContainsFunc(p.ISR, canLead) || slices.ContainsFunc(p.ReassignmentAndELR().ELR, canLead)
}
