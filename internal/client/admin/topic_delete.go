package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/config"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/proto/ident"
	"github.com/moldau/moldau/internal/proto/wire"
)

// DeleteTopicOptions configure the deletion of topics.
type DeleteTopicOptions struct {
	IfExists bool // a topic that does not exist is no error
}

// CheckInternalTopics returns an error if the cluster keeps its own state in one of the topics, unless
// that has moldau.protected=false. Moldau refuses such a deletion itself, but Apache Kafka does not.
func (cl *Client) CheckInternalTopics(ctx context.Context, names []string) error {
	for _, name := range names {
		if !ident.IsClusterTopic(name) {
			continue
		}
		configs, _ := cl.TopicConfigs(ctx, []string{name}, config.ProtectedKey) // an error gives no permission
		if !config.Unprotected(configs[name]) {
			return &Error{
				Message: fmt.Sprintf("no topics were deleted: %s is an internal topic that stores the state of "+
					"all groups, transactions or mirrors, and that state cannot be restored", name),
				Hint: "Apache Kafka needs its own tools for that; on Moldau, " + fmt.Sprintf(unprotectHint, name),
			}
		}
	}
	return nil
}

// CheckMayDeleteTopics returns an error if the user may not delete one of the topics. It is for a dry run.
func (cl *Client) CheckMayDeleteTopics(ctx context.Context, names []string) error {
	anyTopic := deletePermission(access.Cluster, access.ClusterName)
	if granted, _ := cl.CheckPermissions(ctx, []wire.Permission{anyTopic}); granted[anyTopic] {
		return nil
	}
	return cl.checkMayDelete(ctx, access.Topic, names...)
}

// DeleteTopics deletes topics with their records. It returns the deleted ones, in the order of names,
// and the joined errors of the others. The result is nil if the whole request has failed.
func (cl *Client) DeleteTopics(ctx context.Context, names []string, o DeleteTopicOptions) ([]string, error) {
	return cl.deleteTopics(ctx, names, o, func() (kadm.DeleteTopicResponses, error) {
		return cl.Kadm.DeleteTopics(ctx, names...)
	})
}

// DeleteTopicsByID is DeleteTopics for topics that were listed earlier. It spares later topics with the
// same names, which count as missing. A broker without topic IDs (KIP-516) deletes by name.
func (cl *Client) DeleteTopicsByID(
	ctx context.Context, topics kadm.TopicDetails, o DeleteTopicOptions,
) ([]string, error) {
	return cl.deleteTopics(ctx, topics.Names(), o, func() (kadm.DeleteTopicResponses, error) {
		return cl.requestDeletionByID(ctx, topics)
	})
}

func (cl *Client) deleteTopics(
	ctx context.Context, names []string, o DeleteTopicOptions, request func() (kadm.DeleteTopicResponses, error),
) ([]string, error) {
	if len(names) == 0 {
		return []string{}, nil
	}
	if err := cl.CheckInternalTopics(ctx, names); err != nil {
		return nil, err
	}
	responses, err := request()
	if err != nil {
		return nil, TranslateFor(err, names[0])
	}
	if !allTimedOut(responses, func(r kadm.DeleteTopicResponse) error { return r.Err }) {
		cl.AwaitPropagation(ctx)
	}
	deleted := []string{}
	var errs []error
	for _, r := range inRequestOrder(responses, names) {
		switch {
		case r.Err == nil:
			deleted = append(deleted, r.Topic)
		case !errors.Is(r.Err, kerr.UnknownTopicOrPartition):
			errs = append(errs, TranslateError(r.Err, r.Topic, r.ErrMessage))
		case !o.IfExists:
			errs = append(errs, &Error{
				Message: fmt.Sprintf("topic %s does not exist (%s)", r.Topic, kerr.UnknownTopicOrPartition.Message),
				Hint:    "list topics with: moldau topic list (use --if-exists to ignore this error)",
				Err:     r.Err,
			})
		}
	}
	return deleted, errors.Join(errs...)
}

// requestDeletionByID reports UNKNOWN_TOPIC_ID as UNKNOWN_TOPIC_OR_PARTITION.
func (cl *Client) requestDeletionByID(
	ctx context.Context, topics kadm.TopicDetails,
) (kadm.DeleteTopicResponses, error) {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TimeoutMillis = cl.timeoutMillis
	names := map[kadm.TopicID]string{}
	for _, t := range topics.Sorted() {
		names[t.ID] = t.Topic
		req.TopicNames = append(req.TopicNames, t.Topic) // for the versions without topic IDs
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{TopicID: t.ID})
	}
	resp, err := req.RequestWith(ctx, cl.Kafka)
	if err != nil {
		return nil, err
	}
	results := kadm.DeleteTopicResponses{}
	for _, t := range resp.Topics {
		result := kadm.DeleteTopicResponse{Topic: names[t.TopicID], ID: t.TopicID, Err: kerr.ErrorForCode(t.ErrorCode)}
		if t.Topic != nil {
			result.Topic = *t.Topic
		}
		if t.ErrorMessage != nil {
			result.ErrMessage = *t.ErrorMessage
		}
		if t.ErrorCode == kerr.UnknownTopicID.Code {
			result.Err = kerr.UnknownTopicOrPartition
		}
		results[result.Topic] = result
	}
	return results, nil
}
