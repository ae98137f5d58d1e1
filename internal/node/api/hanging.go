package api

import (
	"sync"
	"time"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/partition"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// AbortHanging aborts the transactions that are open in partitions of this broker, whose producers were not heard of since before, and
// that no transactional id has: nobody else ends them, and who reads committed records waits before them. It waits for the coordinators,
// and where one of them does not answer nothing is done.
//
// A transaction that lives is safe. It has a partition before the first record there, so its coordinator knows it:
//
//	A is told that no transactional id has producer 7 in a partition, where it is silent
//	B, producer 7, begins a transaction, and the partition joins
//	A writes the marker: what was there before B is aborted. Its epoch is that of those records, which fences nobody
//	B appends
//
// Where B was heard of before the marker, the partition refuses that (partition.AppendOptions).
func (b *Broker) AbortHanging(before time.Time) {
	b.abortUnknown(before, func(p *partition.Partition) []commitlog.OpenTransaction { return p.LateTransactions(before) })
}

// AbortOrphanedTransactions aborts the transactions that were open in partitions of this broker when it began to lead them, and that no transactional id has. It is
// for a start after a loss of power: their producers were fenced (txn.Transactions.Recover), so there is nothing to wait for. It reports whether
// there were any, that is whether to come again.
//
// A producer that lost nothing is not fenced. If it writes while the coordinators are asked, it is left
// alone, as in AbortHanging: the marker would end its next transaction.
func (b *Broker) AbortOrphanedTransactions() (found bool) {
	return b.abortUnknown(b.Env.Clock.Now(), (*partition.Partition).InheritedTransactions)
}

// abortUnknown aborts those of the transactions that list finds in partitions which no transactional id has, unless their producers were heard of
// since idleSince. It reports whether list finds any.
func (b *Broker) abortUnknown(idleSince time.Time, list func(*partition.Partition) []commitlog.OpenTransaction) (found bool) {
	var participants []txn.Participant
	var open []commitlog.OpenTransaction
	for _, p := range b.Partitions.All() {
		for _, o := range list(p) {
			participants, open = append(participants, txn.Participant{Producer: o.ID, Partition: p.Name}), append(open, o)
		}
	}
	if len(open) == 0 {
		return false
	}
	if known, ok := b.queryCoordinators(participants); ok {
		for i, o := range open {
			if !known[i] {
				b.writeAbortMarker(participants[i].Partition, o, idleSince)
			}
		}
	}
	return true
}

// queryCoordinators asks all coordinators which transactions they know. false: there is one that may know more than it says.
func (b *Broker) queryCoordinators(open []txn.Participant) (known []bool, ok bool) {
	led, total := b.ledPartitions(moldau.TransactionTopic)
	if len(led) < total {
		return nil, false // the others are not asked yet
	}
	var mu sync.Mutex
	known, ok = make([]bool, len(open)), true
	queries := startFanOut(len(led), func(i int, done func()) func() {
		return b.Transactions.Do(led[i], coordinator.Command[*txn.Transactions, txn.Record]{
			Execute: func(s *txn.Transactions, now time.Time, to rsm.Ticket) txn.Output {
				return s.CheckParticipants(now, to, open)
			},
			Done: func(response any, err error) {
				defer done()
				mu.Lock()
				defer mu.Unlock()
				if err != nil {
					ok = false
					return
				}
				for i, k := range response.([]bool) {
					known[i] = known[i] || k
				}
			},
		})
	})
	<-queries.ready
	return known, ok && b.Transactions.Unreadable() == 0 // what cannot be read may have been the commit
}

func (b *Broker) writeAbortMarker(tp moldau.TopicPartition, o commitlog.OpenTransaction, idleSince time.Time) {
	b.appendMarkers(coordinator.Marker{
		Producer: rsm.Producer{ID: o.ID, Epoch: o.Epoch}, CoordinatorEpoch: max(o.CoordinatorEpoch, 0), SilentSince: idleSince,
	}, []moldau.TopicPartition{tp}, func(codes []moldau.Code) {
		if codes[0] != moldau.None {
			return // the next look finds it again, if it still hangs
		}
		b.hangingAborted.Add(1)
		b.Logger.Warn("a transaction was open that no transactional id has, and read_committed stopped before it: it is aborted",
			"partition", tp.String(), "producer", int64(o.ID), "epoch", int16(o.Epoch), "first offset", int64(o.TxnStart),
			"silent for", b.Env.Clock.Now().Sub(o.LastActive).Round(time.Second))
	})
}

// HangingAborted is how many transactions AbortHanging and AbortOrphanedTransactions have ended since the start.
func (b *Broker) HangingAborted() int { return int(b.hangingAborted.Load()) }
