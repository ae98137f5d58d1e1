package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau"
	"github.com/moldau/moldau/internal/core/metadata"
	"github.com/moldau/moldau/internal/core/mirrortask"
	"github.com/moldau/moldau/internal/proto/ident"
)

// sourceCluster is the source, with its topics as of one Metadata response.
type sourceCluster struct {
	client *kgo.Client
	id     string
	topics map[string]sourceTopic // other than those of the cluster itself
}

type sourceTopic struct {
	id         ident.TopicID
	partitions int32
}

func describeSource(ctx context.Context, client *kgo.Client) (*sourceCluster, error) {
	resp, err := kmsg.NewPtrMetadataRequest().RequestWith(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("cannot reach the source: %w", err)
	}
	s := &sourceCluster{client: client, topics: map[string]sourceTopic{}}
	if resp.ClusterID != nil {
		s.id = *resp.ClusterID
	}
	for _, topic := range resp.Topics {
		if topic.Topic != nil && !topic.IsInternal && !mirrortask.BelongsToCluster(*topic.Topic) {
			s.topics[*topic.Topic] = sourceTopic{id: topic.TopicID, partitions: int32(len(topic.Partitions))}
		}
	}
	return s, nil
}

// connect reads the source's topics, and checks that it is still the same cluster.
func (t *task) connect(ctx context.Context) (*sourceCluster, error) {
	client, err := t.openSource(ctx)
	if err != nil {
		return nil, err
	}
	source, err := describeSource(ctx, client)
	if err == nil && source.id != t.mirror.SourceClusterID {
		err = fmt.Errorf("the source's address leads to the cluster %s instead of %s",
			source.id, t.mirror.SourceClusterID)
	}
	if err != nil {
		t.closeSource()
		return nil, err
	}
	return source, nil
}

// has reports whether the source still has the topic of which local is a copy.
func (s *sourceCluster) has(local *metadata.Topic) bool {
	topic, ok := s.topics[local.Name]
	copiedID := local.Mirror.SourceTopicID
	return ok && (copiedID.IsZero() || copiedID == topic.id)
}

// debuggingReplica is the replica ID for which ListOffsets returns the log end offset instead of the high
// watermark.
const debuggingReplica = -2

// logEnds returns the leaders' log end offsets for all partitions that the topics have in the source. With
// an error, it returns those that it could read.
func (s *sourceCluster) logEnds(ctx context.Context, topics []*metadata.Topic) (mirrortask.Ends, error) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID = debuggingReplica
	var errs []error
	expected := 0
	for _, local := range topics {
		if !s.has(local) {
			errs = append(errs, fmt.Errorf("the source has deleted, recreated or hidden the topic %s: "+
				"resync it or fail it over", local.Name))
			continue
		}
		topic := kmsg.ListOffsetsRequestTopic{Topic: local.Name}
		for index := range s.topics[local.Name].partitions {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition = index
			p.Timestamp = -1 // the latest
			topic.Partitions = append(topic.Partitions, p)
		}
		expected += len(topic.Partitions)
		req.Topics = append(req.Topics, topic)
	}
	ends := mirrortask.Ends{}
	if expected == 0 {
		return ends, errors.Join(errs...)
	}
	resp, err := req.RequestWith(ctx, s.client)
	if err != nil {
		return ends, fmt.Errorf("cannot read the source's end offsets: %w", err)
	}
	for _, topic := range resp.Topics {
		for _, p := range topic.Partitions {
			tp := moldau.TopicPartition{Topic: topic.Topic, Partition: p.Partition}
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				errs = append(errs, fmt.Errorf("cannot read the end of %s in the source: %w", tp, err))
				continue
			}
			ends[tp] = moldau.Offset(p.Offset)
		}
	}
	if len(errs) == 0 && len(ends) != expected {
		return ends, fmt.Errorf("the source has returned %d of %d end offsets", len(ends), expected)
	}
	return ends, errors.Join(errs...)
}

// checkHidden returns an error unless the source's ACLs are known to hide none of the selected topics. Its
// listings omit what a client may not describe, but DESCRIBE on the cluster reveals all groups, and all
// topics in the log directories.
func (s *sourceCluster) checkHidden(ctx context.Context, topics mirrortask.Filter) error {
	var hidden []string
	for _, shard := range s.client.RequestSharded(ctx, kmsg.NewPtrDescribeLogDirsRequest()) {
		if shard.Err != nil {
			return fmt.Errorf("cannot tell whether the source's ACLs hide topics or groups (%w); "+
				"--visible-only promotes without knowing", shard.Err)
		}
		dirs := shard.Resp.(*kmsg.DescribeLogDirsResponse).Dirs
		if len(dirs) == 0 {
			return errors.New("the source's ACLs may hide topics or groups: " +
				"give the mirror DESCRIBE on that cluster, or promote with --visible-only")
		}
		for _, dir := range dirs {
			for _, topic := range dir.Topics {
				_, isVisible := s.topics[topic.Topic]
				if !isVisible && topics.Matches(topic.Topic) && !mirrortask.BelongsToCluster(topic.Topic) {
					hidden = append(hidden, topic.Topic)
				}
			}
		}
	}
	slices.Sort(hidden)
	var errs []error
	for _, topic := range slices.Compact(hidden) {
		errs = append(errs, fmt.Errorf("the source hides its topic %s: "+
			"give the mirror READ and DESCRIBE_CONFIGS on it, or promote with --visible-only", topic))
	}
	return errors.Join(errs...)
}
