package txn

// PartlyMarked returns a transactional ID whose markers may be in only some of its partitions, and
// false if there is none. No marker of this state machine may be in flight during the call.
//
// Such a transaction has had a failed attempt, or an earlier coordinator decided it.
func (ts *Transactions) PartlyMarked() (id string, ok bool) {
	for _, tx := range ts.byID { // order does not matter: this computes a minimum
		isPartial := tx.isPreparing() && (tx.attempts > 0 || tx.inherited)
		if isPartial && (!ok || tx.id < id) {
			id, ok = tx.id, true
		}
	}
	return id, ok
}
