package status

import (
	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/txn"
)

// writeTransactions writes the transaction coordinator's figures.
func (s *scrape) writeTransactions() {
	t := s.src.Transactions()
	for _, state := range [...]txn.State{txn.Empty, txn.Ongoing, txn.PrepareCommit, txn.PrepareAbort, txn.CompleteCommit, txn.CompleteAbort} {
		s.gauge("moldau_transactional_ids", "Transactional ids that this broker coordinates, by state", t.ByState[state], "state", state.String())
	}
	s.gauge("moldau_transaction_requests_held", "Requests that wait for the markers of the transaction before theirs", t.Held)
	s.gauge("kafka_server_replicamanager_partitionswithlatetransactionscount",
		"Partitions with a transaction that is open for longer than any may be: one that no coordinator knows of is aborted soon, see moldau txn find-hanging", t.Late)
	s.Counter("moldau_hanging_transactions_aborted_total",
		"Transactions that were open in a partition and that no transactional id had, and that the broker has aborted: the log names each", int64(t.Aborted))
	s.writeCoordinator("transaction", "moldau_transaction_coordinator_partitions", moldau.TransactionTopic, t.Coordinator)
}
