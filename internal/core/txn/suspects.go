package txn

import (
	"slices"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
)

// SuspectReplica is a leader's replica that may lack acknowledged records.
type SuspectReplica struct {
	TopicID   ident.TopicID
	Partition int32
	// HadAllRecords reports that the replica had every acknowledged record when its broker last
	// stopped. Nothing is lost if its log is intact.
	HadAllRecords bool
	// Elected is false for the only replica of a partition, which leads without an election.
	Elected bool
}

// SuspectReplicas returns the replicas that broker self begins to lead in delta, and that may lack
// acknowledged records. Unless such a replica turns out to be complete, [Transactions.Recover] must
// fence the producers that have written to it. lostPower reports whether the broker's machine
// crashed before this start. There are two kinds:
//   - At startup after such a crash, the only replica of a partition. A tiered one is always a
//     suspect, because it may continue from the remote log if its files are gone.
//   - A replica that was elected without evidence that its log is complete (KIP-704).
//
// A crash alone makes no other replica a suspect. The controller removes it from the ISR and the
// ELR, and it returns to them only after it has fetched all committed records.
func SuspectReplicas(delta *metadata.Delta, self ident.BrokerID, lostPower bool) (suspects []SuspectReplica) {
	starting := delta.Old.Offset() == noOffset // this is the broker's first metadata
	for _, step := range delta.Steps(self) {
		s, ok := step.(metadata.BecomeLeader)
		if !ok {
			continue
		}
		var before metadata.Partition
		if t := delta.Old.TopicByID(s.TopicID); t != nil && int(s.Partition) < len(t.Partitions) {
			before = *t.Partitions[s.Partition]
		}
		after := delta.New.TopicByID(s.TopicID).Partitions[s.Partition]
		wasRecoveringLeader := before.Recovering && before.Leader == self
		startsAsOnlyReplica := starting && len(s.Replicas) == 1
		switch {
		case after.Recovering && !wasRecoveringLeader:
			elr := before.ReassignmentAndELR().ELR
			lastKnownELR := before.ReassignmentAndELR().LastKnownELR
			wasInSync := slices.Contains(elr, self) || slices.Contains(lastKnownELR, self)
			// If an earlier recovery did not finish, its loss may not have been reported.
			hadAll := wasInSync && !before.Recovering
			suspects = append(suspects, SuspectReplica{
				TopicID:       s.TopicID,
				Partition:     s.Partition,
				HadAllRecords: hadAll,
				Elected:       true,
			})
		case startsAsOnlyReplica && (lostPower || delta.New.RemoteLog(s.TopicID, s.Partition).Len() > 0):
			suspects = append(suspects, SuspectReplica{TopicID: s.TopicID, Partition: s.Partition, HadAllRecords: true})
		}
	}
	return suspects
}
