package config

// groupKeys are the per-group keys. An unset key takes the value of its broker synonym (C-35).
var groupKeys = []keyDef{
	// Name, type, default, valid values, how it can be changed, whether it has an effect, and description.
	{"consumer.assignment.interval.ms", TypeInt, "1000", atLeast(0), clusterWide, implemented,
		"Minimum interval between assignments of this consumer group, in milliseconds."},
	{"consumer.heartbeat.interval.ms", TypeInt, "5000", atLeast(1), clusterWide, implemented,
		"Heartbeat interval for members of this consumer group, in milliseconds."},
	{"consumer.session.timeout.ms", TypeInt, "45000", atLeast(1), clusterWide, implemented,
		"Time without a heartbeat after which a member is removed from this consumer group, in milliseconds."},
	{"errors.deadletterqueue.copy.record.enable", TypeBoolean, "false", anyValue, clusterWide, implemented,
		"Whether the dead letters of this share group include the key, value, headers and timestamp of the original."},
	{"errors.deadletterqueue.topic.name", TypeString, "", deadLetterTopic, clusterWide, implemented,
		"Dead-letter topic for the undeliverable records of this share group; empty disables it."},
	// `moldau queue` is the command that manages a share group and its topics as a work queue.
	{"moldau.queue.acquire.mode", TypeString, "client", oneOf("client", "record_limit"), clusterWide, implemented,
		"With record_limit, no fetch of this share group locks more records than it asks for, whatever " +
			"the acquire mode of the client."},
	{"moldau.queue.backoff.max.ms", TypeInt, "300000", atLeast(0), clusterWide, implemented,
		"Longest wait before this share group delivers a record again, in milliseconds; at least the first wait."},
	{"moldau.queue.backoff.ms", TypeInt, "0", atLeast(0), clusterWide, implemented,
		"Wait after the first failed delivery of a record in this share group, in milliseconds; 0 disables backoff."},
	{"moldau.queue.backoff.multiplier", TypeDouble, "2.0", floatBetween(1, 100), clusterWide, implemented,
		"Factor by which each further failed delivery lengthens the backoff of this share group."},
	{"moldau.queue.created.topic.ids", TypeList, "", anyValue, clusterWide, implemented,
		"IDs of the topics that moldau queue create has created for this share group; moldau queue delete " +
			"deletes no others."},
	{"moldau.queue.delay.ms", TypeInt, "0", atLeast(0), clusterWide, implemented,
		"Time from the arrival of a record until this share group first delivers it, in milliseconds."},
	{"moldau.queue.member.max.records", TypeInt, "0", atLeast(0), clusterWide, implemented,
		"Maximum number of records that a member of this queue holds from one broker; 0 allows about a second " +
			"of work or one batch, from 1 to 100 records."},
	{"moldau.queue.order", TypeString, "none", oneOf("none", "key"), clusterWide, implemented,
		"With key, this share group delivers a record only after the partition's earlier records with the " +
			"same key are accepted or archived."},
	{"moldau.queue.paused", TypeBoolean, "false", anyValue, clusterWide, implemented,
		"Stops the deliveries of this queue, while its members can still finish the records that they hold."},
	{"moldau.queue.topics", TypeList, "", anyValue, clusterWide, implemented,
		"Makes this share group a queue, and names the topics that moldau queue work consumes; it does not " +
			"restrict other consumers."},
	{"moldau.streams.warmup.timeout.ms", TypeInt, "60000", atLeast(1), clusterWide, implemented,
		"Time after which this streams group moves a task although its warm-up has stopped catching up, " +
			"in milliseconds."},
	{"share.assignment.interval.ms", TypeInt, "1000", atLeast(0), clusterWide, implemented,
		"Minimum interval between assignments of this share group, in milliseconds."},
	{"share.auto.offset.reset", TypeString, "latest", offsetReset, clusterWide, implemented,
		"Initial start offset of this share group: latest, earliest, or by_duration:PERIOD before the current time."},
	{"share.delivery.count.limit", TypeInt, "5", atLeast(2), clusterWide, implemented,
		"Maximum delivery attempts for a record in this share group. Without a dead-letter topic, the " +
			"record is then discarded only if this key or the broker's is set."},
	{"share.heartbeat.interval.ms", TypeInt, "5000", atLeast(1), clusterWide, implemented,
		"Heartbeat interval for members of this share group, in milliseconds."},
	{"share.isolation.level", TypeString, "read_committed", oneOf("read_committed", "read_uncommitted"),
		clusterWide, implemented,
		"Isolation level with which this share group reads transactional records."},
	{"share.partition.max.record.locks", TypeInt, "2000", atLeast(100), clusterWide, implemented,
		"Maximum number of record locks that this share group may hold per partition."},
	{"share.record.lock.duration.ms", TypeInt, "30000", atLeast(1000), clusterWide, implemented,
		"Time for which a record acquired by this share group stays locked, in milliseconds; for a queue, " +
			"30 minutes by default and at most 12 hours."},
	{"share.renew.acknowledge.enable", TypeBoolean, "true", anyValue, clusterWide, implemented,
		"Whether a member of this share group may renew a record lock."},
	{"share.session.timeout.ms", TypeInt, "45000", atLeast(1), clusterWide, implemented,
		"Time without a heartbeat after which a member is removed from this share group, in milliseconds."},
	{"streams.assignment.interval.ms", TypeInt, "1000", atLeast(0), clusterWide, implemented,
		"Minimum interval between assignments of this streams group, in milliseconds."},
	{"streams.assignor.name", TypeString, "sticky", oneOf("sticky"), clusterWide, implemented,
		"Task assignor of this streams group."},
	{"streams.heartbeat.interval.ms", TypeInt, "5000", atLeast(1), clusterWide, implemented,
		"Heartbeat interval for members of this streams group, in milliseconds."},
	{"streams.initial.rebalance.delay.ms", TypeInt, "3000", atLeast(0), clusterWide, implemented,
		"Delay of the first rebalance of this streams group so that more members can join, in milliseconds."},
	{"streams.num.standby.replicas", TypeInt, "0", atLeast(0), clusterWide, implemented,
		"Number of standby replicas of each task of this streams group."},
	{"streams.rack.aware.assignment.tags", TypeList, "", noEmptyEntries, clusterWide, implemented,
		"Client tags used for rack-aware assignment of the standby tasks of this streams group."},
	{"streams.session.timeout.ms", TypeInt, "45000", atLeast(1), clusterWide, implemented,
		"Time without a heartbeat after which a member is removed from this streams group, in milliseconds."},
}

// clientMetricsKeys are the keys of a client metrics subscription (C-36, KIP-714).
var clientMetricsKeys = []keyDef{
	// Name, type, default, valid values, how it can be changed, whether it has an effect, and description.
	{"interval.ms", TypeInt, "300000", between(100, 3600000), clusterWide, implemented,
		"Interval at which clients push metrics, in milliseconds."},
	{"match", TypeList, "", clientMatch, clusterWide, implemented,
		"Regular expressions that select the clients of this subscription, as property=expression."},
	{"metrics", TypeList, "", anyValue, clusterWide, implemented,
		"Name prefixes of the metrics that clients push; an asterisk selects all metrics."},
}
