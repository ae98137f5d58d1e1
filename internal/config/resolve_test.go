package config

import (
	"fmt"
	"math"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"
)

func TestResolveTopic(t *testing.T) {
	got, err := ResolveTopic(Layers{})
	want := Topic{
		CleanupPolicy:          CleanupDelete,
		CompressionType:        "producer",
		CompressionGzipLevel:   -1,
		CompressionLZ4Level:    9,
		CompressionZstdLevel:   3,
		DeleteRetentionMs:      86400000,
		FileDeleteDelayMs:      60000,
		FlushMessages:          1,
		FlushMs:                math.MaxInt64,
		IndexIntervalBytes:     4096,
		MaxDecompressedBytes:   2147483639,
		MaxMessageBytes:        1048588,
		MaxCompactionLagMs:     math.MaxInt64,
		MinCleanableDirtyRatio: 0.5,
		MinInSyncReplicas:      1,
		TimestampBeforeMaxMs:   math.MaxInt64,
		TimestampAfterMaxMs:    3600000,
		RetentionMs:            604800000,
		IsRetentionInherited:   true,
		RetentionBytes:         -1,
		SegmentBytes:           1 << 30,
		SegmentMs:              604800000,
		SegmentIndexBytes:      10485760,
		Tier:                   Tier{LocalRetentionMs: 604800000, LocalRetentionBytes: -1, CopyLagBytes: -1},
	}
	if err != nil || got != want {
		t.Errorf("defaults:\n got %+v, %v\nwant %+v", got, err, want)
	}
	got, err = ResolveTopic(Layers{
		Resource: map[string]string{
			"cleanup.policy":                 "compact, delete",
			"message.timestamp.type":         "LogAppendTime",
			"unclean.leader.election.enable": "True",
		},
		Default: map[string]string{"log.roll.ms": "5"},
		Static:  map[string]string{"log.retention.hours": "2", "log.flush.scheduler.interval.ms": "9"},
	})
	if err != nil || got.CleanupPolicy != CleanupDelete|CleanupCompact || got.TimestampType != LogAppendTime ||
		!got.UncleanLeaderElection ||
		got.SegmentMs != 5 || got.RetentionMs != 7200000 || got.FlushMs != 9 {
		t.Errorf("got %+v, %v", got, err)
	}
	got, err = ResolveTopic(Layers{Resource: map[string]string{"cleanup.policy": "", "segment.ms": "x"}})
	if err == nil || !strings.Contains(err.Error(), "segment.ms") || got.SegmentMs != 604800000 ||
		got.CleanupPolicy != 0 {
		t.Errorf("got %+v, %v; want an error and the default", got, err)
	}
}

func TestCheckTopic(t *testing.T) {
	for _, c := range []struct {
		overrides map[string]string
		err       string
	}{
		{nil, ""},
		{map[string]string{"retention.ms": "1", "cleanup.policy": "compact"}, ""},
		{map[string]string{"nosuch": "1"}, `unknown topic key "nosuch"`},
		{map[string]string{"retention.s": "1"}, "did you mean retention.ms?"},
		{map[string]string{"log.retention.ms": "1"}, "unknown topic key"},
		{map[string]string{"retention.ms": "-2"}, "at least -1"},
		{map[string]string{"min.compaction.lag.ms": "10", "max.compaction.lag.ms": "5"}, "must not be larger"},
		{map[string]string{"remote.storage.enable": "true"}, ""},
	} {
		err := CheckTopic(Layers{Resource: c.overrides})
		if (err == nil) != (c.err == "") || (err != nil && !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%v: %v; want %q", c.overrides, err, c.err)
		}
	}
}

func TestResolveBrokerDefaults(t *testing.T) {
	b, err := ResolveBroker(nil)
	if err != nil {
		t.Fatal(err)
	}
	local := []Listener{{"PLAINTEXT", "PLAINTEXT", "127.0.0.1", 9092}}
	if b.NodeID != 1 || !reflect.DeepEqual(b.Roles, []string{"broker", "controller"}) ||
		!reflect.DeepEqual(b.Listeners, local) ||
		!reflect.DeepEqual(b.AdvertisedListeners, local) || len(b.ControllerListeners) != 0 ||
		b.InterBrokerListener != "PLAINTEXT" ||
		b.HTTPListener != "127.0.0.1:9644" || !reflect.DeepEqual(b.LogDirs, []string{"./moldau-data"}) ||
		b.MetadataLogDir != "./moldau-data" {
		t.Errorf("%+v", b)
	}
	if b.OffsetsTopic != (InternalTopic{NumPartitions: 50, SegmentBytes: 104857600}) ||
		b.SocketRequestMaxBytes != 104857600 ||
		b.RequestMemoryBytes != 268435456 || b.ConnectionsMaxIdle != 10*time.Minute ||
		b.MaxConnections != math.MaxInt32 ||
		b.HWCheckpointInterval != 5*time.Second || b.LogFormat != "text" || !b.AutoCreateTopics ||
		b.DefaultReplicationFactor != 1 {
		t.Errorf("%+v", b)
	}
}

func TestResolveBrokerWithKafkaSampleConfig(t *testing.T) {
	file, err := os.Open("testdata/server.properties")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	list, err := ParseProperties("server.properties", file)
	if err != nil {
		t.Fatal(err)
	}
	s, err := Merge(list, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	b, err := ResolveBroker(s.Static())
	if err != nil {
		t.Fatal(err)
	}
	got := formatListeners(b.Listeners) + " " + formatListeners(b.ControllerListeners) + " " +
		formatListeners(b.AdvertisedListeners) + " " + formatListeners(b.AdvertisedControllers)
	if got !=
		"PLAINTEXT://:9092 CONTROLLER://:9093 PLAINTEXT://localhost:9092 CONTROLLER://localhost:9093" {
		t.Errorf("listeners are %s", got)
	}
	if b.OffsetsTopic.ReplicationFactor != 1 || b.TransactionTopic.MinInSyncReplicas != 1 ||
		b.LogDirs[0] != "/tmp/kraft-combined-logs" {
		t.Errorf("%+v", b)
	}
	if got := s.Warnings(); len(got) != 2 || !strings.Contains(got[0], "num.io.threads") ||
		!strings.Contains(got[1], "num.network.threads") {
		t.Errorf("warnings: %q", got)
	}
}

func TestResolveBrokerCombinations(t *testing.T) {
	for _, c := range []struct{ static, err string }{
		{"process.roles=broker node.id=4 controller.listener.names=CONTROLLER controller.quorum.voters=1@a:1", ""},
		{"process.roles=broker controller.quorum.voters=1@a:1", "does not include controller"},
		{"process.roles=broker listeners=PLAINTEXT://h:1,C://h:2 controller.listener.names=C",
			"is a controller listener"},
		{"process.roles=controller", "needs controller listeners"},
		{"process.roles=controller listeners=C://:2 controller.listener.names=C inter.broker.listener.name=PLAINTEXT",
			""},
		{"moldau.join=a:1 controller.quorum.voters=1@a:1", "cannot be combined"},
		{"replica.selector.class=com.example.Selector", "plug-ins are not loaded"},
		{"replica.lag.time.max.ms=100", "idle followers would leave the ISR"},
		{"process.roles=", "process.roles is empty"},
		{"node.id=1 broker.id=2", "differ"},
		{"broker.id=2", ""},
		{"log.dirs=", "names no directory"},
		{"log.dir=x", ""},
		{"listeners=PLAINTEXT://:9092,CONTROLLER://:9093", "set controller.listener.names=CONTROLLER"},
		{"listeners=PLAINTEXT://:9092,CONTROLLER://:9093 controller.listener.names=CONTROLLER", ""},
		{"listeners=CONTROLLER://:9093 controller.listener.names=CONTROLLER", "listeners has none for clients"},
		{"controller.listener.names=CONTROLLER", "CONTROLLER is not among listeners"},
		{"listeners=", "listeners has none for clients"},
		{"listeners=PLAINTEXT://127.0.0.1:0", ""},
		{"listeners=PLAINTEXT://0.0.0.0:9092", "set advertised.listeners=PLAINTEXT://HOST:9092"},
		{"listeners=PLAINTEXT://0.0.0.0:9092 advertised.listeners=PLAINTEXT://h:9092", ""},
		{"listeners=PLAINTEXT://h:9092 advertised.listeners=PLAINTEXT://0.0.0.0:9092", "is not routable"},
		{"advertised.listeners=PLAINTEXT://h:0", "needs a port"},
		{"advertised.listeners=OTHER://h:1", "OTHER is not among listeners"},
		{"listeners=A://h:1,B://h:2 listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT advertised.listeners=B://h:2", "inter-broker listener"},
		{"ssl.client.auth=required", "no listener uses TLS"},
		{"listener.name.plaintext.ssl.client.auth=required", "the protocol of listener PLAINTEXT is PLAINTEXT"},
		{"listener.name.exteranl.ssl.client.auth=required", "names no listener"},
		{"listener.name.http.ssl.client.auth=required", "needs moldau.http.security.protocol=SSL"},
		{"listeners=EXTERNAL://h:1", "add EXTERNAL:PLAINTEXT to listener.security.protocol.map"},
		{"listeners=external://h:1 listener.security.protocol.map=EXTERNAL:plaintext", ""},
		{"listeners=PLAINTEXT://a:1,PLAINTEXT://b:2", "duplicate listener name"},
		{"listeners=A://h:1,B://h:1 listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT", "share port 1"},
		{"listeners=A://127.0.0.1:1,B://[::1]:1 listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT", ""},
		{"inter.broker.listener.name=X", "X is not among the listeners"},
		{"inter.broker.listener.name=PLAINTEXT security.inter.broker.protocol=PLAINTEXT", "both set"},
		{"security.inter.broker.protocol=SSL", "none of the listeners for brokers uses SSL"},
		{"authorizer.class.name=a.B", "would not be enforced"},
		{"controller.quorum.voters=1@localhost:9093", ""},
		{"controller.quorum.voters=1@a:1,2@b:1", ""},
		{"controller.quorum.voters=2@a:1,3@b:1", "does not name this node, 1"},
		{"controller.quorum.voters=1@a:1,1@b:1", "names node 1 twice"},
		{"controller.quorum.voters=1@a:1,2@a:1", "the same address"},
		{"listeners=PLAINTEXT://h:1,CONTROLLER://h:2 controller.listener.names=controller controller.quorum.bootstrap.servers=h:2", ""},
		{"queued.max.request.bytes=1048576", ""},
		{"num.partitions=x", "must be a whole number"},
		{"default.replication.factor=40000", "must not be more than 32767"},
	} {
		static := map[string]string{}
		for pair := range strings.FieldsSeq(c.static) {
			key, value, _ := strings.Cut(pair, "=")
			static[key] = value
		}
		_, err := ResolveBroker(static)
		if (err == nil) != (c.err == "") || (err != nil && !strings.Contains(err.Error(), c.err)) {
			t.Errorf("%s:\n got %v\nwant %q", c.static, err, c.err)
		}
	}
}

// The environments of the usual container setups: combined nodes, and dedicated controllers.
func TestResolveContainerClusters(t *testing.T) {
	common := []string{
		"KAFKA_CONTROLLER_QUORUM_VOTERS=1@one:9093,2@two:9093,3@three:9093",
		"KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER",
		"KAFKA_INTER_BROKER_LISTENER_NAME=INTERNAL", "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3", "KAFKA_LOG_DIRS=/data",
		"KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,HOST:PLAINTEXT",
		"CLUSTER_ID=shared",
	}
	const advertised = " KAFKA_ADVERTISED_LISTENERS=HOST://localhost:29092,INTERNAL://node:19092"
	for environ, want := range map[string]string{
		"KAFKA_NODE_ID=2 KAFKA_PROCESS_ROLES=broker,controller KAFKA_LISTENERS=HOST://:9092,INTERNAL://:19092,CONTROLLER://:9093" + advertised: "true true INTERNAL",
		"KAFKA_NODE_ID=4 KAFKA_PROCESS_ROLES=broker KAFKA_LISTENERS=HOST://:9092,INTERNAL://:19092" +
			advertised: "true false INTERNAL",
		"KAFKA_NODE_ID=3 KAFKA_PROCESS_ROLES=controller KAFKA_LISTENERS=CONTROLLER://0.0.0.0:9093": "false true ",
	} {
		s, err := Merge(nil, append(strings.Fields(environ), common...), nil)
		if err != nil || len(s.Warnings()) > 0 {
			t.Fatalf("%s: %v, warnings %q", environ, err, s.Warnings())
		}
		b, err := ResolveBroker(s.Static())
		got := fmt.Sprint(b.IsBroker(), b.IsController(), " "+b.InterBrokerListener)
		if err != nil || got != want || len(b.Quorum.Voters) != 3 || b.Quorum.Voters[1] != (Voter{2, "two:9093"}) {
			t.Errorf("%s: got %q, voters %v, %v; want %q", environ, got, b.Quorum.Voters, err, want)
		}
	}
}

func TestThrottledReplicas(t *testing.T) {
	for value, want := range map[ThrottledReplicas][3]bool{
		"":             {},
		"*":            {true, true, true},
		"0:1, 1:2,2:1": {true, false, true},
	} {
		on := value.On(1)
		if got := [3]bool{on(0), on(1), on(2)}; got != want {
			t.Errorf("%q throttles partitions 0 to 2 of broker 1: %v, want %v", value, got, want)
		}
	}
}

func TestResolveBrokerValues(t *testing.T) {
	b, err := ResolveBrokerLayers(Layers{
		Broker:  map[string]string{"message.max.bytes": "3"},
		Default: map[string]string{"message.max.bytes": "2", "max.connections": "5"},
		Static: map[string]string{"message.max.bytes": "1", "broker.id": "4", "log.dir": "a,b",
			"queued.max.request.bytes": "1",
			"connections.max.idle.ms":  "-1", "max.connections.per.ip.overrides": "::1:7,10.0.0.1:8",
			"producer.id.expiration.ms": "1000"},
	})
	if err != nil {
		t.Fatal(err)
	}
	if b.MessageMaxBytes != 3 || b.MaxConnections != 5 || b.NodeID != 4 || b.MetadataLogDir != "a" ||
		len(b.LogDirs) != 2 ||
		b.RequestMemoryBytes != 1<<20 || b.ConnectionsMaxIdle >= 0 ||
		b.ProducerIDExpiration != time.Second ||
		!reflect.DeepEqual(b.MaxConnectionsPerIPOverrides, map[string]int32{"::1": 7, "10.0.0.1": 8}) {
		t.Errorf("%+v", b)
	}
}

// TestResolveGroup checks that group overrides are clamped to the broker's current bounds (C-35).
func TestResolveGroup(t *testing.T) {
	defaults := Group{
		SessionTimeout:     45 * time.Second,
		HeartbeatInterval:  5 * time.Second,
		AssignmentInterval: time.Second,
	}
	if got := ResolveGroup(Layers{}, ConsumerGroup); got != defaults {
		t.Errorf("defaults: %+v", got)
	}
	got := ResolveGroup(Layers{
		Resource: map[string]string{"consumer.session.timeout.ms": "50000", "consumer.heartbeat.interval.ms": "9000"},
		Default:  map[string]string{"group.consumer.assignment.interval.ms": "0"},
		Static: map[string]string{
			"group.consumer.max.heartbeat.interval.ms": "8000",
			"group.consumer.heartbeat.interval.ms":     "100",
		},
	}, ConsumerGroup)
	if want := (Group{SessionTimeout: 50 * time.Second, HeartbeatInterval: 8 * time.Second}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
	got = ResolveGroup(Layers{
		Resource: map[string]string{"share.session.timeout.ms": "90000", "consumer.heartbeat.interval.ms": "9000"},
		Static:   map[string]string{"group.share.max.session.timeout.ms": "70000"},
	}, ShareGroup)
	want := defaults
	want.SessionTimeout = 70 * time.Second
	if got != want {
		t.Errorf("share group: %+v, want %+v", got, want)
	}
}

func TestResolveGroupCoordinatorConfig(t *testing.T) {
	b, err := ResolveBroker(map[string]string{
		"group.consumer.assignors":        "org.apache.kafka.coordinator.group.assignor.RangeAssignor",
		"group.consumer.migration.policy": "Upgrade",
	})
	c := b.Groups.Consumers
	if err != nil || !reflect.DeepEqual(c.Assignors, []string{"range"}) || !c.Upgrade || c.Downgrade {
		t.Errorf("%+v, %v", c, err)
	}
	if _, err := ResolveBroker(map[string]string{
		"group.consumer.assignors": "clever",
	}); err == nil || !strings.Contains(err.Error(), "clever") {
		t.Errorf("unknown assignor: got error %v", err)
	}
	if _, err := ResolveBroker(map[string]string{
		"offsets.topic.compression.codec": "5",
	}); err == nil || !strings.Contains(err.Error(), "4 (zstd)") {
		t.Errorf("unknown codec: got error %v", err)
	}
	b, err = ResolveBroker(map[string]string{"group.coordinator.rebalance.protocols": "classic"})
	if err != nil || b.Groups.Consumers.Enabled {
		t.Errorf("consumer protocol is enabled although not listed, or unexpected error: %v", err)
	}
	_, err = ResolveBroker(map[string]string{"group.coordinator.rebalance.protocols": "consumer"})
	if err == nil || !strings.Contains(err.Error(), "omits classic") {
		t.Errorf("classic protocol omitted: got error %v", err)
	}
}
