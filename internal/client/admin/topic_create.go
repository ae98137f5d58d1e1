package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/moldau/moldau/internal/kit/env"
	"github.com/moldau/moldau/internal/proto/ident"
)

// BrokerDefault leaves the number of partitions or of replicas to the brokers.
const BrokerDefault = -1

// CreateTopicOptions configure Client.CreateTopics.
type CreateTopicOptions struct {
	Partitions  int32 // or BrokerDefault
	Replication int16 // or BrokerDefault
	Configs     map[string]*string
	IfNotExists bool // an existing topic is a result, and not an error
	DryRun      bool // the controller checks the request, and creates nothing
}

// CreatedTopic is a topic that CreateTopics has created or found.
type CreatedTopic struct {
	Name        string `json:"name"`
	ID          string `json:"id,omitempty"` // empty if a dry run would create it
	Partitions  int32  `json:"partitions"`
	Replication int16  `json:"replicationFactor"`
	Existed     bool   `json:"existed"`
}

// CheckTopicNames returns an error if no cluster would accept one of the names.
func CheckTopicNames(names []string) error {
	for _, name := range names {
		if err := ident.CheckTopicName(name); err != nil {
			return &Error{Message: err.Error()}
		}
	}
	return nil
}

// CreateTopics creates topics, and waits until their partitions have leaders. It returns the topics
// that now exist, in the order of names, and the joined errors of the others. The result is nil if the
// whole request has failed. If one name is invalid, nothing is created.
func (cl *Client) CreateTopics(ctx context.Context, names []string, o CreateTopicOptions) ([]CreatedTopic, error) {
	if err := CheckTopicNames(names); err != nil {
		return nil, err
	}
	create := cl.Kadm.CreateTopics
	if o.DryRun {
		create = cl.Kadm.ValidateCreateTopics
	}
	responses, err := create(ctx, o.Partitions, o.Replication, o.Configs, names...)
	if err != nil {
		return nil, TranslateFor(err, names[0])
	}
	if !o.DryRun && !allTimedOut(responses, func(r kadm.CreateTopicResponse) error { return r.Err }) {
		cl.AwaitPropagation(ctx)
	}
	created := []CreatedTopic{}
	var errs []error
	for _, r := range inRequestOrder(responses, names) {
		topic, err := cl.finishCreation(ctx, r, o)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		created = append(created, topic)
	}
	return created, errors.Join(errs...)
}

func (cl *Client) finishCreation(
	ctx context.Context, r kadm.CreateTopicResponse, o CreateTopicOptions,
) (CreatedTopic, error) {
	topic := CreatedTopic{
		Name:        r.Topic,
		Partitions:  r.NumPartitions,
		Replication: r.ReplicationFactor,
		Existed:     errors.Is(r.Err, kerr.TopicAlreadyExists),
	}
	switch {
	case topic.Existed && !o.IfNotExists:
		return topic, TranslateFor(r.Err, r.Topic) // the broker's message only repeats the error code
	case topic.Existed: // it is awaited like a new one, because another client may have just created it
	case r.Err != nil:
		return topic, TranslateError(r.Err, r.Topic, r.ErrMessage)
	case o.DryRun:
		return topic, nil
	}
	detail, err := cl.AwaitLeaders(ctx, r.Topic)
	if errors.Is(err, kerr.TopicAuthorizationFailed) && !topic.Existed { // CREATE does not imply DESCRIBE
		topic.ID = ident.TopicID(r.ID).String()
		return topic, nil
	}
	if err != nil {
		return topic, fmt.Errorf("topic %s was created but is not yet visible in the metadata: %w", r.Topic, err)
	}
	topic.ID = ident.TopicID(detail.ID).String()
	topic.Partitions = int32(len(detail.Partitions))
	topic.Replication = int16(detail.Partitions.NumReplicas())
	return topic, nil
}

// AwaitLeaders polls the metadata until every partition of a topic has a leader, for at most the
// request timeout. Apache Kafka responds to CreateTopics before any broker has applied the change.
func (cl *Client) AwaitLeaders(ctx context.Context, topic string) (kadm.TopicDetail, error) {
	ctx, cancel := context.WithTimeout(ctx, cl.RequestTimeout())
	defer cancel()
	for {
		details, err := cl.TopicDetails(ctx, topic)
		if d := details[topic]; err == nil && allHaveLeaders(d.Partitions) {
			return d, nil
		}
		if errors.Is(err, kerr.TopicAuthorizationFailed) {
			return kadm.TopicDetail{}, err
		}
		if env.Sleep(ctx, env.RealClock{}, 20*time.Millisecond) != nil {
			if err == nil {
				err = fmt.Errorf("not every partition of %s has a leader: %w", topic, ctx.Err())
			}
			return kadm.TopicDetail{}, err
		}
	}
}

func allHaveLeaders(partitions kadm.PartitionDetails) bool {
	for _, p := range partitions {
		if p.Leader < 0 || p.Err != nil {
			return false
		}
	}
	return len(partitions) > 0
}

// inRequestOrder returns the responses in the order of names, without duplicates.
func inRequestOrder[M ~map[string]R, R any](responses M, names []string) (ordered []R) {
	for i, name := range names {
		if r, ok := responses[name]; ok && !slices.Contains(names[:i], name) {
			ordered = append(ordered, r)
		}
	}
	return ordered
}
