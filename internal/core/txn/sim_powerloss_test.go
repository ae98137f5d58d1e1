package txn_test

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
)

// maxLostRecords bounds the number of records that a power loss removes.
const maxLostRecords = 30

// losePower removes the unsynced tail of the transaction log and leaves all other logs intact. It
// first waits for pending markers, because a commit whose markers are only partly written is not
// guaranteed to survive a power loss atomically.
func (w *simulation) losePower() {
	if w.faultsDisabled {
		return
	}
	if strings.Contains(w.describeTransactions(w.txns.m), "Prepare") {
		w.after(w.upTo(time.Second), w.losePower)
		return
	}
	log := w.txns.log
	lost := min(w.rand.IntN(maxLostRecords), len(log))
	for lost > 0 && log[len(log)-lost].at < w.txns.synced {
		lost--
	}
	w.tracef("power loss removes %d records", lost)
	w.txns.log = slices.Clone(log[:len(log)-lost])
	for _, r := range w.txns.replayed().Recover(w.now, &txn.DataLoss{}).Records {
		w.txns.log = append(w.txns.log, logged[txn.Record]{w.txns.next, r})
		w.txns.next++
	}
	w.txns.synced = w.txns.next
	w.groups.load()
	w.txns.load()
	var left []openTxn
	for _, p := range append(slices.Clone(w.outputs), w.offsets) {
		p.guards = map[rsm.Producer]int{}
		for id, by := range p.writers { // order does not matter: they are sorted below
			if by.open {
				left = append(left, openTxn{p, rsm.Producer{ID: id, Epoch: by.epoch}})
			}
		}
	}
	slices.SortFunc(left, func(a, b openTxn) int {
		return cmp.Or(cmp.Compare(a.in.at.Topic, b.in.at.Topic), cmp.Compare(a.in.at.Partition, b.in.at.Partition), cmp.Compare(a.by.ID, b.by.ID))
	})
	w.abortOrphans(left)
	w.after(w.upTo(10*time.Minute), w.losePower)
}

// openTxn is a transaction that was open in a partition at the power loss.
type openTxn struct {
	in *partition
	by rsm.Producer
}

// abortOrphans aborts the transactions that the coordinator does not know, as the broker does after
// a crash. It retries until none remains.
func (w *simulation) abortOrphans(left []openTxn) {
	if len(left) == 0 {
		return
	}
	var list []txn.Participant
	for _, o := range left {
		list = append(list, txn.Participant{Producer: o.by.ID, Partition: o.in.at})
	}
	w.txns.submit(func(s *txn.Transactions, to rsm.Ticket) txn.Output { return s.CheckParticipants(w.now, to, list) }, func(r any, ok bool) {
		var again []openTxn
		for i, o := range left {
			if !ok || r.([]bool)[i] {
				again = append(again, o)
				continue
			}
			w.writeMarker(&txn.Markers{Producer: o.by}, o.in.at, max(o.in.writers[o.by.ID].coordinator, 0), func(code moldau.Code) {
				if code != moldau.None && code != moldau.InvalidProducerEpoch {
					w.after(w.upTo(time.Second), func() { w.abortOrphans([]openTxn{o}) })
				}
			})
		}
		w.after(w.upTo(time.Second), func() { w.abortOrphans(again) })
	})
}
