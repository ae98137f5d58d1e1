package restproxy

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/internal/client/admin"
	"github.com/moldau/moldau/internal/core/access"
	"github.com/moldau/moldau/internal/kit/env"
)

// newTopicWait is how long a missing topic is looked for. Another node may have created it just now.
const newTopicWait = 2 * retryBackoff

// topic is the metadata of a topic.
type topic struct {
	name    string
	id      [16]byte
	leaders []int32 // by partition; negative if there is none
}

// findTopic asks this node for a topic. It uses no cache, so that a new topic or partition works at once.
func (c *client) findTopic(ctx context.Context, name string, mayCreate bool) (topic, error) {
	const nameBytesMax = 249
	if len(name) > nameBytesMax {
		return topic{}, admin.TranslateFor(kerr.InvalidTopicException, name[:nameBytesMax])
	}
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &name}}
	req.AllowAutoTopicCreation = mayCreate
	for start := time.Now(); ; {
		resp, err := c.metadata(ctx, req)
		if err != nil {
			return topic{}, err
		}
		found := resp.Topics[0]
		err = kerr.ErrorForCode(found.ErrorCode)
		if err == nil {
			return topicOf(name, found), nil
		}
		isMissing := errors.Is(err, kerr.UnknownTopicOrPartition) && time.Since(start) >= newTopicWait
		if isMissing || !kerr.IsRetriable(err) || env.Sleep(ctx, env.RealClock{}, retryBackoff) != nil {
			return topic{}, admin.TranslateFor(err, name)
		}
	}
}

func (c *client) metadata(ctx context.Context, req *kmsg.MetadataRequest) (*kmsg.MetadataResponse, error) {
	resp, err := c.askLocal(ctx, req)
	if err != nil {
		return nil, err
	}
	return resp.(*kmsg.MetadataResponse), nil
}

func topicOf(name string, metadata kmsg.MetadataResponseTopic) topic {
	t := topic{name: name, id: metadata.TopicID, leaders: make([]int32, len(metadata.Partitions))}
	for _, p := range metadata.Partitions {
		t.leaders[p.Partition] = p.Leader
	}
	return t
}

func (t topic) checkPartition(partition int32) error {
	if partition < 0 || int(partition) >= len(t.leaders) {
		return errorf(codeUnknownPartition, "topic %s has the partitions 0 to %d, and not %d",
			t.name, len(t.leaders)-1, partition)
	}
	return nil
}

func (t topic) partitions() []int32 {
	all := make([]int32, len(t.leaders))
	for i := range all {
		all[i] = int32(i)
	}
	return all
}

// pathPartition returns the partition that the path names, or nil if it names none.
func (rq *request) pathPartition() (*int32, error) {
	text := rq.r.PathValue("partition")
	if text == "" {
		return nil, nil
	}
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil {
		return nil, errorf(codeUnknownPartition, "%.40q is not a partition number", text)
	}
	return new(int32(n)), nil
}

// listTopics responds with the names of the topics that the user may describe. borrowClient sets
// rq.client to a pooled Kafka client with the login of the request; unmetered means that no quota
// applies.
func (rq *request) listTopics() error {
	if err := rq.borrowClient(unmetered); err != nil {
		return err
	}
	resp, err := rq.client.metadata(rq.ctx, kmsg.NewPtrMetadataRequest())
	if err != nil {
		return err
	}
	var names []string // encoding/json/v2 writes a nil slice as []
	for _, t := range resp.Topics {
		// The broker has applied the ACLs for the proxy's address, and rq.may applies those for the
		// client's.
		if t.Topic != nil && !t.IsInternal && rq.may(access.Describe, access.Topic, *t.Topic) {
			names = append(names, *t.Topic)
		}
	}
	slices.Sort(names)
	rq.respond(http.StatusOK, names)
	return nil
}

type partitionDescription struct {
	Partition int32 `json:"partition"`
	Leader    int32 `json:"leader"`
	// The offsets are nil if the leader cannot be asked.
	Start *int64 `json:"start_offset"`
	End   *int64 `json:"end_offset"`
}

func (rq *request) describeTopic() error {
	name := rq.r.PathValue("topic")
	if err := rq.authorize(access.Describe, access.Topic, name); err != nil {
		return err
	}
	if err := rq.borrowClient(unmetered); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(rq.ctx, brokerTimeout)
	defer cancel()
	t, err := rq.client.findTopic(ctx, name, false /* mayCreate */)
	if err != nil {
		return err
	}
	all := t.partitions()
	starts, _ := rq.client.listOffsets(ctx, t, all, admin.TimestampEarliest, admin.ReadUncommitted)
	ends, _ := rq.client.listOffsets(ctx, t, all, admin.TimestampLatest, admin.ReadUncommitted)
	var partitions []partitionDescription
	for _, p := range all {
		partitions = append(partitions, partitionDescription{
			Partition: p,
			Leader:    t.leaders[p],
			Start:     starts.lookup(p),
			End:       ends.lookup(p),
		})
	}
	rq.respond(http.StatusOK, map[string]any{"name": name, "partitions": partitions})
	return nil
}

// listClusters tells a client of v3 the cluster ID, which is part of its paths.
func (rq *request) listClusters() error {
	cluster := map[string]string{"kind": "KafkaCluster", "cluster_id": rq.proxy.opt.ClusterID}
	rq.respond(http.StatusOK, map[string]any{"kind": "KafkaClusterList", "data": []any{cluster}})
	return nil
}
