package group

import (
	"time"

	"github.com/moldau/moldau"
)

// handoverWait is how long members that have nothing to read wait for others to give partitions up: what a heartbeat would take by default.
const handoverWait = 3 * time.Second

// handover is a generation of cooperative consumers that another is expected to follow (KIP-429): a partition that is to move is taken from its
// reader in one generation, and given to the next reader in the one after.
//
//	A reads two partitions, and B joins. The leader assigns one of them to A, and nothing to B.
//	A gives the other up, and joins again at once.
//	B hears of that with its next heartbeat, seconds later. Until then nobody reads the partition.
//
// So B's SyncGroup, whose answer would give it nothing and take nothing, waits, and is told to join again when A does. Members that read
// something are answered as always: sticky assignors believe what a member says that it has only if it has seen the last generation.
type handover struct {
	unassigned map[*member]bool // members that have no partitions, and had none
	until      time.Time        // zero: there is no handover
}

// detectHandover tells whether an assignment begins a handover: a member reads a partition that nobody is given.
func (t classicOp) detectHandover(assignment func(*member) []byte) handover {
	after := t.decodeOwners(assignment)
	if after == nil {
		return handover{}
	}
	hasPartitions := map[string]bool{}
	for _, name := range after { // order does not matter: it is a set
		hasPartitions[name] = true
	}
	unassigned, revoked := map[*member]bool{}, false
	for _, m := range t.members {
		s, ownedCount := t.decodeSubscription(m.protocols)
		unassigned[m] = ownedCount == 0 && !hasPartitions[m.identity().name()]
		for _, topic := range s.OwnedPartitions {
			for _, p := range topic.Partitions {
				revoked = revoked || after[moldau.TopicPartition{Topic: topic.Topic, Partition: p}] == ""
			}
		}
	}
	if !revoked {
		return handover{}
	}
	return handover{unassigned, t.now.Add(handoverWait)}
}
