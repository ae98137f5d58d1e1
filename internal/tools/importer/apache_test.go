package importer

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/kit/env/memfs"
	"github.com/moldau/moldau/internal/proto/config"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/record"
	"github.com/moldau/moldau/internal/proto/schema"
	"github.com/moldau/moldau/internal/store/logdir"
)

var topicID = ident.TopicID{1}

// replayBatch applies records as one batch of the metadata log.
func replayBatch(t *testing.T, recs ...schema.Record) *sourceCluster {
	t.Helper()
	b := record.NewBuilder(0)
	for _, r := range recs {
		b.Add(record.Record{Value: schema.Append(nil, r)})
	}
	batch, err := b.Build(nil)
	if err != nil {
		t.Fatal(err)
	}
	c := newCluster()
	if err := c.readBatch(batch, 0); err != nil {
		t.Fatal(err)
	}
	return c
}

// Aborted and unfinished metadata transactions have no effect (KIP-868).
func TestMetadataTransactions(t *testing.T) {
	c := newCluster()
	topic := func(name string, id byte) schema.Record { return &schema.Topic{Name: name, ID: ident.TopicID{id}} }
	for _, r := range []schema.Record{
		schema.Boundary(schema.BeginTransactionType), topic("ended", 1), schema.Boundary(schema.EndTransactionType),
		schema.Boundary(schema.BeginTransactionType), topic("aborted", 2), schema.Boundary(schema.AbortTransactionType),
		topic("alone", 3),
		schema.Boundary(schema.BeginTransactionType), topic("cut off", 4),
	} {
		c.replay(r)
	}
	c.image, _ = c.image.Apply(0, 0, c.batch)
	var names []string
	for topic := range c.image.Topics() {
		names = append(names, topic.Name)
	}
	if want := []string{"alone", "ended"}; !slices.Equal(names, want) {
		t.Errorf("topics %q, want %q", names, want)
	}
}

// Apache Kafka logs each leader epoch bump explicitly, so a broker registration must not cause one.
func TestRegistrationDoesNotBumpLeaderEpoch(t *testing.T) {
	broker := &schema.RegisterBroker{Broker: 1, Incarnation: ident.UUID{7}}
	again := &schema.RegisterBroker{Broker: 1, Incarnation: ident.UUID{8}}
	one := []ident.BrokerID{1}
	c := replayBatch(t, broker, &schema.Topic{Name: "t", ID: topicID},
		&schema.Partition{TopicID: topicID, Replicas: one, ISR: one, Leader: 1, LeaderEpoch: 5}, again)
	if got := c.image.Topic("t").Partitions[0].LeaderEpoch; got != 5 {
		t.Errorf("leader epoch %d, want 5", got)
	}
}

// A topic is skipped entirely if this node has no replica, or an out-of-sync replica, of one of its
// partitions.
func TestTopicWithoutInSyncReplicaIsSkipped(t *testing.T) {
	for want, p := range map[string]schema.Partition{
		"is on the brokers [2 3] and not on 1": {
			Replicas: []ident.BrokerID{2, 3},
			ISR:      []ident.BrokerID{2},
		},
		"on broker 1 was not in sync (ISR: [2])": {
			Replicas: []ident.BrokerID{1, 2},
			ISR:      []ident.BrokerID{2},
		},
		"has no directory here; specify all of log.dirs": {
			Replicas: []ident.BrokerID{1, 2},
			ISR:      []ident.BrokerID{1, 2},
		},
		"partition 0 has no directory here; specify all of log.dirs": {
			Replicas: []ident.BrokerID{1, 2},
			ELR:      []ident.BrokerID{1},
		},
		"partition 0 has no directory here; specify all of log.dirs, ": {
			Replicas:     []ident.BrokerID{1},
			LastKnownELR: []ident.BrokerID{1},
		},
	} {
		p.TopicID, p.Leader = topicID, ident.NoBroker
		c := replayBatch(t, &schema.RegisterBroker{Broker: 1}, &schema.RegisterBroker{Broker: 2},
			&schema.Topic{Name: "t", ID: topicID}, &p)
		c.voters = 3
		plan := &Plan{NodeID: 1, Clean: true}
		if err := plan.build(memfs.New(), c, sourceLogs{}); err != nil {
			t.Fatal(err)
		}
		if got := plan.Topics[0].SkipReason; !strings.Contains(got+", ", want) {
			t.Errorf("skip reason %q, want %q", got, want)
		}
		all := strings.Join(plan.Warnings, "\n")
		for _, want := range []string{"a quorum of 3 voters", "the cluster had 2 brokers"} {
			if !strings.Contains(all, want) {
				t.Errorf("%q not found in\n%s", want, all)
			}
		}
		if err := plan.Check(Options{}); err == nil || !strings.Contains(err.Error(), "1 of 1, such as t") {
			t.Errorf("the plan is accepted: %v", err)
		}
	}
}

// The plan does not warn about features that work after an import. The effective
// min.insync.replicas is capped at the replica count (L-12), and Moldau has transaction and
// share coordinators.
func TestNoFalseWarnings(t *testing.T) {
	plan := &Plan{Clean: true, Topics: []Topic{
		{Name: "orders", Configs: map[string]string{"min.insync.replicas": "2"}},
		{Name: ident.TransactionTopic, Internal: true},
		{Name: ident.ShareTopic, Internal: true},
	}}
	plan.addWarnings(&sourceCluster{voters: 1})
	all := strings.Join(plan.Warnings, "\n")
	if strings.Contains(all, "orders") || strings.Contains(all, ident.TransactionTopic) ||
		strings.Contains(all, ident.ShareTopic) {
		t.Errorf("warned of:\n%s", all)
	}
}

func TestUnsupportedConfigsAreSkipped(t *testing.T) {
	set := func(name, value string) schema.Record {
		return &schema.Config{ResourceType: schema.TopicResource, ResourceName: "t", Name: name, Value: &value}
	}
	c := replayBatch(t, &schema.Topic{Name: "t", ID: topicID}, set("retention.ms", "5"),
		set("no.such.key", "1"), set("segment.ms", "soon"),
		set("remote.storage.enable", "true"))
	supported, skipped := c.splitConfigs(metadata.Resource{Type: schema.TopicResource, Name: "t"})
	if len(supported) != 1 || supported["retention.ms"] != "5" || len(skipped) != 3 {
		t.Errorf("supported %v, skipped %v", supported, skipped)
	}
}

// The import of a tiered topic must not lose the records that Kafka has only in remote storage.
func TestTopicWithRemoteRecordsIsSkipped(t *testing.T) {
	fsys, tp := memfs.New(), moldau.TopicPartition{Topic: "t"}
	err := errors.Join(fsys.MkdirAll("/t-0"), env.WriteFile(fsys, "/t-0", "00000000000000000100.log", nil))
	if err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		enabled string
		start   moldau.Offset
		want    error
	}{{"true", 40, ErrPartial}, {"TRUE", 0, ErrPartial}, {"true", 100, nil}, {"false", 0, nil}} {
		c := replayBatch(t, &schema.Topic{Name: "t", ID: topicID}, &schema.Partition{
			TopicID:  topicID,
			Replicas: []ident.BrokerID{1},
		},
			&schema.Config{
				ResourceType: schema.TopicResource,
				ResourceName: "t",
				Name:         "remote.storage.enable",
				Value:        &test.enabled,
			})
		plan := &Plan{NodeID: 1, Clean: true}
		err := plan.build(fsys, c, sourceLogs{
			found: map[moldau.TopicPartition]logdir.PartitionDir{
				tp: {Partition: tp, Dir: "/t-0", TopicID: topicID},
			},
			checkpoints: map[logdir.Checkpoint]map[moldau.TopicPartition]moldau.Offset{
				logdir.LogStarts: {tp: test.start},
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := plan.Check(Options{Env: env.Env{FS: fsys}, To: "/new"}); !errors.Is(err, test.want) {
			t.Errorf("%+v: %v", test, err)
		}
		if config.Tiered(plan.Topics[0].Configs) {
			t.Errorf("%+v: the imported topic would keep a broker without remote storage from starting", test)
		}
	}
}

func TestClearedELRProvesNothing(t *testing.T) {
	for topic, want := range map[string]bool{"t": false, "": false, "other": true} {
		c := replayBatch(t, &schema.Topic{Name: "t", ID: topicID}, &schema.Partition{
			TopicID:  topicID,
			Leader:   2,
			Replicas: []ident.BrokerID{1, 2},
			ISR:      []ident.BrokerID{2},
			ELR:      []ident.BrokerID{1},
		})
		c.replay(&schema.ClearELR{Topic: topic})
		image, _ := c.image.Apply(c.end, 0 /* epoch */, c.batch)
		if got := hasAllCommitted(image.Topic("t").Partitions[0], 1); got != want {
			t.Errorf("after clearing %q: the replica is complete: %v, want %v", topic, got, want)
		}
	}
}

func TestClearELRCoversItsOwnBatch(t *testing.T) {
	c := newCluster()
	c.replay(&schema.Topic{Name: "t", ID: topicID})
	c.replay(&schema.Partition{TopicID: topicID, Partition: 0, ELR: []ident.BrokerID{1}})
	c.replay(&schema.Partition{TopicID: topicID, Partition: 1, LastKnownELR: []ident.BrokerID{1}})
	c.replay(&schema.ClearELR{Topic: "t"})
	image, _ := c.image.Apply(c.end, 0 /* epoch */, c.batch)
	for i := range 2 {
		got := image.Topic("t").Partitions[i].ReassignmentAndELR()
		if len(got.ELR) > 0 || len(got.LastKnownELR) > 0 {
			t.Errorf("partition %d keeps %+v", i, got)
		}
	}
}
