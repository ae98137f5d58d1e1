package txn

import (
	"cmp"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/rsm"
	"github.com/moldau/moldau/internal/proto/ident"
)

// A deleted topic gets no markers. So the coordinator remembers the outcomes that such a topic may have
// missed, for FindOutcomes. They are only in memory, and a load derives them from the log again.
//
// Under transaction version 2, a producer epoch identifies a transaction. Under version 1, all
// transactions of a producer share the epoch. A commit then counts only if no transaction that may have
// records in the deleted log was aborted:
//   - A running coordinator sees which transaction is open when the topic disappears from its metadata.
//     All earlier ones have their markers. A later one can write to the deleted log only by way of a newer
//     topic of that name, and of a leader whose metadata lags. That ends within leaderLagMaxMs.
//   - A load has only timestamps, which different clocks have taken. It therefore suspects all of the
//     epoch's transactions in that topic, and knows no commit if compaction has removed some.

// deletion is one deletion of a topic that can be restored, or that has been.
type deletion struct {
	topic string
	id    ident.TopicID
	atMs  int64 // in Unix milliseconds, by the controller's clock
}

// missedKey identifies the records that a producer has left in a deleted topic.
type missedKey struct {
	producer  rsm.Producer
	topic     string
	deletedMs int64 // or anyDeletion
}

// anyDeletion is the time in the key of a commit under transaction version 2, which its epoch identifies.
const anyDeletion = -1

type missedOutcome struct {
	outcome Outcome
	topicID ident.TopicID
	sinceMs int64 // the end of the transaction, or the deletion if that is later
}

// leaderLagMaxMs is how long after the coordinator a leader may still accept records for a deleted topic.
// A broker that far behind the metadata has long lost its session, which lasts nine seconds by default.
const leaderLagMaxMs = 30_000

// deletionsPerNameMax bounds the work of a load if tests create and delete the same name again and again.
const deletionsPerNameMax = 8

// deletionsAtLoad returns the newest deletions of a name that preceded the load. Once that has ended, it
// knows only the topics of the transactions that were open then.
func (ts *Transactions) deletionsAtLoad(topic string) []deletion {
	if ts.deletions == nil {
		ts.deletions = deletionsByName(ts.cfg.image())
	}
	all := ts.deletions[topic]
	return all[max(len(all)-deletionsPerNameMax, 0):]
}

// watchOpenTransactions must be called at the end of the load.
func (ts *Transactions) watchOpenTransactions() {
	needed := map[string][]deletion{}
	for _, tx := range ts.byID { // order does not matter: the result is a map
		for _, tp := range tx.partitions {
			tx.watchTopic(ts.cfg.image(), tp.Topic)
			needed[tp.Topic] = ts.deletionsAtLoad(tp.Topic)
		}
	}
	ts.deletions = needed
	ts.isLoaded = true
}

// deletionsByName returns the deletions that im knows of, oldest first.
func deletionsByName(im *metadata.Image) map[string][]deletion {
	all := map[string][]deletion{}
	for t := range im.DeletedTopics() {
		all[t.Name] = append(all[t.Name], deletion{t.Name, t.ID, t.DeletedMs})
	}
	for t := range im.Topics() {
		if t.Restoration != nil {
			all[t.Name] = append(all[t.Name], deletion{t.Name, t.ID, t.Restoration.DeletedMs})
		}
	}
	for _, list := range all { // order does not matter: the lists are independent
		slices.SortFunc(list, func(a, b deletion) int { return cmp.Compare(a.atMs, b.atMs) })
	}
	return all
}

// watchTopic lets deletionSince notice when a topic of the current transaction is deleted.
func (tx *txn) watchTopic(im *metadata.Image, topic string) {
	if tx.topics == nil {
		tx.topics = map[string]*metadata.Topic{}
	}
	if _, ok := tx.topics[topic]; !ok {
		tx.topics[topic] = im.Topic(topic)
	}
}

// deletionSince returns the deletion of a topic that the coordinator has learned of since the topic joined
// the current transaction. im is the present metadata.
func (tx *txn) deletionSince(im *metadata.Image, topic string) (d deletion, ok bool) {
	before := tx.topics[topic]
	if before == nil {
		return d, false
	}
	if t := im.DeletedTopic(before.ID); t != nil {
		return deletion{topic, t.ID, t.DeletedMs}, true
	}
	t := im.TopicByID(before.ID)
	if t == nil || t.Restoration == nil {
		return d, false
	}
	isNew := before.Restoration == nil || before.Restoration.Epoch != t.Restoration.Epoch
	return deletion{topic, t.ID, t.Restoration.DeletedMs}, isNew
}

// trackDeletions must be called with each record of tx before it is replayed.
func (ts *Transactions) trackDeletions(tx *txn, v *kmsg.TxnMetadataValue) {
	if !ts.isLoaded && tx.stored && previousOffset(v) != tx.lastOffset {
		tx.forgetCommitsOfEpoch()
	}
	switch {
	case v.State == Empty:
		tx.hasWholeEpoch = true
	case v.State == Ongoing && ts.isLoaded:
		tx.beganHere = tx.beganHere || tx.state != Ongoing
		for _, t := range v.Topics {
			tx.watchTopic(ts.cfg.image(), t.Topic)
		}
	case (v.State == CompleteCommit || v.State == CompleteAbort) && tx.isPreparing():
		for i, tp := range tx.partitions {
			if i == 0 || tx.partitions[i-1].Topic != tp.Topic {
				ts.noteOutcome(tx, tp.Topic, v.LastUpdateTimestamp)
			}
		}
		tx.topics = nil
		tx.beganHere = false
	}
	isFencedByRecovery := ident.ProducerID(v.PreviousProducerID) == ident.NoProducer
	if isFencedByRecovery && tx.version < transactionV2 { // the log may have lost an aborted transaction
		tx.hasWholeEpoch = false
		maps.DeleteFunc(tx.missed, func(k missedKey, _ missedOutcome) bool { return k.producer == tx.producer })
	}
}

// forgetCommitsOfEpoch must be called if a load has missed the record that follows the latest one of tx.
// The missing records may have aborted a transaction of the same epoch:
//  1. A follower has the epoch's first records when it stops.
//  2. The topic is deleted, the open transaction is aborted, and later ones commit.
//  3. The leader compacts its log. The follower returns, and copies only the latest record.
//  4. The follower becomes the coordinator, and finds nothing but commits.
//
// A cleaner that overtakes the load has the same effect.
func (tx *txn) forgetCommitsOfEpoch() {
	tx.hasWholeEpoch = false
	maps.DeleteFunc(tx.missed, func(k missedKey, m missedOutcome) bool {
		return k.producer == tx.dataProducer() && k.deletedMs != anyDeletion && m.outcome == OutcomeCommitted
	})
}

// noteOutcome remembers the outcome of the prepared transaction tx if a deletion of the topic may have
// interrupted it. It ends at endMs.
func (ts *Transactions) noteOutcome(tx *txn, topic string, endMs int64) {
	im := ts.cfg.image()
	d, sawDeletion := tx.deletionSince(im, topic)
	if sawDeletion && (tx.beganHere || tx.version >= transactionV2 || tx.started.UnixMilli() <= d.atMs) {
		maps.DeleteFunc(tx.missed, func(_ missedKey, m missedOutcome) bool {
			return im.LiveOrDeletedTopic(m.topicID) == nil // it can no longer be restored
		})
		tx.addMissed(d, endMs)
	}
	for _, d := range ts.deletionsAtLoad(topic) {
		if !tx.beganHere && tx.isSuspect(d, endMs) {
			tx.addMissed(d, endMs)
		}
	}
	if tx.state != PrepareAbort {
		return
	}
	// A restored partition takes a marker only after it has resolved its interrupted transaction. So an abort
	// in the restored topic says nothing about the partitions that have yet to ask.
	var marked ident.TopicID
	if t := tx.topics[topic]; t != nil && tx.beganHere && !sawDeletion {
		marked = t.ID
	}
	for k, m := range tx.missed { // order does not matter: the entries are independent
		mayShareLog := k.producer == tx.dataProducer() && k.topic == topic && m.topicID != marked
		isTooLate := tx.beganHere && tx.started.UnixMilli() > m.sinceMs+leaderLagMaxMs
		if mayShareLog && !isTooLate && m.outcome == OutcomeCommitted {
			m.outcome = OutcomeUnknown
			tx.missed[k] = m
		}
	}
}

// nearDeletionMs allows for the difference between two clocks, and for the time that a deletion takes to
// reach the brokers. It limits only the memory. An outcome beyond it is unknown.
const nearDeletionMs = 10_000

// isSuspect reports whether to note, for d, the outcome of a transaction that an earlier coordinator began.
func (tx *txn) isSuspect(d deletion, endMs int64) bool {
	if tx.version < transactionV2 {
		return tx.hasWholeEpoch
	}
	return tx.started.UnixMilli() <= d.atMs+nearDeletionMs && endMs >= d.atMs-nearDeletionMs
}

// addMissed notes the outcome of the prepared transaction. If another of the same epoch had a different
// one, it is unknown which of them the topic has missed.
func (tx *txn) addMissed(d deletion, endMs int64) {
	outcome := OutcomeUnknown // an abort that is only suspected
	spansDeletion := tx.beganHere || (tx.started.UnixMilli() <= d.atMs && d.atMs <= endMs)
	switch {
	case tx.state == PrepareCommit:
		outcome = OutcomeCommitted
	case spansDeletion:
		outcome = OutcomeAborted
	}
	key := missedKey{tx.dataProducer(), d.topic, d.atMs}
	if outcome == OutcomeCommitted && tx.version >= transactionV2 {
		key.deletedMs = anyDeletion
	}
	if other, ok := tx.missed[key]; ok && other.outcome != outcome {
		outcome = OutcomeUnknown
	}
	if tx.missed == nil {
		tx.missed = map[missedKey]missedOutcome{}
	}
	tx.missed[key] = missedOutcome{outcome, d.id, max(endMs, d.atMs)}
}

// dataProducer returns the producer ID and epoch of the current transaction's records.
func (tx *txn) dataProducer() rsm.Producer {
	if tx.isPreparing() && tx.version >= transactionV2 {
		return rsm.Producer{ID: tx.producer.ID, Epoch: tx.producer.Epoch - 1}
	}
	return tx.producer
}

// isDeleted reports whether the topic of tp was deleted after the handler of an Add request checked it.
// Adding it could make aborted records visible:
//  1. The request for the next transaction waits for the markers of a commit.
//  2. The topic is deleted, so its marker is skipped.
//  3. The producer writes to a leader that has not seen the deletion yet, and then aborts.
//  4. After the restore, the marker of the commit covers the records of both transactions.
func (c *Config) isDeleted(tp moldau.TopicPartition) bool {
	return c.Image != nil && !ident.IsInternalTopic(tp.Topic) && c.Image().Topic(tp.Topic) == nil
}

// image returns the present metadata.
func (c *Config) image() *metadata.Image {
	if c.Image == nil {
		return metadata.Empty()
	}
	return c.Image()
}
