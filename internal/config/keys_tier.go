package config

// tierKeys are the broker keys of remote storage.
var tierKeys = []keyDef{
	// Name, type, default, valid values, how it can be changed, whether it has an effect, and description.
	{"log.remote.copy.lag.bytes", TypeLong, "-1", atLeast(-1), clusterWide, implemented,
		"Bytes of newer data after which a segment may be copied to remote storage; " +
			"-1 uses log.local.retention.bytes."},
	{"log.remote.copy.lag.ms", TypeLong, "0", atLeast(-1), clusterWide, implemented,
		"Age at which a segment may be copied to remote storage, in milliseconds; -1 uses log.local.retention.ms."},
	{"moldau.remote.storage.addressing.style", TypeString, "auto", oneOf("auto", "path", "virtual"),
		static, implemented,
		"Whether S3 requests name the bucket in the path or in the host name; " +
			"auto uses the host name for Amazon, Google and Alibaba."},
	{"moldau.remote.storage.cache.bytes", TypeLong, "268435456", atLeast(1 << 20), static, implemented,
		"Memory for record batches that were read, or read ahead, from remote storage, in bytes. " +
			"The default is lower under a memory limit."},
	{"moldau.remote.storage.class", TypeString, "", anyValue, static, implemented,
		"S3 storage class of new objects, such as STANDARD_IA, which must allow immediate reads; " +
			"empty uses the service's default."},
	{"moldau.remote.storage.compression", TypeString, "zstd", oneOf("zstd", "none"), clusterWide, implemented,
		"Compression of new objects in remote storage; consumers get the batches as they were written."},
	// This is moldau.remote.storage.deletion.grace.ms. In a takeover, this cluster becomes the
	// owner of objects that another cluster has written.
	// A cluster that starts on cloned disks cannot tell that from a restart of all brokers, and its
	// stopped original still needs the objects (docs/internals/tiers-and-backups.md).
	{RemoteGraceKey, TypeLong, "86400000", atLeast(0), clusterWide, implemented,
		"Time in milliseconds for which no objects are deleted after a restart of all brokers or a takeover, " +
			"because another cluster may need them."},
	{"moldau.remote.storage.encryption", TypeString, "", oneOf("", "AES256", "aws:kms", "aws:kms:dsse"),
		static, implemented,
		"Server-side encryption of new S3 objects; empty uses aws:kms if a KMS key is set, " +
			"and otherwise the bucket's default."},
	{"moldau.remote.storage.endpoint", TypeString, "", anyValue, static, implemented,
		"URL of the S3 service, such as https://minio.example.com:9000; empty uses AWS_ENDPOINT_URL or Amazon S3."},
	{"moldau.remote.storage.kms.key.id", TypeString, "", anyValue, static, implemented,
		"ID, ARN or alias of the KMS key that encrypts new S3 objects; empty uses the service's own key."},
	{"moldau.remote.storage.region", TypeString, "", anyValue, static, implemented,
		"Region of the S3 bucket; empty uses AWS_REGION or asks the service."},
	{"moldau.remote.storage.timeout.ms", TypeInt, "20000", atLeast(1), static, implemented,
		"Time after which a request to the bucket without progress fails, in milliseconds; " +
			"for writes it grows with the size and with each timeout."},
	// This is moldau.remote.storage.url.
	{RemoteStorageURLKey, TypeString, "", anyValue, static, implemented,
		"Location of remote storage, as an s3://, gs://, abfss:// or file:// URL, which all brokers must share; " +
			"empty disables tiered storage."},
	{"moldau.remote.storage.verify.records", TypeBoolean, "true", anyValue, clusterWide, implemented,
		"Whether a leader downloads and checks an object before it deletes the local records; " +
			"false checks only the size and the index."},
	{"remote.fetch.max.wait.ms", TypeInt, "500", atLeast(1), clusterWide, implemented,
		"Maximum time that a fetch waits for remote storage, in milliseconds."},
	{"remote.list.offsets.request.timeout.ms", TypeLong, "30000", atLeast(1), clusterWide, implemented,
		"Maximum time that ListOffsets waits for remote storage, in milliseconds."},
	{"remote.log.index.file.cache.total.size.bytes", TypeLong, "1073741824", atLeast(1), clusterWide, implemented,
		"Maximum memory for the indexes of remote segments, in bytes. " +
			"The default is lower under a memory limit."},
	{"remote.log.manager.copier.thread.pool.size", TypeInt, "10", atLeast(1), clusterWide, implemented,
		"Number of threads that copy segments to remote storage."},
	{"remote.log.manager.copy.max.bytes.per.second", TypeLong, "9223372036854775807", atLeast(1),
		clusterWide, implemented,
		"Maximum bytes per second copied to remote storage, before their compression."},
	{"remote.log.manager.copy.quota.window.num", TypeInt, "11", atLeast(1), static, noEffect,
		"Number of samples retained to measure the rate of copies to remote storage."},
	{"remote.log.manager.copy.quota.window.size.seconds", TypeInt, "1", atLeast(1), static, noEffect,
		"Duration of each sample window for the rate of copies to remote storage, in seconds."},
	{"remote.log.manager.expiration.thread.pool.size", TypeInt, "10", atLeast(1), clusterWide, implemented,
		"Number of threads that delete expired segments from remote storage."},
	{"remote.log.manager.fetch.max.bytes.per.second", TypeLong, "9223372036854775807", atLeast(1),
		clusterWide, implemented,
		"Maximum bytes per second read from remote storage."},
	{"remote.log.manager.fetch.quota.window.num", TypeInt, "11", atLeast(1), static, noEffect,
		"Number of samples retained to measure the rate of reads from remote storage."},
	{"remote.log.manager.fetch.quota.window.size.seconds", TypeInt, "1", atLeast(1), static, noEffect,
		"Duration of each sample window for the rate of reads from remote storage, in seconds."},
	{"remote.log.manager.follower.thread.pool.size", TypeInt, "2", atLeast(1), clusterWide, noEffect,
		"Number of threads that update followers' view of remote storage."},
	{"remote.log.manager.task.interval.ms", TypeLong, "30000", atLeast(1), static, implemented,
		"Interval between runs of the tasks that copy and delete remote segments, in milliseconds."},
	{"remote.log.manager.thread.pool.size", TypeInt, "2", atLeast(1), static, noEffect,
		"Number of threads for other remote storage tasks."},
	{"remote.log.metadata.custom.metadata.max.bytes", TypeInt, "128", atLeast(0), static, noEffect,
		"Maximum bytes of custom metadata that a remote storage plug-in may attach to a segment."},
	{"remote.log.metadata.manager.class.name", TypeString,
		"org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager",
		notEmpty, static, noEffect,
		"Java class of the remote log metadata manager; Java plug-ins are not loaded."},
	{"remote.log.metadata.manager.class.path", TypeString, null, anyValue, static, noEffect,
		"Class path of the remote log metadata manager."},
	{"remote.log.metadata.manager.impl.prefix", TypeString, "rlmm.config.", notEmpty, static, noEffect,
		"Prefix of the keys passed to the remote log metadata manager."},
	{"remote.log.metadata.manager.listener.name", TypeString, null, notEmpty, static, noEffect,
		"Listener that the remote log metadata manager uses to connect to the broker."},
	{"remote.log.reader.max.pending.tasks", TypeInt, "100", atLeast(1), static, noEffect,
		"Maximum number of queued remote storage reads; they are queued in order and never rejected."},
	{"remote.log.reader.threads", TypeInt, "10", atLeast(1), clusterWide, implemented,
		"Number of threads that read from remote storage."},
	{"remote.log.storage.manager.class.name", TypeString, null, notEmpty, static, noEffect,
		"Java class of the remote storage manager; Java plug-ins are not loaded."},
	{"remote.log.storage.manager.class.path", TypeString, null, anyValue, static, noEffect,
		"Class path of the remote storage manager."},
	{"remote.log.storage.manager.impl.prefix", TypeString, "rsm.config.", notEmpty, static, noEffect,
		"Prefix of the keys passed to the remote storage manager."},
	{"remote.log.storage.system.enable", TypeBoolean, "false", anyValue, static, implemented,
		"Whether tiered storage is enabled on the broker; " +
			"true if moldau.remote.storage.url is set, which it requires."},
}
