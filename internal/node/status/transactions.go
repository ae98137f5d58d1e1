package status

import (
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/proto/ident"
)

// writeTransactions writes the transaction coordinator's metrics.
func (s *scrape) writeTransactions() {
	t := s.src.Transactions()
	for _, state := range [...]txn.State{
		txn.Empty, txn.Ongoing, txn.PrepareCommit, txn.PrepareAbort, txn.CompleteCommit, txn.CompleteAbort,
	} {
		s.gauge("moldau_transactional_ids", "Transactional IDs that this broker coordinates, by state",
			t.ByState[state], "state", state.String())
	}
	s.gauge("moldau_transaction_requests_awaiting_markers",
		"Requests waiting for the previous transaction's markers to be written", t.AwaitingMarkers)
	s.gauge("kafka_server_replicamanager_partitionswithlatetransactionscount",
		"Partitions with a transaction open beyond the maximum timeout; hanging transactions are "+
			"aborted automatically, see moldau txn find-hanging", t.LatePartitions)
	s.Counter("moldau_hanging_transactions_aborted_total",
		"Hanging transactions (open in a partition but unknown to the coordinator) that the broker "+
			"aborted; each is logged", int64(t.HangingAborted))
	s.gauge("moldau_transaction_verifications_queued",
		"Partition adds and verifications waiting to be sent to a coordinator on another broker", t.QueuedVerifications)
	s.gauge("moldau_transaction_markers_queued",
		"Transaction markers waiting to be sent to another broker", t.QueuedMarkers)
	s.writeCoordinator("transaction", "moldau_transaction_coordinator_partitions", ident.TransactionTopic,
		t.Coordinator)
}
