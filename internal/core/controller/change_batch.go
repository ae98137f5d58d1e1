package controller

import (
	"iter"
	"math"
	"strconv"
	"strings"

	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/staterecord"
)

// changeBytesMax limits the encoded size of the partition changes of one command, so that they fit
// into one entry of the metadata log. It is enough for about 70,000 elections.
const changeBytesMax = 6 << 20

// changeBatch collects the partition changes of one command. A partition may be changed only once.
type changeBatch struct {
	im       *metadata.Image
	sessions *Sessions // nil means that no broker is suspected or has reported its logs
	// brokers holds the registrations as they will be after the command. It is only used for lookups.
	brokers map[ident.BrokerID]*metadata.Broker
	// lostRecords reports whether a replica may have lost records in a restart. It is set only by a
	// registration.
	lostRecords func(c *partitionChange, replica ident.BrokerID) bool
	defaults    map[brokerSetting]string // caches the broker configs that the method setting reads
	claimed     map[partitionKey]bool    // the partitions that the request has named
	recs        []staterecord.Record
	bytes       int // an upper bound of the encoded partition changes
}

type partitionKey struct {
	topic ident.TopicID
	index int32
}

type brokerSetting struct {
	broker ident.BrokerID
	key    string
}

func newChangeBatch(im *metadata.Image, s *Sessions) *changeBatch {
	b := &changeBatch{
		im:       im,
		sessions: s,
		brokers:  map[ident.BrokerID]*metadata.Broker{},
		defaults: map[brokerSetting]string{},
		claimed:  map[partitionKey]bool{},
	}
	for broker := range im.Brokers() {
		b.brokers[broker.ID] = broker
	}
	return b
}

// changeBroker adds rec, which changes a registration, so that later partition changes see it.
func (b *changeBatch) changeBroker(id ident.BrokerID, rec staterecord.Record) {
	b.recs = append(b.recs, rec)
	b.im, _ /* delta */ = b.im.Apply(b.im.Offset(), b.im.Epoch(), []staterecord.Record{rec})
	b.brokers[id] = b.im.Broker(id)
}

// full reports whether the batch can take no more partition changes.
func (b *changeBatch) full() bool { return b.bytes >= changeBytesMax }

// claim reports whether this is the first time that a request names the partition.
func (b *changeBatch) claim(t *metadata.Topic, index int32) bool {
	key := partitionKey{t.ID, index}
	first := !b.claimed[key]
	b.claimed[key] = true
	return first
}

// partitions iterates over all partitions until the batch is full.
func (b *changeBatch) partitions() iter.Seq2[*metadata.Topic, int32] {
	return func(yield func(*metadata.Topic, int32) bool) {
		for t := range b.im.Topics() {
			for n := range t.Partitions {
				if b.full() || !yield(t, int32(n)) {
					return
				}
			}
		}
	}
}

// reconcile brings every partition in line with the state of the brokers. It depends only on that
// state, so Maintain, which the active controller calls periodically, can finish the work if the
// batch becomes full.
func (b *changeBatch) reconcile() {
	for t, n := range b.partitions() {
		if !b.isSettled(t.Partitions[n]) {
			b.change(t, n).commit()
		}
	}
}

// isSettled reports, without allocating, that reconcile certainly has nothing to change in p.
func (b *changeBatch) isSettled(p *metadata.Partition) bool {
	// Unlike in Kafka, a sole replica stays the leader in the metadata, so that a restart needs no
	// record per partition. Clients see no leader while its broker is fenced (docs/internals/replication.md).
	if len(p.Replicas) == 1 && p.Leader == p.Replicas[0] {
		return true
	}
	extra := p.ReassignmentAndELR() // Original has the replicas from before a running reassignment
	if p.Leader == ident.NoBroker || len(extra.ELR)+len(extra.LastKnownELR)+len(extra.Original) > 0 {
		return false
	}
	for _, id := range p.ISR {
		if b.sessions.Verdict().Suspect(id) != nil { // the controller regards the broker as unhealthy
			return false
		}
		if broker := b.brokers[id]; broker == nil || !broker.Active() || !broker.DirectoryOnline(p.Directory(id)) {
			return false
		}
	}
	return true
}

// The topic configs that affect elections.
const (
	minISRKey  = "min.insync.replicas"
	uncleanKey = "unclean.leader.election.enable"
)

// setting returns the value that a topic config has on a registered broker, or "" for the default.
// Brokers can differ in their static config, so the controller's own does not apply.
func (b *changeBatch) setting(t *metadata.Topic, id ident.BrokerID, key string) string {
	if v, ok := b.im.Config(metadata.Resource{Type: staterecord.TopicResource, Name: t.Name})[key]; ok {
		return strings.TrimSpace(v)
	}
	v, ok := b.defaults[brokerSetting{id, key}]
	if !ok {
		v = strings.TrimSpace(brokerDefault(b.im, b.brokers[id], key))
		b.defaults[brokerSetting{id, key}] = v
	}
	return v
}

// brokerDefault returns the dynamic or else the static value of a broker config, or "".
func brokerDefault(im *metadata.Image, b *metadata.Broker, key string) string {
	// The broker's own config comes before the default for all brokers, whose resource has no name.
	for _, r := range []metadata.Resource{brokerResource(b.ID), {Type: staterecord.BrokerResource}} {
		if v, ok := im.Config(r)[key]; ok {
			return v
		}
	}
	for _, s := range b.Settings {
		if s.Name == key {
			return s.Value
		}
	}
	return ""
}

// configuredMinISR returns the lowest min.insync.replicas of the topic on any of the replicas.
// Whichever of them leads, its high watermark stands still while the ISR is smaller than that. The
// result is math.MaxInt if no replica is registered, so callers limit it to the replication factor.
// That factor also decides the default.
func (b *changeBatch) configuredMinISR(t *metadata.Topic, replicas []ident.BrokerID, factor int) int {
	lowest := math.MaxInt
	for _, id := range replicas {
		if b.brokers[id] == nil {
			continue
		}
		n := metadata.EffectiveMinISR(metadata.AutoMinISR, factor)
		if v := b.setting(t, id, minISRKey); v != "" {
			n, _ = strconv.Atoi(v) // validated when it was set; 0 is safe
		}
		lowest = min(lowest, max(n, 1)) // the leader alone is an ISR of one
	}
	return lowest
}

// allowsUnclean reports whether unclean.leader.election.enable is set for the topic on a broker.
func (b *changeBatch) allowsUnclean(t *metadata.Topic, id ident.BrokerID) bool {
	return b.brokers[id] != nil && strings.EqualFold(b.setting(t, id, uncleanKey), "true")
}
