package traps

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/test/support/subject"
)

// topicKeys lists every topic config of Apache Kafka 4 with its default, sorted by name.
var topicKeys = []struct{ name, value string }{
	{"cleanup.policy", "delete"}, {"compression.gzip.level", "-1"}, {"compression.lz4.level", "9"},
	{"compression.type", "producer"}, {"compression.zstd.level", "3"}, {"delete.retention.ms", "86400000"},
	{"errors.deadletterqueue.group.enable", "false"},
	{"max.decompressed.message.bytes", "2147483639"},
	{"file.delete.delay.ms", "60000"}, {"flush.ms", "9223372036854775807"},
	{"flush.messages", "1"}, // unlike in Kafka, a write is synced by default
	{"follower.replication.throttled.replicas", ""}, {"index.interval.bytes", "4096"},
	{"leader.replication.throttled.replicas", ""},
	{"local.retention.bytes", "-2"}, {"local.retention.ms", "-2"}, {"max.compaction.lag.ms", "9223372036854775807"},
	{"max.message.bytes", "1048588"}, {"message.timestamp.after.max.ms", "3600000"},
	{"message.timestamp.before.max.ms", "9223372036854775807"}, {"message.timestamp.type", "CreateTime"},
	{"min.cleanable.dirty.ratio", "0.5"}, {"min.compaction.lag.ms", "0"}, {"min.insync.replicas", "1"},
	{"preallocate", "false"},
	{"remote.copy.lag.bytes", "-1"}, {"remote.copy.lag.ms", "0"},
	{"remote.log.copy.disable", "false"}, {"remote.log.delete.on.disable", "false"}, {"remote.storage.enable", "false"},
	{"retention.bytes", "-1"}, {"retention.ms", "604800000"}, {"segment.bytes", "1073741824"},
	{"segment.index.bytes", "10485760"},
	{"segment.jitter.ms", "0"}, {"segment.ms", "604800000"}, {"unclean.leader.election.enable", "false"},
}

// Config sources in the protocol.
const (
	sourceTopic   = 1
	sourceDefault = 5
)

// minISRKey is exempt from source checks, because enabling eligible leader replicas gives it a
// cluster-wide value.
const minISRKey = "min.insync.replicas"

// describeConfigs returns the configs of a topic or broker by name.
func describeConfigs(
	c *client, kind kmsg.ConfigResourceType, name string,
) map[string]kmsg.DescribeConfigsResponseResourceConfig {
	c.t.Helper()
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.IncludeSynonyms = true
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: name}}
	r := roundTrip[*kmsg.DescribeConfigsResponse](c, 4, req).Resources[0]
	if r.ErrorCode != 0 {
		c.t.Fatalf("DescribeConfigs: error %d %s", r.ErrorCode, stringOrEmpty(r.ErrorMessage))
	}
	all := make(map[string]kmsg.DescribeConfigsResponseResourceConfig)
	for _, k := range r.Configs {
		all[k.Name] = k
	}
	return all
}

// Kafka Streams creates its topics with replication factor -1 and shuts down if that is
// rejected.
func TestX50ReplicationFactorByDefault(t *testing.T) {
	c := dialShared(t)
	for v := int16(4); v <= 7; v++ {
		name := uniqueName(t)
		req := kmsg.NewPtrCreateTopicsRequest()
		req.TimeoutMillis = 10_000
		req.Topics = []kmsg.CreateTopicsRequestTopic{
			{Topic: name, NumPartitions: 4, ReplicationFactor: -1},
			{Topic: name + "-d", NumPartitions: -1, ReplicationFactor: -1},
		}
		resp := roundTrip[*kmsg.CreateTopicsResponse](c, v, req)
		for _, r := range resp.Topics {
			expectEqual(t, fmt.Sprintf("error of CreateTopics v%d of %s", v, r.Topic), r.ErrorCode, 0)
		}
		eventually(t, responseTimeout, func() string {
			explicit, byDefault := topicMetadata(c, name), topicMetadata(c, name+"-d")
			if len(explicit.Partitions) != 4 || len(byDefault.Partitions) != 1 ||
				len(explicit.Partitions[3].Replicas) != 1 {
				return fmt.Sprintf("v%d: %+v and %+v", v, explicit, byDefault)
			}
			return ""
		})
	}
}

// ksqlDB describes the broker's configs and the ACLs at startup.
func TestX50BrokerConfigsAndACLs(t *testing.T) {
	c := dialShared(t)
	brokers := roundTrip[*kmsg.MetadataResponse](c, 9, kmsg.NewPtrMetadataRequest()).Brokers
	configs := describeConfigs(c, kmsg.ConfigResourceTypeBroker, fmt.Sprint(brokers[0].NodeID))
	for _, name := range []string{"default.replication.factor", "auto.create.topics.enable",
		"log.retention.ms", "message.max.bytes",
		"authorizer.class.name", "delete.topic.enable", "log.cleanup.policy",
		"inter.broker.listener.name", "num.partitions"} {
		if _, ok := configs[name]; !ok {
			t.Errorf("the broker's configuration has no %s", name)
		}
	}
	acls := kmsg.NewPtrDescribeACLsRequest()
	// any
	acls.ResourceType = 1
	acls.ResourcePatternType = 1
	acls.Operation = 1
	acls.PermissionType = 1
	for v := int16(1); v <= 3; v++ {
		expectEqual(t, fmt.Sprintf("error of DescribeAcls v%d", v),
			roundTrip[*kmsg.DescribeACLsResponse](c, v, acls).ErrorCode, securityDisabled)
	}
}

// Kafka Connect and the schema registry do not start without cleanup.policy. An unset config
// must report the default source, because tools compare sources.
func TestX51CleanupPolicyAndItsSource(t *testing.T) {
	address := subject.Address(t)
	unset := subject.CreateTopic(t, address, 1)
	set := subject.CreateTopic(t, address, 1, "cleanup.policy=compact")
	c := dialShared(t)
	for name, k := range describeConfigs(c, kmsg.ConfigResourceTypeTopic, unset) {
		if name != minISRKey {
			expectEqual(t, "source of "+name, k.Source, sourceDefault)
		}
		expectEqual(t, "default flag of "+name, k.IsDefault, false) // v1 and later have the source instead
	}
	policy := describeConfigs(c, kmsg.ConfigResourceTypeTopic, set)["cleanup.policy"]
	expectEqual(t, "cleanup.policy", stringOrEmpty(policy.Value), "compact")
	expectEqual(t, "source of cleanup.policy", policy.Source, sourceTopic)
	if len(policy.ConfigSynonyms) != 2 || policy.ConfigSynonyms[1].Name != "log.cleanup.policy" ||
		policy.ConfigSynonyms[1].Source != sourceDefault {
		t.Errorf("synonyms of cleanup.policy: %+v", policy.ConfigSynonyms)
	}
	one := kmsg.NewPtrDescribeConfigsRequest()
	one.Resources = []kmsg.DescribeConfigsRequestResource{
		{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: set, ConfigNames: []string{"cleanup.policy"}},
	}
	for v := int16(1); v <= 4; v++ {
		got := roundTrip[*kmsg.DescribeConfigsResponse](c, v, one).Resources[0]
		if got.ErrorCode != 0 || len(got.Configs) != 1 || stringOrEmpty(got.Configs[0].Value) != "compact" {
			t.Errorf("DescribeConfigs v%d of cleanup.policy alone: %+v", v, got)
		}
	}
}

// Clients fail if a standard topic config is unknown. All of Apache Kafka's configs must be
// accepted, both at creation and when altered. Those removed in 4.0 must be rejected.
func TestX52EveryTopicConfigIsAccepted(t *testing.T) {
	c := dialShared(t)
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = 10_000
	topic := kmsg.CreateTopicsRequestTopic{Topic: uniqueName(t), NumPartitions: 1, ReplicationFactor: 1}
	for _, k := range topicKeys {
		topic.Configs = append(topic.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: k.name, Value: &k.value})
	}
	req.Topics = []kmsg.CreateTopicsRequestTopic{topic}
	created := roundTrip[*kmsg.CreateTopicsResponse](c, 7, req).Topics[0]
	if created.ErrorCode != 0 {
		t.Fatalf("a topic with all configurations: error %d %s", created.ErrorCode, stringOrEmpty(created.ErrorMessage))
	}
	eventually(t, responseTimeout, func() string {
		return map[bool]string{true: "the topic does not exist"}[topicMetadata(c, topic.Topic).ErrorCode != 0]
	})
	set := func(name, value string) kmsg.IncrementalAlterConfigsResponseResource {
		alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
		alter.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic,
			ResourceName: topic.Topic,
			Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
		}}
		return roundTrip[*kmsg.IncrementalAlterConfigsResponse](c, 1, alter).Resources[0]
	}
	for _, k := range topicKeys {
		if r := set(k.name, k.value); r.ErrorCode != 0 {
			t.Errorf("%s=%s: error %d %s", k.name, k.value, r.ErrorCode, stringOrEmpty(r.ErrorMessage))
		}
		expectEqual(t, "source of "+k.name,
			describeConfigs(c, kmsg.ConfigResourceTypeTopic, topic.Topic)[k.name].Source, sourceTopic)
	}
	for _, removed := range []string{
		"message.format.version", "message.downconversion.enable", "message.timestamp.difference.max.ms", "no.such.key",
	} {
		expectEqual(t, "error of "+removed, set(removed, "1").ErrorCode, invalidConfig)
	}
}

// CreateTopics v5+ returns the complete effective config, sorted by name, and the actual
// partition and replica counts.
func TestX53CreateTopicsReturnsItsConfigs(t *testing.T) {
	c := dialShared(t)
	for v := int16(5); v <= 7; v++ {
		for _, validate := range []bool{true, false} {
			value := "12345"
			req := kmsg.NewPtrCreateTopicsRequest()
			req.TimeoutMillis, req.ValidateOnly = 10_000, validate
			req.Topics = []kmsg.CreateTopicsRequestTopic{{
				Topic:             uniqueName(t),
				NumPartitions:     2,
				ReplicationFactor: -1,
				Configs:           []kmsg.CreateTopicsRequestTopicConfig{{Name: "retention.ms", Value: &value}},
			}}
			created := roundTrip[*kmsg.CreateTopicsResponse](c, v, req).Topics[0]
			if created.ErrorCode != 0 || created.NumPartitions != 2 || created.ReplicationFactor != 1 {
				t.Fatalf("CreateTopics v%d: %+v", v, created)
			}
			got := make(map[string]kmsg.CreateTopicsResponseTopicConfig)
			for i, k := range created.Configs {
				got[k.Name] = k
				if i > 0 && k.Name < created.Configs[i-1].Name {
					t.Errorf("v%d: %s comes after %s", v, k.Name, created.Configs[i-1].Name)
				}
			}
			for _, k := range topicKeys {
				want, source := k.value, int8(sourceDefault)
				if k.name == "retention.ms" {
					want, source = value, sourceTopic
				}
				config, ok := got[k.name]
				hasWrongSource := config.Source != source && k.name != minISRKey
				if !ok || stringOrEmpty(config.Value) != want || hasWrongSource {
					t.Errorf("v%d: %s is %q from source %d, want %q from source %d",
						v, k.name, stringOrEmpty(config.Value), config.Source, want, source)
				}
			}
		}
	}
}

// The legacy AlterConfigs, which rpk sends, resets every config that it does not list to its
// default.
func TestX54LegacyAlterConfigsResetsUnlistedConfigs(t *testing.T) {
	topic := subject.CreateTopic(t, subject.Address(t), 1, "retention.ms=1000", "segment.bytes=2000000")
	c := dialShared(t)
	for v := range int16(3) {
		value := fmt.Sprint(5000 + v)
		req := kmsg.NewPtrAlterConfigsRequest()
		req.Resources = []kmsg.AlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeTopic,
			ResourceName: topic,
			Configs:      []kmsg.AlterConfigsRequestResourceConfig{{Name: "retention.ms", Value: &value}},
		}}
		req.ValidateOnly = true
		expectEqual(t, "error with ValidateOnly",
			roundTrip[*kmsg.AlterConfigsResponse](c, v, req).Resources[0].ErrorCode, 0)
		now := describeConfigs(c, kmsg.ConfigResourceTypeTopic, topic)["retention.ms"]
		if stringOrEmpty(now.Value) == value {
			t.Errorf("AlterConfigs v%d that only validates changed retention.ms", v)
		}
		req.ValidateOnly = false
		expectEqual(t, "error of AlterConfigs",
			roundTrip[*kmsg.AlterConfigsResponse](c, v, req).Resources[0].ErrorCode, 0)
		eventually(t, responseTimeout, func() string {
			now := describeConfigs(c, kmsg.ConfigResourceTypeTopic, topic)
			if stringOrEmpty(now["retention.ms"].Value) != value || now["segment.bytes"].Source != sourceDefault {
				return fmt.Sprintf("AlterConfigs v%d left retention.ms=%s and segment.bytes from source %d",
					v, stringOrEmpty(now["retention.ms"].Value), now["segment.bytes"].Source)
			}
			return ""
		})
	}
}

// deleteRecords deletes the records below an offset in partition 0.
func deleteRecords(c *client, topic string, before int64) kmsg.DeleteRecordsResponseTopicPartition {
	c.t.Helper()
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.TimeoutMillis = 10_000
	req.Topics = []kmsg.DeleteRecordsRequestTopic{
		{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: before}}},
	}
	return roundTrip[*kmsg.DeleteRecordsResponse](c, 2, req).Topics[0].Partitions[0]
}

// Kafka Streams purges its repartition topics with DeleteRecords. If that fails, disks fill
// up.
func TestX55DeleteRecords(t *testing.T) {
	b := subject.Start(t, t.TempDir())
	// as Kafka Streams creates it
	topic := subject.CreateTopic(t, b.Address, 1, "cleanup.policy=delete", "segment.bytes=52428800", "retention.ms=-1")
	changelog := subject.CreateTopic(t, b.Address, 1, "cleanup.policy=compact")
	both := subject.CreateTopic(t, b.Address, 1, "cleanup.policy=compact,delete")
	c := dial(t, b.Address)
	for range 4 {
		for _, name := range []string{topic, changelog, both} {
			mustProduce(c, name, batch{values: []string{"a", "b", "c"}})
		}
	}
	purge := func(name string, before, low int64) {
		t.Helper()
		if p := deleteRecords(c, name, before); p.ErrorCode != 0 || p.LowWatermark != low {
			t.Errorf("DeleteRecords before %d: error %d, low watermark %d, want %d",
				before, p.ErrorCode, p.LowWatermark, low)
		}
	}
	purge(topic, 4, 4) // inside a batch
	purge(topic, 2, 4) // the log start offset never decreases
	purge(both, -1, 12)
	expectEqual(t, "error above the high watermark", deleteRecords(c, topic, 13).ErrorCode, offsetOutOfRange)
	expectEqual(t, "error on a topic that is only compacted", deleteRecords(c, changelog, 1).ErrorCode, policyViolation)
	check := func(c *client) {
		t.Helper()
		expectEqual(t, "earliest offset", listOffset(c, topic, -2).Offset, 4)
		expectEqual(t, "error of a fetch below the log start offset", fetch(c, topic, 3).ErrorCode, offsetOutOfRange)
		p := fetch(c, topic, 4)
		if p.ErrorCode != 0 || p.LogStartOffset != 4 || len(decodeBatches(c, p.RecordBatches)) == 0 {
			t.Errorf("fetch at the log start offset: %+v", p)
		}
	}
	check(c)
	b.Stop(t)
	b.Restart(t)
	c = dial(t, b.Address)
	check(c)
	purge(topic, -1, 12)
	expectEqual(t, "offset of the next record", mustProduce(c, topic, batch{values: []string{"d"}}), 12)
}

// UNKNOWN_SERVER_ERROR on Produce is fatal to Kafka Streams. Producing to a deleted or
// nonexistent topic must return a code that producers handle.
func TestX55ProduceHasNoUnknownServerErrors(t *testing.T) {
	codes := make(map[int16]int)
	var mu sync.Mutex
	countCode := func(code int16) {
		mu.Lock()
		defer mu.Unlock()
		codes[code]++
	}
	name := uniqueName(t)
	admin := dialShared(t)
	id := createTopic(admin, name).TopicID
	stop := make(chan struct{})
	var writers sync.WaitGroup
	for range 2 {
		c := dialShared(t)
		writers.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				countCode(produce(c, name, batch{values: []string{"x"}}).ErrorCode)
				byID := newProduceRequest("", batch{values: []string{"x"}}.bytes())
				byID.Topics[0].TopicID = id
				countCode(roundTrip[*kmsg.ProduceResponse](c, 13, byID).Topics[0].Partitions[0].ErrorCode)
			}
		})
	}
	for range 10 {
		recreateTopic(admin, name)
	}
	close(stop)
	writers.Wait()
	c := dialShared(t)
	odd := newProduceRequest(name, batch{values: []string{"x"}}.bytes())
	odd.Topics[0].Partitions[0].Partition = -5
	countCode(roundTrip[*kmsg.ProduceResponse](c, 9, odd).Topics[0].Partitions[0].ErrorCode)
	for _, topic := range []string{"", "no such/name", "absent", "__consumer_offsets", strings.Repeat("n", 300)} {
		countCode(produce(c, topic, batch{values: []string{"x"}}).ErrorCode)
	}
	for code, n := range codes {
		switch code {
		case 0, unknownTopicOrPart, notLeader, unknownTopicID, invalidTopic:
		default:
			t.Errorf("Produce returned error %d %d times", code, n)
		}
	}
}

// A broker must not advertise a feature, such as transaction version 2, that it does not
// implement. The Java 4 client falls back if the feature is absent.
func TestX58FeaturesAreServed(t *testing.T) {
	c := dialShared(t)
	for v := int16(3); v <= 4; v++ {
		resp := roundTrip[*kmsg.ApiVersionsResponse](c, v, apiVersionsRequest())
		if resp.FinalizedFeaturesEpoch < 0 {
			t.Errorf("v%d: the epoch of the finalized features is %d", v, resp.FinalizedFeaturesEpoch)
		}
		served := make(map[int16]bool)
		for _, k := range resp.ApiKeys {
			served[k.ApiKey] = true
		}
		found := false
		for _, f := range resp.FinalizedFeatures {
			found = found || f.Name == "metadata.version"
			if f.MaxVersionLevel == 0 {
				t.Errorf("v%d: %s is finalized at level 0 and should be omitted", v, f.Name)
			}
			needs := map[string]kmsg.Key{"transaction.version": kmsg.EndTxn,
				"group.version": kmsg.ConsumerGroupHeartbeat,
				"share.version": kmsg.ShareFetch, "streams.version": kmsg.StreamsGroupHeartbeat}
			if needs[f.Name] != 0 && !served[int16(needs[f.Name])] {
				t.Errorf("v%d: %s is finalized at %d, and its requests are not served", v, f.Name, f.MaxVersionLevel)
			}
		}
		if !found {
			t.Errorf("v%d: metadata.version is not finalized", v)
		}
	}
}
