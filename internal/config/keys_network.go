package config

// networkKeys are the broker keys of listeners, connections and requests.
var networkKeys = []keyDef{
	// Name, type, default, valid values, how it can be changed, whether it has an effect, and description.
	{"advertised.listeners", TypeList, null, endpoints, static, implemented,
		"Addresses advertised to clients, one per listener; defaults to listeners."},
	{"background.threads", TypeInt, "10", atLeast(1), clusterWide, noEffect,
		"Number of threads for background tasks."},
	{"connection.failed.authentication.delay.ms", TypeInt, "100", atLeast(0), static, implemented,
		"Delay before a connection is closed after failed authentication, in milliseconds."},
	{"connections.max.idle.ms", TypeLong, "600000", anyValue, static, implemented,
		"Idle time after which a connection is closed, in milliseconds; a negative value means no limit."},
	{"connections.max.reauth.ms", TypeLong, "0", anyValue, static, implemented,
		"Maximum session lifetime before a client must reauthenticate, in milliseconds; 0 means no limit."},
	{"default.replication.factor", TypeInt, "1", atLeast(1), static, implemented,
		"Replication factor of new topics; defaults to 3 in a cluster of three or more brokers."},
	{"delete.records.purgatory.purge.interval.requests", TypeInt, "1", anyValue, static, noEffect,
		"Purge interval of the DeleteRecords purgatory, in requests."},
	{"fetch.max.bytes", TypeInt, "57671680", atLeast(1024), static, implemented,
		"Maximum bytes in a fetch response, capped at 1 GiB; the first batch is returned even if it is larger."},
	{"fetch.purgatory.purge.interval.requests", TypeInt, "1000", anyValue, static, noEffect,
		"Purge interval of the fetch purgatory, in requests."},
	{"inter.broker.listener.name", TypeString, null, anyValue, static, implemented,
		"Name of the listener for communication between brokers."},
	{"listener.security.protocol.map", TypeString,
		"SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT", protocolMap,
		perBroker, implemented,
		"Security protocol of each listener name, as NAME:PROTOCOL pairs; " +
			"the protocols are PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL."},
	{"listeners", TypeList, "PLAINTEXT://127.0.0.1:9092", endpoints, perBroker, implemented,
		"Addresses on which the broker listens, as NAME://host:port; an empty host means every interface."},
	// The range of the next two keys is Kafka's. CheckProtection rejects 0, with the reason.
	{"max.connection.creation.rate", TypeInt, "2147483647", atLeast(0), clusterWide, implemented,
		"Maximum new connections per second; 0 is rejected. The prefix listener.name.NAME. sets a " +
			"limit for one listener."},
	{"max.connections", TypeInt, "2147483647", atLeast(0), clusterWide, implemented,
		"Maximum number of open connections; 0 is rejected. The prefix listener.name.NAME. sets a " +
			"limit for one listener."},
	{"max.connections.per.ip", TypeInt, "2147483647", atLeast(0), clusterWide, implemented,
		"Maximum number of open connections per IP address; 0 admits only the addresses in " +
			"max.connections.per.ip.overrides."},
	{"max.connections.per.ip.overrides", TypeString, "", ipOverrides, clusterWide, implemented,
		"Per-address overrides of max.connections.per.ip, as IP:count pairs; host names are not supported."},
	{"max.incremental.fetch.session.cache.slots", TypeInt, "1000", atLeast(0), static, implemented,
		"Maximum number of cached incremental fetch sessions."},
	{"max.request.partition.size.limit", TypeInt, "2000", atLeast(1), static, implemented,
		"Maximum number of partitions in a DescribeTopicPartitions response."},
	{"num.io.threads", TypeInt, "8", atLeast(1), clusterWide, noEffect,
		"Number of threads that handle requests; the broker starts a goroutine per connection instead."},
	{"num.network.threads", TypeInt, "3", atLeast(1), clusterWide, noEffect,
		"Number of threads that serve sockets; the broker starts goroutines per connection instead."},
	{"producer.purgatory.purge.interval.requests", TypeInt, "1000", anyValue, static, noEffect,
		"Purge interval of the produce purgatory, in requests."},
	{"queued.max.request.bytes", TypeLong, "-1", anyValue, static, implemented,
		"Maximum bytes of buffered requests per listener; -1 uses the default of " +
			"moldau.request.memory.bytes, which overrides this key if it is set."},
	{"queued.max.requests", TypeInt, "500", atLeast(1), static, noEffect,
		"Maximum number of queued requests; this broker limits only their total size."},
	{"request.timeout.ms", TypeInt, "30000", atLeast(1), static, implemented,
		"Timeout for requests to other nodes of the cluster, in milliseconds."},
	{"socket.connection.setup.timeout.max.ms", TypeLong, "30000", anyValue, static, noEffect,
		"Maximum timeout for connecting to another node after repeated failures, in milliseconds."},
	{"socket.connection.setup.timeout.ms", TypeLong, "10000", anyValue, static, noEffect,
		"Timeout for connecting to another node, in milliseconds."},
	{"socket.listen.backlog.size", TypeInt, "50", atLeast(1), static, noEffect,
		"Length of the queue of connections waiting to be accepted; the operating system's limit is used instead."},
	{"socket.receive.buffer.bytes", TypeInt, "-1", atLeast(-1), static, implemented,
		"Socket receive buffer size for client connections, in bytes; -1 uses the operating system's default."},
	{"socket.request.max.bytes", TypeInt, "104857600", atLeast(1), static, implemented,
		"Maximum size of a request, in bytes."},
	{"socket.send.buffer.bytes", TypeInt, "-1", atLeast(-1), static, implemented,
		"Socket send buffer size for client connections, in bytes; -1 uses the operating system's default."},
	{"moldau.apply.file", TypeString, "", anyValue, static, implemented,
		"YAML file or directory with topics, users, ACLs and more that a broker applies at startup; see moldau apply."},
	{"moldau.console.enable", TypeBoolean, "true", anyValue, static, implemented,
		"Whether a broker serves the web console at / of its HTTP listener."},
	{"moldau.console.listener.name", TypeString, "", anyValue, static, implemented,
		"Listener to which the web console connects; " +
			"by default one with SASL, and a console without a login serves other machines only if this is set."},
	{"moldau.console.oidc.audience", TypeString, "", anyValue, static, implemented,
		"Value of the parameter audience in a single sign-on, for a provider that needs it, such as Auth0."},
	{"moldau.console.oidc.client.id", TypeString, "", anyValue, static, implemented,
		"Client ID of the web console at an OpenID Connect provider; setting it turns on single sign-on."},
	{"moldau.console.oidc.client.secret", TypePassword, null, anyValue, static, implemented,
		"Client secret of the web console at the OpenID Connect provider; a public client has none."},
	{"moldau.console.oidc.issuer", TypeString, "", anyValue, static, implemented,
		"Issuer URL at which the broker reaches the OpenID Connect provider; " +
			"by default sasl.oauthbearer.expected.issuer of the console's listener."},
	{"moldau.console.oidc.scopes", TypeList, "profile,email", anyValue, static, implemented,
		"Scopes that a single sign-on requests besides openid."},
	{"moldau.console.read.only", TypeBoolean, "false", anyValue, static, implemented,
		"Whether the web console of this broker rejects every change, whatever the permissions of its user."},
	{"moldau.console.schema.registry.basic.auth.user.info", TypePassword, null, anyValue, static, implemented,
		"Credentials of the web console for the schema registry, as user:password."},
	{"moldau.console.schema.registry.url", TypeList, "", anyValue, static, implemented,
		"URLs of the schema registry with which the web console reads and writes Avro, " +
			"Protobuf and JSON Schema records."},
	{"moldau.console.url", TypeString, "", anyValue, static, implemented,
		"Address at which browsers open the web console, with any path prefix of a proxy; single sign-on needs it."},
	{"moldau.disk.reserve.bytes", TypeLong, "-1", atLeast(-1), static, implemented,
		"Bytes reserved on each log directory's volume that client writes cannot use; -1 reserves " +
			"1% of the volume, between 16 MiB and 512 MiB."},
	{UndeleteRetentionKey, TypeLong, "259200000", atLeast(0), clusterWide, implemented,
		"Milliseconds before deleted topics, records lost to a config change, and expired " +
			"tiered objects are erased. With 0, topic undelete can restore nothing."},
	{"moldau.http.allowed.hosts", TypeList, "", anyValue, static, implemented,
		"Host names of the console and HTTP APIs, besides IP addresses, localhost and the node's own; " +
			"*.example.com matches subdomains, and * every name."},
	{"moldau.http.listener", TypeString, "127.0.0.1:9644", httpAddress, static, implemented,
		"Address of the HTTP listener for the web console, metrics and health checks, as host:port; " +
			"empty disables it."},
	// The HTTP access is the REST API on moldau.rest.listener.
	{"moldau.http.login.listener.name", TypeString, "", anyValue, static, implemented,
		"Listener whose logins the schema registry and the HTTP access accept; by default one with SASL if there " +
			"is any."},
	{"moldau.http.security.protocol", TypeString, "PLAINTEXT", oneOf("PLAINTEXT", "SSL"), static, implemented,
		"Whether all HTTP ports use TLS, with ssl.* or listener.name.http.ssl.*; " +
			"beside TLS listeners, they take no passwords from the network until it is set."},
	{"moldau.log.format", TypeString, "text", oneOfFold("text", "json"), static, implemented,
		"Format of the broker's log messages."},
	{"moldau.log.level", TypeString, "info", oneOfFold("debug", "info", "warn", "error"), static, implemented,
		"Minimum severity of the broker's log messages."},
	// A port mapping, such as a container's, may be unknown when the broker starts.
	{"moldau.mapped.listeners", TypeList, "", mappedEndpoints, perBroker, implemented,
		"Addresses that replace advertised.listeners for clients outside the broker's machine or container; " +
			"it can be set only at run time."},
	{"moldau.ready.dns.cache.ms", TypeInt, "40000", atLeast(0), static, implemented,
		"Time for which others may use the node's old address after moldau.ready.dns.name has the new one, " +
			"in milliseconds."},
	{"moldau.ready.dns.name", TypeString, "", anyValue, static, implemented,
		"DNS name that must resolve to an address of this node, for moldau.ready.dns.cache.ms, " +
			"before /readyz succeeds; empty disables the check."},
	{"moldau.rest.listener", TypeString, "", httpAddress, static, implemented,
		"Address at which a broker lets clients produce and consume over HTTP, such as :8082; empty disables it."},
	{"moldau.rest.max.concurrent.requests", TypeInt, "256", atLeast(2), static, implemented,
		"Requests that a broker serves at once on moldau.rest.listener, each with its own Kafka client; " +
			"three quarters may wait for records."},
	{"moldau.schema.registry.listener", TypeString, "", httpAddress, static, implemented,
		"Address at which a broker serves the schema registry, such as :8081; empty disables it."},
	{"moldau.schema.registry.max.bytes", TypeLong, "67108864", between(0, 512<<20), static, implemented,
		"Size beyond which the schema registry accepts no new schemas, in bytes; every node holds it in memory."},
	{"moldau.scrub.bytes.per.second", TypeLong, "4194304", atLeast(0), static, implemented,
		"Rate at which segments are reread to detect corruption, in bytes per second per " +
			"log directory; 0 disables scrubbing."},
	{"moldau.request.memory.bytes", TypeLong, "268435456", atLeast(1048576), static, implemented,
		"Bytes of buffered requests per listener, beyond which large requests wait; it overrides " +
			"queued.max.request.bytes. The default is lower under a memory limit."},
}
