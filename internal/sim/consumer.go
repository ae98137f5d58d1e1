package sim

import (
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/errcode"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/store/commitlog"
)

// runConsumer reads the partitions from random replicas (KIP-392) until the workload ends, and
// checks each response against the ledger, the checker's record of all committed batches.
func runConsumer(c *client, partitions []moldau.TopicPartition) {
	positions := make([]moldau.Offset, len(partitions))
	for !c.sim.finishing {
		i := c.scheduler.rand.IntN(len(partitions))
		tp, from := partitions[i], c.leader(partitions[i])
		if p := c.image.Partition(tp); p != nil && c.scheduler.chance(0.5) {
			from = pick(c.scheduler, p.Replicas...)
		}
		offset := positions[i]
		readCommitted := c.scheduler.chance(0.7)
		result, code := ask(c, from, func(b *broker, respond func(consumed, errcode.Code)) {
			respond(b.consume(tp, offset, readCommitted))
		})
		if code != errcode.None {
			// Retention deletes records only in trimmedTopic, so the consumer skips ahead there.
			if code == errcode.OffsetOutOfRange && tp.Topic == trimmedTopic {
				const skippedOffsets = 5
				positions[i] = min(offset+skippedOffsets, c.sim.ledgers[tp].end)
			}
			c.refreshMetadata()
			continue
		}
		positions[i] = c.checkConsumed(tp, offset, result, readCommitted)
		if l := c.sim.ledgers[tp]; c.scheduler.chance(0.1) && len(l.batches) > 0 {
			// Read old records again, perhaps from a rebuilt replica.
			positions[i] = pick(c.scheduler, l.batches...).base
		}
		c.sleep(thinkTime)
	}
}

// consumed is the response to a consumer's fetch.
type consumed struct {
	records []byte
	aborted []commitlog.AbortedTxn
}

// checkConsumed checks that a response holds the committed batches from offset onward (INV-R1,
// INV-R6, INV-R7). For read_committed it filters them as a client does, which must leave exactly
// the committed transactions (INV-T1, INV-T2). It returns the next offset.
func (c *client) checkConsumed(
	tp moldau.TopicPartition, offset moldau.Offset, result consumed, readCommitted bool,
) moldau.Offset {
	var aborting []ident.ProducerID // the producers whose current transaction is listed as aborted
	for b := range batches(result.records) {
		if c.sim.mayHaveGaps(tp) { // records may have been deleted before they were uploaded
			offset = max(offset, b.BaseOffset())
		}
		known := c.sim.ledgers[tp].at(offset)
		if known == nil || !known.matches(b) {
			c.scheduler.failf("INV-R7: %s read batch %v at offset %d of %v, which is not the committed one",
				c.name, b, offset, tp)
			break
		}
		offset = b.LastOffset() + 1
		c.sim.count(batchesConsumed)
		if !readCommitted || !b.IsTransactional() {
			continue
		}
		for len(result.aborted) > 0 && result.aborted[0].First <= b.LastOffset() {
			aborting = append(aborting, result.aborted[0].Producer)
			result.aborted = result.aborted[1:]
		}
		if b.IsControl() {
			aborting = slices.DeleteFunc(aborting, func(id ident.ProducerID) bool { return id == b.ProducerID() })
			continue
		}
		// Record the transaction's outcome as this consumer sees it. decide fails the run if a
		// marker or a producer has seen the opposite. The marker may not be committed yet, because
		// a restarted replica treats a transaction as ended once it has the marker, as in Kafka.
		// The coordinator's decision is already final then.
		c.sim.decide(known.transaction, !slices.Contains(aborting, b.ProducerID()), "a read_committed consumer")
	}
	return offset
}

// batches iterates over the complete batches in data.
func batches(data []byte) func(func(record.Batch) bool) {
	return func(yield func(record.Batch) bool) {
		for len(data) > 0 {
			b, rest, err := record.Split(data)
			if err != nil || !yield(b) {
				return
			}
			data = rest
		}
	}
}

// runOffsetCommitter commits increasing offsets for a group, and checks that a fetch returns the
// last acknowledged one (INV-O1, INV-O2). A commit without a response may take effect at any later
// time.
func runOffsetCommitter(c *client) {
	tp := coordinatorPartition(ident.OffsetsTopic)
	acknowledged := moldau.Offset(-1)
	var unknown []moldau.Offset // commits that failed, but may have taken effect
	for next, last := moldau.Offset(1), false; !last; next++ {
		last = c.sim.finishing
		commit := offsetCommit{group: c.name, next: next}
		_, code := ask(c, c.leader(tp), func(b *broker, respond func(struct{}, errcode.Code)) {
			b.commitOffset(commit, respond)
		})
		c.tracef("committed offset %d: %v", next, code)
		if code == errcode.None {
			acknowledged = next
			c.sim.count(offsetsCommitted)
		} else {
			unknown = append(unknown, next)
			c.refreshMetadata()
		}
		c.sleep(3 * thinkTime)
		if got := c.fetchOffset(c.name); got != acknowledged && !slices.Contains(unknown, got) {
			c.scheduler.failf("INV-O1: group %s has offset %d, but %d was acknowledged", c.name, got, acknowledged)
		}
	}
}

// fetchedOffset is the response to an offset fetch, with the leader epoch of the coordinator.
type fetchedOffset struct {
	next  moldau.Offset
	epoch ident.LeaderEpoch
}

// fetchOffset returns the stable offset of a group, or -1. As in Kafka, a deposed coordinator
// answers reads until it learns of its successor, so such responses are ignored.
func (c *client) fetchOffset(group string) moldau.Offset {
	tp := coordinatorPartition(ident.OffsetsTopic)
	epoch := c.sim.committed.Partition(tp).LeaderEpoch
	for {
		got, code := askLeader(c, tp, func(b *broker, respond func(fetchedOffset, errcode.Code)) {
			b.fetchOffset(group, respond)
		})
		if code != errcode.None {
			c.scheduler.failf("%s cannot fetch its offset: %v", c.name, code)
		}
		if got.epoch >= epoch {
			return got.next
		}
		c.refreshMetadata()
	}
}
