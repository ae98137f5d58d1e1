package txn_test

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/proto/errcode"
)

// maxLostRecords bounds the number of records that a power loss removes.
const maxLostRecords = 30

// losePower removes the unsynced tail of the transaction log and leaves all other logs intact. It
// first waits for pending markers, because a commit whose markers are only partly written is not
// guaranteed to survive a power loss atomically.
func (sim *simulation) losePower() {
	if sim.faultsDisabled {
		return
	}
	if strings.Contains(sim.describeTransactions(sim.txns.m), "Prepare") {
		sim.after(sim.randomDelay(time.Second), sim.losePower)
		return
	}
	log := sim.txns.log
	lost := min(sim.rand.IntN(maxLostRecords), len(log))
	for lost > 0 && log[len(log)-lost].offset < sim.txns.synced {
		lost--
	}
	sim.tracef("power loss removes %d records", lost)
	sim.txns.log = slices.Clone(log[:len(log)-lost])
	for _, r := range sim.txns.replayed().Recover(sim.now, rsm.NoTicket, &txn.DataLoss{}).Records {
		sim.txns.log = append(sim.txns.log, logged[txn.Record]{sim.txns.next, r})
		sim.txns.next++
	}
	sim.txns.synced = sim.txns.next
	sim.groups.load()
	sim.txns.load()
	var openTxns []openTxn
	for _, p := range append(slices.Clone(sim.outputs), sim.offsets) {
		p.guards = map[rsm.Producer]int{}
		for id, state := range p.producers { // order does not matter: they are sorted below
			if state.open {
				openTxns = append(openTxns, openTxn{p, rsm.Producer{ID: id, Epoch: state.epoch}})
			}
		}
	}
	slices.SortFunc(openTxns, func(a, b openTxn) int {
		return cmp.Or(cmp.Compare(a.partition.tp.Topic, b.partition.tp.Topic),
			cmp.Compare(a.partition.tp.Partition, b.partition.tp.Partition), cmp.Compare(a.producer.ID, b.producer.ID))
	})
	sim.abortOrphans(openTxns)
	sim.after(sim.randomDelay(10*time.Minute), sim.losePower)
}

// openTxn is a transaction that was open in a partition at the power loss.
type openTxn struct {
	partition *partition
	producer  rsm.Producer
}

// abortOrphans aborts the transactions that the coordinator does not know, as the broker does after
// a crash. It retries until none remains.
func (sim *simulation) abortOrphans(openTxns []openTxn) {
	if len(openTxns) == 0 {
		return
	}
	var list []txn.Participant
	for _, o := range openTxns {
		list = append(list, txn.Participant{Producer: o.producer.ID, Partition: o.partition.tp})
	}
	sim.txns.submit(func(s *txn.Transactions, ticket rsm.Ticket) txn.Output {
		return s.CheckParticipants(sim.now, ticket, list)
	}, func(r any, ok bool) {
		var retry []openTxn
		for i, o := range openTxns {
			if !ok || r.([]bool)[i] {
				retry = append(retry, o)
				continue
			}
			sim.writeMarker(&txn.Markers{Producer: o.producer}, o.partition.tp,
				max(o.partition.producers[o.producer.ID].coordinatorEpoch, 0), func(code errcode.Code) {
					if code != errcode.None && code != errcode.InvalidProducerEpoch {
						sim.after(sim.randomDelay(time.Second), func() { sim.abortOrphans([]openTxn{o}) })
					}
				})
		}
		sim.after(sim.randomDelay(time.Second), func() { sim.abortOrphans(retry) })
	})
}
