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

// maxLostRecords is how many records a loss of power takes at most.
const maxLostRecords = 30

// losePower takes the end of the log of the coordinator of transactions, and leaves all else as it is. It waits for markers that are on their
// way: of a commit that is not written everywhere a loss of power may take a part, and nobody promises more.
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
	w.tracef("power is lost, and %d records with it", lost)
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

// openTxn is a transaction that was open in a partition when power was lost.
type openTxn struct {
	in *partition
	by rsm.Producer
}

// abortOrphans does what api.(*Broker).AbortOrphanedTransactions does, until none is left.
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
