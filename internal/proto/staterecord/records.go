package staterecord

import "github.com/moldau/moldau/internal/proto/ident"

// Endpoint is a broker listener: its name, the advertised host and port, and Kafka's ID of the
// security protocol (0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL).
type Endpoint struct {
	Name             string
	Host             string
	Port             uint16
	SecurityProtocol int16
}

// Feature is the range of levels of a feature that a broker supports.
type Feature struct {
	Name string
	Min  int16
	Max  int16
}

// moldauTag is the ID of a tagged field that Apache Kafka does not have. Kafka numbers its own from
// 0, and skips those that it does not know.
const moldauTag = 10000

// Setting is one entry of a broker's static config.
type Setting struct {
	Name  string
	Value string
}

// RegisterBroker registers a broker, replacing any previous registration. Versions 0–4.
type RegisterBroker struct {
	Broker          ident.BrokerID
	Incarnation     ident.UUID
	Epoch           ident.BrokerEpoch
	Endpoints       []Endpoint
	Features        []Feature
	Rack            *string // nil: none
	Fenced          bool
	ShuttingDown    bool // in controlled shutdown; version 1
	LogDirs         []ident.DirectoryID
	CordonedLogDirs []ident.DirectoryID // accept no new replicas; nil if not reported; version 4
	Settings        []Setting           // static configs that the controller needs; version 4, Moldau only
}

// Type is RegisterBrokerType.
func (*RegisterBroker) Type() Type { return RegisterBrokerType }

// fields reads or writes the fields in wire order, depending on c. A tag has the number of a tagged
// field, whether it is written, and its encoding. minBytes is the smallest size of an array
// element.
func (r *RegisterBroker) fields(c *codec) {
	int32Field(c, &r.Broker)
	if c.version >= 2 {
		var migratingFromZooKeeper bool // unused: ZooKeeper migration ended with Kafka 3.9
		c.bool(&migratingFromZooKeeper)
	}
	c.uuid(&r.Incarnation)
	int64Field(c, &r.Epoch)
	array(c, &r.Endpoints, 7 /* minBytes */, func(e *Endpoint) {
		c.string(&e.Name)
		c.string(&e.Host)
		c.uint16(&e.Port)
		c.int16(&e.SecurityProtocol)
		c.tags()
	})
	array(c, &r.Features, 6 /* minBytes */, func(f *Feature) {
		c.string(&f.Name)
		c.int16(&f.Min)
		c.int16(&f.Max)
		c.tags()
	})
	c.nullableString(&r.Rack)
	c.bool(&r.Fenced)
	if c.version >= 1 {
		c.bool(&r.ShuttingDown)
	}
	var tagged []tag
	if c.version >= 3 {
		tagged = append(tagged, tag{0, len(r.LogDirs) > 0, func(c *codec) { c.uuids(&r.LogDirs) }})
	}
	if c.version >= 4 {
		tagged = append(tagged, tag{1, r.CordonedLogDirs != nil, func(c *codec) {
			c.nullableUUIDs(&r.CordonedLogDirs)
		}},
			tag{moldauTag, len(r.Settings) > 0, func(c *codec) {
				array(c, &r.Settings, 2 /* minBytes */, func(s *Setting) {
					c.string(&s.Name)
					c.string(&s.Value)
				})
			}})
	}
	c.tags(tagged...)
}

// UnregisterBroker removes a broker's registration.
type UnregisterBroker struct {
	Broker ident.BrokerID
	Epoch  ident.BrokerEpoch
}

// Type is UnregisterBrokerType.
func (*UnregisterBroker) Type() Type { return UnregisterBrokerType }

func (b *UnregisterBroker) fields(c *codec) {
	int32Field(c, &b.Broker)
	int64Field(c, &b.Epoch)
	c.tags()
}

// Topic creates a topic that has no partitions yet.
type Topic struct {
	Name string
	ID   ident.TopicID
	// Restoration is set if the topic was deleted and has been restored. Moldau only.
	Restoration *Restoration
	// CreatedMs is when the topic was created, in Unix milliseconds, or 0 if that is unknown. Moldau only.
	CreatedMs int64
}

const createdTag = moldauTag + 2

// Type is TopicType.
func (*Topic) Type() Type { return TopicType }

func (t *Topic) fields(c *codec) {
	c.string(&t.Name)
	c.uuid(&t.ID)
	c.tags(
		tag{restorationTag, t.Restoration != nil, func(c *codec) {
			if t.Restoration == nil {
				t.Restoration = new(Restoration)
			}
			t.Restoration.fields(c)
		}},
		tag{createdTag, t.CreatedMs != 0, func(c *codec) { int64Field(c, &t.CreatedMs) }},
	)
}

// Partition creates a partition of a topic. Versions 0–2.
type Partition struct {
	Partition      int32
	TopicID        ident.TopicID
	Replicas       []ident.BrokerID
	ISR            []ident.BrokerID
	Removing       []ident.BrokerID
	Adding         []ident.BrokerID
	Leader         ident.BrokerID
	LeaderEpoch    ident.LeaderEpoch
	PartitionEpoch int32
	Directories    []ident.DirectoryID // one per replica, or none; version 1
	Recovering     int8                // leader recovery state: 0 recovered, 1 recovering from an unclean election
	ELR            []ident.BrokerID    // eligible leader replicas, nil: none; version 2
	LastKnownELR   []ident.BrokerID    // version 2
	Original       []ident.BrokerID    // the replicas before a running reassignment; version 2, Moldau only
	Elections      Elections           // the epochs of the last elections outside the ISR; version 2, Moldau only
}

// Type is PartitionType.
func (*Partition) Type() Type { return PartitionType }

func (p *Partition) fields(c *codec) {
	int32Field(c, &p.Partition)
	c.uuid(&p.TopicID)
	c.brokers(&p.Replicas)
	c.brokers(&p.ISR)
	c.brokers(&p.Removing)
	c.brokers(&p.Adding)
	int32Field(c, &p.Leader)
	int32Field(c, &p.LeaderEpoch)
	int32Field(c, &p.PartitionEpoch)
	if c.version >= 1 {
		c.uuids(&p.Directories)
	}
	tagged := []tag{{0, p.Recovering != 0, func(c *codec) { c.int8(&p.Recovering) }}}
	if c.version >= 2 {
		tagged = append(tagged,
			tag{1, p.ELR != nil, func(c *codec) { c.nullableBrokers(&p.ELR) }},
			tag{2, p.LastKnownELR != nil, func(c *codec) { c.nullableBrokers(&p.LastKnownELR) }},
			tag{moldauTag, p.Original != nil, func(c *codec) { c.nullableBrokers(&p.Original) }},
			tag{electionsTag, p.Elections != Elections{}, p.Elections.fields})
	}
	c.tags(tagged...)
}

// ResourceType is the type of resource that a config belongs to. The numbers are those of the wire
// protocol.
type ResourceType int8

// The kinds of resources that have a configuration.
const (
	TopicResource         ResourceType = 2
	BrokerResource        ResourceType = 4 // an empty name: the default of all brokers
	BrokerLoggerResource  ResourceType = 8 // never stored
	ClientMetricsResource ResourceType = 16
	GroupResource         ResourceType = 32

	// The remaining types are private to Moldau, and no request can name them.

	// QuorumResource records why former voters are missing from the metadata quorum.
	QuorumResource ResourceType = 100
	// OwnerResource records the cluster's ownership of objects in remote storage.
	OwnerResource ResourceType = 101
	// StaticUsersResource names the SASL users in the static config of a dedicated controller.
	StaticUsersResource ResourceType = 110
	// RevokedResource holds the former SCRAM credentials of users. Its values are secret.
	RevokedResource ResourceType = 111
	// AuthorizerResource marks a cluster that has denied what no ACL allows.
	AuthorizerResource ResourceType = 115
	// RegistryResource counts the schema IDs that were skipped after losses of metadata.
	RegistryResource ResourceType = 120
	// BackupResource marks a cluster that was restored as a copy, to run beside its original.
	BackupResource ResourceType = 125
)

// Config sets one configuration entry of a resource, or with a nil value removes it.
type Config struct {
	ResourceType ResourceType
	ResourceName string
	Name         string
	Value        *string
}

// Type is ConfigType.
func (*Config) Type() Type { return ConfigType }

func (cfg *Config) fields(c *codec) {
	c.int8((*int8)(&cfg.ResourceType))
	c.string(&cfg.ResourceName)
	c.string(&cfg.Name)
	c.nullableString(&cfg.Value)
	c.tags()
}

// NoLeaderChange in PartitionChange.Leader leaves the leader and its epoch as they are.
const NoLeaderChange ident.BrokerID = -2

// NoRecoveryChange in PartitionChange.Recovering leaves the leader recovery state as it is.
const NoRecoveryChange int8 = -1

// PartitionChange updates some fields of a partition; a nil slice leaves its field unchanged.
// Create one with NewPartitionChange. Versions 0–2.
type PartitionChange struct {
	Partition    int32
	TopicID      ident.TopicID
	ISR          []ident.BrokerID
	Leader       ident.BrokerID // any value but NoLeaderChange bumps the leader epoch
	Replicas     []ident.BrokerID
	Removing     []ident.BrokerID
	Adding       []ident.BrokerID
	Recovering   int8                // 0, 1 or NoRecoveryChange
	ELR          []ident.BrokerID    // version 2
	LastKnownELR []ident.BrokerID    // version 2
	Directories  []ident.DirectoryID // version 1
	Original     []ident.BrokerID    // the replicas before a running reassignment; version 2, Moldau only
	Unclean      bool                // an unclean election that an operator has allowed; version 2, Moldau only
	// SkippedEpochs is added to the leader epoch, if Leader bumps it. Other records may have been
	// written in those epochs: before metadata was lost, or by a cluster that runs on a backup or
	// on cloned disks of this one. It needs version 2.
	SkippedEpochs ident.LeaderEpoch
}

// NewPartitionChange returns a PartitionChange that changes nothing.
func NewPartitionChange() *PartitionChange {
	return &PartitionChange{Leader: NoLeaderChange, Recovering: NoRecoveryChange}
}

// Type is PartitionChangeType.
func (*PartitionChange) Type() Type { return PartitionChangeType }

func (p *PartitionChange) fields(c *codec) {
	int32Field(c, &p.Partition)
	c.uuid(&p.TopicID)
	// Unlike a list built with append, a literal does not allocate. A failover writes many of these.
	v1 := c.version >= 1
	v2 := c.version >= 2
	c.tags(
		tag{0, p.ISR != nil, func(c *codec) { c.nullableBrokers(&p.ISR) }},
		tag{1, p.Leader != NoLeaderChange, func(c *codec) { int32Field(c, &p.Leader) }},
		tag{2, p.Replicas != nil, func(c *codec) { c.nullableBrokers(&p.Replicas) }},
		tag{3, p.Removing != nil, func(c *codec) { c.nullableBrokers(&p.Removing) }},
		tag{4, p.Adding != nil, func(c *codec) { c.nullableBrokers(&p.Adding) }},
		tag{5, p.Recovering != NoRecoveryChange, func(c *codec) { c.int8(&p.Recovering) }},
		tag{6, v2 && p.ELR != nil, func(c *codec) { c.nullableBrokers(&p.ELR) }},
		tag{7, v2 && p.LastKnownELR != nil, func(c *codec) { c.nullableBrokers(&p.LastKnownELR) }},
		tag{8, v1 && p.Directories != nil, func(c *codec) { c.nullableUUIDs(&p.Directories) }},
		tag{moldauTag, v2 && p.Original != nil, func(c *codec) { c.nullableBrokers(&p.Original) }},
		tag{uncleanTag, v2 && p.Unclean, func(c *codec) { c.bool(&p.Unclean) }},
		// The tag is named after the ownership of objects in tiered storage. A cluster skips epochs
		// when another one, such as its clone, may have written to those objects.
		tag{ownerTag, v2 && p.SkippedEpochs != 0, func(c *codec) { int32Field(c, &p.SkippedEpochs) }},
	)
}

// FenceBroker takes a broker out of service until it is unfenced.
type FenceBroker struct {
	Broker ident.BrokerID
	Epoch  ident.BrokerEpoch
}

// Type is FenceBrokerType.
func (*FenceBroker) Type() Type { return FenceBrokerType }

func (b *FenceBroker) fields(c *codec) {
	int32Field(c, &b.Broker)
	int64Field(c, &b.Epoch)
	c.tags()
}

// UnfenceBroker takes a registered broker into service.
type UnfenceBroker struct {
	Broker ident.BrokerID
	Epoch  ident.BrokerEpoch
}

// Type is UnfenceBrokerType.
func (*UnfenceBroker) Type() Type { return UnfenceBrokerType }

func (b *UnfenceBroker) fields(c *codec) {
	int32Field(c, &b.Broker)
	int64Field(c, &b.Epoch)
	c.tags()
}

// RemoveTopic deletes a topic, its partitions and its configuration.
type RemoveTopic struct {
	TopicID ident.TopicID
	// DeletedMs is the time in Unix milliseconds. If it is set, the topic can be restored until another
	// RemoveTopic without a time follows. Moldau only.
	DeletedMs int64
}

// Type is RemoveTopicType.
func (*RemoveTopic) Type() Type { return RemoveTopicType }

func (r *RemoveTopic) fields(c *codec) {
	c.uuid(&r.TopicID)
	c.tags(tag{moldauTag, r.DeletedMs != 0, func(c *codec) { int64Field(c, &r.DeletedMs) }})
}

// FeatureLevel finalises a feature at a level; level 0 disables it.
type FeatureLevel struct {
	Name  string
	Level int16
}

// Type is FeatureLevelType.
func (*FeatureLevel) Type() Type { return FeatureLevelType }

func (l *FeatureLevel) fields(c *codec) {
	c.string(&l.Name)
	c.int16(&l.Level)
	c.tags()
}

// ProducerIDs allocates a block of producer IDs to a broker, from the previous record's Next up to
// but excluding this record's.
type ProducerIDs struct {
	Broker ident.BrokerID
	Epoch  ident.BrokerEpoch
	Next   ident.ProducerID // the first unallocated ID
}

// Type is ProducerIDsType.
func (*ProducerIDs) Type() Type { return ProducerIDsType }

func (p *ProducerIDs) fields(c *codec) {
	int32Field(c, &p.Broker)
	int64Field(c, &p.Epoch)
	int64Field(c, &p.Next)
	c.tags()
}

// BrokerRegistrationChange updates some fields of a broker's registration. Versions 0–3.
type BrokerRegistrationChange struct {
	Broker          ident.BrokerID
	Epoch           ident.BrokerEpoch
	Fenced          int8                // 1 fences, -1 unfences, 0 leaves it
	ShuttingDown    int8                // 1 starts the controlled shutdown, 0 leaves it; version 1
	LogDirs         []ident.DirectoryID // unchanged if empty; version 2
	CordonedLogDirs []ident.DirectoryID // unchanged if nil; version 3
}

// Type is BrokerRegistrationChangeType.
func (*BrokerRegistrationChange) Type() Type { return BrokerRegistrationChangeType }

func (r *BrokerRegistrationChange) fields(c *codec) {
	int32Field(c, &r.Broker)
	int64Field(c, &r.Epoch)
	tagged := []tag{{0, r.Fenced != 0, func(c *codec) { c.int8(&r.Fenced) }}}
	if c.version >= 1 {
		tagged = append(tagged, tag{1, r.ShuttingDown != 0, func(c *codec) { c.int8(&r.ShuttingDown) }})
	}
	if c.version >= 2 {
		tagged = append(tagged, tag{2, len(r.LogDirs) > 0, func(c *codec) { c.uuids(&r.LogDirs) }})
	}
	if c.version >= 3 {
		tagged = append(tagged, tag{3, r.CordonedLogDirs != nil, func(c *codec) {
			c.nullableUUIDs(&r.CordonedLogDirs)
		}})
	}
	c.tags(tagged...)
}
