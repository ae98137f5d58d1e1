package sim

import (
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/controller"
	"github.com/moldau/moldau/internal/core/group"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/core/txn"
	"github.com/moldau/moldau/internal/node/coordinator"
	"github.com/moldau/moldau/internal/node/replication/partition"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
	"github.com/moldau/moldau/internal/proto/wire"
)

// deleteTopic deletes a topic of the clients, which restoreTopics brings back. All invariants must hold
// across that, as if the topic had only been unavailable.
func (sim *simulation) deleteTopic(*machine) bool {
	name := pick(sim.scheduler, dataTopic, dataTopic, trimmedTopic, compactedTopic)
	if len(sim.clients) == 0 || sim.committed.Topic(name) == nil {
		return false
	}
	return sim.submit(&kmsg.DeleteTopicsRequest{Version: 5, TopicNames: []string{name}})
}

// restoreTopics does what `moldau topic undelete` does, at a random time.
func (sim *simulation) restoreTopics() {
	if sim.defersRestores {
		return
	}
	for t := range sim.committed.DeletedTopics() {
		c := sim.activeController()
		request, isComplete := sim.listSetAsideLogs(t)
		isDown := func(m *machine) bool { return !m.isUp() || !m.isActiveBroker(sim.committed) }
		// The operator accepts a part only when no broker can have more.
		acceptsPart := !sim.injecting && !slices.ContainsFunc(sim.brokers, isDown)
		if c == nil || sim.chance(0.5) || (!isComplete && !acceptsPart) {
			continue
		}
		sim.operator.tracef("restores %s from %+v", t.Name, request.Partitions)
		c.after(0, func() {
			c.metadata.Change(func(head *metadata.Image) []staterecord.Record {
				recs, _ := controller.RestoreTopic(head, request, sim.config) // it is tried again
				return recs
			}, func(error) {})
			c.wakeQuorum()
		})
	}
}

// listSetAsideLogs asks the running brokers for their logs. A broker that may have lost records
// knows that, unless its disk is bad.
func (sim *simulation) listSetAsideLogs(t *metadata.DeletedTopic) (request wire.RestoreTopicRequest, isComplete bool) {
	request = wire.RestoreTopicRequest{Topic: t.Name, TopicID: t.ID, DeletedMs: t.DeletedMs}
	isComplete = true
	for n := range int32(len(t.Partitions)) {
		kept := wire.SetAsidePartition{End: math.MaxInt64} // the clients commit numbers, and not real offsets
		for _, m := range sim.brokers {
			hasListed := m.isUp() && m.broker().isServing() && m.broker().image.DeletedTopic(t.ID) != nil
			stored := m.disk.logs[moldau.TopicPartition{Topic: t.Name, Partition: n}]
			isIntact := stored != nil && (stored.closed || !m.degraded)
			if hasListed && isIntact && t.WasComplete(n, m.id) {
				kept.Brokers = append(kept.Brokers, m.id)
			}
		}
		isComplete = isComplete && len(kept.Brokers) > 0
		request.Partitions = append(request.Partitions, kept)
	}
	return request, isComplete
}

// deleteTopics does nothing in the moment after an election in which the controller has only its own
// clock. The deletion could not be undone if that clock is days behind.
func (n *node) deleteTopics(head *metadata.Image, request *kmsg.DeleteTopicsRequest) []staterecord.Record {
	now, isConfirmed := n.controller.Now(head)
	if !isConfirmed || n.sim.isRestoreUnfinished(head.Topic(request.TopicNames[0])) {
		return nil
	}
	inputs := n.sim.config
	inputs.NowMs = now.UnixMilli()
	_, recs := controller.DeleteTopics(head, request, inputs)
	return recs
}

// isRestoreUnfinished reports whether a restored topic may still have interrupted transactions of version 1.
// After another deletion, their coordinator would take later transactions for them (docs/internals/set-aside.md).
func (sim *simulation) isRestoreUnfinished(t *metadata.Topic) bool {
	if !sim.plan.transactionV1 || t == nil || t.Name != dataTopic || t.Restoration == nil {
		return false
	}
	isOld := func(b *committedBatch) bool { return b.epoch < t.Restoration.Epoch }
	for n := range int32(len(t.Partitions)) {
		l := sim.ledgers[moldau.TopicPartition{Topic: t.Name, Partition: n}]
		if l == nil || len(l.batches) == 0 || isOld(l.batches[len(l.batches)-1]) {
			return true // more old batches may become committed
		}
		for _, open := range l.open { // order does not matter: any will do
			if isOld(open[0]) {
				return true
			}
		}
	}
	return false
}

// topic returns a topic of the newest metadata, even while it is deleted, or nil.
func (sim *simulation) topic(name string) *metadata.Topic {
	for t := range sim.committed.DeletedTopics() {
		if t.Name == name {
			return t.Topic
		}
	}
	return sim.committed.Topic(name)
}

func (sim *simulation) partition(tp moldau.TopicPartition) *metadata.Partition {
	return sim.topic(tp.Topic).Partitions[tp.Partition]
}

// dropDeletedState tells the group coordinator of a deletion, which must not cost it any offset.
func (b *broker) dropDeletedState() {
	im := b.image
	b.groups.Do(0 /* the only partition */, coordinator.Command[*group.Groups, group.Record]{
		Internal: true,
		Execute: func(g *group.Groups, now time.Time, ticket rsm.Ticket) group.Output {
			return g.OnTopicsDeleted(now, ticket, im)
		},
		Done: func(any, error) {},
	})
}

// resolveInterrupted asks the coordinator about the transactions that were open at a deletion.
func (b *broker) resolveInterrupted() {
	for _, r := range b.replicas {
		for _, t := range r.InterruptedTxns() {
			b.askForOutcome(r, t)
		}
	}
}

func (b *broker) askForOutcome(r *localReplica, t partition.InterruptedTxn) {
	metadataOffset := b.image.Offset()
	leader := b.leaderOf(coordinatorPartition(ident.TransactionTopic))
	send(b.sim, b.process, leader, func(to *broker, respond func([]txn.Outcome, errcode.Code)) {
		if to.image.Offset() < metadataOffset {
			respond(nil, errcode.CoordinatorLoadInProgress)
			return
		}
		runTxnCommand(to, func(ts *txn.Transactions, _ time.Time, ticket rsm.Ticket) txn.Output {
			return ts.FindOutcomes(ticket, []txn.Interrupted{t.Interrupted})
		}, respond)
	}, func(outcomes []txn.Outcome, code errcode.Code) {
		if code != errcode.None || !slices.Contains(r.InterruptedTxns(), t) {
			return
		}
		b.tracef("resolves the transaction of %v in %v with outcome %d", t.Producer, r.Name, outcomes[0])
		if outcomes[0] == txn.OutcomeUnknown {
			b.sim.forgetOutcome(r.findTransaction(t.Producer), t.Interrupted)
		}
		t.Resolve(outcomes[0])
		b.sim.count(interruptedResolved)
	})
}

// findTransaction returns the transaction that a producer has open in r.
func (r *localReplica) findTransaction(producer rsm.Producer) *transaction {
	for _, open := range r.log.OpenTransactions() {
		first := r.ledger.at(open.TxnStart)
		if first != nil && first.transaction != nil && first.transaction.producer == producer {
			return first.transaction
		}
	}
	return r.broker.sim.transactions[producer] // it has no committed batch, so no later one shares its epoch
}

// forgetOutcome lets a restored partition abort a transaction. A commit may be lost only by a coordinator
// that has loaded its log since, or in a partition that was restored in part.
func (sim *simulation) forgetOutcome(t *transaction, i txn.Interrupted) {
	t.isForgotten = true
	mayForget := sim.txnLoads > t.loadsAtStart || i.DeletedMs == 0 || sim.plan.lossy
	if t.outcome == committed && !mayForget {
		sim.failf("INV-T1: transaction %v is committed, but the restore of %v aborts it", i.Producer, i.Partition)
	}
}
