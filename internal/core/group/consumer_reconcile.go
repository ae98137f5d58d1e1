package group

import (
	"maps"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/schema"
)

// reconciler is one step of a member towards what it is to have (G-22): it gives up first, and then gets what nobody else has.
type reconciler struct {
	target              assignment
	epoch               int32                            // of wanted
	subscribed          func() topicSet                  // the topics that the member subscribes to
	subscriptionChanged bool                             // these have just changed
	reported            assignment                       // what the member says it has; nil: it says nothing of that
	isOwnedByOther      func(moldau.TopicID, int32) bool // another member has the partition, or has not given it up
}

type topicSet map[moldau.TopicID]bool

// step returns the member as it is after the step.
func (r *reconciler) step(m consumer) consumer {
	switch {
	case m.state == schema.MemberRevoking && r.stillOwnsAny(m.revoking):
		if r.subscriptionChanged {
			return r.revokeUnsubscribed(m)
		}
		return m
	case m.isReconciledTo(r.epoch):
		if r.subscriptionChanged {
			return r.revokeUnsubscribed(m)
		}
		return m
	}
	return r.advance(m)
}

// stillOwnsAny reports whether the member still has partitions that it is to give up, as far as it says.
func (r *reconciler) stillOwnsAny(revoking partitionEpochs) bool {
	if r.reported == nil {
		return true
	}
	for topic, partitions := range r.reported { // order does not matter: any will do
		if slices.ContainsFunc(partitions, func(p int32) bool { _, has := revoking.epochOf(topic, p); return has }) {
			return true
		}
	}
	return false
}

// revokeUnsubscribed takes away the topics that the member does not subscribe to any more; what it is to have instead comes with the next
// epoch.
func (r *reconciler) revokeUnsubscribed(m consumer) consumer {
	subscribed := r.subscribed()
	kept, revoked := partitionEpochs{}, maps.Clone(m.revoking)
	if revoked == nil {
		revoked = partitionEpochs{}
	}
	for topic, partitions := range m.assigned { // order does not matter: topics do not concern one another
		if subscribed[topic] {
			kept[topic] = partitions
			continue
		}
		union := maps.Clone(partitions)
		maps.Copy(union, revoked[topic])
		revoked[topic] = union
	}
	if len(kept) == len(m.assigned) {
		return m
	}
	m.assigned = kept
	if r.stillOwnsAny(revoked) {
		m.state, m.revoking = schema.MemberRevoking, revoked
	}
	return m
}

// advance moves the member towards what it is to have. It stays in its epoch for as long as it has to give up something.
func (r *reconciler) advance(m consumer) consumer {
	subscribed := r.subscribed()
	kept, revoked, hasUnreleased := partitionEpochs{}, partitionEpochs{}, false
	for topic, partitions := range m.assigned { // order does not matter: topics do not concern one another
		for p, since := range partitions { // order does not matter here either
			if _, wanted := slices.BinarySearch(r.target[topic], p); wanted && subscribed[topic] {
				kept.put(topic, p, since)
			} else {
				revoked.put(topic, p, since)
			}
		}
	}
	if len(revoked) > 0 && r.stillOwnsAny(revoked) {
		m.state, m.assigned, m.revoking = schema.MemberRevoking, kept, revoked
		return m
	}
	for topic, partitions := range r.target { // order does not matter: topics do not concern one another
		for _, p := range partitions {
			if _, has := kept.epochOf(topic, p); has || !subscribed[topic] {
				continue
			}
			if r.isOwnedByOther(topic, p) {
				hasUnreleased = true
			} else {
				kept.put(topic, p, r.epoch)
			}
		}
	}
	m.state, m.assigned, m.revoking = schema.MemberStable, kept, partitionEpochs{}
	if hasUnreleased {
		m.state = schema.MemberAwaiting
	}
	if m.epoch != r.epoch {
		m.previousEpoch, m.epoch = m.epoch, r.epoch
	}
	return m
}

func (h partitionEpochs) put(topic moldau.TopicID, partition, epoch int32) {
	if h[topic] == nil {
		h[topic] = map[int32]int32{}
	}
	h[topic][partition] = epoch
}
