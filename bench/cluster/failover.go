package cluster

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/moldau/moldau/bench/subject"
)

// findActiveController returns the index of the active controller's node.
func findActiveController(ctx context.Context, client *kgo.Client) (node int, err error) {
	req := kmsg.NewPtrDescribeQuorumRequest()
	req.Topics = []kmsg.DescribeQuorumRequestTopic{
		{Topic: "__cluster_metadata", Partitions: make([]kmsg.DescribeQuorumRequestTopicPartition, 1)},
	}
	err = subject.Retry(ctx, func() error {
		resp, err := req.RequestWith(ctx, client)
		if err != nil || resp.ErrorCode != 0 {
			return errors.Join(err, errors.New("cannot describe the quorum"))
		}
		p := resp.Topics[0].Partitions[0]
		node = int(p.LeaderID) - 1 // node IDs start at 1, indexes at 0
		return kerr.ErrorForCode(p.ErrorCode)
	})
	return node, err
}

// chooseVictim returns the active controller's node, or another one.
func chooseVictim(ctx context.Context, c *subject.Cluster, client *kgo.Client, controller bool) (int, error) {
	node, err := findActiveController(ctx, client)
	if !controller {
		node = (node + 1) % len(c.Nodes)
	}
	return node, err
}
