package history

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Queue is a topic with a share group of the same name and a dead-letter topic. Its brokers need
// the settings of QueueBrokerConfig.
type Queue struct {
	Name       string
	Partitions int32
}

// QueueBrokerConfig returns the broker settings that allow the short timeouts of a Queue.
func QueueBrokerConfig() []string {
	return []string{
		"group.share.min.record.lock.duration.ms=1000", "group.share.record.lock.duration.ms=3000",
		"group.share.min.session.timeout.ms=6000", "group.share.session.timeout.ms=6000",
		"group.share.min.heartbeat.interval.ms=1000", "group.share.heartbeat.interval.ms=1000",
		"share.coordinator.state.topic.num.partitions=3",
	}
}

// DeadLetterTopic returns the name of the queue's dead-letter topic.
func (q Queue) DeadLetterTopic() string { return "dlq." + q.Name }

// Create creates the topics with three replicas, and configures the group. configs are those of the
// queue's topic. The dead-letter topic shares only flush.messages, so that it is as durable. Create
// can be repeated after an error.
func (q Queue) Create(ctx context.Context, client *kgo.Client, configs map[string]*string) error {
	deadLetterConfigs := map[string]*string{
		"errors.deadletterqueue.group.enable": kadm.StringPtr("true"),
	}
	if flush := configs["flush.messages"]; flush != nil {
		deadLetterConfigs["flush.messages"] = flush
	}
	for topic, configs := range map[string]map[string]*string{q.Name: configs, q.DeadLetterTopic(): deadLetterConfigs} {
		_, err := kadm.NewClient(client).CreateTopic(ctx, q.Partitions, 3 /* replicas */, configs, topic)
		if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
			return fmt.Errorf("create topic %s: %w", topic, err)
		}
	}
	group := kmsg.IncrementalAlterConfigsRequestResource{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: q.Name,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "share.auto.offset.reset", Value: kadm.StringPtr("earliest")},
			{Name: "errors.deadletterqueue.topic.name", Value: kadm.StringPtr(q.DeadLetterTopic())},
			{Name: "errors.deadletterqueue.copy.record.enable", Value: kadm.StringPtr("true")},
		},
	}
	req := kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{group}}
	resp, err := req.RequestWith(ctx, client)
	if err == nil {
		err = kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	}
	if err != nil {
		return fmt.Errorf("configure group %s: %w", q.Name, err)
	}
	return nil
}

// CheckDrained returns an error unless the group's start offsets are the topic's end offsets.
func (q Queue) CheckDrained(ctx context.Context, client *kgo.Client) error {
	admin := kadm.NewClient(client)
	ends, err := admin.ListEndOffsets(ctx, q.Name)
	if err = errors.Join(err, ends.Error()); err != nil {
		return err
	}
	groups, err := admin.DescribeShareGroupOffsets(ctx, q.Name)
	if err = errors.Join(err, groups.Error()); err != nil {
		return err
	}
	for p := range q.Partitions {
		end, _ := ends.Lookup(q.Name, p)
		if got, ok := groups[q.Name].Offsets.Lookup(q.Name, p); !ok || got.StartOffset != end.Offset {
			return fmt.Errorf("share group %s is at offset %d of %d in partition %d (error: %v)",
				q.Name, got.StartOffset, end.Offset, p, got.Err)
		}
	}
	return nil
}

// RecordDrained records the dead letters of a queue that has no unfinished records, and that fact.
// After an error it has recorded nothing. opts must connect to the cluster.
func (h *History) RecordDrained(ctx context.Context, q Queue, opts ...kgo.Opt) error {
	client, err := kgo.NewClient(append(opts, kgo.ConsumeTopics(q.DeadLetterTopic()))...)
	if err != nil {
		return err
	}
	defer client.Close()
	if err := q.CheckDrained(ctx, client); err != nil {
		return err
	}
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, q.DeadLetterTopic())
	if err = errors.Join(err, ends.Error()); err != nil {
		return err
	}
	var count int64
	ends.Each(func(end kadm.ListedOffset) { count += end.Offset })
	var letters []Event
	for int64(len(letters)) < count {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return fmt.Errorf("read dead letter %d of %d: %w", len(letters)+1, count, err)
		}
		fetches.EachRecord(func(r *kgo.Record) { letters = append(letters, deadLetterEvent(r)) })
	}
	h.Record(letters...)
	h.Record(Event{Kind: Drained, Client: observerClient, Group: q.Name, Location: Location{Topic: q.Name}})
	return nil
}

// deadLetterEvent describes a dead letter by its headers (KIP-1191). One with malformed headers
// matches no record, so the rules report its original as lost.
func deadLetterEvent(r *kgo.Record) Event {
	header := func(name string) (value string) {
		for _, h := range r.Headers {
			if h.Key == "__dlq.errors."+name {
				value = string(h.Value)
			}
		}
		return value
	}
	e := Event{Kind: DeadLetter, Client: observerClient, Group: header("group"), Value: string(r.Value)}
	partition, badPartition := strconv.ParseInt(header("partition"), 10, 32)
	offset, badOffset := strconv.ParseInt(header("offset"), 10, 64)
	if badPartition == nil && badOffset == nil {
		e.Location = Location{Topic: header("topic"), Partition: int32(partition), Offset: offset}
	}
	return e
}
