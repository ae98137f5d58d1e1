package controller

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// Maintain returns the next batch of records that no request triggers. Call it periodically, and
// again at once if it returns records. In this order, it
//
//  1. raises the leader epochs and makes the other partition changes that did not fit into the
//     batch of an earlier command, and
//  2. adds replicas to the internal topics.
//
// It returns at once if it has already found nothing to do in im. A change of the suspects ends
// that. A change of env alone has no effect until the next metadata record.
func Maintain(im *metadata.Image, s *Sessions, env Env) []staterecord.Record {
	if s.maintained == im.Offset() {
		return nil
	}
	if env.Config.Authorization.DeniesByDefault() && !im.HasDeniedByDefault() {
		return []staterecord.Record{metadata.MarkAsDenyingByDefault()}
	}
	// A topic whose remote objects another cluster has come to own skips many leader epochs, so
	// that the two clusters do not write different records in one epoch. Topics that did not fit
	// into the batch of that change were marked instead.
	if recs := skipEpochsOfMarkedTopics(im); len(recs) > 0 {
		return recs
	}
	batch := newChangeBatch(im, s)
	batch.reconcile() // brings each partition's leader, ISR and ELR in line with the brokers' state
	if len(batch.recs) > 0 {
		return batch.recs
	}
	growInternalTopic(batch, im.Topic(ident.OffsetsTopic), env.Config.OffsetsTopic)
	growInternalTopic(batch, im.Topic(ident.TransactionTopic), env.Config.TransactionTopic)
	growInternalTopic(batch, im.Topic(ident.ShareTopic), env.Config.ShareTopic)
	if len(batch.recs) == 0 {
		s.maintained = im.Offset()
	}
	return batch.recs
}

// The replication factor and min ISR of an internal topic if they are not configured. A cluster with
// fewer brokers uses lower values until it grows.
const (
	defaultInternalFactor = metadata.SafeReplicationFactor
	defaultInternalMinISR = 2
)

// growInternalTopic reassigns the partitions of an internal topic that have fewer replicas than
// configured, as far as there are active brokers. t may be nil.
func growInternalTopic(batch *changeBatch, t *metadata.Topic, settings config.InternalTopic) {
	if t == nil {
		return
	}
	placer := newReplicaPlacer(batch.im)
	factor := int(cmp.Or(settings.ReplicationFactor, defaultInternalFactor))
	from, to := 0, 0 // the old and the new replica count of the last reassigned partition
	for n, p := range t.Partitions {
		if batch.full() || len(p.Replicas) >= factor {
			continue
		}
		isReassigning := p.ReassignmentAndELR().Original != nil
		if isReassigning || batch.im.Leader(p) == ident.NoBroker {
			continue
		}
		target := placer.extend(uint64(n), p.Replicas, factor)
		if len(target) == len(p.Replicas) {
			continue
		}
		// Rotate the preferred leaders, which would otherwise all remain on the first broker.
		slices.Sort(target)
		first := n % len(target)
		c := batch.change(t, int32(n))
		c.reassign(slices.Concat(target[first:], target[:first]))
		c.commit()
		from, to = len(p.Replicas), len(target)
	}
	// Raise a min ISR that was lowered because the topic was created with too few brokers. For each
	// partition, it takes effect when the reassignment completes. The offsets topic has none of its
	// own.
	current := batch.im.Config(metadata.Resource{Type: staterecord.TopicResource, Name: t.Name})[minISRKey]
	usesDefaultMinISR := t.Name != ident.OffsetsTopic && settings.MinInSyncReplicas == 0
	wasLowered := from < defaultInternalMinISR && current == strconv.Itoa(from)
	if usesDefaultMinISR && wasLowered && to > from {
		value := strconv.Itoa(defaultInternalMinISR)
		batch.recs = append(batch.recs, &staterecord.Config{
			ResourceType: staterecord.TopicResource,
			ResourceName: t.Name,
			Name:         minISRKey,
			Value:        &value,
		})
	}
}
