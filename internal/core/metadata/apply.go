package metadata

import (
	"maps"
	"slices"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/schema"
)

// Apply returns the Image that results from applying recs, and the Delta to it. offset and epoch
// belong to the last record; if recs is empty, only they advance. The new Image retains the
// records' slices.
//
// Apply never fails. A record that does not match the Image, such as a change to an unknown
// partition or a fence with a stale broker epoch, is ignored, so all replicas compute the same
// result.
func (im *Image) Apply(offset moldau.Offset, epoch ident.LeaderEpoch, recs []schema.Record) (*Image, *Delta) {
	next := *im
	next.offset, next.epoch = offset, epoch
	e := imageBuilder{im: &next, topics: map[ident.TopicID]*Topic{}, configs: map[Resource]map[string]string{}}
	for _, r := range recs {
		e.apply(r)
		next.history.add(r, epoch, offset)
	}
	return e.im, &Delta{Old: im, New: e.im, topics: e.topicOrder, resources: e.configOrder, remoteLogs: e.remoteLogs}
}

// imageBuilder builds the next Image by copy-on-write. It modifies its own copies in place until
// the Image is published.
type imageBuilder struct {
	im          *Image
	topics      map[ident.TopicID]*Topic       // copied topics; nil if removed
	topicOrder  []ident.TopicID                // keys of topics in insertion order
	configs     map[Resource]map[string]string // copied configs; nil if removed
	configOrder []Resource                     // keys of configs in insertion order
	remoteLogs  []partitionKey                 // changed remote logs, with duplicates
}

func (e *imageBuilder) apply(r schema.Record) {
	switch r := r.(type) {
	case *schema.RegisterBroker:
		e.registerBroker(r)
	case *schema.UnregisterBroker:
		if b := e.im.Broker(r.Broker); b != nil && b.Epoch == r.Epoch {
			e.im.brokers = e.im.brokers.remove(r.Broker)
		}
	case *schema.FenceBroker:
		e.changeBroker(r.Broker, r.Epoch, func(b *Broker) { b.Fenced = true })
	case *schema.UnfenceBroker:
		e.changeBroker(r.Broker, r.Epoch, func(b *Broker) { b.Fenced = false })
	case *schema.BrokerRegistrationChange:
		e.changeBroker(r.Broker, r.Epoch, func(b *Broker) { changeRegistration(b, r) })
	case *schema.Topic:
		e.createTopic(r)
	case *schema.RemoveTopic:
		e.removeTopic(r.TopicID)
	case *schema.Partition:
		e.addPartition(r)
	case *schema.PartitionChange:
		e.changePartition(r)
	case *schema.Config:
		e.setConfig(Resource{r.ResourceType, r.ResourceName}, r.Name, r.Value)
	case *schema.ScramCredential:
		e.im.credentials = e.im.credentials.set(credentialKey{r.User, r.Mechanism}, r)
	case *schema.RemoveScramCredential:
		e.im.credentials = e.im.credentials.remove(credentialKey{r.User, r.Mechanism})
	case *schema.ClientQuota:
		e.setQuota(r)
	case *schema.AccessControl:
		e.im.acls = e.im.acls.add(r)
	case *schema.RemoveAccessControl:
		e.im.acls = e.im.acls.remove(r.ID)
	case *schema.FeatureLevel:
		e.im.features = e.im.features.set(r.Name, max(r.Level, 0))
	case *schema.ProducerIDs:
		e.im.nextProducerID = max(e.im.nextProducerID, r.Next)
	case *schema.RemoteLog:
		e.changeRemoteLog(r)
	case *schema.AttachRemoteLogs:
		e.attachRemoteLogs(r)
	case *schema.RemoteTombstone:
		e.im.tombstones = e.im.tombstones.set(r.TopicID, r)
	case *schema.RemoveRemoteTombstone:
		e.im.tombstones = e.im.tombstones.remove(r.TopicID)
	}
}

// registerBroker registers a broker and, for a new incarnation, bumps the leader epoch of every
// partition it leads. The restarted broker may have lost unflushed records, and clients detect that
// only through a higher leader epoch (KIP-320). Bumping here takes one record per broker instead of
// one per partition.
func (e *imageBuilder) registerBroker(r *schema.RegisterBroker) {
	before := e.im.Broker(r.Broker)
	e.im.brokers = e.im.brokers.set(r.Broker, &Broker{
		ID: r.Broker, Incarnation: r.Incarnation, Epoch: r.Epoch, Endpoints: nilIfEmpty(r.Endpoints), Features: nilIfEmpty(r.Features),
		Rack: r.Rack, Fenced: r.Fenced, ShuttingDown: r.ShuttingDown, LogDirs: nilIfEmpty(r.LogDirs), CordonedLogDirs: nilIfEmpty(r.CordonedLogDirs),
		Settings: nilIfEmpty(r.Settings),
	})
	if before != nil && before.Incarnation == r.Incarnation {
		return
	}
	for id, t := range e.im.topicsByID.all() {
		for i, p := range t.Partitions {
			if p.Leader != r.Broker {
				continue
			}
			bumped := *p
			bumped.LeaderEpoch++
			bumped.PartitionEpoch++
			e.mutableTopic(id).Partitions[i] = &bumped
		}
	}
}

// changeBroker applies change to a copy of the broker's registration, unless epoch is stale.
func (e *imageBuilder) changeBroker(id ident.BrokerID, epoch ident.BrokerEpoch, change func(*Broker)) {
	b := e.im.Broker(id)
	if b == nil || b.Epoch != epoch {
		return
	}
	changed := *b
	change(&changed)
	e.im.brokers = e.im.brokers.set(id, &changed)
}

func changeRegistration(b *Broker, r *schema.BrokerRegistrationChange) {
	switch r.Fenced {
	case 1:
		b.Fenced = true
	case -1:
		b.Fenced = false
	}
	if r.ShuttingDown == 1 {
		b.ShuttingDown = true
	}
	if len(r.LogDirs) > 0 {
		b.LogDirs = r.LogDirs
	}
	if r.CordonedLogDirs != nil {
		b.CordonedLogDirs = nilIfEmpty(r.CordonedLogDirs)
	}
}

// mutableTopic returns the builder's own copy of a topic, or nil if the topic does not exist.
func (e *imageBuilder) mutableTopic(id ident.TopicID) *Topic {
	if t, ok := e.topics[id]; ok {
		return t
	}
	t := e.im.TopicByID(id)
	if t == nil {
		return nil
	}
	clone := &Topic{t.Name, t.ID, slices.Clone(t.Partitions)}
	e.setTopic(clone)
	return clone
}

func (e *imageBuilder) setTopic(t *Topic) {
	e.touchTopic(t.ID, t)
	e.im.topics = e.im.topics.set(t.Name, t)
	e.im.topicsByID = e.im.topicsByID.set(t.ID, t)
}

func (e *imageBuilder) touchTopic(id ident.TopicID, t *Topic) {
	if _, ok := e.topics[id]; !ok {
		e.topicOrder = append(e.topicOrder, id)
	}
	e.topics[id] = t
}

func (e *imageBuilder) createTopic(r *schema.Topic) {
	if e.im.Topic(r.Name) != nil || e.im.TopicByID(r.ID) != nil {
		return
	}
	e.setTopic(&Topic{Name: r.Name, ID: r.ID})
	e.im.lastTopicCreation = e.im.offset
}

func (e *imageBuilder) removeTopic(id ident.TopicID) {
	t := e.im.TopicByID(id)
	if t == nil {
		return
	}
	e.touchTopic(id, nil)
	e.im.partitions -= len(t.Partitions)
	for _, p := range t.Partitions {
		e.countLeaderless(p, -1)
	}
	e.im.topics = e.im.topics.remove(t.Name)
	e.im.topicsByID = e.im.topicsByID.remove(id)
	e.im.remoteLogs, e.im.stagedLogs = withoutTopic(e.im.remoteLogs, id), withoutTopic(e.im.stagedLogs, id)
	if r := (Resource{schema.TopicResource, t.Name}); e.im.Config(r) != nil {
		e.touchConfig(r, nil)
		e.im.configs = e.im.configs.remove(r)
	}
}

// addPartition appends a partition to its topic. It ignores the record unless the partition index
// is the next in sequence.
func (e *imageBuilder) addPartition(r *schema.Partition) {
	t := e.mutableTopic(r.TopicID)
	if t == nil || int(r.Partition) != len(t.Partitions) {
		return
	}
	p := &Partition{
		Leader: r.Leader, LeaderEpoch: r.LeaderEpoch, PartitionEpoch: r.PartitionEpoch, Replicas: nilIfEmpty(r.Replicas), ISR: nilIfEmpty(r.ISR),
		Directories: nilIfEmpty(r.Directories), Recovering: r.Recovering == 1, Elections: r.Elections,
	}
	p.setReassignmentAndELR(ReassignmentAndELR{nilIfEmpty(r.Removing), nilIfEmpty(r.Adding), nilIfEmpty(r.ELR), nilIfEmpty(r.LastKnownELR), nilIfEmpty(r.Original)})
	t.Partitions = append(t.Partitions, p)
	e.im.partitions++
	e.countLeaderless(p, 1)
}

func (e *imageBuilder) changePartition(r *schema.PartitionChange) {
	t := e.im.TopicByID(r.TopicID)
	if t == nil || r.Partition < 0 || int(r.Partition) >= len(t.Partitions) {
		return
	}
	p := *t.Partitions[r.Partition]
	p.PartitionEpoch++
	if r.Leader != schema.NoLeaderChange {
		e.countLeaderless(&p, -1)
		p.Leader = r.Leader
		e.countLeaderless(&p, 1)
		p.LeaderEpoch += 1 + max(r.SkippedEpochs, 0)
	}
	if r.Recovering != schema.NoRecoveryChange {
		p.Recovering = r.Recovering == 1
	}
	p.recordElection(t.Partitions[r.Partition], r)
	replace(&p.Replicas, r.Replicas)
	replace(&p.ISR, r.ISR)
	replace(&p.Directories, r.Directories)
	extra := p.ReassignmentAndELR()
	replace(&extra.Removing, r.Removing)
	replace(&extra.Adding, r.Adding)
	replace(&extra.ELR, r.ELR)
	replace(&extra.LastKnownELR, r.LastKnownELR)
	replace(&extra.Original, r.Original)
	p.setReassignmentAndELR(extra)
	e.mutableTopic(r.TopicID).Partitions[r.Partition] = &p
}

// countLeaderless adds n to the number of leaderless partitions if p is one.
func (e *imageBuilder) countLeaderless(p *Partition, n int) {
	if p.Leader == ident.NoBroker {
		e.im.leaderless += n
	}
}

// replace sets *old to new unless new is nil, which in a change record means unchanged.
func replace[T any](old *[]T, new []T) {
	if new != nil {
		*old = nilIfEmpty(new)
	}
}

// nilIfEmpty normalizes an empty slice to nil, so that equal Images compare equal.
func nilIfEmpty[T any](s []T) []T {
	if len(s) == 0 {
		return nil
	}
	return s
}

// setConfig sets key to *value, or deletes it if value is nil.
func (e *imageBuilder) setConfig(r Resource, key string, value *string) {
	entries := e.configs[r]
	if entries == nil {
		before := e.im.Config(r)
		if _, ok := before[key]; !ok && value == nil {
			return
		}
		entries = maps.Clone(before)
		if entries == nil {
			entries = map[string]string{}
		}
		e.touchConfig(r, entries)
		e.im.configs = e.im.configs.set(r, entries)
	}
	if value != nil {
		entries[key] = *value
		return
	}
	delete(entries, key)
	if len(entries) == 0 {
		e.touchConfig(r, nil)
		e.im.configs = e.im.configs.remove(r)
	}
}

func (e *imageBuilder) touchConfig(r Resource, m map[string]string) {
	if _, ok := e.configs[r]; !ok {
		e.configOrder = append(e.configOrder, r)
	}
	e.configs[r] = m
}
