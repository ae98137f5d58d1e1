package compare

import (
	"regexp"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// difference describes an intentional deviation from Apache Kafka for one API key. Keep it as
// narrow as possible. The step, field and value patterns are regular expressions that must match
// the whole string; an empty pattern matches everything.
type difference struct {
	key    kmsg.Key
	step   string // "script: step"
	field  string
	kafka  string
	moldau string
	reason string
}

func (diff difference) covers(d deviation) bool {
	isSameField := int16(diff.key) == d.key && matches(diff.step, d.step) && matches(diff.field, d.path)
	return isSameField && matches(diff.kafka, d.kafka) && matches(diff.moldau, d.moldau)
}

func matches(expression, s string) bool {
	return expression == "" || regexp.MustCompile("^(?s:"+expression+")$").MatchString(s)
}

const (
	reasonDeduplication = "Kafka collects the request's entries in a map, which merges duplicates and drops topics " +
		"without partitions; Moldau responds to every entry"
	reasonNoResponse  = "Kafka fails internally and sends no response or closes the connection; Moldau returns an error code"
	reasonServerError = "Kafka fails internally with UNKNOWN_SERVER_ERROR, which clients treat as a broker fault; " +
		"Moldau reports the request as invalid"
	reasonIsolation = "Moldau treats any isolation level other than read_committed as read_uncommitted; Kafka " +
		"fails internally on an unknown level"
)

const reasonResetEpoch = "each reset bumps the group epoch, so that a repeated reset discards nothing"

const (
	reasonSynced        = "by default, a write is on disk before it is acknowledged"
	flushFields         = `.*\[(flush|log\.flush\.interval)\.messages\].*\.Value`
	flushDefaultOfKafka = "9223372036854775807"
)

const reasonOldVersions = "the versions that Kafka 4.0 removed (KIP-896) are served"

// intended lists all intentional differences. An entry that no longer matches any deviation fails
// the test.
var intended = []difference{
	// Feature levels.
	{kmsg.ApiVersions, "", `(Finalized|Supported)Features\[moldau\.version\]`, "nothing", "",
		"Moldau's own feature level"},
	// Defaults.
	{kmsg.CreateTopics, "", flushFields, flushDefaultOfKafka, "1", reasonSynced},
	{kmsg.DescribeConfigs, "", flushFields, flushDefaultOfKafka, "1", reasonSynced},
	// Streams groups.
	{kmsg.StreamsGroupHeartbeat, "streams groups: .*", `Status\[\d+\]\.StatusDetail`, "", "", "the wording is free"},
	{kmsg.StreamsGroupHeartbeat, "streams groups: .*", "TopologyDescriptionRequired", "-", "true",
		"topology descriptions are stored without a plugin"},
	{kmsg.StreamsGroupHeartbeat, "streams groups: .*", `EndpointInformationEpoch|PartitionsByUserEndpoint(\[0\])?`,
		"-|nothing", "", "the endpoint epoch is a hash, and a joining member always receives the endpoints"},
	{kmsg.StreamsGroupDescribe, "streams groups: stable", `.*\.TaskOffsets\[1\]`, "nothing", "",
		"the task offsets that a member reports when it joins are described at once"},
	{kmsg.StreamsGroupTopologyDescriptionUpdate, "authorization: unknown member", `.*\.gets`, ":Error35", ":Error25",
		"Kafka supports the request only with a plugin; the same principals pass the authorization"},
	// Changes at run time.
	{kmsg.DescribeConfigs, "loggers: .*", `.*\.Documentation`, "<text>", unset, "a logger has no documentation"},
	{kmsg.AlterConfigs, "authorization: resource 8 .*", `.*\.(ErrorCode|gets)`, "42|:Error42|-", "31|:Error(31|42)",
		"both reject this request for a logger, but Moldau checks the permission first"},
	{kmsg.IncrementalAlterConfigs, `dynamic keys: (listeners|listener\.security\.protocol\.map)`, `.*\.ErrorCode`,
		unset, "42", "ports are bound at startup"},
	// Mistakes.
	{kmsg.AlterConfigs, "mistakes: omission .*", `.*\.ErrorCode`, unset, "40",
		"records are not deleted only because a key is left out"},
	{kmsg.AlterConfigs, "mistakes: protection", `.*\.Error(Code|Message)`, "40|<text>", unset, "Kafka cannot protect a topic"},
	// Other requests.
	{kmsg.FindCoordinator,
		"coordinators: coordinator (of type (group|transaction)|without a type|of an empty group|of a bad share key)",
		`(Coordinators\[.*\]\.)?(NodeID|Host|Port|ErrorCode)`, "", "",
		"Kafka returns a retriable error while it creates the internal topic; Moldau responds once the topic exists"},
	{kmsg.ReadShareGroupStateSummary, "share state: summary initialized again", `.*\.LeaderEpoch`, "-", "4",
		"Kafka does not store the epoch of a reader that it remembers from before the initialization"},
	{kmsg.DescribeTransactions, "transactions: describe in the transaction", `.*\.Partitions`, `\[2,0\]`,
		`\[0,2\]`, "Moldau sorts by partition number; Kafka uses hash order"},
	{kmsg.TxnOffsetCommit, "transactions: offsets (for an unknown id|as another producer)",
		`.*\.ErrorCode`, "49", "22|120",
		"Kafka's code is fatal to clients of these versions, but after a power loss they must be " +
			"able to abort and continue"},
	{kmsg.ListGroups, "groups: list.*", `Groups\[refused\]`, "", "nothing", "a rejected join does not create a group"},
	{kmsg.ConsumerGroupHeartbeat, "consumers: .*", "HeartbeatIntervalMillis", "5000", "100",
		"a member that is waiting for partitions or must revoke some gets a shorter heartbeat interval"},
	{kmsg.ConsumerGroupHeartbeat, "consumers: regex: matches no topic", "MemberEpoch", "1", "2",
		"Moldau persists an epoch for every group that exists"},
	{kmsg.ConsumerGroupDescribe, "consumers: regex: described", ".*Epoch", "1", "2",
		"Moldau persists an epoch for every group that exists"},
	{kmsg.DescribeGroups, "consumers: migration: a classic group", `.*\.MemberAssignment`, "31 bytes", "10 bytes",
		"after a downgrade to the classic protocol, Moldau reports each member's current " +
			"assignment; Kafka reports the target assignment, which other members may still be consuming"},

	// Share groups.
	{kmsg.ShareGroupHeartbeat, "share groups: .*", "HeartbeatIntervalMillis", "5000", "100",
		"members get a shorter heartbeat interval while the assignment changes"},
	{kmsg.ShareGroupHeartbeat, "share groups: life: the previous epoch", "Assignment.*", "-|nothing", "",
		"the lost response may have carried the assignment, so Moldau repeats it"},
	{kmsg.ShareGroupHeartbeat, "share groups: offsets: a member joins", "MemberEpoch", "2", "", reasonResetEpoch},
	{kmsg.ShareGroupDescribe, "share groups: offsets: the created group", `.*\.GroupEpoch`, "1", "2", reasonResetEpoch},
	{kmsg.ShareGroupDescribe, "share groups: generated .*", `.*\.SubscribedTopicNames`, `\[grouped,few\]`,
		`\[few,grouped\]`, "Moldau sorts by name; Kafka uses hash order"},
	{kmsg.DescribeShareGroupOffsets, "share groups: offsets: beyond the end", `.*\.Lag`, "-5", "0",
		"the lag is never negative"},
	{kmsg.DescribeShareGroupOffsets, "share groups: added partitions", `.*\[late\].*\.(StartOffset|Lag)`, "-1|-", "-|0",
		"a topic that is created during the subscription starts at 0; Kafka skips its first records"},
	{kmsg.AlterShareGroupOffsets, "share groups: offsets: minus two", `.*\.ErrorCode`, unset, "42",
		"no fetch could start at such an offset"},

	// Client metrics.
	{kmsg.GetTelemetrySubscriptions, "", "SubscriptionID", "", "", "the ID is opaque to clients"},

	// Old request versions.
	{kmsg.ApiVersions, "", `ApiKeys\[(1|2|8|9|19|20|23|27|29|30|31|32|34|35|38|39|40|41)\]\.MinVersion`,
		"1|2|4", unset, reasonOldVersions},
	{kmsg.Produce, "cluster: an unsupported version", "Connection", "closed", unset, reasonOldVersions},
	{kmsg.Fetch, "cluster: an unsupported version", "Connection", "closed", unset, reasonOldVersions},
	{kmsg.ListOffsets, "cluster: an unsupported version", "Connection", "closed", unset, reasonOldVersions},
	{kmsg.CreateTopics, "cluster: an unsupported version", "Connection", "closed", unset, reasonOldVersions},
	{kmsg.DeleteTopics, "cluster: an unsupported version", "Connection", "closed", unset, reasonOldVersions},
	{kmsg.DescribeConfigs, "cluster: an unsupported version", "Connection", "closed", unset, reasonOldVersions},
	{kmsg.OffsetForLeaderEpoch, "cluster: an unsupported version", "Connection", "closed", unset, reasonOldVersions},

	// Requests on which Kafka fails internally.
	{kmsg.DescribeACLs, "cluster: acls of unknown types", "Connection|ErrorCode", "", "", reasonNoResponse},
	{kmsg.AlterConfigs, "alter configs: replace: one resource twice", "", "", "", reasonNoResponse},
	{kmsg.Produce, "produce: null records", "", "", "", reasonNoResponse},
	{kmsg.Metadata, "metadata: by a null name without id", "", "", "", reasonServerError},
	{kmsg.DescribeTopicPartitions, "metadata: pages, an empty name", "", "", "", reasonServerError},
	{kmsg.IncrementalAlterConfigs, "alter configs: (an unknown|a negative) operation.*", `.*\.ErrorCode`,
		"-1", "42", reasonServerError},
	{kmsg.ListOffsets, "offsets: with an unknown isolation level", "", "", "", reasonIsolation},
	{kmsg.Fetch, "fetch: with an unknown isolation level", "", "", "", reasonIsolation},
	{kmsg.Fetch, "fetch: (several partitions with )?a negative limit", "", "", "",
		"Kafka fails on a negative limit; Moldau treats it as 0"},
	{kmsg.Produce, "produce: (an unknown codec|all codec bits|malformed records)", `.*\.ErrorCode`, "-1",
		"87", reasonServerError},
	{kmsg.Produce, "produce: .* with (garbage|no bytes|half of its bytes|gaps in its offsets) to .*",
		`.*\.ErrorCode`, "-1", "87", reasonServerError},

	// Topics.
	{kmsg.CreateTopics, "create topics: timeout of 0", `.*\.ErrorCode`, "7", "36",
		"a timeout of 0 expires before Kafka processes the request; Moldau knows the result immediately"},
	{kmsg.DeleteTopics, "delete topics: one (topic|id) twice|restrictive: deletion disabled",
		`Topics\[(one-2|kept|gone-id|id\(gone-id\))\](\.TopicID)?`, "", "",
		"Moldau returns both the name and the ID of a topic that exists"},
	{kmsg.Metadata, "metadata: auto-creation", `Topics\[auto-.*\]\.(ErrorCode|TopicID|Partitions.*)`, "", "",
		"Moldau waits for the creation and returns the topic, so that clients need not retry"},
	{kmsg.Metadata, "authorization: auto-creation", `all\.gets`, "grouped-auto:Error3,grouped-auto", "grouped-auto",
		"Moldau waits for the creation and returns the topic, so that clients need not retry"},
	{kmsg.Metadata, "metadata: auto-creation with a colliding name", `.*\.ErrorCode`, "3", "17",
		"with UNKNOWN_TOPIC_OR_PARTITION, a client would retry forever for a topic that cannot be created"},
	{kmsg.Metadata, "metadata: an internal topic", `Topics\[__cluster_metadata\]\.IsInternal`, "", "",
		"Moldau marks the metadata log as internal even though it is not a regular topic"},
	{kmsg.DescribeTopicPartitions, "metadata: pages, internal topics",
		`Topics\[0:__cluster_metadata\]\.IsInternal`, "", "",
		"Moldau marks the metadata log as internal even though it is not a regular topic"},
	{kmsg.Metadata, "metadata: by id and by name", `Topics\[meta-b\].*`, "nothing", "",
		"Kafka ignores the topic names in a request that also has a topic ID"},

	{kmsg.AlterReplicaLogDirs, "moves: of no partition", `Topics\[m\]`, "nothing", "", reasonDeduplication},

	// Features.
	{kmsg.UpdateFeatures, "cluster: set transaction.version .*", `Results.*\.ErrorMessage`, "<text>", unset,
		"Kafka sends the message NONE for a successful update in version 1"},

	// Duplicates (L-20).
	{kmsg.Produce, "idempotence: first after the window moved", `.*\.(ErrorCode|BaseOffset)`, "45|-1", "-|0",
		"Kafka only recognizes a retry of the last five batches (KAFKA-9199); Moldau finds the original in the log"},

	// Sequences in transactions (L-23).
	{kmsg.Produce, "transactions: (late-duplicate|wrong-epoch): next batch in order",
		`.*\.(ErrorCode|BaseOffset)`, "45|-1", "-|[12]",
		"Kafka still waits for the sequence of an unrelated batch that it rejected; this batch leaves no gap, so Moldau accepts it"},
	{kmsg.Produce, "transactions: late-duplicate: duplicate after the commit",
		`.*\.(ErrorCode|BaseOffset|LogStartOffset)`, "120|-1|-", "-|0",
		"Moldau recognizes a duplicate before it verifies the transaction, and returns the offset of the original"},

	// The quorum.
	{kmsg.ApiVersions, "", `FinalizedFeatures\[kraft\.version\]`, "nothing", "",
		"Moldau's quorum is always dynamic, and the Kafka under comparison has a static one"},
	{kmsg.DescribeQuorum, "cluster: describe the quorum", `.*\.ReplicaDirectoryID`, "", "",
		"Moldau always identifies voters by directory ID, as Kafka's dynamic quorums do"},
	{kmsg.DescribeQuorum, "cluster: describe the quorum", `Nodes\[1\]\.Listeners\[(CONTROLLER|PLAINTEXT)\]`, "", "",
		"a single node needs no controller listener, so Moldau reports its only listener"},

	// Configs that have different values on the two brokers or exist on only one.
	{kmsg.DescribeConfigs, "configs: a broker",
		`.*\[(listeners|advertised\.listeners|controller\.listener\.names|controller\.quorum\.voters|listener\.security\.protocol\.map|process\.roles)\].*`,
		"", "", "Kafka requires these configs; Moldau does not, and listens only on localhost by default"},
	{kmsg.DescribeConfigs, "configs: a broker( without synonyms)?", `.*\[(node\.id|log\.dirs?)\].*`, "", "",
		"Moldau defaults to node ID 1 and ./moldau-data, so that it needs no configuration and keeps no data in /tmp"},
	{kmsg.DescribeConfigs, "configs: a broker", `.*\[socket\.receive\.buffer\.bytes\].*`, "102400", "-1",
		"the kernel's buffer auto-tuning reduced the CPU time per GB produced by an eighth"},
	{kmsg.DescribeConfigs, "configs: a broker", `.*\[socket\.send\.buffer\.bytes\].*`, "102400", "-1",
		"a fixed buffer limits a distant client to a few MB/s"},
	{kmsg.DescribeConfigs, "configs: a broker", `.*\[replica\.fetch\.response\.max\.bytes\].*`, "10485760", "2097152",
		"a fifth of the memory per fetcher, at the same throughput"},
	{kmsg.DescribeConfigs, "configs: a broker", `.*\.ConfigSynonyms\[1:.*\.(replication\.factor|min\.isr)\]\.Value`,
		"2|3", "1", "the defaults of the internal topics depend on the number of brokers"},
	{kmsg.DescribeConfigs, "configs: a broker", `.*\[inter\.broker\.protocol\.version\]`, "nothing", "",
		"Kafbat UI turns off features unless it finds a version"},
	{kmsg.DescribeConfigs, "configs: a group", `.*\[share\.isolation\.level\].*`, "read_uncommitted", "read_committed",
		"a job of an aborted transaction must not run"},
	{kmsg.DescribeConfigs, "configs: a (broker|group)", `.*\[moldau\..*\]`, "nothing", "", "Moldau-specific configs"},
	{kmsg.DescribeConfigs, "configs: a broker",
		`.*\[(super\.users|allow\.everyone\.if\.no\.acl\.found)\]`, "nothing", "",
		"Kafka treats the authorizer's keys as unknown; Moldau describes them, so that tools can explain decisions"},

	// Offsets.
	{kmsg.ListOffsets, "offsets: (one partition twice|of no partition)", "", "nothing", "", reasonDeduplication},
	{kmsg.DeleteRecords, "offsets: delete records (without partitions|one partition twice)", "", "", "",
		reasonDeduplication},
	{kmsg.ListOffsets, "offsets: after deletions at -3", "", "", "",
		"Moldau considers only records at or above the log start offset for the highest timestamp"},
	{kmsg.OffsetForLeaderEpoch, "offsets: epochs, requested epoch -2", "", "", "",
		"-2 is not a valid epoch, so Moldau treats it as unknown"},

	// Produce.
	{kmsg.Produce, "", `.*\.LogStartOffset`, "0", unset,
		"Moldau returns no offsets if nothing was appended; Kafka returns the log start offset with some errors"},
	{kmsg.Produce, "produce: internal topic", `.*\.ErrorCode`, "3", "17",
		"clients may never write to internal topics, even to those that do not exist yet (L-11)"},
	{kmsg.Produce, "produce: (no partitions|one partition twice|one topic twice)", "", "", "", reasonDeduplication},
	{kmsg.Produce, "produce: a producer without an epoch", "", "", "",
		"Kafka accepts the first such batch and treats the next as a duplicate; Moldau ignores a " +
			"producer ID without an epoch"},
	{kmsg.Produce, "produce: log append time set by the client(, gzip,)? to p-mess", "", "", "",
		"Moldau sets this attribute according to the topic config; Kafka rejects it from clients " +
			"only on LogAppendTime topics"},
	{kmsg.Produce, "(idempotence: .*|transactions: produce again)", `.*\.LogAppendTime`, "170000000000[0-2]", unset,
		"Kafka returns a duplicate's timestamp as its log append time, which clients then use as " +
			"the timestamp of their records"},
	{kmsg.Fetch, "produce: stored in p-odd", `.*\.RecordBatches\[(19|2[0-6])\]\.(Payload|Holds)`, "", "",
		"Moldau renumbers offset deltas that have gaps or decrease; Kafka stores them, so " +
			"consumers see duplicate offsets or offsets outside the batch"},
	{kmsg.Fetch, "produce: stored in p-(gzip|snappy|lz4|zstd)|restrictive: stored", `.*\.(Bytes|Payload)`,
		"", "", "the brokers use different compression libraries"},
	{kmsg.DescribeLogDirs, "log dirs: of all topics", `.*\[p-(gzip|snappy|lz4|zstd|mess|sealed|odd)\].*`, "", "",
		"the brokers use different compression libraries, and some batches are accepted by only one of them"},

	// Fetch.
	{kmsg.Fetch, "", `.*\.AbortedTransactions`, `\[\]`, unset,
		"the list is always null unless the fetch is read_committed; Kafka returns an empty list with some errors"},
	{kmsg.Fetch,
		"fetch: (a limit of one and a half batches|several partitions with a limit of two batches|min bytes above the limit)", `.*\.RecordBatches\[\d+\]`, "it Truncated=true", "nothing",
		"Moldau returns only complete batches (L-10)"},
	{kmsg.Fetch, "fetch: absent topics and partitions", `Topics\[(f|id\(f\))(#2)?\](\.Partitions\[(-1|9)\])?`,
		"", "", "Moldau keeps the request's partition order; Kafka lists unknown partitions separately"},
	{kmsg.Fetch, "fetch: as replica 99", `Brokers\[1\]`, "nothing", "",
		"Moldau returns the endpoint of every leader that it names; Kafka omits it for followers"},
	{kmsg.Fetch, "fetch sessions: begin without partitions", "SessionID", "<positive>", unset,
		"Moldau does not create a session without partitions"},
	{kmsg.Fetch, "fetch sessions: topic recreated(, from the start)?", `.*\.Partitions\[1\]\.ErrorCode`, "3", "103",
		"the topic was recreated, so its ID is inconsistent even for partitions that the new topic lacks"},

	// Share fetches and dead letters.
	{kmsg.ShareFetch, "share fetch: close 005", "Step", ".* -> ok", ".* -> ok 0-1#2",
		"closing a session never uses up the last delivery of a record"},
	{kmsg.IncrementalAlterConfigs, "dead letters: name [34]", `.*\.ErrorCode`, unset, "40",
		"Kafka accepts the name of a dead-letter topic that cannot work, and then drops the records"},
	{kmsg.Fetch, "dead letters: .*", "OtherHeaders", `\[\]`, `\[__dlq.moldau.topic.id( __dlq.moldau.timestamp)?\]`,
		"a dead letter also has the ID of its source topic, and a copy has the original timestamp"},
}
