// Package transactions holds the parts of a broker that transactions need besides the coordinator's
// state machine, which is in core/txn.
//
// [MarkerWriter] writes the markers that the coordinator requests and reports back which of them
// are committed. It also aborts hanging transactions, which are open in a partition but unknown to
// every coordinator, and it pauses markers so that a backup can read consistent offsets. Markers
// are written only to local partitions.
//
// [CrashRecovery] fences the producers whose writes a machine crash may have lost.
//
// [ProducerIDPool] hands out producer IDs from blocks that are reserved in the metadata log.
package transactions

import (
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/node/coordinator"
)

// Coordinator manages the transactional IDs in the __transaction_state partitions that this broker
// leads.
type Coordinator = coordinator.Coordinator[*txn.Transactions, txn.Record]

// V2 is the transaction version in which every commit or abort bumps the producer epoch and the
// first write adds a partition to the transaction (KIP-890).
const V2 = 2
