package config

import (
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/moldau/moldau/internal/kit/saturate"
	"github.com/moldau/moldau/internal/proto/ident"
)

// Broker is the typed, validated configuration of one node. Sizes are in bytes.
type Broker struct {
	NodeID    ident.BrokerID
	NodeIDSet bool     // false: NodeID is the default, and a stored or assigned ID takes its place
	Roles     []string // broker, controller or both; see IsBroker and IsController
	Rack      string   // empty: none

	ClusterID string // empty: the ID in the log directories, or a random one for a new cluster

	Listeners               []Listener // for clients and brokers; empty on a dedicated controller
	ControllerListeners     []Listener // for controller APIs; may be empty
	AdvertisedListeners     []Listener // Host "": the machine's host name; Port 0: the bound port
	AdvertisedControllers   []Listener // advertised to clients of the controller listeners
	ControllerListenerNames []string   // in upper case
	InterBrokerListener     string     // a name among Listeners; empty on a dedicated controller
	FormerListener          string     // a name among Listeners, which other nodes may still use as theirs; or empty
	HTTPListener            string     // host:port; empty: off
	ReadyDNS                ReadyDNS   // the DNS name that must resolve to this node before it is ready

	Console Console // the web console

	Authorization Authorization
	// Security has an entry for each of Listeners and ControllerListenerNames, by name.
	Security               map[string]Security
	HTTPSecurity           Security // PLAINTEXT or SSL
	hasDefaultHTTPProtocol bool
	HTTPAPIs               HTTPAPIs // the schema registry, and producing and consuming over HTTP
	// UnauthenticatedRequestMaxBytes is the maximum size of a request before a SASL login.
	UnauthenticatedRequestMaxBytes int32

	Quorum      Quorum
	Membership  Membership // the broker's heartbeats and session with the controller
	Elections   Elections  // the preferred and unclean elections that the controller starts by itself
	Replication Replication

	LogDirs         []string // at least one
	CordonedLogDirs []string // those of LogDirs that get no new replicas (KIP-1066)
	MetadataLogDir  string
	// MoveBytesPerSecond bounds moves of replicas between log directories.
	MoveBytesPerSecond int64
	DiskReserve        int64 // bytes reserved on each volume; negative: automatic
	// UndeleteRetention is how long deleted records can be restored; 0 if none are kept.
	UndeleteRetention time.Duration

	NumPartitions            int32 // default for new topics
	DefaultReplicationFactor int16 // applies only if it is set; see controller.DefaultReplicationFactor
	AutoCreateTopics         bool
	DeleteTopicEnable        bool
	OffsetsTopic             InternalTopic
	TransactionTopic         InternalTopic
	ShareTopic               InternalTopic
	ShareCoordinatorLoops    int32 // share.coordinator.threads

	Groups       Groups
	Transactions Transactions

	SocketRequestMaxBytes        int32 // maximum request size
	RequestMemoryBytes           int64 // request memory per listener, which one request may exceed
	MessageMaxBytes              int32 // default maximum batch size of a topic
	ScrubBytesPerSecond          int64 // rate of rereading a log directory to find corruption; 0: off
	FetchMaxBytes                int32 // maximum size of a fetch response
	FetchSessionSlots            int32
	MaxRequestPartitionSizeLimit int32         // partitions in one DescribeTopicPartitions
	RequestTimeout               time.Duration // timeout for requests to other nodes

	ConnectionsMaxIdle           time.Duration // negative: no limit
	MaxConnections               int32
	MaxConnectionsPerIP          int32
	MaxConnectionsPerIPOverrides map[string]int32 // overrides of MaxConnectionsPerIP, by IP address
	MaxConnectionCreationRate    int32            // per second
	SocketSendBufferBytes        int32            // -1: the operating system's choice
	SocketReceiveBufferBytes     int32            // -1: the operating system's choice

	// The limits of single listeners, by name. They apply in addition to the broker-wide limits.
	ListenerMaxConnections         map[string]int32
	ListenerConnectionCreationRate map[string]int32

	QuotaWindows  QuotaWindows
	ClientMetrics ClientMetricsLimits

	Cleaner       Cleaner
	RemoteStorage RemoteStorage

	RetentionCheckInterval        time.Duration
	FlushCheckpointInterval       time.Duration // for recovery points
	StartOffsetCheckpointInterval time.Duration // for log start offsets
	ProducerExpiryCheckInterval   time.Duration // for expiring idle producers
	HWCheckpointInterval          time.Duration // for high watermarks
	RecoveryThreadsPerDir         int32
	ProducerIDExpiration          time.Duration // idle time after which producer state expires

	LogFormat string // text or json
	LogLevel  string // debug, info, warn or error
}

// DataDirs returns LogDirs, followed by MetadataLogDir if that is not among them.
func (b *Broker) DataDirs() []string {
	dirs := slices.Clone(b.LogDirs)
	if !slices.Contains(dirs, b.MetadataLogDir) {
		dirs = append(dirs, b.MetadataLogDir)
	}
	return dirs
}

// Groups configures the group coordinator: classic groups, committed offsets and, in Consumers,
// groups that use the consumer protocol (KIP-848).
type Groups struct {
	Loops                  int32 // group.coordinator.threads
	SessionTimeoutMin      time.Duration
	SessionTimeoutMax      time.Duration
	InitialDelay           time.Duration // before the first rebalance of an empty group
	MembersMax             int
	OffsetMetadataBytesMax int // maximum metadata size of a committed offset
	OffsetRetention        time.Duration
	KeepsOverdueOffsets    bool // past OffsetRetention, because that is only the default
	OffsetRetentionCheck   time.Duration
	OffsetsCodec           int32 // compression codec ID for __consumer_offsets
	Consumers              Consumers
	Shares                 Shares // limits of share groups (KIP-932)
	Streams                Streams
}

// Transactions configures the transaction coordinator.
type Transactions struct {
	TimeoutMax time.Duration
	Expiration time.Duration // idle time after which a transactional ID expires
	// VerifyPartitions makes the leader verify with the coordinator that a partition is in the
	// transaction before it accepts writes from transaction version 1 clients.
	VerifyPartitions bool
}

// InternalTopic holds the settings with which a coordinator's internal topic is created.
type InternalTopic struct {
	NumPartitions     int32
	ReplicationFactor int16 // 0: unset, so min(3, brokers) at creation
	MinInSyncReplicas int32 // 0: unset, or the topic has no such key
	SegmentBytes      int32
}

// Cleaner configures the log cleaner. The memory and I/O limits are totals for all concurrent
// compaction passes.
type Cleaner struct {
	Enabled        bool
	Threads        int32
	MapBytes       int64   // memory for the offset maps
	MapLoad        float64 // load factor of an offset map
	BufferBytes    int32   // memory for the read and write buffers
	BytesPerSecond float64
	Backoff        time.Duration
}

const (
	// segmentBytesMin is the minimum of segment.bytes. The keys for internal topics accept less,
	// but such a topic could not be created.
	segmentBytesMin = 1 << 20
	// fetchBytesMax limits the records in a fetch response, so that the response's size, including
	// its headers, fits in the 32-bit length prefix.
	fetchBytesMax = 1 << 30
)

// ResolveBroker builds the broker configuration from the static values (Settings.Static). The error
// lists every invalid value or combination of values; the Broker must not be used if it is non-nil.
// Unknown keys are ignored.
func ResolveBroker(static map[string]string) (Broker, error) {
	return ResolveBrokerLayers(Layers{Static: static})
}

// ResolveBrokerLayers is like ResolveBroker, but the cluster's dynamic configs override the static
// values.
func ResolveBrokerLayers(l Layers) (Broker, error) {
	l.Resource = nil // the overrides of a topic or group do not apply to a broker
	r := reader{layers: l, scope: ScopeBroker}
	r.checkEach()
	if r.err() != nil {
		return Broker{}, r.err()
	}
	var b Broker
	r.readIdentity(&b)
	r.readDirectories(&b)
	r.readListeners(&b)
	r.readInterBrokerListener(&b)
	r.readFormerListener(&b)
	r.readAdvertisedListeners(&b)
	r.readSecurity(&b)
	r.checkClientAuth(&b)
	r.readQuorum(&b)
	r.checkListedAddress(&b)
	r.readMembership(&b)
	r.readReplication(&b)
	r.readTopicDefaults(&b)
	r.readCoordinators(&b)
	r.readRequestLimits(&b)
	r.readConnectionLimits(&b)
	r.readQuotaWindows(&b)
	r.readClientMetricsLimits(&b)
	r.readBackgroundTasks(&b)
	r.readMonitoring(&b)
	r.readCleaner(&b)
	r.readRemoteStorage(&b)
	r.readAuthorization(&b)
	r.readConsole(&b)
	r.readHTTPAPIs(&b)
	r.checkProtections(&b) // rejects keys that ask for a restriction which this broker would not enforce
	if _, err := ResolveTopic(l); err != nil {
		r.fail("defaults of topics: %w", err)
	}
	if err := r.err(); err != nil {
		return Broker{}, err
	}
	return b, nil
}

// checkEach validates each value in isolation. If it records no error, get cannot fail. The layers
// are the dynamic configs of this broker, those of all brokers, and the static values.
func (r *reader) checkEach() {
	for _, layer := range r.layers.brokerLayers() {
		for _, name := range slices.Sorted(maps.Keys(layer.values)) {
			if k, _, ok := LookupBroker(name); ok {
				if err := k.Check(layer.values[name]); err != nil {
					r.fail("%w", err)
				}
			}
		}
	}
}

// readIdentity reads the node ID, roles, rack and cluster ID. broker.id is an alias of node.id.
func (r *reader) readIdentity(b *Broker) {
	b.NodeID = ident.BrokerID(r.i32("node.id"))
	b.Roles = r.list("process.roles")
	b.Rack = r.get("broker.rack")
	b.ClusterID = r.get(clusterIDKey)
	if id := ident.BrokerID(r.i32("broker.id")); id >= 0 { // -1 means unset
		switch {
		case !r.isSet("node.id"):
			b.NodeID = id
		case id != b.NodeID:
			r.fail("broker.id=%d and node.id=%d differ; leave broker.id out", id, b.NodeID)
		}
	}
	b.NodeIDSet = r.isSet("node.id") || r.i32("broker.id") >= 0
	if len(b.Roles) == 0 {
		r.fail("process.roles is empty; set process.roles=broker,controller or leave it out")
	}
}

// readDirectories reads log.dirs (or the older log.dir) and the metadata log directory.
func (r *reader) readDirectories(b *Broker) {
	key := "log.dirs"
	if !r.isSet(key) && r.isSet("log.dir") {
		key = "log.dir"
	}
	b.LogDirs = r.list(key)
	if len(b.LogDirs) == 0 || slices.Contains(b.LogDirs, "") {
		r.fail("%s names no directory, or an empty one; set %s=DIRECTORY", key, key)
		return
	}
	cordoned := r.list("cordoned.log.dirs")
	if slices.Equal(cordoned, []string{"*"}) {
		cordoned = b.LogDirs
	}
	for _, name := range cordoned {
		dir, ok := FindLogDir(b.LogDirs, name)
		if !ok {
			r.fail("cordoned.log.dirs names %q, which is not in %s; list entries of %s, or set * for all",
				name, key, key)
		}
		b.CordonedLogDirs = append(b.CordonedLogDirs, dir)
	}
	b.MetadataLogDir = r.get("metadata.log.dir")
	if b.MetadataLogDir == "" {
		b.MetadataLogDir = b.LogDirs[0]
	}
	b.MoveBytesPerSecond = r.i64("replica.alter.log.dirs.io.max.bytes.per.second")
	b.DiskReserve = r.i64("moldau.disk.reserve.bytes")
	b.UndeleteRetention = saturate.Millis(r.i64(UndeleteRetentionKey))
}

func (r *reader) readTopicDefaults(b *Broker) {
	b.NumPartitions = r.i32("num.partitions")
	b.DefaultReplicationFactor = r.replicationFactor("default.replication.factor")
	b.AutoCreateTopics = r.boolean("auto.create.topics.enable")
	b.DeleteTopicEnable = r.boolean("delete.topic.enable")
	b.OffsetsTopic = r.internalTopic("offsets.topic.", "" /* minISR */)
	b.TransactionTopic = r.internalTopic("transaction.state.log.", "transaction.state.log.min.isr")
	b.ShareTopic = r.internalTopic("share.coordinator.state.topic.", "share.coordinator.state.topic.min.isr")
	b.ShareCoordinatorLoops = r.threads("share.coordinator.threads") // capped at 256
}

func (r *reader) readCoordinators(b *Broker) {
	b.Groups = Groups{
		Loops:             r.threads("group.coordinator.threads"),
		SessionTimeoutMin: r.ms("group.min.session.timeout.ms"),
		SessionTimeoutMax: r.ms("group.max.session.timeout.ms"),
		InitialDelay:      r.ms("group.initial.rebalance.delay.ms"),
		MembersMax:        int(r.i32("group.max.size")),
		// A string of the protocol has at most MaxInt16 bytes.
		OffsetMetadataBytesMax: min(int(r.i32("offset.metadata.max.bytes")), math.MaxInt16),
		OffsetRetention:        saturate.Mul(r.i64("offsets.retention.minutes"), time.Minute),
		KeepsOverdueOffsets:    !r.isSet("offsets.retention.minutes"),
		OffsetRetentionCheck:   r.ms("offsets.retention.check.interval.ms"),
		OffsetsCodec:           r.i32("offsets.topic.compression.codec"),
		Consumers:              r.consumers(),
		Shares:                 r.shares(),
		Streams:                r.streams(),
	}
	if c := b.Groups.OffsetsCodec; c < 0 || c > 4 {
		r.fail("offsets.topic.compression.codec is %d: choose 0 (none), 1 (gzip), 2 (snappy), 3 (lz4) or 4 (zstd)", c)
	}
	b.Transactions = Transactions{
		TimeoutMax:       r.ms("transaction.max.timeout.ms"),
		Expiration:       r.ms("transactional.id.expiration.ms"),
		VerifyPartitions: r.boolean("transaction.partition.verification.enable"),
	}
	if g := b.Groups; g.SessionTimeoutMin > g.SessionTimeoutMax {
		r.fail("group.min.session.timeout.ms is greater than group.max.session.timeout.ms: " +
			"no member could join a group")
	}
}

// internalTopic reads the keys that start with prefix. minISR is the name of the topic's minimum
// ISR key, or empty if it has none.
func (r *reader) internalTopic(prefix, minISR string) InternalTopic {
	t := InternalTopic{
		NumPartitions: r.i32(prefix + "num.partitions"),
		SegmentBytes:  max(r.i32(prefix+"segment.bytes"), segmentBytesMin),
	}
	if r.isSet(prefix + "replication.factor") {
		t.ReplicationFactor = r.replicationFactor(prefix + "replication.factor")
	}
	if minISR != "" && r.isSet(minISR) {
		t.MinInSyncReplicas = r.i32(minISR)
	}
	return t
}

// replicationFactor reads a replication factor, which must fit the protocol's int16.
func (r *reader) replicationFactor(name string) int16 {
	n := r.i32(name)
	if n > math.MaxInt16 {
		r.fail("%s=%d: must not be more than %d", name, n, math.MaxInt16)
	}
	return int16(n)
}

func (r *reader) readRequestLimits(b *Broker) {
	b.SocketRequestMaxBytes = r.i32("socket.request.max.bytes")
	b.MessageMaxBytes = r.i32("message.max.bytes")
	b.ScrubBytesPerSecond = r.i64("moldau.scrub.bytes.per.second")
	b.FetchMaxBytes = min(r.i32("fetch.max.bytes"), fetchBytesMax)
	b.FetchSessionSlots = r.i32("max.incremental.fetch.session.cache.slots")
	b.MaxRequestPartitionSizeLimit = r.i32("max.request.partition.size.limit")
	b.RequestTimeout = r.ms("request.timeout.ms")
	b.RequestMemoryBytes = r.i64(requestMemoryKey)
	if queued := r.i64("queued.max.request.bytes"); queued > 0 && !r.isSet(requestMemoryKey) {
		b.RequestMemoryBytes = max(queued, 1<<20) // the minimum of the other key
	}
}

func (r *reader) readConnectionLimits(b *Broker) {
	b.ConnectionsMaxIdle = r.ms("connections.max.idle.ms")
	b.MaxConnections = r.i32("max.connections")
	b.MaxConnectionsPerIP = r.i32("max.connections.per.ip")
	b.MaxConnectionCreationRate = r.i32("max.connection.creation.rate")
	b.SocketSendBufferBytes = r.i32("socket.send.buffer.bytes")
	b.SocketReceiveBufferBytes = r.i32("socket.receive.buffer.bytes")
	overrides, err := parseIPOverrides(r.get("max.connections.per.ip.overrides"))
	if err != nil {
		r.fail("max.connections.per.ip.overrides: %w", err)
	}
	b.MaxConnectionsPerIPOverrides = overrides
	if b.MaxConnectionsPerIP == 0 && len(overrides) == 0 {
		r.fail("max.connections.per.ip=0 rejects every client; " +
			"list the allowed addresses in max.connections.per.ip.overrides")
	}
	b.ListenerMaxConnections = r.listenerLimits(b, maxConnectionsKey)
	b.ListenerConnectionCreationRate = r.listenerLimits(b, connectionRateKey)
}

func (r *reader) readCleaner(b *Broker) {
	c := &b.Cleaner
	c.Enabled = r.boolean("log.cleaner.enable")
	c.Threads = r.i32("log.cleaner.threads")
	c.MapBytes = r.i64("log.cleaner.dedupe.buffer.size")
	c.MapLoad = r.float("log.cleaner.io.buffer.load.factor")
	c.BufferBytes = r.i32("log.cleaner.io.buffer.size")
	c.BytesPerSecond = r.float("log.cleaner.io.max.bytes.per.second")
	if c.BytesPerSecond < 0 {
		c.BytesPerSecond = math.MaxFloat64
	}
	c.Backoff = r.ms("log.cleaner.backoff.ms")
	if c.MapBytes/int64(max(c.Threads, 1)) <= 1<<20 {
		r.fail("log.cleaner.dedupe.buffer.size=%d is not more than 1 MiB for each of "+
			"log.cleaner.threads=%d: the offset map would be too small", c.MapBytes, c.Threads)
	}
}

func (r *reader) readBackgroundTasks(b *Broker) {
	b.RetentionCheckInterval = r.ms("log.retention.check.interval.ms")
	b.FlushCheckpointInterval = r.ms("log.flush.offset.checkpoint.interval.ms")
	b.StartOffsetCheckpointInterval = r.ms("log.flush.start.offset.checkpoint.interval.ms")
	b.ProducerExpiryCheckInterval = r.ms("producer.id.expiration.check.interval.ms")
	b.HWCheckpointInterval = r.ms("replica.high.watermark.checkpoint.interval.ms")
	b.RecoveryThreadsPerDir = r.threads("num.recovery.threads.per.data.dir")
	b.ProducerIDExpiration = r.ms("producer.id.expiration.ms")
}

func (r *reader) readMonitoring(b *Broker) {
	b.HTTPListener = r.get("moldau.http.listener")
	b.ReadyDNS = r.readyDNS()
	b.LogFormat = strings.ToLower(r.get("moldau.log.format"))
	b.LogLevel = strings.ToLower(r.get("moldau.log.level"))
}
